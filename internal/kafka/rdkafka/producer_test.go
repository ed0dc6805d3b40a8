package rdkafka_test

import (
	"errors"
	"io"
	"net"
	"syscall"
	"testing"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// The kernel sends a reset exactly if it discards what a closed socket has not sent.
func TestProducer_CloseDiscardsUnsentData(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	p, err := rdkafka.NewProducer(map[string]string{
		"bootstrap.servers":         listener.Addr().String(),
		"enable.sparse.connections": "false",
	})
	if err != nil {
		t.Fatal(err)
	}
	broker, err := listener.Accept()
	p.Close()
	if err != nil {
		t.Fatal(err)
	}
	defer broker.Close()

	if _, err := io.Copy(io.Discard, broker); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("got %v, want a reset", err)
	}
}
