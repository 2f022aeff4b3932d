package debugpage

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"strconv"
)

const (
	defaultLimit        = 100
	defaultProblemLimit = 10 // short, because the queues are listed below the problems
	maxLimit            = 1000

	// maxParamBytes leaves room for a name in which every byte is escaped.
	maxParamBytes = maxTextBytes * len(`\x00`)
)

// A query holds the parameters of a request, which the package documentation
// describes. The zero value selects the overview.
type query struct {
	Queue     string
	Name      string
	Key       string
	Limit     int // zero means each list's default
	NoRefresh bool
	JSON      bool
}

// parseQuery parses a URL's query string. It ignores unknown parameters.
func parseQuery(raw string) (query, error) {
	params, err := url.ParseQuery(raw)
	if err != nil {
		return query{}, err
	}

	q := query{
		Queue:     params.Get("queue"),
		Name:      params.Get("name"),
		Key:       params.Get("key"),
		NoRefresh: params.Get("refresh") == "off",
		JSON:      params.Get("format") == "json",
	}
	if max(len(q.Queue), len(q.Name), len(q.Key)) > maxParamBytes {
		return query{}, fmt.Errorf("queue, name and key must not exceed %d bytes", maxParamBytes)
	}
	if params.Get("refresh") != "" && !q.NoRefresh {
		return query{}, errors.New(`refresh must be "off" or omitted`)
	}
	if params.Get("format") != "" && !q.JSON {
		return query{}, errors.New(`format must be "json" or omitted`)
	}
	if limit := params.Get("limit"); limit != "" {
		q.Limit, err = strconv.Atoi(limit)
		if err != nil || q.Limit < 1 || q.Limit > maxLimit {
			return query{}, fmt.Errorf("limit must be a number from 1 to %d", maxLimit)
		}
	}
	return q, nil
}

func (q query) listLimit() int    { return cmp.Or(q.Limit, defaultLimit) }
func (q query) problemLimit() int { return cmp.Or(q.Limit, defaultProblemLimit) }

// selects reports whether the named queue should be shown.
func (q query) selects(name string) bool {
	if q.Queue != "" {
		return q.Queue == name || q.Queue == escape(name)
	}
	return matches(name, q.Name)
}

// Filtered reports whether q may hide some queues or items.
func (q query) Filtered() bool {
	return q.Queue != "" || q.Name != "" || q.Key != ""
}

// OverviewURL returns the URL of the unfiltered overview.
func (q query) OverviewURL() string {
	return query{Limit: q.Limit, NoRefresh: q.NoRefresh}.url()
}

// QueueURL returns the URL of the named queue's page.
func (q query) QueueURL(name string) string {
	q.Queue = escape(name)
	q.Name = ""
	return q.url()
}

// ToggleRefreshURL returns the URL that turns refreshing off, or back on.
func (q query) ToggleRefreshURL() string {
	q.NoRefresh = !q.NoRefresh
	return q.url()
}

// DataURL returns the URL of the same report in JSON.
func (q query) DataURL() string {
	q.JSON = true
	q.NoRefresh = false
	return q.url()
}

// MoreURL returns the URL with the highest limit, or "" if q already has it.
func (q query) MoreURL() string {
	if q.Limit == maxLimit {
		return ""
	}
	q.Limit = maxLimit
	return q.url()
}

// url encodes q as a relative URL.
func (q query) url() string {
	params := make(url.Values)
	if q.Queue != "" {
		params.Set("queue", q.Queue)
	}
	if q.Name != "" {
		params.Set("name", q.Name)
	}
	if q.Key != "" {
		params.Set("key", q.Key)
	}
	if q.Limit != 0 {
		params.Set("limit", strconv.Itoa(q.Limit))
	}
	if q.NoRefresh {
		params.Set("refresh", "off")
	}
	if q.JSON {
		params.Set("format", "json")
	}
	return "?" + params.Encode()
}
