package rdkafka_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// mute is a listener whose connections, once it is silenced, stay open and neither read nor write
// any more.
type mute struct {
	net.Listener

	silenced chan struct{}
}

type muteConn struct {
	net.Conn

	silenced, closed chan struct{}
	once             sync.Once
}

func (m *mute) Accept() (net.Conn, error) {
	conn, err := m.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &muteConn{Conn: conn, silenced: m.silenced, closed: make(chan struct{})}, nil
}

func (c *muteConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	return c.pass(n, err)
}

func (c *muteConn) Write(b []byte) (int, error) {
	if n, err := c.pass(0, nil); err != nil {
		return n, err
	}
	return c.Conn.Write(b)
}

// pass returns n and err, or, once the listener is silenced, blocks until the connection is closed.
func (c *muteConn) pass(n int, err error) (int, error) {
	select {
	case <-c.silenced:
		<-c.closed
		return 0, net.ErrClosed
	default:
		return n, err
	}
}

func (c *muteConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// mustReturn fails the test if do has not returned after a minute.
func mustReturn(t *testing.T, what string, do func()) {
	t.Helper()
	began := time.Now()
	done := make(chan struct{})
	go func() {
		defer close(done)
		do()
	}()

	select {
	case <-done:
		t.Logf("%s took %s", what, time.Since(began).Round(time.Millisecond))
	case <-time.After(time.Minute):
		t.Fatalf("%s: got no return within a minute, want one", what)
	}
}

func TestConsumer_ClosesWithoutBroker(t *testing.T) {
	for _, how := range []string{"gone", "silent"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			silenced := make(chan struct{})
			cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(2, "products"),
				kfake.ListenFn(func(network, address string) (net.Listener, error) {
					listener, err := new(net.ListenConfig).Listen(t.Context(), network, address)
					return &mute{listener, silenced}, err
				}))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(cluster.Close)

			c, err := rdkafka.NewConsumer(map[string]string{
				"bootstrap.servers":             strings.Join(cluster.ListenAddrs(), ","),
				"group.id":                      "g",
				"enable.auto.commit":            "false",
				"partition.assignment.strategy": "cooperative-sticky",
				"session.timeout.ms":            "6000",
			})
			if err != nil {
				t.Fatal(err)
			}
			if err := c.Subscribe([]string{"products"}); err != nil {
				t.Fatal(err)
			}

			positions := await[rdkafka.Assigned](t, c).Places
			for i := range positions {
				positions[i].Offset = 0
			}
			partitions, err := c.Assign(positions)
			if err != nil {
				t.Fatal(err)
			}
			if err := c.Commit(positions, true); err != nil {
				t.Fatal(err)
			}

			if how == "gone" {
				cluster.Close()
			} else {
				close(silenced)
			}

			mustReturn(t, "a commit that waits", func() {
				if err := c.Commit(positions, true); err == nil {
					t.Error("got nil from a commit that reached no broker, want an error")
				}
			})

			mustReturn(t, "closing", func() {
				for _, p := range partitions {
					p.Close()
				}
				if err := c.Unassign(positions); err != nil {
					t.Error(err)
				}
				c.Close()
			})
		})
	}
}

func TestCommittedOffsets_FetchStopsWhenContextEnds(t *testing.T) {
	c := join(t, "127.0.0.1:1", nil) // no server listens there
	ctx, cancel := context.WithCancel(t.Context())
	mustReturn(t, "Committed", func() {
		time.AfterFunc(50*time.Millisecond, cancel)
		_, err := c.Committed(ctx, []rdkafka.Position{{Topic: "products"}}, time.Minute)
		if !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want context.Canceled", err)
		}
	})
}
