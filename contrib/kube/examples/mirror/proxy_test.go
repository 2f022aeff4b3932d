package main

import (
	"context"
	"io"
	"net"
	"net/url"
	"sync"
	"testing"

	"k8s.io/client-go/rest"
)

// A proxy forwards TCP connections on loopback, as a load balancer does.
type proxy struct {
	t      *testing.T
	addr   string
	target string
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// startProxy starts a proxy for config's server, and points config at it.
func startProxy(t *testing.T, config *rest.Config) *proxy {
	server, err := url.Parse(config.Host)
	if err != nil {
		t.Fatal(err)
	}
	p := &proxy{t: t, addr: "127.0.0.1:0", target: server.Host}
	p.start()
	t.Cleanup(p.stop)

	server.Host = p.addr
	config.Host = server.String()
	return p
}

// start accepts connections, at the same address each time.
func (p *proxy) start() {
	listener, err := net.Listen("tcp", p.addr)
	if err != nil {
		p.t.Fatal(err)
	}
	p.addr = listener.Addr().String()

	ctx, cancel := context.WithCancel(p.t.Context())
	p.cancel = func() {
		listener.Close() // first, so that a client that reconnects is refused
		cancel()
	}
	p.wg.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			p.wg.Go(func() { p.forward(ctx, client) })
		}
	})
}

// stop closes all connections, and refuses new ones.
func (p *proxy) stop() {
	p.cancel()
	p.wg.Wait()
}

// forward connects client to the target until either closes, or ctx is done.
func (p *proxy) forward(ctx context.Context, client net.Conn) {
	defer client.Close()
	server, err := net.Dial("tcp", p.target)
	if err != nil {
		return
	}
	defer server.Close()

	ctx, cancel := context.WithCancel(ctx)
	pipe := func(dst, src net.Conn) {
		io.Copy(dst, src)
		cancel()
	}
	p.wg.Go(func() { pipe(server, client) })
	p.wg.Go(func() { pipe(client, server) })
	<-ctx.Done()
}
