package e2e_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// A network that lost or duplicated bytes would inject faults that TCP never shows.
func TestFaultyNetwork_DeliversHeldBytesOnceAndInOrder(t *testing.T) {
	l := newFaultyNetwork(t)
	server := listen(t, "127.0.0.1:0")
	address := devtest.FreeAddress(t)
	unharmed := devtest.FreeAddress(t)
	l.proxy(t, tcpProxy{
		address: address,
		server:  server.Addr().String(),
		to:      "b",
		from:    func(*net.TCPConn) string { return "a" },
	})
	l.proxy(t, tcpProxy{
		address: unharmed,
		server:  server.Addr().String(),
		to:      toKafka,
		from:    func(*net.TCPConn) string { return "a" },
	})

	client, served := connection(t, address, server)
	stop := make(chan struct{})
	forth, back := startByteStream(t, client, served, stop), startByteStream(t, served, client, stop)

	for range 5 {
		for _, flow := range []*byteStream{forth, back} {
			flow.awaitReceived(t, flow.got.Load()+1<<20)
		}

		l.isolate("a")
		l.awaitStalled(t, forth, back)
		before := forth.got.Load() + back.got.Load()
		waiting, err := dial(t, address) // a new connection is stalled too
		if err != nil {
			t.Fatal(err)
		}
		if _, err := waiting.Write([]byte("late")); err != nil {
			t.Fatal(err)
		}

		other, _ := connection(t, unharmed, server) // other destinations stay reachable
		other.Close()
		if after := forth.got.Load() + back.got.Load(); after != before {
			t.Errorf("got %d bytes through the cut connection, want none", after-before)
		}

		l.heal()
		late, err := server.Accept()
		if err != nil {
			t.Fatal(err)
		}
		waiting.Close()
		if all, err := io.ReadAll(late); string(all) != "late" || err != nil {
			t.Errorf("got %q (%v), want the bytes that were written during the cut", all, err)
		}
		late.Close()

		// Otherwise the next round would stall a direction of that connection too.
		devtest.Until(t, time.Minute, "the proxy has closed the connection", func() bool {
			return l.count("a", "b") == 1
		})
	}

	close(stop)
	forth.checkComplete(t)
	back.checkComplete(t)
}

// A proxy's client must see the server's refusal, half-close and reset as they are.
func TestTCPProxy_PropagatesCloseResetAndRefusal(t *testing.T) {
	l := newFaultyNetwork(t)
	behind, address := devtest.FreeAddress(t), devtest.FreeAddress(t)
	l.proxy(t, tcpProxy{address: address, server: behind, to: "b", from: func(*net.TCPConn) string { return "a" }})

	refused := func() string {
		conn, err := dial(t, address)
		if err == nil {
			conn.Close()
		}
		if !errors.Is(err, syscall.ECONNREFUSED) {
			return "got " + errorText(err) + ", want the connection to be refused"
		}
		return ""
	}
	if problem := refused(); problem != "" {
		t.Error(problem)
	}

	for range 3 {
		server := listen(t, behind)
		client, served := connection(t, address, server)
		if _, err := client.Write([]byte("question")); err != nil {
			t.Fatal(err)
		}
		if err := client.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}

		if got, err := io.ReadAll(served); string(got) != "question" || err != nil {
			t.Errorf("got %q (%v), want the question and its end", got, err)
		}

		if _, err := served.Write([]byte("answer")); err != nil {
			t.Fatal(err)
		}
		served.Close()
		if got, err := io.ReadAll(client); string(got) != "answer" || err != nil {
			t.Errorf("got %q (%v), want the answer after the end of the question", got, err)
		}

		client, served = connection(t, address, server)
		resetConn(served.(*net.TCPConn))
		if _, err := client.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("got %v, want the connection to be reset", err)
		}

		server.Close()
		eventually(t, time.Minute, refused)
	}
}

func errorText(err error) string {
	if err == nil {
		return "no error"
	}
	return err.Error()
}

func listen(t *testing.T, address string) net.Listener {
	t.Helper()
	var config net.ListenConfig
	server, err := config.Listen(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() }) // the test may have closed it already
	return server
}

