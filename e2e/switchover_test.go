package e2e_test

import (
	"context"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	registry "github.com/kafkasync/kafkasync/internal/datapath/schema"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devembed"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/embedding"
	"github.com/kafkasync/kafkasync/internal/store/opensearch"
	"github.com/kafkasync/kafkasync/internal/store/pgtable"
	"github.com/kafkasync/kafkasync/internal/store/redis"
	"github.com/kafkasync/kafkasync/internal/store/redstream"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/webhook"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
)

// followLimit is generous. The tests of package redial check the intervals.
const followLimit = 2 * time.Minute

// link is one kind of outgoing connection. Each method fails the test unless the client copes.
type link interface {
	alternate() // new connections reach the old and the new server in turn
	silence()   // the open connections carry nothing more
	move()      // new connections reach the new server, and the old one stays up
}

func TestConnections_FollowTheirAddress(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()

	var all sync.WaitGroup // the cases mostly wait, so they share one of the parallel slots
	defer all.Wait()
	// Starting all of their servers at once would starve the cases that already run.
	starting := make(chan struct{}, 2)

	for name, start := range map[string]func(*testing.T) link{
		"postgres":      func(t *testing.T) link { return newSourceLink(t, "postgres") },
		"mysql":         func(t *testing.T) link { return newSourceLink(t, "mysql") },
		"mariadb":       func(t *testing.T) link { return newSourceLink(t, "mariadb") },
		"redis":         func(t *testing.T) link { return newRedisLink(t, false) },
		"redstream":     func(t *testing.T) link { return newRedisLink(t, true) },
		"replica":       newReplicaLink,
		"table":         newTableLink,
		"table count":   newCountLink,
		"search":        newSearchLink,
		"http2":         newWebhookLink,
		"embeddings":    newEmbeddingLink,
		"registry":      newRegistryLink,
		"node":          newNodeLink,
		"raft":          newRaftLink,
		"kafka cluster": newClusterLink,
		"librdkafka":    func(t *testing.T) link { return newKafkaLink(t, 1) },
		"franz-go":      func(t *testing.T) link { return newKafkaLink(t, 50) },
	} {
		all.Go(func() {
			t.Run(name, func(t *testing.T) {
				l := func() link {
					starting <- struct{}{}
					defer func() { <-starting }()
					return start(t)
				}()

				l.alternate()
				began := time.Now()
				l.silence()
				silent := time.Since(began)
				l.move()
				t.Logf("the silence took %s, and the move %s", silent, time.Since(began)-silent)
			})
		})
	}
}

// hostName stands in for a DNS name: it decides only where new connections go.
type hostName struct {
	t       *testing.T
	address string
	network *faultyNetwork
	servers atomic.Pointer[[]string]
	dials   atomic.Int64
	era     atomic.Int64 // names the connections in network
}

func newHostName(t *testing.T, server string) *hostName {
	h := &hostName{t: t, address: devtest.FreeAddress(t), network: newFaultyNetwork(t)}
	h.pointAt(server)
	h.network.proxy(t, tcpProxy{
		address: h.address,
		to:      toDatabase,
		from:    func(*net.TCPConn) string { return strconv.FormatInt(h.era.Load(), 10) },
		moved: func() string {
			servers := *h.servers.Load()
			return servers[int(h.dials.Add(1))%len(servers)]
		},
	})
	return h
}

func (h *hostName) pointAt(servers ...string) { h.servers.Store(&servers) }

// endEra returns the name of the connections that were opened since the last call.
func (h *hostName) endEra() string { return strconv.FormatInt(h.era.Add(1)-1, 10) }

func (h *hostName) silenceOpenConns() {
	h.network.silence([2]string{h.endEra(), toDatabase})
	h.network.awaitSilence(h.t)
}

func (fn *faultyNetwork) resetAll() {
	fn.mu.Lock()
	defer fn.mu.Unlock()
	for conn := range fn.open {
		resetConn(conn.client)
	}
}

// poolLink is a client with a connection pool.
type poolLink struct {
	*hostName
	old, next string
	promote   func() // makes next usable
	reconnect func() // nil if the client cannot be told to
	use       func(context.Context) error
	dest      target.Target // if the client is one
}

func newPoolLink(t *testing.T, old, next string) *poolLink {
	return &poolLink{hostName: newHostName(t, old), old: old, next: next, promote: func() {}}
}

