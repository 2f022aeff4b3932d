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

// requestParams holds the query parameters, which the package documentation
// describes. The zero value selects the overview.
type requestParams struct {
	Queue      string // the queue to show in detail
	NameFilter string // text that queue names must contain
	KeyFilter  string // text that items must contain
	Limit      int    // zero means each list's default
	NoRefresh  bool
	JSON       bool
}

// parseParams parses a URL's query string. It ignores unknown parameters.
func parseParams(query string) (requestParams, error) {
	values, err := url.ParseQuery(query)
	if err != nil {
		return requestParams{}, err
	}

	p := requestParams{
		Queue:      values.Get("queue"),
		NameFilter: values.Get("name"),
		KeyFilter:  values.Get("key"),
		NoRefresh:  values.Get("refresh") == "off",
		JSON:       values.Get("format") == "json",
	}
	if max(len(p.Queue), len(p.NameFilter), len(p.KeyFilter)) > maxParamBytes {
		return requestParams{}, fmt.Errorf("queue, name and key must not exceed %d bytes", maxParamBytes)
	}
	if values.Get("refresh") != "" && !p.NoRefresh {
		return requestParams{}, errors.New(`refresh must be "off" or omitted`)
	}
	if values.Get("format") != "" && !p.JSON {
		return requestParams{}, errors.New(`format must be "json" or omitted`)
	}
	if limit := values.Get("limit"); limit != "" {
		p.Limit, err = strconv.Atoi(limit)
		if err != nil || p.Limit < 1 || p.Limit > maxLimit {
			return requestParams{}, fmt.Errorf("limit must be a number from 1 to %d", maxLimit)
		}
	}
	return p, nil
}

func (p requestParams) listLimit() int    { return cmp.Or(p.Limit, defaultLimit) }
func (p requestParams) problemLimit() int { return cmp.Or(p.Limit, defaultProblemLimit) }

// selects reports whether the named queue should be shown.
func (p requestParams) selects(name string) bool {
	if p.Queue != "" {
		return p.Queue == name || p.Queue == escape(name)
	}
	return matches(name, p.NameFilter)
}

// Filtered reports whether p may hide some queues or items.
func (p requestParams) Filtered() bool {
	return p.Queue != "" || p.NameFilter != "" || p.KeyFilter != ""
}

// OverviewURL returns the URL of the unfiltered overview.
func (p requestParams) OverviewURL() string {
	return requestParams{Limit: p.Limit, NoRefresh: p.NoRefresh}.url()
}

// QueueURL returns the URL of the named queue's page.
func (p requestParams) QueueURL(name string) string {
	p.Queue = escape(name)
	p.NameFilter = ""
	return p.url()
}

// ToggleRefreshURL returns the URL that turns refreshing off, or back on.
func (p requestParams) ToggleRefreshURL() string {
	p.NoRefresh = !p.NoRefresh
	return p.url()
}

// JSONURL returns the URL of the same report in JSON.
func (p requestParams) JSONURL() string {
	p.JSON = true
	p.NoRefresh = false
	return p.url()
}

// MoreURL returns the URL with the highest limit, or "" if p already has the
// highest limit.
func (p requestParams) MoreURL() string {
	if p.Limit == maxLimit {
		return ""
	}
	p.Limit = maxLimit
	return p.url()
}

// url encodes p as a relative URL.
func (p requestParams) url() string {
	values := make(url.Values)
	if p.Queue != "" {
		values.Set("queue", p.Queue)
	}
	if p.NameFilter != "" {
		values.Set("name", p.NameFilter)
	}
	if p.KeyFilter != "" {
		values.Set("key", p.KeyFilter)
	}
	if p.Limit != 0 {
		values.Set("limit", strconv.Itoa(p.Limit))
	}
	if p.NoRefresh {
		values.Set("refresh", "off")
	}
	if p.JSON {
		values.Set("format", "json")
	}
	return "?" + values.Encode()
}