func dial(t *testing.T, address string) (net.Conn, error) {
	var dialer net.Dialer
	return dialer.DialContext(t.Context(), "tcp", address)
}

// greeting is the first thing that a client sends. It tells clients from the proxy's probe
// connections, which send nothing.
const greeting = "!"

// connection connects through a proxy as soon as the proxy listens.
func connection(t *testing.T, address string, server net.Listener) (client, served net.Conn) {
	t.Helper()
	eventually(t, time.Minute, func() string {
		var err error
		if client, err = dial(t, address); err != nil {
			return err.Error()
		}
		return ""
	})

	t.Cleanup(func() { _ = client.Close() }) // the test may have closed it already
	if _, err := client.Write([]byte(greeting)); err != nil {
		t.Fatal(err)
	}

	for {
		var err error
		if served, err = server.Accept(); err != nil {
			t.Fatal(err)
		}
		switch _, err := io.ReadFull(served, make([]byte, len(greeting))); {
		case err == nil:
			return client, served
		case !errors.Is(err, io.EOF):
			t.Fatal(err)
		}
		served.Close()
	}
}

// byteStream is a stream of pseudo-random bytes.
type byteStream struct {
	got  atomic.Int64
	sent chan int64
	seen chan error
}

// startByteStream sends bytes until stop is closed, and verifies what arrives.
func startByteStream(t *testing.T, from, to net.Conn, stop chan struct{}) *byteStream {
	t.Helper()
	f := &byteStream{sent: make(chan int64, 1), seen: make(chan error, 1)}
	go func() {
		source := rand.NewChaCha8([32]byte{})
		buf := make([]byte, 10_007)
		sent := int64(0)
		for {
			select {
			case <-stop:
				_ = from.(*net.TCPConn).CloseWrite() // the receiver sees EOF
				f.sent <- sent
				return
			default:
			}
			_, _ = source.Read(buf) // never fails
			n, err := from.Write(buf)
			sent += int64(n)
			if err != nil {
				f.sent <- sent
				return
			}
		}
	}()

	go func() {
		source := rand.NewChaCha8([32]byte{})
		buf := make([]byte, 8192)
		for {
			n, err := to.Read(buf)
			want := make([]byte, n)
			_, _ = source.Read(want) // never fails
			if !bytes.Equal(buf[:n], want) {
				err = errors.New("the received bytes differ from the sent ones")
			}
			f.got.Add(int64(n))
			if err != nil {
				f.seen <- err
				return
			}
		}
	}()
	return f
}

func (s *byteStream) awaitReceived(t *testing.T, to int64) {
	t.Helper()
	eventually(t, time.Minute, func() string {
		if s.got.Load() < to {
			return fmt.Sprintf("got %d bytes, want %d", s.got.Load(), to)
		}
		return ""
	})
}

// awaitStalled waits until both directions of the cut connection are held, and all forwarded bytes
// have arrived.
func (fn *faultyNetwork) awaitStalled(t *testing.T, forth, back *byteStream) {
	t.Helper()
	eventually(t, time.Minute, func() string {
		fn.mu.Lock()
		defer fn.mu.Unlock()
		if fn.held != 2 {
			return fmt.Sprintf("got %d stalled directions, want both", fn.held)
		}
		for one := range fn.open {
			there := one.forth.Load() - int64(len(greeting))
			here := one.back.Load()
			if one.to != toKafka && (there != forth.got.Load() || here != back.got.Load()) {
				return fmt.Sprintf("%d bytes have arrived there and %d here, want %d and %d",
					forth.got.Load(), back.got.Load(), there, here)
			}
		}
		return ""
	})
}

// checkComplete fails the test unless all sent bytes have arrived.
func (s *byteStream) checkComplete(t *testing.T) {
	t.Helper()
	if err := <-s.seen; !errors.Is(err, io.EOF) {
		t.Error(err)
	}
	if sent, got := <-s.sent, s.got.Load(); sent != got || got == 0 {
		t.Errorf("got %d bytes, want the %d that were sent", got, sent)
	}
}
