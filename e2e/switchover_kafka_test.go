package e2e_test

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

// routesLink is a client of a server that keeps its identity when it moves, as a broker or a node
// does. old and next are two routes to that server.
type routesLink struct {
	*hostName
	old, next *hostName
	use       func() // returns once data has got through
}

func newRoutesLink(t *testing.T, server string) *routesLink {
	l := &routesLink{old: newHostName(t, server), next: newHostName(t, server)}
	l.hostName = newHostName(t, l.old.address)
	return l
}

func (l *routesLink) alternate() {
	l.pointAt(l.old.address, l.next.address)
	l.use()
	l.network.resetAll()
	l.use()
	l.pointAt(l.old.address)
}

func (l *routesLink) silence() {
	l.silenceOpenConns()
	l.use()
}

// A broker's connections are kept while they work, so the old route has to end.
func (l *routesLink) move() {
	l.pointAt(l.next.address)
	l.old.silenceOpenConns()
	l.use()
}

// advertisingListener makes kfake advertise another address.
type advertisingListener struct {
	net.Listener
	address string
}

func (l advertisingListener) Addr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(l.address))
}

func newBrokerLink(t *testing.T, clusterID string) *routesLink {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	l := newRoutesLink(t, listener.Addr().String())

	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.ClusterID(clusterID),
		kfake.SeedTopics(6, "products"), kfake.MaxVersions(kversion.V4_0_0()),
		kfake.ListenFn(func(_, _ string) (net.Listener, error) {
			return advertisingListener{listener, l.address}, nil
		}))
	must(t, err)
	t.Cleanup(cluster.Close)
	return l
}

// newKafkaLink publishes batches of the given size, and waits until a consumer has them.
// librdkafka sends a single message, and franz-go a batch for many partitions.
func newKafkaLink(t *testing.T, batch int) link {
	l := newBrokerLink(t, "first")

	health := &kafka.Health{}
	brokers := []string{l.address}
	out, err := kafka.Open(t.Context(), kafka.Config{Brokers: brokers}, kafka.Options{Health: health})
	must(t, err)
	member, err := consumer.New(consumer.Config{Brokers: brokers, Topics: []string{"products"}, Name: "indexer"})
	must(t, err)

	var (
		readers sync.WaitGroup
		seen    sync.Map
		read    atomic.Int64
		sent    int64
	)
	t.Cleanup(func() {
		readers.Wait()
		noError(t, out.Close())
	})
	handle := func(_ context.Context, msgs []kafkasync.Message) error {
		for _, m := range msgs {
			if _, again := seen.LoadOrStore(m.Seq, true); !again {
				read.Add(1)
			}
		}
		return nil
	}

	must(t, out.EnsureTopicsExist(t.Context(), []string{"products"})) // waits for the proxies
	readers.Go(func() {
		if err := member.Run(t.Context(), consumer.HandlerFunc(handle)); t.Context().Err() == nil {
			t.Errorf("got %v from the consumer, want it to continue", err)
		}
	})

	l.use = func() {
		ctx, cancel := context.WithTimeout(t.Context(), followLimit)
		defer cancel()
		must(t, out.Publish(ctx, sinktest.Messages("products", sent+1, batch)))
		sent += int64(batch)
		devtest.Until(t, followLimit, "the consumer has every message", func() bool { return read.Load() == sent })
		if notes := health.Notes(); len(notes) > 0 {
			t.Errorf("got %q, want no fallback", notes)
		}
	}
	return l
}

// clusterLink is a node with a store, whose broker's name moves to another Kafka cluster.
type clusterLink struct {
	*routesLink
	other   string // the second cluster
	sandbox *storeFixture
	restart func()
}

func newClusterLink(t *testing.T) link {
	db := newPostgresDB(t)
	l := &clusterLink{routesLink: newBrokerLink(t, "first"), other: newBrokerLink(t, "second").address}
	db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT)")
	cache, target := startDedicatedCache(t)

	l.sandbox = newStoreFixtureOn(t, "brokers: ["+l.address+"]\ntopics: {partitions: 1}", db, productsRule)
	l.restart = func() { l.sandbox.run(replicaQuery, map[string]string{"cache": target}) }
	l.restart()

	rows := map[int64]string{}
	l.use = func() {
		rows[int64(len(rows)+1)] = "teapot"
		db.exec(fmt.Sprintf("INSERT INTO products VALUES (%d, 'teapot')", len(rows)))
		eventually(t, followLimit, func() string {
			return diffTexts(cachedTexts(t, cache, "p:", len(rows)), rows)
		})
	}
	return l
}

func (l *clusterLink) move() {
	const report = "has led to another Kafka cluster"
	t := l.sandbox.t
	status := func() string {
		text, _, _ := l.sandbox.command(t, "status")
		return text
	}

	l.pointAt(l.other)
	eventually(t, followLimit, func() string { return missingText("the log", l.sandbox.node.Log(), report) })
	if got := status(); !strings.Contains(got, report) || strings.Contains(got, "All is well") {
		t.Errorf("got the status %s, want the other cluster reported", got)
	}

	// The old process finds the loss first if its topic check has to open a new connection.
	old := l.sandbox.node
	l.restart()
	l.use()
	eventually(t, followLimit, func() string {
		return missingText("the log", old.Log()+l.sandbox.node.Log(), "recording a gap")
	})

	if got := status(); strings.Contains(got, report) {
		t.Errorf("got the status %s after a restart, want no report", got)
	}
}
