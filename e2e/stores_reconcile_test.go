package e2e_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// storeFixture is a single node whose stores the test configures.
type storeFixture struct {
	*sandbox
	t          *testing.T
	table      string
	baseConfig string // the config file without stores
	node       *node
}

func newStoreFixture(t *testing.T, db *sourceDB) *storeFixture {
	return newStoreFixtureOn(t, kafkaSection(devtest.Kafka(t).Brokers(), 2), db, productsRule)
}

func newStoreFixtureOn(t *testing.T, kafka string, db *sourceDB, rules string) *storeFixture {
	s := &storeFixture{t: t, table: db.schema + ".products"}
	s.sandbox = newSandbox(t, raceBuild, kafka,
		withBackfill(db.pipeline(fmt.Sprintf(rules, db.schema, devtest.Topic(t)))))
	text, err := os.ReadFile(s.file)
	if err != nil {
		t.Fatal(err)
	}
	s.baseConfig = string(text)
	return s
}

// run restarts the node with one store of the query per target. targets is keyed by store name.
func (s *storeFixture) run(query string, targets map[string]string) {
	if s.node != nil {
		s.node.kill(s.t)
	}
	var text strings.Builder
	for name, target := range targets {
		fmt.Fprintf(&text, "- {name: %s, table: %s, query: %q, reconcile_share: 50%%, %s}\n",
			name, s.table, query, target)
	}
	s.write(s.t, s.baseConfig+"stores:\n"+text.String())
	s.node = s.start(s.t)
}

func startDedicatedCache(t *testing.T) (cache *goredis.Client, target string) {
	server := devtest.StartDedicatedRedis(t, devstack.RedisConfig{})
	cache = goredis.NewClient(&goredis.Options{Addr: server.Addr()})
	t.Cleanup(func() { noError(t, cache.Close()) })
	return cache, fmt.Sprintf("redis: {url: %q, prefix: 'p:'}", server.URL())
}

const productsRule = "- {match: %s.products, topic: '%s', delay: 0}"

func TestStore_StaysInSyncWithMaterializedView(t *testing.T) {
	tier.Set(t, tier.Stores)
	// in simulated time: TestStore_PicksUpMaterializedViewRefresh
	tier.Set(t, tier.Soak)
	t.Parallel()

	db := newPostgresDB(t)
	db.exec(`CREATE TABLE products (id BIGINT PRIMARY KEY, stock INT);
		INSERT INTO products SELECT n, 1 FROM generate_series(1, 200) n;
		CREATE MATERIALIZED VIEW stocked AS SELECT id, stock FROM products WHERE stock > 0;
		CREATE INDEX ON stocked (id)`)

	cache, target := startDedicatedCache(t)
	s := newStoreFixture(t, db)
	s.run("SELECT p.id, v.stock FROM products p JOIN stocked v ON v.id = p.id", map[string]string{"cache": target})

	awaitCache := func(documents int, first string) {
		t.Helper()
		eventually(t, time.Minute, func() string {
			n := len(cache.Keys(t.Context(), "p:[0-9]*").Val())
			got := cache.Get(t.Context(), "p:1").Val()
			if n != documents || got != first {
				return fmt.Sprintf("got %d documents and %s, want %d and %s", n, got, documents, first)
			}
			return ""
		})
	}
	refresh := func(update string) {
		db.exec(update)
		s.mustRun(t, "store", "wait", "cache") // so that no pending message picks up the refresh
		db.exec("REFRESH MATERIALIZED VIEW stocked")
	}

	awaitCache(200, `{"id":1,"stock":1}`)
	refresh("UPDATE products SET stock = CASE id WHEN 1 THEN 5 ELSE 0 END WHERE id <= 11")
	awaitCache(190, `{"id":1,"stock":5}`)

	refresh("UPDATE products SET stock = 0 WHERE id > 1")
	s.awaitStores(t, "189 withheld deletes", func(all []api.Store) bool {
		return all[0].Reconciliation != nil && all[0].Reconciliation.HeldDeletes == 189
	})
	awaitCache(190, `{"id":1,"stock":5}`)
	s.mustRun(t, "store", "verify", "cache", "--repair")
	awaitCache(1, `{"id":1,"stock":5}`)
}

func TestStore_QueryChangeCannotMassDeleteFromRedisOrHTTPTarget(t *testing.T) {
	tier.Set(t, tier.Soak) // in simulated time: TestStore_NewQueryThatDropsMostDocumentsWaitsForOperatorApproval
	t.Parallel()

	db := newPostgresDB(t)
	db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, active BOOL); " +
		"INSERT INTO products SELECT n, n > 1 FROM generate_series(1, 100) n")

	cache, target := startDedicatedCache(t)
	app := &httpReceiver{docs: map[string]map[string]any{}, versions: map[string]int64{}}
	server := httptest.NewServer(app)
	t.Cleanup(server.Close)
	targets := map[string]string{"cache": target, "app": fmt.Sprintf("http: {url: %q}", server.URL)}

	awaitDocumentCount := func(documents int) {
		t.Helper()
		eventually(t, time.Minute, func() string {
			app.mu.Lock()
			defer app.mu.Unlock()
			if n := len(cache.Keys(t.Context(), "p:[0-9]*").Val()); n != documents || len(app.docs) != documents {
				return fmt.Sprintf("got %d documents in Redis and %d in the receiver, want %d",
					n, len(app.docs), documents)
			}
			return ""
		})
	}

	s := newStoreFixture(t, db)
	s.run("SELECT id FROM products WHERE active", targets)
	s.awaitFollowing(t)
	awaitDocumentCount(99)

	s.run("SELECT id FROM products WHERE NOT active", targets)
	s.awaitStores(t, "both waiting for store adopt", func(all []api.Store) bool {
		return strings.Contains(all[0].Error, "kafkasync deletes") && strings.Contains(all[1].Error, "kafkasync deletes")
	})
	if code, _, response := s.post(t, "/api/stores/cache/wait", "{}"); code != http.StatusConflict {
		t.Errorf("store wait: got %d %s, want 409 at once", code, response)
	}

	db.exec("INSERT INTO products VALUES (101, true)") // the previous query is still maintained
	awaitDocumentCount(100)

	s.mustRun(t, "store", "adopt", "app", "--yes")
	s.mustRun(t, "store", "adopt", "cache", "--yes")
	awaitDocumentCount(1)
}

