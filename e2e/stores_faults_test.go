package e2e_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// Deleting a product cascades to its variants. Deleting a brand sets brand_id to NULL, which only
// Postgres and the newest MySQL log.
const storeSchema = `CREATE TABLE brands (id BIGINT PRIMARY KEY);
	CREATE TABLE categories (id BIGINT PRIMARY KEY, name VARCHAR(20));
	CREATE TABLE products (id BIGINT PRIMARY KEY, name VARCHAR(20), category_id BIGINT, brand_id BIGINT,
		FOREIGN KEY (brand_id) REFERENCES brands (id) ON DELETE SET NULL);
	CREATE TABLE variants (id BIGINT PRIMARY KEY, product_id BIGINT, price INT,
		FOREIGN KEY (product_id) REFERENCES products (id) ON DELETE CASCADE);
	CREATE INDEX of_category ON products (category_id);
	CREATE INDEX of_product ON variants (product_id);
	INSERT INTO brands VALUES (1)`

// storeQuery is valid on all three databases. A product without a name has no document.
const storeQuery = `SELECT p.id, CONCAT(p.name, ' in ', COALESCE(c.name, 'none'), ' by ', COALESCE(p.brand_id, 0),
  ' for ', COALESCE((SELECT SUM(v.price) FROM variants v WHERE v.product_id = p.id), 0)) AS text
FROM products p LEFT JOIN categories c ON c.id = p.category_id WHERE p.name IS NOT NULL`

// storeRules has no delay, so that no delay message hides a store's mistake.
const storeRules = `- match: %[1]s.products
  topic: '%[2]s'
  delay: 0`

// randomShopChange returns one random transaction that is valid on all three databases.
func randomShopChange(r *rand.Rand, n int) string {
	const products, variants, categories = 400, 1200, 12
	product, variant, category := r.IntN(products), r.IntN(variants), r.IntN(categories)
	absent := func(table string, id int) string {
		return fmt.Sprintf("NOT EXISTS (SELECT 1 FROM %s x WHERE x.id = %d)", table, id)
	}

	all := []string{
		fmt.Sprintf("INSERT INTO categories (id, name) SELECT %d, 'new %d' FROM brands WHERE %s",
			category, n, absent("categories", category)),
		fmt.Sprintf("UPDATE categories SET name = 'category %d' WHERE id = %d", n, category),
		fmt.Sprintf("DELETE FROM categories WHERE id = %d AND id %% 3 = 0", category),
		fmt.Sprintf("UPDATE products SET name = 'product %d' WHERE id = %d", n, product),
		fmt.Sprintf("UPDATE products SET name = NULL WHERE id = %d", product),
		fmt.Sprintf("UPDATE products SET category_id = %d WHERE id = %d", category, product),
		fmt.Sprintf("UPDATE products SET category_id = NULL WHERE id = %d", product),
		fmt.Sprintf("DELETE FROM products WHERE id = %d", product),
		fmt.Sprintf("UPDATE variants SET product_id = (SELECT id FROM products WHERE id = %d) WHERE id = %d",
			product, variant),
		fmt.Sprintf("UPDATE variants SET price = price + 1 WHERE id %% 100 = %d", variant%100),
		fmt.Sprintf("DELETE FROM variants WHERE id = %d", variant),
		fmt.Sprintf("BEGIN; UPDATE products SET name = 'never' WHERE id = %d; "+
			"DELETE FROM variants WHERE product_id = %[1]d; ROLLBACK", product),
	}

	for range 3 {
		all = append(all,
			fmt.Sprintf("INSERT INTO products SELECT %d, 'product %d', %d, id FROM brands WHERE %s",
				product, n, category, absent("products", product)),
			fmt.Sprintf("INSERT INTO variants SELECT %d, id, %d FROM products WHERE id = %d AND %s",
				variant, n%97, product, absent("variants", variant)))
	}

	if change := all[r.IntN(len(all))]; !strings.HasPrefix(change, "BEGIN") {
		return "BEGIN; " + change + "; COMMIT"
	}
	return all[11]
}

// httpReceiver is an application behind the target http, by the contract of
// docs/guides/store-http.md.
type httpReceiver struct {
	mu       sync.Mutex
	owner    string
	docs     map[string]map[string]any
	versions map[string]int64
}

