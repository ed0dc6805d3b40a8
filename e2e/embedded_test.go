package e2e_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// embeddedFixture is one node with kafka: embedded, and a store of one query in each kind of
// target.
type embeddedFixture struct {
	*storeCluster
	sandbox *sandbox
	node    *node
	topic   string
}

// newEmbeddedFixture creates the tables and the config file. Random changes leave the products from
// 1000 to 2999 alone.
func newEmbeddedFixture(t *testing.T, f buildVariant) *embeddedFixture {
	db := newPostgresDB(t)
	topic := devtest.Topic(t)
	w := &embeddedFixture{topic: topic, storeCluster: &storeCluster{
		t:      t,
		db:     db,
		r:      rand.New(rand.NewPCG(tier.Seed(t), 7)),
		search: searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(topic)},
		redis:  devtest.StartDedicatedRedis(t, devstack.RedisConfig{}),
		app:    &httpReceiver{docs: map[string]map[string]any{}, versions: map[string]int64{}},
		query:  storeQuery,
	}}

	w.cache = goredis.NewClient(&goredis.Options{Addr: w.redis.Addr()})
	t.Cleanup(func() { noError(t, w.cache.Close()) })
	engine, err := url.Parse(w.search.url)
	if err != nil {
		t.Fatal(err)
	}

	// The pipeline has backfill: off, which must not keep a restart from repairing the stores.
	w.sandbox = newSandbox(t, f, "embedded", db.pipeline(fmt.Sprintf(storeRules, db.schema, topic)))

	var stores strings.Builder
	for name, target := range map[string]string{
		"search": fmt.Sprintf("opensearch: {url: %q, index: %s}",
			w.proxy(httputil.NewSingleHostReverseProxy(engine)), w.search.alias),
		"cache": fmt.Sprintf("redis: {url: %q, prefix: 'products:'}", w.redis.URL()),
		"app":   fmt.Sprintf("http: {url: %q}", w.proxy(w.app)),
	} {
		fmt.Fprintf(&stores, "- name: %s\n  table: %s.products\n  query: |\n%s\n  %s\n",
			name, db.schema, indent(indent(storeQuery)), target)
	}
	w.sandbox.write(t, w.sandbox.text(t)+"stores:\n"+stores.String())

	db.exec(storeSchema)
	db.exec("ALTER TABLE variants REPLICA IDENTITY FULL; ALTER TABLE categories REPLICA IDENTITY FULL")
	db.exec("INSERT INTO products SELECT n, 'old', 1, 1 FROM generate_series(1000, 2999) n")
	w.change(500)
	return w
}

// load starts the node, and waits for the initial load.
func (f *embeddedFixture) load() {
	f.node = f.sandbox.start(f.t)
	f.sandbox.awaitFollowing(f.t)
	f.awaitEqual("the initial load")
}

func (f *embeddedFixture) restart() {
	f.node.kill(f.t)
	f.node = f.sandbox.start(f.t)
}

// lose kills the node while its broker holds deletes that the index and the application have not
// received.
func (f *embeddedFixture) lose(where string) {
	f.withhold("DELETE FROM products WHERE " + where)
	f.node.kill(f.t)
	f.refusing.Store(0)
}

// withhold takes the index and the application down, and runs SQL that deletes products. Redis
// shows when the deletes are published.
func (f *embeddedFixture) withhold(sql string) {
	f.refusing.Store(http.StatusServiceUnavailable)
	f.db.exec(sql)
	eventually(f.t, 3*time.Minute, func() string {
		rows, err := f.db.rows(f.t.Context(), storeQuery)
		if cached, _ := f.cached(f.t.Context()); err != nil || len(cached) != len(rows) {
			return fmt.Sprintf("Redis has %d documents, want %d (%v)", len(cached), len(rows), err)
		}
		return ""
	})
	f.awaitCheckpoint()
}

// awaitCheckpoint waits until the checkpoint has passed all changes so far, so that the database
// does not send them again.
func (f *embeddedFixture) awaitCheckpoint() {
	for i := range 2 {
		position := func() string {
			if status, err := f.sandbox.fullStatus(f.t.Context()); err == nil {
				return status.Pipelines[0].Position
			}
			return ""
		}
		before := position()
		f.db.exec(fmt.Sprintf("INSERT INTO variants VALUES (%d, NULL, 0)", 1_000_000+2*lastID.Add(1)+int64(i)))
		devtest.Until(f.t, time.Minute, "the next checkpoint", func() bool {
			return !slices.Contains([]string{"", before}, position())
		})
	}
}

func (f *embeddedFixture) indexName() string {
	return searchIndex{f.search.url, "_cat/indices/"}.mustRequest(f.t, http.MethodGet, f.search.alias+"?h=index", "")
}

