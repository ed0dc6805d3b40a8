package devstack

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// Proxy forwards TCP connections on loopback, and delays their bytes as a network does.
type Proxy struct {
	listener net.Listener
	target   string
	oneWay   atomic.Int64 // a time.Duration

	stop    context.CancelFunc
	running sync.WaitGroup
}

// StartProxy starts a proxy for the address target on a free port. It runs until Close.
func StartProxy(ctx context.Context, target string, roundTrip time.Duration) (*Proxy, error) {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", loopbackHostPort(0))
	if err != nil {
		return nil, fmt.Errorf("starting a proxy for %s: %w", target, err)
	}

	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	p := &Proxy{listener: listener, target: target, stop: stop}
	p.SetRoundTrip(roundTrip)

	p.running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			p.running.Go(func() { p.serve(ctx, client) })
		}
	})
	return p, nil
}

// Addr returns the address for clients.
func (p *Proxy) Addr() string { return p.listener.Addr().String() }

// SetRoundTrip sets the added round-trip time, also for open connections.
func (p *Proxy) SetRoundTrip(d time.Duration) { p.oneWay.Store(int64(d / 2)) }

// Close ends the proxy and its connections.
func (p *Proxy) Close() error {
	defer p.running.Wait()
	p.stop()
	return p.listener.Close()
}

func (p *Proxy) serve(ctx context.Context, client net.Conn) {
	defer func() { _ = client.Close() }()

	server, err := new(net.Dialer).DialContext(ctx, "tcp", p.target)
	if err != nil {
		return
	}
	defer func() { _ = server.Close() }()

	ctx, end := context.WithCancel(ctx)
	defer end()
	p.running.Go(func() {
		defer end()
		p.forward(ctx, client, server)
	})
	p.running.Go(func() {
		defer end()
		p.forward(ctx, server, client)
	})
	<-ctx.Done()
}

// forward copies one direction of a connection. It keeps reading while earlier bytes wait, so the
// delay does not limit throughput.
func (p *Proxy) forward(ctx context.Context, from, to net.Conn) {
	type segment struct {
		data    []byte
		arrival time.Time
	}

	queue := make(chan segment, 4096)
	p.running.Go(func() {
		defer close(queue)
		buf := make([]byte, 64<<10)
		for {
			n, err := from.Read(buf)
			if err != nil {
				return
			}

			select {
			case queue <- segment{bytes.Clone(buf[:n]), time.Now().Add(time.Duration(p.oneWay.Load()))}:
			case <-ctx.Done():
				return
			}
		}
	})

	for s := range queue {
		if !wait.For(ctx, time.Until(s.arrival)) {
			return
		}
		if _, err := to.Write(s.data); err != nil {
			return
		}
	}
}
