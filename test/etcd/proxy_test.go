package etcd_test

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
)

const anyPort = "127.0.0.1:0"

// A proxy forwards TCP connections to a target, and can be disconnected from it
// to simulate a network failure.
type proxy struct {
	listener net.Listener

	mu     sync.Mutex
	target string
	ctx    context.Context // done while the proxy is disconnected
	cancel context.CancelFunc
	silent *atomic.Bool // shared by the connections since the last silence
}

// newProxy returns a disconnected proxy that listens until the test ends.
func newProxy(t *testing.T) *proxy {
	t.Helper()
	listener, err := net.Listen("tcp", anyPort)
	if err != nil {
		t.Fatal(err)
	}
	p := &proxy{listener: listener, silent: new(atomic.Bool)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.disconnect()

	go p.serve()
	t.Cleanup(func() {
		listener.Close()
		p.disconnect()
	})
	return p
}

func (p *proxy) addr() string {
	return p.listener.Addr().String()
}

// connect makes p forward new connections to target.
func (p *proxy) connect(target string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.target = target
	if p.ctx.Err() != nil {
		p.ctx, p.cancel = context.WithCancel(context.Background())
	}
}

// disconnect closes all connections, and drops new ones until connect is called.
func (p *proxy) disconnect() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cancel()
}

// silence makes the current connections drop all data but stay open, as a
// firewall does that has forgotten them. New connections work.
func (p *proxy) silence() {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.silent.Store(true)
	p.silent = new(atomic.Bool)
}

func (p *proxy) serve() {
	for {
		conn, err := p.listener.Accept()
		if err != nil {
			return
		}
		p.mu.Lock()
		go forward(p.ctx, conn, p.target, p.silent)
		p.mu.Unlock()
	}
}

// forward copies between conn and target until either closes or ctx is done.
func forward(ctx context.Context, conn net.Conn, target string, silent *atomic.Bool) {
	defer conn.Close()
	upstream, err := new(net.Dialer).DialContext(ctx, "tcp", target)
	if err != nil {
		return
	}
	defer upstream.Close()

	ctx, cancel := context.WithCancel(ctx)
	relay := func(dst, src net.Conn) {
		defer cancel()
		io.Copy(relayWriter{ctx: ctx, silent: silent, w: dst}, src)
	}
	go relay(upstream, conn)
	go relay(conn, upstream)
	<-ctx.Done()
}

// A relayWriter fails once ctx is done, so that no data slips through between
// disconnect and the closing of the connection. While silent is set, it drops
// the data.
type relayWriter struct {
	ctx    context.Context
	silent *atomic.Bool
	w      io.Writer
}

func (w relayWriter) Write(p []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}
	if w.silent.Load() {
		return len(p), nil
	}
	return w.w.Write(p)
}
