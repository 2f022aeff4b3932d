package debugpage

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// ServeHTTP serves the page, under any path. It accepts these query parameters:
//
//	queue=NAME    show one queue in detail instead of the overview
//	limit=N       show up to N rows of each list, from 1 to 1000; the default is 10
//	refresh=off   do not refresh automatically
//	format=json   respond with JSON
//
// A list in the overview exceeds the limit if necessary to show an item of each
// affected queue.
//
// ServeHTTP responds with status 400 to invalid parameters, 403 to a request that
// [Page.Hosts] does not allow, 404 to an unknown queue, and 405 to methods other
// than GET and HEAD.
func (p *Page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for name, value := range securityHeaders {
		w.Header().Set(name, value)
	}

	if err := p.checkAccess(r); err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "method not allowed", http.StatusMethodNotAllowed)
		return
	}
	params, err := parseParams(r.URL.RawQuery)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	body, status, err := p.render(r.Context(), params)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	contentType := "text/html; charset=utf-8"
	if params.JSON {
		contentType = "application/json"
	}
	w.Header().Set("Content-Type", contentType)
	w.WriteHeader(status)
	w.Write(body)
}

// render builds a report and encodes it, for one request at a time. It writes to
// memory so that a slow client cannot hold up the others.
func (p *Page) render(ctx context.Context, params requestParams) (body []byte, status int, err error) {
	p.initRendering.Do(func() { p.rendering = make(chan struct{}, 1) })
	select {
	case p.rendering <- struct{}{}:
		defer func() { <-p.rendering }()
	case <-ctx.Done():
		return nil, 0, ctx.Err()
	}

	report := p.buildReport(params)
	status = http.StatusOK
	if report.NotFound() {
		status = http.StatusNotFound
	}

	var buf bytes.Buffer
	if params.JSON {
		enc := json.NewEncoder(&buf)
		enc.SetIndent("", "\t")
		err = enc.Encode(report)
	} else {
		err = pageTemplate.Execute(&buf, report)
	}
	return buf.Bytes(), status, err
}

// checkAccess returns an error that says why r may not see the page, or nil.
func (p *Page) checkAccess(r *http.Request) error {
	if len(p.Hosts) == 0 {
		if !hasLocalPeer(r) {
			return fmt.Errorf("peer %q is not on loopback: forward the port or set Page.Hosts", r.RemoteAddr)
		}
		for _, name := range proxyHeaders {
			if len(r.Header.Values(name)) > 0 {
				return fmt.Errorf("header %s shows that a proxy forwarded this request: connect directly or set Page.Hosts", name)
			}
		}
	}
	if host := (&url.URL{Host: r.Host}).Hostname(); !p.allowsHost(host) {
		return fmt.Errorf("host %q is not allowed: use localhost or add it to Page.Hosts", host)
	}
	return nil
}

// proxyHeaders are the headers that proxies add to the requests they forward.
var proxyHeaders = []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-IP"}

// hasLocalPeer reports whether r came over loopback or a Unix socket.
func hasLocalPeer(r *http.Request) bool {
	if _, ok := r.Context().Value(http.LocalAddrContextKey).(*net.UnixAddr); ok {
		return true
	}
	peer, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && peer.Addr().IsLoopback()
}

func (p *Page) allowsHost(host string) bool {
	if addr, err := netip.ParseAddr(host); err == nil && addr.IsLoopback() {
		return true
	}
	isHost := func(name string) bool { return strings.EqualFold(name, host) }
	return isHost("localhost") || slices.ContainsFunc(p.Hosts, isHost)
}

// securityHeaders are sent with every response.
var securityHeaders = map[string]string{
	"Content-Security-Policy": strings.Join([]string{
		"default-src 'none'",
		"script-src " + hashSource(pageJS),
		"style-src " + hashSource(pageCSS),
		"connect-src 'self'",
		"form-action 'none'",
		"base-uri 'none'",
		"frame-ancestors 'none'",
	}, "; "),
	"Cache-Control":                "no-store",
	"Cross-Origin-Opener-Policy":   "same-origin",
	"Cross-Origin-Resource-Policy": "same-origin",
	"Referrer-Policy":              "no-referrer",
	"X-Content-Type-Options":       "nosniff",
	"X-Frame-Options":              "DENY",
}

// hashSource returns the Content-Security-Policy source that allows an inline
// script or style sheet.
func hashSource(content string) string {
	sum := sha256.Sum256([]byte(content))
	return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
}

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
