package wide

import (
	"crypto/tls"
	"errors"
	"net"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The kernel sends a reset exactly if it discards what a closed socket has not sent.
func TestHooks_ClosedConnectionDiscardsUnsentData(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	broker, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer broker.Close()

	new(hooks).OnBrokerConnect(kgo.BrokerMetadata{}, 0, tls.Client(conn, &tls.Config{}), nil)
	conn.Close()

	if _, err := broker.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("got %v, want a reset", err)
	}
}