func (h *httpReceiver) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var request struct {
		Installation, Replaces string

		Write []struct {
			ID       string
			Version  int64
			Document map[string]any
		}
		DeleteOlder int64 `json:"delete_older"`
	}
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if request.Installation != "" && (h.owner == "" || h.owner == request.Replaces) {
		h.owner = request.Installation
	}
	if request.Installation != "" && request.Installation != h.owner {
		http.Error(w, fmt.Sprintf(`{"owner": %q}`, h.owner), http.StatusConflict)
		return
	}

	for _, one := range request.Write {
		if one.Version >= h.versions[one.ID] {
			h.versions[one.ID], h.docs[one.ID] = one.Version, one.Document
		}
	}
	maps.DeleteFunc(h.docs, func(id string, doc map[string]any) bool {
		return doc == nil || h.versions[id] < request.DeleteOlder
	})
}

// storeCluster is three nodes, two processes for the stores, and a store of one query in each kind
// of target.
type storeCluster struct {
	*testCluster
	t          *testing.T
	db         *sourceDB
	r          *rand.Rand
	changes    int
	topic      string
	rules      string
	keys       string // further config lines of the pipeline
	query      string
	busy       bool // see randomBusyChange
	storeProcs [2]process

	search searchIndex
	redis  *devstack.Redis
	cache  *goredis.Client
	app    *httpReceiver
	tables map[string]string // by store, the URL of the database with its target; see addTableStores
	// refusing is the HTTP status that OpenSearch and the application answer every request with, or
	// 0 while they are healthy.
	refusing atomic.Int64
	// inspect, if set, checks and removes the fields of documents that the query does not return.
	inspect func(store string, docs map[string]map[string]any) (problem string)
}

func newStoreCluster(t *testing.T, db *sourceDB) *storeCluster {
	topic := devtest.Topic(t)
	w := &storeCluster{
		t:      t,
		db:     db,
		r:      rand.New(rand.NewPCG(tier.Seed(t), 7)),
		topic:  topic,
		rules:  fmt.Sprintf(storeRules, db.schema, topic),
		query:  storeQuery,
		search: searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(topic)},
		redis:  devtest.StartDedicatedRedis(t, devstack.RedisConfig{}),
		app:    &httpReceiver{docs: map[string]map[string]any{}, versions: map[string]int64{}},
	}

	w.cache = goredis.NewClient(&goredis.Options{Addr: w.redis.Addr()})
	t.Cleanup(func() { noError(t, w.cache.Close()) })
	engine, err := url.Parse(w.search.url)
	if err != nil {
		t.Fatal(err)
	}

	w.testCluster = newTestCluster(t, hurriedBuild, kafkaSection(devtest.Kafka(t).Brokers(), 4), "")
	w.text += "stores:\n"
	for name, target := range map[string]string{
		"search": fmt.Sprintf("opensearch: {url: %q, index: %s}",
			w.proxy(httputil.NewSingleHostReverseProxy(engine)), w.search.alias),
		"cache": fmt.Sprintf("redis: {url: %q, prefix: 'products:'}", w.redis.URL()),
		// Otherwise a long pause follows a pass that hit an outage.
		"app": fmt.Sprintf("http: {url: %q}\n  reconcile_share: 100%%", w.proxy(w.app)),
	} {
		w.text += fmt.Sprintf("- name: %s\n  table: %s.products\n  query: |\n%s\n  %s\n",
			name, db.schema, indent(indent(storeQuery)), target)
	}

	db.exec(storeSchema)
	if db.schema == "public" {
		db.exec("ALTER TABLE variants REPLICA IDENTITY FULL; ALTER TABLE categories REPLICA IDENTITY FULL")
	}
	w.change(1000)
	return w
}

// proxy returns the URL of a server that forwards requests unless refusing is set.
func (c *storeCluster) proxy(behind http.Handler) string {
	server := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		if status := c.refusing.Load(); status != 0 {
			out.WriteHeader(int(status))
			return
		}
		behind.ServeHTTP(out, r)
	}))
	c.t.Cleanup(server.Close)
	return server.URL
}

// startNodes restarts all nodes with the current rules.
func (c *storeCluster) startNodes() {
	for _, id := range nodeIDs {
		if c.nodes[id] != nil {
			c.kill(c.t, id)
		}
		c.writeConfig(id)
		c.start(c.t, id)
	}
	c.awaitHealthy(c.t)
}

