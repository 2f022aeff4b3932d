package debugpage

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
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
