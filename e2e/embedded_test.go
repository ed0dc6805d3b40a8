package e2e_test

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/devstack"
	"github.com/kafkasync/kafkasync/internal/devstack/devtest"
)

// embeddedWorld is one node with kafka: embedded, and a store of one query in each kind of target.
type embeddedWorld struct {
	*storeWorld
	site  *site
	node  *node
	topic string
}

func newEmbeddedWorld(t *testing.T, db *origin) *embeddedWorld {
	topic := devtest.Topic(t)
	w := &embeddedWorld{topic: topic, storeWorld: &storeWorld{
		t: t, db: db, r: rand.New(rand.NewPCG(seeded(t), 7)), search: searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(topic)},
		redis: devtest.OwnRedis(t, devstack.RedisConfig{}), app: &receiver{docs: map[string]map[string]any{}, versions: map[string]int64{}},
	}}
	w.cache = goredis.NewClient(&goredis.Options{Addr: w.redis.Addr()})
	t.Cleanup(func() { closed(t, w.cache.Close()) })
	engine, err := url.Parse(w.search.url)
	if err != nil {
		t.Fatal(err)
	}
	// The pipeline has backfill: off, which must not keep a restart from resending the rows.
	w.site = newSite(t, raced, "embedded", db.pipeline(fmt.Sprintf(storeRules, db.schema, topic)))
	w.site.guard(t)
	var stores strings.Builder
	for name, target := range map[string]string{
		"search": fmt.Sprintf("opensearch: {url: %q, index: %s}", w.front(httputil.NewSingleHostReverseProxy(engine)), w.search.alias),
		"cache":  fmt.Sprintf("redis: {url: %q, prefix: 'products:'}", w.redis.URL()),
		"app":    fmt.Sprintf("http: {url: %q}", w.front(w.app)),
	} {
		fmt.Fprintf(&stores, "- name: %s\n  table: %s.products\n  query: |\n%s\n  %s\n", name, db.schema, indent(indent(storeQuery)), target)
	}
	w.site.write(t, w.site.text(t)+"stores:\n"+stores.String())
	return w
}

func (w *embeddedWorld) restart() {
	w.node.kill(w.t)
	w.node = w.site.start(w.t)
}

// lose kills the node while its broker holds deletes that the index and the application have not got. Redis shows that they were published.
func (w *embeddedWorld) lose(where string) {
	w.refusing.Store(http.StatusServiceUnavailable)
	w.db.exec("DELETE FROM products WHERE " + where)
	eventually(w.t, time.Minute, func() string {
		rows, err := w.db.rows(w.t.Context(), storeQuery)
		if cached, _ := w.cached(w.t.Context()); err != nil || len(cached) != len(rows) {
			return fmt.Sprintf("Redis has %d documents, want %d (%v)", len(cached), len(rows), err)
		}
		return ""
	})
	w.awaitCheckpoint()
	w.node.kill(w.t)
	w.refusing.Store(0)
}

// awaitCheckpoint waits until the checkpoint has passed all changes so far, so that the database does not send them again.
func (w *embeddedWorld) awaitCheckpoint() {
	for i := range 2 {
		position := func() string {
			if status, err := w.site.everything(w.t.Context()); err == nil {
				return status.Pipelines[0].Position
			}
			return ""
		}
		before := position()
		w.db.exec(fmt.Sprintf("INSERT INTO variants VALUES (%d, NULL, 0)", 1_000_000+2*sites.Add(1)+int64(i)))
		devtest.Until(w.t, time.Minute, "the next checkpoint", func() bool { return !slices.Contains([]string{"", before}, position()) })
	}
}

func (w *embeddedWorld) indexName() string {
	return searchIndex{w.search.url, "_cat/indices/"}.must(w.t, http.MethodGet, w.search.alias+"?h=index", "")
}

func TestStoresSurviveTheEmbeddedBroker(t *testing.T) {
	t.Parallel()
	w := newEmbeddedWorld(t, postgresOrigin(t))
	w.db.exec(storeSchema)
	w.db.exec("ALTER TABLE variants REPLICA IDENTITY FULL; ALTER TABLE categories REPLICA IDENTITY FULL")
	w.db.exec("INSERT INTO products SELECT n, 'old', 1, 1 FROM generate_series(1000, 2999) n")
	w.change(500)
	w.node = w.site.start(t)
	w.site.follows(t)
	w.equal("the first fill")
	index := w.indexName()

	w.lose("id BETWEEN 1000 AND 1099")
	w.restart()
	w.equal("a kill with unread deletes")

	for range number(t, "E2E_EMBEDDED_KILLS", 4) {
		for end := time.Now().Add(time.Duration(w.r.IntN(4000)) * time.Millisecond); time.Now().Before(end); {
			w.change(10)
			moment(t, 50*time.Millisecond)
		}
		w.restart()
	}
	w.equal("kills at random moments")
	w.site.follows(t)
	w.site.succeeds(t, "check")
	w.site.succeeds(t, "store", "verify", "search")
	if got := w.site.succeeds(t, "consume", w.topic, "--from-beginning", "--limit", "1"); !strings.Contains(got, `{"id":`) {
		t.Errorf("consume: got %q, want a message", got)
	}

	// Most rows are gone and no message says so: only Redis, which has followed the deletes, does not wait for an operator.
	w.lose("id >= 1000")
	w.restart()
	w.site.stores(t, "that the sweeps wait", func(stores []api.Store) bool {
		return len(stores) == 3 && !slices.ContainsFunc(stores, func(s api.Store) bool {
			return s.Name == "cache" && s.State != api.StoreFollowing || s.Name != "cache" && !strings.Contains(s.Error, "not deleted yet")
		})
	})
	if docs, err := w.search.all(t.Context()); err != nil || docs["2999"] == nil {
		t.Errorf("got %d documents, %v, want none deleted", len(docs), err)
	}
	w.site.succeeds(t, "store", "adopt", "search", "--yes")
	w.site.succeeds(t, "store", "adopt", "app", "--yes")
	w.equal("store adopt")
	w.site.follows(t)

	kafka, err := kfake.NewCluster(kfake.NumBrokers(1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(kafka.Close)
	w.lose("id < 40")
	w.site.write(t, strings.Replace(w.site.text(t), "  embedded", "  brokers: ["+kafka.ListenAddrs()[0]+"]", 1))
	w.restart()
	w.change(100)
	w.equal("the move to another Kafka")
	if got := w.indexName(); got != index {
		t.Errorf("got the index %s, want that %s is still served", got, index)
	}
	w.node.kill(t)
}