func (c *storeCluster) writeConfig(id string) {
	c.rewrite(c.t, id, strings.Replace(c.db.pipeline(c.rules), "backfill: off", "backfill: all"+c.keys, 1))
}

// startAll starts the nodes and the store processes, and waits for the initial load.
func (c *storeCluster) startAll() {
	c.startNodes()
	c.startStoreProc(0)
	c.startStoreProc(1)
	c.anyNode().awaitFollowing(c.t)
	c.awaitEqual("the initial load")
}

func (c *storeCluster) startStoreProc(i int) {
	cmd := c.sandboxes["a"].newCmd(context.WithoutCancel(c.t.Context()), "stores")
	c.storeProcs[i] = launch(c.t, "kafkasync stores", cmd)
}

// change makes count random changes.
func (c *storeCluster) change(count int) {
	for count > 0 {
		var script []string
		for ; count > 0 && len(script) < 50; count-- {
			c.changes++
			script = append(script, randomShopChange(c.r, c.changes))
			if c.busy {
				script = append(script, randomBusyChange(c.r))
			}
		}
		c.db.exec(strings.Join(script, ";"))
	}
}

// awaitEqual waits until each target equals the query's result. It reads the targets directly,
// without asking kafkasync.
func (c *storeCluster) awaitEqual(after string) {
	c.t.Helper()
	eventually(c.t, 5*time.Minute, func() string {
		sleep(c.t, 200*time.Millisecond)
		if problem := c.difference(); problem != "" {
			return "after " + after + ", " + problem
		}
		return ""
	})
}

// difference returns a difference between a target and the query's result; "" if there is none.
func (c *storeCluster) difference() string {
	rows, err := c.db.rows(c.t.Context(), c.query)
	if err != nil {
		return err.Error()
	}

	want := map[string]map[string]any{}
	for id, text := range rows {
		want[strconv.FormatInt(id, 10)] = map[string]any{"id": float64(id), "text": text}
	}

	for name, all := range map[string]func(context.Context) (map[string]map[string]any, error){
		"search": c.search.all,
		"cache":  c.cached,
		"app":    c.received,
	} {
		got, err := all(c.t.Context())
		if err != nil {
			return err.Error()
		}

		var problem string
		if c.inspect != nil {
			problem = c.inspect(name, got)
		}
		problem = cmp.Or(diffDocuments(got, want), problem)
		if problem != "" {
			return fmt.Sprintf("store %s: %s", name, problem)
		}
	}

	return c.tableDifference(rows)
}

func (c *storeCluster) cached(ctx context.Context) (map[string]map[string]any, error) {
	keys, err := c.cache.Keys(ctx, "products:[0-9]*").Result()
	all := map[string]map[string]any{}
	if err != nil || len(keys) == 0 {
		return all, err
	}

	values, err := c.cache.MGet(ctx, keys...).Result()
	for i, value := range values {
		var doc map[string]any
		if text, exists := value.(string); exists && json.Unmarshal([]byte(text), &doc) == nil {
			all[strings.TrimPrefix(keys[i], "products:")] = doc
		}
	}
	return all, err
}

func (c *storeCluster) received(context.Context) (map[string]map[string]any, error) {
	c.app.mu.Lock()
	defer c.app.mu.Unlock()
	return maps.Clone(c.app.docs), nil
}

// storeFault is a fault that is injected while the tables change. end undoes it.
type storeFault struct {
	name  string
	begin func() (end func())
}

// runFault makes random changes before and during a fault, and then waits until the targets are
// correct.
func (c *storeCluster) runFault(f storeFault, changes int) {
	c.t.Helper()
	c.change(changes / 3)
	end := f.begin()
	c.change(changes - changes/3)
	end()
	c.awaitEqual(f.name)
}