func (l *poolLink) awaitWorking(ctx context.Context) {
	eventually(l.t, followLimit, func() string {
		if err := l.use(ctx); err != nil {
			return err.Error()
		}
		return ""
	})
}

func (l *poolLink) alternate() {
	l.awaitWorking(l.t.Context())
	l.pointAt(l.old, l.next)
	defer l.pointAt(l.old)
	if l.reconnect == nil {
		before := l.dials.Load()
		l.useUntil("a client in steady use has reached both servers", func() bool { return l.dials.Load() >= before+2 })
		return
	}

	for range 4 {
		before := l.dials.Load()
		l.reconnect()
		if err := l.use(l.t.Context()); err != nil || l.dials.Load() == before {
			l.t.Fatalf("got %v and %d connections, want success on a new connection", err, l.dials.Load()-before)
		}
	}
}

func (l *poolLink) silence() {
	l.silenceOpenConns()
	l.awaitWorking(l.t.Context())
}

func (l *poolLink) move() {
	l.promote()
	l.pointAt(l.next)
	old := l.endEra()
	l.useUntil("a client in steady use leaves the old server", func() bool {
		return l.network.count(old, toDatabase) == 0
	})
}

// useUntil uses the client once a second until done, and fails the test at the first error.
func (l *poolLink) useUntil(what string, done func() bool) {
	devtest.Until(l.t, followLimit, what, func() bool {
		wait.For(l.t.Context(), time.Second)
		must(l.t, l.use(l.t.Context()))
		return done()
	})
}

// writeTo makes the link use a store's target.
func (l *poolLink) writeTo(dest target.Target, err error) link {
	must(l.t, err)
	l.dest = dest
	if dest.Marker != nil {
		l.reconnect = dest.Marker.Reconnect
	}

	l.t.Cleanup(func() { noError(l.t, dest.Writer.(io.Closer).Close()) })
	l.use = func(ctx context.Context) error {
		if dest.Marker == nil {
			return dest.Writer.TryWrite(ctx, target.Document{})
		}
		return dest.Marker.Create(ctx, time.Now().UTC().Format("20060102-150405.000000"), target.Owner{})
	}
	return l
}

func newRedisLink(t *testing.T, stream bool) link {
	old := devtest.StartDedicatedRedis(t, devstack.RedisConfig{})
	next := devtest.StartDedicatedRedis(t, devstack.RedisConfig{})
	admin := goredis.NewClient(&goredis.Options{Addr: next.Addr()})
	t.Cleanup(func() { noError(t, admin.Close()) })
	host, port, _ := net.SplitHostPort(old.Addr())
	must(t, admin.Do(t.Context(), "REPLICAOF", host, port).Err())

	l := newPoolLink(t, old.Addr(), next.Addr())
	l.promote = func() { must(t, admin.Do(t.Context(), "REPLICAOF", "NO", "ONE").Err()) }
	if stream {
		return l.writeTo(redstream.New(redstream.Config{
			URL:       "redis://" + l.address,
			Stream:    "products",
			Consumers: []string{"indexer"},
		}))
	}
	return l.writeTo(redis.New(redis.Config{URL: "redis://" + l.address, Prefix: "p:"}))
}

func newProductsPair(t *testing.T) (*postgresPair, *route.Router) {
	pair := newPostgresPair(t, devtest.DefaultPostgresVersion())
	execute(t, pair.primary.URL("shop"), "CREATE TABLE products (id bigint PRIMARY KEY)")
	flushed := query[string](t, pair.primary.URL("shop"), "SELECT pg_current_wal_flush_lsn()::text")
	must(t, pair.standby.WaitReplayed(t.Context(), flushed))

	router, err := route.New("shop", []route.Rule{{Match: "public.*"}}, route.Encoding{})
	must(t, err)
	return pair, router
}

func newTableLink(t *testing.T) link {
	pair, router := newProductsPair(t)
	l := newPoolLink(t, pair.primary.Addr(), pair.standby.Addr())
	l.promote = func() { must(t, pair.standby.Promote(t.Context())) }
	return l.writeTo(pgtable.New(pgtable.Config{
		URL: "postgres://postgres@" + l.address + "/shop", Table: "public.products", Keys: router,
		Columns: func(context.Context) ([]source.ResultColumn, error) {
			return []source.ResultColumn{{Name: "id", SQLType: "bigint", KeyOrder: 1}}, nil
		},
	}, "copy"))
}

