package debugpage

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
)

const (
	defaultLimit = 10
	maxLimit     = 1000
)

// requestParams holds the query parameters that [Page.ServeHTTP] describes.
type requestParams struct {
	Queue     string
	Limit     int
	NoRefresh bool
	JSON      bool
}

// parseParams parses a URL's query string. It ignores unknown parameters.
func parseParams(query string) (requestParams, error) {
	values, err := url.ParseQuery(query)
	if err != nil {
		return requestParams{}, err
	}

	p := requestParams{
		Queue:     values.Get("queue"),
		Limit:     defaultLimit,
		NoRefresh: values.Get("refresh") == "off",
		JSON:      values.Get("format") == "json",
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

// OverviewURL returns the URL of the overview.
func (p requestParams) OverviewURL() string {
	return requestParams{Limit: p.Limit, NoRefresh: p.NoRefresh}.url()
}

// QueueURL returns the URL of the named queue's page.
func (p requestParams) QueueURL(name string) string {
	p.Queue = escape(name)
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
	if p.Limit != defaultLimit {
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
