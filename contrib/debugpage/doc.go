// Package debugpage serves a live view of a process's queues over HTTP. It shows
// which queues are paused, which items are stuck, failing or postponed, and
// charts of the last five minutes.
//
//	var page debugpage.Page
//	if err := debugpage.Watch(&page, "orders", &q.Queue); err != nil {
//		return err
//	}
//	go page.Record(ctx)
//	http.Handle("/debug/queues", &page)
//
// All links are relative, so the handler can be mounted at any path.
//
// Items and errors are formatted with package fmt, with no lock held. Their
// String and Error methods should be fast, and must be safe for concurrent use.
// A pointer that has no such method is shown as an address. Text is truncated to
// 256 bytes. In HTML, unprintable characters are shown as Go escape sequences.
//
// # Query parameters
//
//	queue=NAME    show one queue in detail instead of the overview
//	name=TEXT     show only the queues whose names contain TEXT
//	key=TEXT      show only the items whose keys (their text) contain TEXT
//	limit=N       list up to N rows, from 1 to 1000; the default is 10 for
//	              stuck, failing and postponed items, and 100 for other lists
//	refresh=off   do not refresh automatically
//	format=json   respond with JSON
//
// # JSON
//
// Fields that are unknown or do not apply are null or omitted, except that a
// queue marked statsOnly reports the gauges that it does not measure as zero.
// The top-level object has these fields, or only "error" if the queue does not
// exist:
//
//	title, at           Page.Title, and the current time in RFC 3339 format
//	stuckAfterSeconds   Page.StuckAfter
//	pausedQueues        list of paused queues
//	stalledQueues       list of queues whose ready items no worker is taking
//	stuckItems          list of stuck items, oldest first
//	failingItems        list of failing items, most failures first
//	postponedItems      list of items without failures that RetryAfter has delayed
//	queues              list of queues, those with problems first
//
// A list has:
//
//	total        the number of elements, including the unlisted ones
//	matching     the number of identified elements that match the filter
//	items        the first of the matching elements, up to the limit
//	unlisted     the number of elements that a queue counts but cannot identify
//	lowerBound   whether there may be more elements than total
//
// A queue has the gauges of [typedqueue.Stats] (ready, processing, scheduled,
// delayed, failing, paused) and its counters (adds, deduplicated, rejected,
// completed, succeeded, retries, postponed, discarded, unmatchedDones). Each
// counter is an object with the fields total and perSecond. A queue also has:
//
//	name, shutDown             its name, and whether it has been shut down
//	statsOnly                  whether it reports only Stats, in which case zero
//	                           and false may mean unknown; see [WatchStats]
//	stalled                    whether no worker is taking its ready items
//	hasStuckItems              whether an item is stuck
//	postponing                 whether it has postponedItems, or has work and an
//	                           attempt returned RetryAfter in the last minute
//	longestProcessingSeconds   Stats.LongestProcessing, unless zero or unknown
//	unfinishedWorkSeconds      Stats.UnfinishedWork, unless zero or unknown
//	ratePeriodSeconds          the period that perSecond covers, up to a minute
//	contents                   with queue= or key=, three lists of items:
//	                           processing, ready and waiting
//
// The fields stalled, hasStuckItems and postponing are null if the samples taken
// so far are inconclusive. See [Page.Record].
//
// An item has:
//
//	queue               the name of its queue
//	key, keyBytes       its text and, if truncated, the text's full length
//	state               "ready", "processing", "waiting" (scheduled or delayed)
//	                    or "failed" (it has failed, and no retry is pending)
//	position            its position in the list of ready items, from 1
//	ageSeconds, stuck   the age of its attempt, and whether the item is stuck
//	dueInSeconds        the time until it becomes ready
//	failures, error     its consecutive failures, and the first line of the
//	                    latest error
//
// # Cost
//
// Each request calls Stats on every queue. To list a queue's items, the request
// also calls Snapshot, which locks the queue for O(n) time. An open page
// refreshes about once a second, so use refresh=off for queues with millions of
// items.
//
// # Security
//
// The page has no authentication and reveals queue names, items and errors.
// Serve it on a loopback address or behind an authenticating proxy. See also
// [Page.Hosts].
package debugpage
