package simnet_test

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/simnet"
)

// faultLasts is the time after which the fault of a test ends.
const faultLasts = time.Minute

func TestFault_DelaysOrHoldsDataOfItsHost(t *testing.T) {
	for name, tt := range map[string]struct {
		fault    *simnet.Fault
		toB, toA time.Duration
	}{
		"delay":         {&simnet.Fault{Host: "a", Delay: time.Second}, time.Second, time.Second},
		"held sent":     {&simnet.Fault{Host: "a", HoldSent: true}, faultLasts, 0},
		"held received": {&simnet.Fault{Host: "a", HoldReceived: true}, 0, faultLasts},
		"another host":  {&simnet.Fault{Host: "c", Delay: time.Second, HoldSent: true, HoldReceived: true}, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var network simnet.Network
				a, b := connect(t, &network)
				time.AfterFunc(faultLasts, network.Inject(tt.fault))

				toB, toA := send(t, a, b), send(t, b, a)

				if got := <-toB; got != tt.toB {
					t.Errorf("from a to b: got %s, want %s", got, tt.toB)
				}
				if got := <-toA; got != tt.toA {
					t.Errorf("from b to a: got %s, want %s", got, tt.toA)
				}
				if got, want := tt.fault.Hits() > 0, tt.toA+tt.toB > 0; got != want {
					t.Errorf("got %d hits, want some: %t", tt.fault.Hits(), want)
				}
			})
		})
	}
}

// connect returns both ends of a connection from the host a to the host b.
func connect(t *testing.T, network *simnet.Network) (a, b net.Conn) {
	t.Helper()
	listener, err := network.Listen(t.Context(), "b:1")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	accepted := make(chan net.Conn, 1)
	go func() {
		conn, _ := listener.Accept() // fails only if the dial does
		accepted <- conn
	}()
	if a, err = network.Dialer("a")(t.Context(), "b:1"); err != nil {
		t.Fatal(err)
	}
	b = <-accepted

	t.Cleanup(func() {
		a.Close()
		b.Close()
		<-time.After(faultLasts) // the fault also holds back the end of a connection
	})
	return a, b
}

// send sends two messages, and reports how long they take together.
func send(t *testing.T, from, to net.Conn) <-chan time.Duration {
	t.Helper()
	began := time.Now()
	for _, message := range []string{"1", "2"} {
		if _, err := io.WriteString(from, message); err != nil {
			t.Fatal(err)
		}
	}

	took := make(chan time.Duration, 1)
	go func() {
		got := make([]byte, 2)
		if _, err := io.ReadFull(to, got); err != nil || string(got) != "12" {
			t.Errorf("got %q (%v), want 12", got, err)
		}
		took <- time.Since(began)
	}()
	return took
}