// A count may take minutes, unlike the other statements of a table target.
func newCountLink(t *testing.T) link {
	l := newTableLink(t).(*poolLink)
	l.use = func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, followLimit)
		defer cancel()
		_, err := l.dest.Reader.Count(ctx, "")
		must(t, ctx.Err())
		return err
	}
	return l
}

// A reader endpoint falls back to the primary while its replica is replaced.
func newReplicaLink(t *testing.T) link {
	pair, router := newProductsPair(t)
	l := newPoolLink(t, pair.standby.Addr(), pair.primary.Addr())

	db, err := postgres.New(
		postgres.Config{
			URL:         pair.url,
			ReadURL:     "postgres://postgres@" + l.address + "/shop",
			Slot:        "shop",
			Publication: "shop",
		},
		postgres.Options{
			Pipeline:    "shop",
			Application: "test",
			Selector:    router,
			Logger:      slog.New(slog.DiscardHandler),
		})
	must(t, err)

	loader := db.NewLoader(func() source.Position { return "" })
	t.Cleanup(func() { loader.Close(t.Context()) })
	l.reconnect = loader.NewDocumentReader(source.Query{}).Reconnect

	l.use = func(ctx context.Context) error {
		reader := loader.NewDocumentReader(source.Query{Table: "public.products"})
		_, err := reader.(source.Replicated).ReaderOnReplica(ctx, time.Minute)
		return err
	}
	return l
}

// newHTTPLink starts two servers. They use TLS and HTTP/2 if ca names a file for their certificate.
func newHTTPLink(t *testing.T, handler http.HandlerFunc, ca string) *poolLink {
	start := func() string {
		server := httptest.NewUnstartedServer(handler)
		t.Cleanup(server.Close)
		server.EnableHTTP2 = ca != ""
		if ca == "" {
			server.Start()
		} else {
			server.StartTLS()
			cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
			must(t, os.WriteFile(ca, cert, 0o600))
		}
		return server.Listener.Addr().String()
	}
	return newPoolLink(t, start(), start())
}

func emptyObject(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprint(w, "{}") }

func newWebhookLink(t *testing.T) link {
	ca := filepath.Join(t.TempDir(), "ca.pem")
	l := newHTTPLink(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor != 2 {
			t.Errorf("got %s, want HTTP/2", r.Proto)
		}
	}, ca)
	return l.writeTo(webhook.New(webhook.Config{URL: "https://" + l.address, CA: ca}, "app"))
}

func newSearchLink(t *testing.T) link {
	l := newHTTPLink(t, emptyObject, "")
	index, err := opensearch.New(opensearch.Config{URL: "http://" + l.address, Index: "products"}, "search")
	must(t, err)
	l.reconnect = index.Reconnect
	l.use = func(ctx context.Context) error { return index.Refresh(ctx, "20261121-103000") }
	return l
}

func newEmbeddingLink(t *testing.T) link {
	l := newHTTPLink(t, (&devembed.Provider{Dimensions: embedDimensions}).ServeHTTP, "")
	embedder, err := embedding.New(target.Target{Reader: new(opensearch.Index)},
		[]embedding.Config{{From: "text", To: "embedding", URL: "http://" + l.address + "/v1", Model: "small"}})
	must(t, err)
	l.use = func(ctx context.Context) error {
		return embedder.EmbedTrialDocument(ctx, &target.Document{ID: "1", Body: []byte(`{"text":"teapot"}`)})
	}
	return l
}

func newRegistryLink(t *testing.T) link {
	l := newHTTPLink(t, emptyObject, "")
	reader, err := registry.NewReader(registry.Config{URL: "http://" + l.address})
	must(t, err)
	id := 0
	l.use = func(ctx context.Context) error {
		id++ // known schemas are cached
		_, err := reader.DecodeToJSON(ctx, []byte{0, 0, 0, byte(id >> 8), byte(id)})
		return err
	}
	return l
}

func newNodeLink(t *testing.T) link {
	l := newHTTPLink(t, emptyObject, "")
	nodes, err := client.New(config.HTTP{}, l.address)
	must(t, err)
	l.use = func(ctx context.Context) error {
		_, err := nodes.Get(ctx, "/api/status")
		return err
	}
	return l
}
