package consumer_test

import (
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

// movingListener accepts connections at a fixed bootstrap address, and at an advertised address
// that can change.
type movingListener struct {
	t        *testing.T
	accepted chan net.Conn

	mu         sync.Mutex
	advertised net.Listener
	conns      []net.Conn
}

func (l *movingListener) listen() net.Listener {
	port, err := new(net.ListenConfig).Listen(l.t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = port.Close() })

	go func() {
		for conn, err := port.Accept(); err == nil; conn, err = port.Accept() {
			select {
			case l.accepted <- conn:
			case <-l.t.Context().Done():
				conn.Close()
			}
		}
	}()
	return port
}

func (l *movingListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.accepted:
		l.mu.Lock()
		defer l.mu.Unlock()
		l.conns = append(l.conns, conn)
		return conn, nil
	case <-l.t.Context().Done():
		return nil, net.ErrClosed
	}
}

func (*movingListener) Close() error { return nil } // the test's end closes the ports

func (l *movingListener) Addr() net.Addr {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.advertised.Addr()
}

// move advertises a new address, and closes all connections.
func (l *movingListener) move() {
	l.mu.Lock()
	defer l.mu.Unlock()
	next := l.listen()
	l.advertised.Close()
	l.advertised = next
	for _, conn := range l.conns {
		conn.Close()
	}
}

func TestRun_FollowsOnlyBrokerToNewAddress(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()
	l := &movingListener{t: t, accepted: make(chan net.Conn)}
	l.advertised = l.listen()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.ListenFn(func(_, _ string) (net.Listener, error) {
		return l, nil
	}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)

	s := newKafkaFixtureOn(t, l.listen().Addr().String(), 1)
	cfg := s.config()
	cfg.Kafka = nil // the new client waits until the old one's session has expired
	c := run(t, cfg, &recorder{})

	s.publish(t, 0, 0, 1)
	eventually(t, "the first commit", func() bool { return s.committed(t, 1)[0] == 1 })

	l.move()
	s.connect(t)
	s.publish(t, 0, 1, 1)
	eventually(t, "a commit at the new address", func() bool { return s.committed(t, 1)[0] == 2 })
	// LostBrokerDetector would also replace the client, but only after three failed polls.
	if log := c.log.String(); !strings.Contains(log, group.ErrCoordinatorMoved.Error()) {
		t.Errorf("got the log %q, want a new client because of %q", log, group.ErrCoordinatorMoved)
	}
}
