package etcd_test

import (
	"context"
	"io"
	"net"
	"sync"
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
}

// newProxy returns a disconnected proxy that listens until the test ends.
func newProxy(t *testing.T) *proxy {
	t.Helper()
	listener, err := net.Listen("tcp", anyPort)
	if err != nil {
		t.Fatal(err)
	}
	p := &proxy{listener: listener}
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

func (p *proxy) serve() {
	for {
		conn, err := p.listener.Accept()
		if err != nil {
			return
		}
		p.mu.Lock()
		go forward(p.ctx, conn, p.target)
		p.mu.Unlock()
	}
}

// forward copies between conn and target until either closes or ctx is done.
func forward(ctx context.Context, conn net.Conn, target string) {
	defer conn.Close()
	upstream, err := new(net.Dialer).DialContext(ctx, "tcp", target)
	if err != nil {
		return
	}
	defer upstream.Close()

	ctx, cancel := context.WithCancel(ctx)
	relay := func(dst, src net.Conn) {
		defer cancel()
		io.Copy(contextWriter{ctx: ctx, w: dst}, src)
	}
	go relay(upstream, conn)
	go relay(conn, upstream)
	<-ctx.Done()
}

// A contextWriter fails once ctx is done, so that no data slips through between
// disconnect and the closing of the connection.
type contextWriter struct {
	ctx context.Context
	w   io.Writer
}

func (w contextWriter) Write(p []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}
	return w.w.Write(p)
}
