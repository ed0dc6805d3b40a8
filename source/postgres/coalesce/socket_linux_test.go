package coalesce

import (
	"crypto/tls"
	"io"
	"net"
	"testing"
)

func TestSocketOf_CountsSegmentsBeneathTLS(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	client, err := new(net.Dialer).DialContext(t.Context(), "tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	accepted, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()

	for range 3 {
		if _, err := io.WriteString(accepted, "ab"); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(client, make([]byte, 2)); err != nil {
			t.Fatal(err)
		}
	}

	if got := socketOf(tls.Client(client, nil)).counters(); got.bytes != 6 || got.segments != 3 {
		t.Errorf("got %+v, want 6 bytes in 3 segments", got)
	}
}

func TestPacer_NeverPausesWithoutTCP(t *testing.T) {
	client, other := net.Pipe()
	defer client.Close()
	defer other.Close()

	if got := NewPacer(client).ResumeAt(1<<20, true); !got.IsZero() {
		t.Errorf("got a pause until %v, want none", got)
	}
}
