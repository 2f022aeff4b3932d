package debugpage

import (
	"bytes"
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"html/template"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// The style sheet and the script are inlined, so the page needs only one URL.
var (
	//go:embed page.html
	pageHTML string

	//go:embed page.css
	pageCSS string

	//go:embed page.js
	pageJS string
)

var pageTemplate = template.Must(template.New("page").Funcs(template.FuncMap{
	"style":   func() template.CSS { return template.CSS(pageCSS) },
	"script":  func() template.JS { return template.JS(pageJS) },
	"escape":  escape,
	"count":   formatCount[int],
	"count64": formatCount[uint64],
}).Parse(pageHTML))

// securityHeaders are sent with every response.
var securityHeaders = map[string]string{
	"Content-Security-Policy": strings.Join([]string{
		"default-src 'none'",
		"script-src " + hashSource(pageJS),
		"style-src " + hashSource(pageCSS),
		"connect-src 'self'",
		"form-action 'self'",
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

// ServeHTTP serves the page. It responds with status 400 to invalid parameters,
// 403 to a host that [Page.Hosts] does not allow, 404 to an unknown queue, and
// 405 to methods other than GET and HEAD.
func (p *Page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for name, value := range securityHeaders {
		w.Header().Set(name, value)
	}

	if host := (&url.URL{Host: r.Host}).Hostname(); !p.allowsHost(host) {
		msg := fmt.Sprintf("host %q is not allowed: use localhost or add it to Page.Hosts", host)
		http.Error(w, msg, http.StatusForbidden)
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

	report := p.buildReport(params)
	status := http.StatusOK
	if report.NotFound() {
		status = http.StatusNotFound
	}
	contentType, render := "text/html; charset=utf-8", renderHTML
	if params.JSON {
		contentType, render = "application/json", renderJSON
	}

	// Render into a buffer, so that a slow client does not keep the queues and
	// their snapshots alive.
	var body bytes.Buffer
	if err := render(&body, report); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Content-Length", strconv.Itoa(body.Len()))
	w.WriteHeader(status)
	w.Write(body.Bytes())
}

func (p *Page) allowsHost(host string) bool {
	if addr, err := netip.ParseAddr(host); err == nil && addr.IsLoopback() {
		return true
	}
	isHost := func(name string) bool { return strings.EqualFold(name, host) }
	return isHost("localhost") || slices.ContainsFunc(p.Hosts, isHost)
}

func renderHTML(w io.Writer, r *report) error {
	return pageTemplate.Execute(w, r)
}

func renderJSON(w io.Writer, r *report) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "\t")
	if r.NotFound() {
		return enc.Encode(map[string]string{"error": "no such queue"})
	}
	return enc.Encode(r)
}
