package main

import (
	"embed"
	"fmt"
	"html/template"
	"io"
	"log"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
)

//go:embed play.css play.js
var staticFiles embed.FS

//go:embed play.html
var pageHTML string

var pageTemplate = template.Must(template.New("page").Parse(pageHTML))

func newHandler(p *player) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(staticFiles))
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) { p.renderPage(w) })
	mux.HandleFunc("GET /events", p.serveEvents)

	mux.Handle("POST /pause", button(p.togglePause))
	mux.Handle("POST /step", button(p.pauseAndStep))
	mux.Handle("POST /reset", button(p.reset))
	mux.Handle("POST /stop", button(func() { p.intervene(stop) }))
	mux.Handle("POST /add", itemButton(func(item string) { p.intervene(add(item)) }))
	mux.Handle("POST /add-after", itemButton(func(item string) { p.intervene(addAfter(item)) }))
	for _, id := range workerIDs {
		mux.Handle(fmt.Sprintf("POST /done/%d", id), button(func() { p.intervene(done(id)) }))
		mux.Handle(fmt.Sprintf("POST /fail/%d", id), button(func() { p.intervene(fail(id)) }))
	}
	for i, s := range scenarios {
		mux.Handle(fmt.Sprintf("POST /scenario/%d", i), button(func() { p.load(s) }))
	}

	return requireLocalhost(http.NewCrossOriginProtection().Handler(mux))
}

// button returns a handler that calls action.
func button(action func()) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		action()
		w.WriteHeader(http.StatusNoContent)
	}
}

// itemButton returns a handler that calls action with the selected item.
func itemButton(action func(item string)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		item := r.FormValue("item")
		if !slices.Contains(items, item) {
			http.Error(w, "unknown item", http.StatusBadRequest)
			return
		}
		action(item)
		w.WriteHeader(http.StatusNoContent)
	}
}

// requireLocalhost rejects requests for other hosts, to prevent DNS rebinding.
func requireLocalhost(h http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		host := (&url.URL{Host: r.Host}).Hostname()
		if host != "127.0.0.1" && host != "localhost" {
			http.Error(w, "host must be 127.0.0.1 or localhost", http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	}
}

// serveEvents sends the page as a server-sent event whenever it changes.
func (p *player) serveEvents(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")

	var sent string
	ticks := time.Tick(pollInterval)
	for {
		var page strings.Builder
		p.renderPage(&page)
		if page.String() != sent {
			sent = page.String()
			if err := writeEvent(w, sent); err != nil {
				return // the browser has disconnected
			}
		}

		select {
		case <-ticks:
		case <-r.Context().Done():
			return
		}
	}
}

// writeEvent sends one event. The protocol requires a prefix on every line.
func writeEvent(w http.ResponseWriter, data string) error {
	fmt.Fprintf(w, "data: %s\n\n", strings.ReplaceAll(data, "\n", "\ndata: "))
	return http.NewResponseController(w).Flush()
}

func (p *player) renderPage(w io.Writer) {
	data := map[string]any{"Scenarios": scenarios, "Items": items, "View": p.view()}
	if err := pageTemplate.Execute(w, data); err != nil {
		log.Printf("rendering the page: %v", err)
	}
}
