package main

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestHandlerServesOnlyItsOwnPagesOnLocalhost(t *testing.T) {
	for url, want := range map[string]int{
		"http://127.0.0.1:80/":          http.StatusOK,
		"http://localhost/play.js":      http.StatusOK,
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
