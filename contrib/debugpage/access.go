package debugpage

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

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

// proxyHeaders are headers that some proxies add to the requests they forward.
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