func (c *storeCluster) faults() []storeFault {
	t := c.t
	freeze := func(p process, noticed func()) func() {
		p.signal(t, syscall.SIGSTOP)
		return func() {
			noticed()
			p.signal(t, syscall.SIGCONT)
		}
	}

	return []storeFault{
		{"a killed leader", func() func() {
			id := c.leader(t)
			c.kill(t, id)
			return func() { c.start(t, id) }
		}},
		{"a frozen leader", func() func() {
			id := c.awaitHealthy(t)
			frozen := c.nodes[id]
			delete(c.nodes, id)
			return freeze(frozen.process, func() {
				c.awaitEqual("a leader that is still frozen")
				c.nodes[id] = frozen
			})
		}},
		{"a killed process", func() func() {
			c.storeProcs[0].kill(t)
			return func() { c.startStoreProc(0) }
		}},
		// The process resumes with stale documents, after the other one has written newer ones.
		{"a frozen process", func() func() {
			return freeze(c.storeProcs[1], func() { c.awaitEqual("a process that is still frozen") })
		}},
		{"targets that are overloaded", func() func() {
			c.refusing.Store(http.StatusTooManyRequests)
			return func() {
				c.anyNode().awaitStores(t, "status 429 in the error of search", func(all []api.Store) bool {
					return strings.Contains(all[2].Error, "429")
				})
				c.refusing.Store(0)
			}
		}},
		{"a Redis that comes back from a snapshot", func() func() {
			noError(t, c.cache.Save(t.Context()).Err())
			return func() {
				c.awaitEqual("a snapshot")
				noError(t, c.redis.Kill())
				noError(t, c.redis.Start(t.Context()))
			}
		}},
		{"a rebuild", func() func() {
			c.awaitHealthy(t)
			for _, name := range slices.AppendSeq([]string{"search", "cache", "app"}, maps.Keys(c.tables)) {
				if out, stderr, code := c.anyNode().command(c.t, "store", "rebuild", name); code != 0 {
					t.Fatalf("store rebuild %s: got exit status %d, want 0:\n%s%s", name, code, out, stderr)
				}
			}
			return func() { c.anyNode().awaitFollowing(t) }
		}},
		{"a truncate of the variants", func() func() { return func() { c.db.exec("TRUNCATE TABLE variants") } }},
		{"a truncate of the products", func() func() {
			truncate := "TRUNCATE TABLE products CASCADE"
			if c.db.schema != "public" {
				truncate = "SET foreign_key_checks = 0; TRUNCATE TABLE variants; TRUNCATE TABLE products"
			}
			c.db.exec(truncate)
			return func() {}
		}},
	}
}

// The nodes and store processes are the hurried build, in which edits overtake every batch.
func TestStores_MatchQueryUnderFaults(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			w := newStoreCluster(t, start(t))
			if os.Getenv("E2E_SOAK") != "" {
				for _, s := range w.sandboxes {
					s.binary = binary(t, hurriedBuild.with("testdata/frequent_passes.patch"))
				}
			}

			crash := w.addTableStores()
			w.keys = "\n  background_share: off"
			w.startAll()
			w.checkVerifyFindsPlantedDifferences()

			if name == "mysql" { // on MariaDB, regular passes would hide a wrong delay message
				w.rules = strings.Replace(w.rules, "delay: 0", "delay: 1s", 1)
			}
			if w.tables["twin"] != "" {
				w.rules += "\n- {match: '*.*', topic: '" + w.topic + ".{schema}.{table}', delay: 0}"
			}

			w.keys = "\n  background_share: 100%"
			w.startNodes()
			for i := range w.storeProcs {
				w.storeProcs[i].kill(t)
				w.startStoreProc(i)
			}
			w.anyNode().awaitFollowing(t)

			faults := append(w.faults(), crash)
			for _, i := range w.r.Perm(len(faults)) {
				w.runFault(faults[i], envInt(t, "E2E_STORES", 2700)/len(faults))
				w.checkNoDrift(faults[i].name)
			}

			w.awaitHealthy(t)
			w.anyNode().awaitFollowing(t)
			w.checkVerifyUnderLoad()

			w.db.exec("DELETE FROM brands")
			if name == "mariadb" {
				w.rules = strings.Replace(w.rules, "delay: 0", "delay: 0\n  refresh: 1m", 1)
				w.startNodes()
			}
			w.awaitEqual("a cascade")
			w.checkNoDrift("a cascade")

			if url := w.tables["twin"]; url != "" {
				if got := query[string](t, url, publishedTargets); got != "" {
					t.Errorf("got the captured tables %s, want neither the target nor its state", got)
				}
			}
		})
	}
}