// E2E_WAITS=1000 is the thorough run.
func TestWaitEndpoint_ReturnsOnlyOnceCommittedChangesAreSearchable(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			db := start(t)
			db.exec(storeSchema + "; INSERT INTO categories VALUES (1, 'first')")

			search := searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(devtest.Topic(t))}
			s := newStoreFixtureOn(t, "embedded", db, storeRules) // as in the CI of an application
			s.run(storeQuery, map[string]string{
				"search": fmt.Sprintf("opensearch: {url: %q, index: %s}", search.url, search.alias),
			})
			s.awaitStores(t, "a leader", func([]api.Store) bool { return true })
			s.mustRun(t, "store", "wait", "search", "--timeout", "110s") // for the initial load
			search.mustRequest(t, http.MethodPut, "/_settings", `{"index.refresh_interval": "-1"}`)

			began := time.Now()
			rounds := envInt(t, "E2E_WAITS", 6)
			for i := range rounds {
				word := fmt.Sprintf("word%d", i)
				if i%2 == 0 {
					db.exec(fmt.Sprintf("INSERT INTO products (id, name, category_id) VALUES (%d, '%s', 1)", i, word))
				} else {
					db.exec(fmt.Sprintf("UPDATE categories SET name = '%s'", word))
				}

				var callers sync.WaitGroup
				for range 1 + i%3 {
					callers.Go(func() {
						code, _, response := s.post(t, "/api/stores/search/wait", "{}")
						found, err := search.request(t.Context(), http.MethodGet, "/_search?q=text:"+word, "")
						if code != http.StatusOK || err != nil || !strings.Contains(found, word) {
							t.Errorf("round %d: got %d %s, and then %s %v, want %s found",
								i, code, response, found, err, word)
						}
					})
				}
				callers.Wait()
			}

			t.Logf("%s a round", time.Since(began)/time.Duration(rounds))
		})
	}
}

func TestStore_BulkUpdateDoesNotDelaySingleEdit(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	const rows = 60_000
	db := newPostgresDB(t)
	db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT)")

	app := &httpReceiver{docs: map[string]map[string]any{}, versions: map[string]int64{}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength > 10_000 { // so the bulk takes at least a minute
			wait.For(t.Context(), 2*time.Second)
		}
		app.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)

	s := newStoreFixture(t, db)
	s.run("SELECT id, name FROM products", map[string]string{"app": fmt.Sprintf("http: {url: %q}", server.URL)})
	s.awaitFollowing(t)

	db.exec(fmt.Sprintf("INSERT INTO products SELECT n, 'bulk' FROM generate_series(1, %d) n", rows))
	received := 0
	eventually(t, 3*time.Minute, func() string {
		// the reader may start after the first
		db.exec("INSERT INTO products VALUES (0, 'edit') ON CONFLICT (id) DO UPDATE SET name = 'edit'")
		sleep(t, 200*time.Millisecond)
		app.mu.Lock()
		defer app.mu.Unlock()
		received = len(app.docs)
		if app.docs["0"] == nil {
			return "the edit has not arrived"
		}
		return ""
	})

	if received > rows*3/4 {
		t.Errorf("got the edit after %d documents, want it long before the end of the bulk of %d", received, rows)
	}
}

func TestStore_NewQueryUpdatesLiveIndexAfterColumnRename(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			if name != "postgres" {
				// in simulated time:
				// TestReindex_KeepsOldIndexCurrentAfterColumnRename
				tier.Set(t, tier.Soak)
			}
			db := start(t)
			db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, name VARCHAR(20)); " +
				"INSERT INTO products VALUES (1, 'a'), (2, 'b'), (3, 'c')")

			search := searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(devtest.Topic(t))}
			targets := map[string]string{
				"search": fmt.Sprintf("opensearch: {url: %q, index: %s}", search.url, search.alias),
			}
			s := newStoreFixture(t, db)
			s.run("SELECT id, name FROM products", targets)
			s.awaitFollowing(t)

			db.exec("ALTER TABLE products RENAME COLUMN name TO title; " +
				"UPDATE products SET title = 'teapot' WHERE id = 1")
			// The new index has only a third of the documents and never goes live, so only the old
			// index can show the change.
			s.run("SELECT id, title AS name FROM products WHERE id = 1", targets)
			eventually(t, 2*time.Minute, func() string {
				sleep(t, 200*time.Millisecond)
				if all, err := search.all(t.Context()); err != nil || all["1"]["name"] != "teapot" {
					return fmt.Sprintf("got %v, %v, want the change in the old index", all, err)
				}
				return ""
			})
		})
	}
}
