package debugpage

import (
	"fmt"
	"net/url"
	"strconv"
)

const (
	defaultLimit = 100
	defaultTop   = 10          // for the lists of what is stuck or fails, since the queues are below them
	maxLimit     = 1000        // for a list, and for all lists of keys together
	maxQuery     = 4 * maxText // escaped text is up to four times as long
)

// query is what the parameters of a URL ask for.
type query struct {
	Queue     string // the name of the only queue to show; "" means all
	Name, Key string // parts of the names and keys to show
	Limit     int    // the length of lists
	Top       int    // the length of the lists of what is stuck or fails
	Paused    bool   // the page does not refresh itself
	JSON      bool
}

// parse reads a raw query. It ignores unknown parameters.
func parse(raw string) (query, error) {
	q := query{Limit: defaultLimit, Top: defaultTop}
	v, err := url.ParseQuery(raw)
	if err != nil {
		return q, err
	}
	q.Queue, q.Name, q.Key = v.Get("queue"), v.Get("name"), v.Get("key")
	if max(len(q.Queue), len(q.Name), len(q.Key)) > maxQuery {
		return q, fmt.Errorf("queue, name and key must not be longer than %d bytes", maxQuery)
	}
	if s := v.Get("limit"); s != "" {
		if q.Limit, err = strconv.Atoi(s); err != nil || q.Limit < 1 || q.Limit > maxLimit {
			return q, fmt.Errorf("limit must be a number from 1 to %d", maxLimit)
		}
		q.Top = q.Limit
	}
	switch v.Get("refresh") {
	case "":
	case "off":
		q.Paused = true
	default:
		return q, fmt.Errorf("refresh can only be off")
	}
	switch v.Get("format") {
	case "":
	case "json":
		q.JSON = true
	default:
		return q, fmt.Errorf("format can only be json")
	}
	return q, nil
}

// Link returns q as a relative URL.
func (q query) Link() string {
	v := make(url.Values)
	for name, value := range map[string]string{"queue": q.Queue, "name": q.Name, "key": q.Key} {
		if value != "" {
			v.Set(name, value)
		}
	}
	if q.Limited() {
		v.Set("limit", strconv.Itoa(q.Limit))
	}
	if q.Paused {
		v.Set("refresh", "off")
	}
	if q.JSON {
		v.Set("format", "json")
	}
	return "?" + v.Encode()
}

// All returns the query for all queues and keys.
func (q query) All() query { return query{Limit: q.Limit, Top: q.Top, Paused: q.Paused} }

// Of returns the query for the queue of this name.
func (q query) Of(name string) query {
	q.Queue, q.Name = plain(name), ""
	return q
}

// Pause returns q for a page that is paused, or not.
func (q query) Pause(paused bool) query {
	q.Paused = paused
	return q
}

// AsJSON returns the query for the same in JSON.
func (q query) AsJSON() query {
	q.JSON, q.Paused = true, false
	return q
}

// Limited reports whether a limit was given.
func (q query) Limited() bool { return q.Limit != defaultLimit || q.Top != defaultTop }

// Longest reports whether the limit is the highest.
func (q query) Longest() bool { return q.Limit == maxLimit }

// Longer returns q with the highest limit.
func (q query) Longer() query {
	q.Limit, q.Top = maxLimit, maxLimit
	return q
}