func TestEmbeddedBroker_StoresStayInSyncAfterNodeKillsAndMigrationToKafka(t *testing.T) {
	tier.Set(t, tier.Control)
	t.Parallel()

	w := newEmbeddedFixture(t, raceBuild)
	w.load()
	index := w.indexName()

	w.lose("id BETWEEN 1000 AND 1099")
	w.restart()
	w.awaitEqual("a kill with unread deletes")

	for range envInt(t, "E2E_EMBEDDED_KILLS", 4) {
		for end := time.Now().Add(time.Duration(w.r.IntN(4000)) * time.Millisecond); time.Now().Before(end); {
			w.change(10)
			sleep(t, 50*time.Millisecond)
		}
		w.restart()
	}
	w.awaitEqual("kills at random moments")

	w.sandbox.awaitFollowing(t)
	w.sandbox.mustRun(t, "check")
	w.sandbox.mustRun(t, "store", "verify", "search")
	got := w.sandbox.mustRun(t, "consume", w.topic, "--from-beginning", "--limit", "1")
	if !strings.Contains(got, `{"id":`) {
		t.Errorf("consume: got %q, want a message", got)
	}

	// Most rows are gone and no message says so. The index's pass waits for an operator. Redis has
	// applied the deletes, and the HTTP store's sweep knows from the row count that they were logged.
	w.lose("id >= 1000")
	w.restart()

	w.sandbox.awaitStores(t, "withheld deletes", func(stores []api.Store) bool {
		return len(stores) == 3 && !slices.ContainsFunc(stores, func(s api.Store) bool {
			held := strings.Contains(fmt.Sprint(health.SingleStoreProblems(&s)), "not deleted yet")
			return held != (s.Name == "search") || s.Name != "app" && s.State != api.StoreFollowing
		})
	})
	if docs, err := w.search.all(t.Context()); err != nil || docs["2999"] == nil {
		t.Errorf("got %d documents, %v, want none deleted", len(docs), err)
	}

	w.sandbox.mustRun(t, "store", "adopt", "search", "--yes")
	w.awaitEqual("store adopt")
	w.sandbox.awaitFollowing(t)

	w.moveToKafka()
	if got := w.indexName(); got != index {
		t.Errorf("got the index %s, want %s to stay live", got, index)
	}
	w.node.kill(t)
}

// moveToKafka changes the key kafka, and nothing else. Every search meanwhile must find a row that
// does not change.
func (f *embeddedFixture) moveToKafka() {
	t := f.t
	brokers := devtest.Kafka(f.t).Brokers()
	f.db.exec("INSERT INTO products (id, name) VALUES (5000, 'constant')")
	f.awaitEqual("a new row")

	ctx, stop := context.WithCancel(t.Context())
	var searching sync.WaitGroup
	defer searching.Wait()
	defer stop()
	searching.Go(func() {
		for ; ctx.Err() == nil; sleep(t, 100*time.Millisecond) {
			found, err := f.search.request(ctx, http.MethodGet, "/_search?q=_id:5000", "")
			if ctx.Err() == nil && !strings.Contains(found, "constant") {
				t.Errorf("a search during the move: got %s, %v, want the document 5000", found, err)
				return
			}
		}
	})

	f.lose("id < 40")
	f.sandbox.write(t, strings.Replace(f.sandbox.text(t), "  embedded", "  brokers: ["+brokers+"]", 1))
	f.restart()
	f.change(100)
	f.awaitEqual("the move to Kafka")
}

// The test restarts the node as systemd does, and gives no other command.
func TestEmbeddedBroker_StoresSurviveFullDisk(t *testing.T) {
	tier.Set(t, tier.Control)
	t.Parallel()

	w := newEmbeddedFixture(t, raceBuild)
	data := filepath.Join(w.sandbox.dir, "data")
	if err := os.Mkdir(data, 0o700); err != nil {
		t.Fatal(err)
	}
	disk := newDisk(t, data)
	w.load()
	w.withhold("DELETE FROM products WHERE id BETWEEN 1000 AND 1099")

	noError(t, disk.fill())
	// more messages than fit into the last blocks of the segments
	w.db.exec("UPDATE products SET name = 'disk full' WHERE id >= 2000")
	if code := w.node.exit(t); code != 1 || !strings.Contains(w.node.Log(), "no space left on device") {
		t.Fatalf("got exit status %d, want 1 and the disk error in the log", code)
	}
	w.change(100)
	w.node = w.sandbox.start(t)
	if code := w.node.exit(t); code != 1 || !strings.Contains(w.node.Log(), "free disk space") {
		t.Fatalf("a start on the full disk: got exit status %d, want 1 and the fix in the log", code)
	}

	noError(t, disk.free())
	w.refusing.Store(0)
	w.node = w.sandbox.start(t)
	w.awaitEqual("a full disk")
	w.sandbox.awaitFollowing(t)
}

func TestEmbeddedBroker_StoresCatchUpAfterMessagesExpire(t *testing.T) {
	tier.Set(t, tier.Control)
	t.Parallel()

	w := newEmbeddedFixture(t, alwaysHurriedBuild)
	w.load()
	index := w.indexName()

	// A store whose writes fail keeps merging new messages in memory, so none would expire unread.
	stores := []string{"search", "app"}
	for _, name := range stores {
		w.sandbox.mustRun(t, "store", "pause", name)
	}

	w.withhold("UPDATE products SET name = 'last' WHERE id >= 2900; " +
		"DELETE FROM products WHERE id BETWEEN 1000 AND 1099")
	eventually(t, 5*time.Minute, func() string {
		pattern := filepath.Join(w.sandbox.dir, "data", "kafka.embedded", "run", "log", "*", "*", "*.dat")
		segments, err := filepath.Glob(pattern)
		if err != nil || len(segments) > 0 {
			return fmt.Sprintf("got the segments %q, %v, want none once all messages have expired", segments, err)
		}
		return ""
	})

	w.refusing.Store(0)
	for _, name := range stores {
		w.sandbox.mustRun(t, "store", "resume", name)
	}
	w.change(100)
	w.awaitEqual("an outage longer than the retention")
	devtest.Until(t, 3*time.Minute, "a new index", func() bool { return w.indexName() != index })
	w.sandbox.awaitFollowing(t)
}
