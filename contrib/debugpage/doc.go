// Package page shows the queues of a running process on a web page: which keys are stuck, which fail and why,
// and which are being processed, ready or waiting, with charts of the last five minutes. It needs only
// typedqueue and the standard library.
//
//	var p page.Page
//	err := page.Watch(&p, "orders", &q.Queue) // before the first use of q
//	go p.Record(ctx)                          // collects data for the charts
//	http.Handle("/debug/queues", &p)
//
// Keys and errors are shown as fmt prints them, so their String and Error methods are called, with no
// lock held. Such a method should be quick, and must be safe to call at any time. Of a pointer without such a
// method only the address is shown. Keys are cut after 256 bytes, and unprintable characters are
// escaped.
//
// # Parameters
//
// All links are relative, so the page works under any path.
//
//	queue=NAME     show only this queue, with its keys
//	name=PART      show only queues whose names contain this
//	key=PART       show only keys that contain this, of all queues
//	limit=N        the length of lists, from 1 to 1000; the default is 10 for the lists of stuck and
//	               failing keys, and 100 for others
//	refresh=off    do not refresh the page
//	format=json    return JSON
//
// The answer is 400 for bad parameters, 403 for a host that is not in Page.Hosts, and 404 if there is no
// queue called NAME.
//
// # JSON
//
// Times are in seconds. Values that are not known are null or missing.
//
//	title, at             the title of the page, and the time in RFC 3339
//	stuckAfterSeconds     Page.Stuck
//	stuck                 a list of keys, the oldest first; not with queue=
//	failing               a list of the keys whose last run has failed, those with the most failures first
//	queues                a list of queues
//	error                 only this, with status 404
//
// A list has total, matching (how many match the filter), and items (the first of those). A queue
// has:
//
//	name, shutDown, paused
//	stuck                 whether a key is stuck; null if that is not known, because the queue does not
//	                      track time
//	oldestSeconds         the longest time for which a key has been processed until now
//	unfinishedSeconds     the sum of these times, for all keys that are being processed
//	ready, processing, waiting, failing
//	adds, merged, dones, succeeded, retries, givenUp, dropped, strayDones
//	                      the counters of typedqueue.Stats, each with total and perSecond
//	rateSeconds           the time over which perSecond is measured, up to a minute
//	keys                  processing (a list of keys, the oldest first), ready (the next first) and waiting
//	                      (the soonest first); only with queue= or key=
//	history               samples of the last five minutes, with agoSeconds, oldestSeconds, ready,
//	                      processing, waiting, failing, adds and dones; only with queue=
//
// A key has:
//
//	key, keyBytes         the text, and its length if it was cut
//	queue                 the name of the queue; only in stuck and failing
//	forSeconds, stuck     how long it has been processed, and whether it is stuck
//	position              its place in line, from 1, if it is ready
//	inSeconds             when it is due, or 0 if it does not wait; only in waiting and failing
//	failures, error       how many runs in a row have failed, and the first line of the last error; only in
//	                      waiting and failing. The error of a RetryAfter is no failure.
//	processing            whether it is being processed; only in failing
//
// # Cost
//
// Each request calls Stats for every queue. If keys of a queue are shown, it also calls Snapshot, which locks
// the queue while it copies all keys. An open page refreshes about once a second, so pause it if
// there are millions of keys.
//
// # Security
//
// Anybody who can reach the page sees all names and keys. Serve it on localhost, or behind a proxy that
// authenticates users. To open it as anything else than localhost, set Page.Hosts.
package debugpage
