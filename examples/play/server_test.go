package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestHandlerServesOnlyItsOwnPagesOnLocalhost(t *testing.T) {
	for url, want := range map[string]int{
		"http://127.0.0.1:80/":          http.StatusOK,
		"http://localhost/play.js":      http.StatusOK,
		"http://localhost/source/Add":   http.StatusOK,
		"http://localhost/source/None":  http.StatusNotFound,
		"http://localhost/main.go":      http.StatusNotFound,
		"http://127.0.0.1.example.com/": http.StatusForbidden,
	} {
		w := httptest.NewRecorder()
		newHandler(newPlayer()).ServeHTTP(w, httptest.NewRequest(http.MethodGet, url, nil))
		if w.Code != want {
			t.Errorf("GET %s: status = %d, want %d", url, w.Code, want)
		}
	}
}

func TestHandlerValidatesActions(t *testing.T) {
	tests := []struct {
		path   string
		origin string
		status int
		events int
	}{
		{path: "/add?item=a", origin: "http://localhost", status: http.StatusNoContent, events: 1},
		{path: "/add?item=a", origin: "http://example.com", status: http.StatusForbidden},
		{path: "/add?item=x", status: http.StatusBadRequest},
	}
	for _, tt := range tests {
		p := newPlayer()
		r := httptest.NewRequest(http.MethodPost, "http://localhost"+tt.path, nil)
		r.Header.Set("Origin", tt.origin)
		w := httptest.NewRecorder()
		newHandler(p).ServeHTTP(w, r)

		if events := len(p.view().Events); w.Code != tt.status || events != tt.events {
			t.Errorf("POST %s from %q: got status %d and %d events, want %d and %d",
				tt.path, tt.origin, w.Code, events, tt.status, tt.events)
		}
	}
}

func TestPageIsSentOnlyWhenItChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPlayer()
		time.AfterFunc(time.Second, func() { p.intervene(add("a")) })
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()

		w := httptest.NewRecorder()
		p.serveEvents(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/events", nil))

		events := strings.Split(strings.TrimSpace(w.Body.String()), "\n\n")
		if len(events) != 2 {
			t.Fatalf("got %d events, want 2", len(events))
		}
		if want := "Item a is added"; !strings.Contains(events[1], want) {
			t.Errorf("second event = %q, want it to contain %q", events[1], want)
		}
	})
}
