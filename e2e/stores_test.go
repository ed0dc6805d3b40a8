package e2e_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

const shopSchema = `
	CREATE TABLE categories (id BIGINT PRIMARY KEY, name TEXT NOT NULL);
	CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT NOT NULL, price NUMERIC(14, 2),
		category_id BIGINT, tags TEXT[]);
	CREATE TABLE variants (id BIGINT PRIMARY KEY, product_id BIGINT NOT NULL, sku TEXT NOT NULL);
	CREATE INDEX ON variants (product_id);
	CREATE INDEX ON products (category_id);
	ALTER TABLE variants REPLICA IDENTITY FULL;
	ALTER TABLE categories REPLICA IDENTITY FULL;
	INSERT INTO categories SELECT n, 'category ' || n FROM generate_series(1, 20) n;
	INSERT INTO products SELECT n, 'product ' || n, n / 4.0, n % 25, ARRAY['a', 'b "c"'] FROM generate_series(1, 600) n;
	INSERT INTO variants SELECT n, n % 600 + 1, 'sku-' || n FROM generate_series(1, 1500) n`

const shopQuery = `SELECT p.id, p.name, p.price, p.tags, c.name AS category,
       (SELECT json_agg(v.sku ORDER BY v.id) FROM variants v WHERE v.product_id = p.id) AS skus
FROM products p LEFT JOIN categories c ON c.id = p.category_id -- one row for each product`

// searchFixture is a node with one store: an index over three tables of Postgres. One of them has a
// touch.
type searchFixture struct {
	*sandbox
	t          *testing.T
	database   string
	search     searchIndex
	topic      string
	baseConfig string // the config file without stores
	node       *node
}

func newSearchFixture(t *testing.T) *searchFixture {
	s := &searchFixture{t: t, database: devtest.DatabaseOnPostgres(t, devtest.Postgres(t)), topic: devtest.Topic(t)}
	s.search = searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(s.topic)}
	execute(t, s.database, shopSchema)

	pipeline := pipelineText("shop"+fmt.Sprint(lastID.Add(1)), s.database, fmt.Sprintf(`
- match: public.products
  topic: %s
  delay: 0
- match: public.variants
  publish: false
  touches: [{public.products: {id: product_id}}]`, s.topic))
	s.sandbox = newSandbox(t, raceBuild, kafkaSection(devtest.Kafka(t).Brokers(), 3), withBackfill(pipeline))

	text, err := os.ReadFile(s.file)
	if err != nil {
		t.Fatal(err)
	}
	s.baseConfig = string(text)
	return s
}

// run restarts the node with a store of this query, or without a store if query is "". The node
// starts the store process itself.
func (s *searchFixture) run(query string) {
	s.t.Helper()
	if s.node != nil {
		s.node.kill(s.t)
	}

	settings := filepath.Join(s.dir, "index.json")
	err := os.WriteFile(settings, []byte(`{"mappings": {"properties": {"price": {"type": "integer"}}}}`), 0o600)
	if err != nil {
		s.t.Fatal(err)
	}

	text := s.baseConfig
	if query != "" {
		text += fmt.Sprintf("stores:\n- name: search\n  table: public.products\n  query: |\n"+
			"%s\n  opensearch: {url: %q, index: %s, settings: %s}\n",
			indent(indent(query)), s.search.url, s.search.alias, settings)
	}

	s.write(s.t, text)
	s.node = s.start(s.t)
}

// awaitStatusText waits until the store's status contains all parts.
func (s *searchFixture) awaitStatusText(parts ...string) {
	s.t.Helper()
	s.awaitStores(s.t, fmt.Sprint(parts), func(stores []api.Store) bool {
		if len(stores) != 1 {
			return false
		}
		store := &stores[0]
		text := fmt.Sprint(store.State, health.SingleStoreProblems(store), health.ProgressLinesOfStore(store))
		return missingText("", text, parts...) == ""
	})
}

// awaitStores waits until the stores in the status satisfy the condition.
func (s *sandbox) awaitStores(t testing.TB, what string, condition func([]api.Store) bool) {
	t.Helper()
	eventually(t, 3*time.Minute, func() string {
		sleep(t, 100*time.Millisecond)
		status, err := s.fullStatus(t.Context())
		switch {
		case err != nil:
			return err.Error()
		case status.Cluster.Leader == "" || !condition(status.Stores):
			text, _ := json.Marshal(status.Stores)
			return fmt.Sprintf("got the stores %s, want %s", text, what)
		}
		return ""
	})
}

// awaitFollowing waits until all stores follow their tables and have no rejected documents.
func (s *sandbox) awaitFollowing(t testing.TB) {
	t.Helper()
	s.awaitStores(t, "all following, without rejected documents", func(stores []api.Store) bool {
		return len(stores) > 0 && !slices.ContainsFunc(stores, func(one api.Store) bool {
			return one.State != api.StoreFollowing || len(one.Rejected) > 0 || one.MoreRejected
		})
	})
}

// awaitEqual waits until the documents that a search finds equal what the query returns.
func (s *searchFixture) awaitEqual(query string) {
	s.t.Helper()
	eventually(s.t, 3*time.Minute, func() string {
		sleep(s.t, 200*time.Millisecond)

		want, err := queryDocuments(s.t.Context(), s.database, query)
		if err != nil {
			return err.Error()
		}

		got, err := s.search.all(s.t.Context())
		if err != nil {
			return err.Error()
		}
		return diffDocuments(got, want)
	})
}

// diffDocuments returns a difference between documents, "" if there is none.
func diffDocuments(got, want map[string]map[string]any) string {
	for id, doc := range want {
		if !reflect.DeepEqual(got[id], doc) {
			return fmt.Sprintf("document %s of %d: got %v, want %v", id, len(got), got[id], doc)
		}
	}
	for id, doc := range got {
		if want[id] == nil {
			return fmt.Sprintf("got the document %s among %d, want none: %v", id, len(got), doc)
		}
	}
	return ""
}

// The test takes an index through adoption, rejections, deletion, query changes and removal,
// without any application code.
func TestStore_ManagesIndexLifecycle(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	s := newSearchFixture(t)

	// The application's existing index is replaced only by 'store adopt'.
	s.search.mustRequest(t, http.MethodPut, "/_doc/old?refresh=true", `{"name": "by hand"}`)
	s.run(shopQuery)
	s.awaitStatusText("waiting", "kafkasync did not create", "kafkasync store adopt search")
	if _, _, code := s.command(t, "store", "adopt", "search"); code != 1 {
		t.Errorf("got exit status %d without --yes, want 1", code)
	}
	s.search.mustRequest(t, http.MethodGet, "/_doc/old", "")

	s.mustRun(t, "store", "adopt", "search", "--yes")
	s.awaitFollowing(t)
	s.awaitEqual(shopQuery)
	s.awaitMetrics(t, `kafkasync_store_documents{store="search"} 600`, `kafkasync_store_waiting{store="search"} 0`)

	// The settings map a decimal column as an integer, which is reported. A deleted alias is
	// restored.
	s.awaitStatusText(`maps the field "price" as integer`)
	checkContains(t, "check", s.mustRun(t, "check"), "S16", `maps the field "price" as integer`)

	s.search.mustRequest(t, http.MethodDelete, "-*/_alias/"+s.search.alias, "")
	s.awaitEqual(shopQuery)

	// A rejected document blocks no other, and is written once its row is corrected.
	execute(t, s.database, "UPDATE products SET price = 1e11 WHERE id = 7",
		"UPDATE categories SET name = 'cups' WHERE id = 8")
	s.awaitStatusText("has rejected 1 document", "for example, document 7", "out of range")
	// A store whose process has stalled shows as waiting until the next heartbeat.
	eventually(t, time.Minute, func() string {
		return missingText("store list", s.mustRun(t, "store", "list"), "following",
			"for example, document 7", "kafkasync store retry search")
	})

	execute(t, s.database, "UPDATE products SET price = 1 WHERE id = 7")
	s.awaitFollowing(t)
	s.awaitEqual(shopQuery)

	// More documents are rejected than are listed, and no message signals the end of the cause.
	execute(t, s.database, "UPDATE products SET price = 1e11 WHERE id <= 150")
	s.awaitStatusText("has rejected more than 100 documents", "out of range")

	s.search.mustRequest(t, http.MethodPut, "/_mapping",
		`{"properties": {"price": {"type": "integer", "ignore_malformed": true}}}`)
	s.mustRun(t, "store", "retry", "search")
	s.awaitFollowing(t)
	s.awaitEqual(shopQuery)
	execute(t, s.database, "UPDATE products SET price = 2 WHERE id <= 150") // a new index has the old mapping

	// Delete by name, because Elasticsearch 8 and later refuse wildcard deletes.
	catalog := searchIndex{s.search.url, "_cat/indices/"}
	index := strings.TrimSpace(catalog.mustRequest(t, http.MethodGet, s.search.alias+"?h=index", ""))

	searchIndex{s.search.url, index}.mustRequest(t, http.MethodDelete, "", "")
	s.awaitEqual(shopQuery)
	s.awaitFollowing(t)

	s.checkQueryChanges()
	s.checkDrop()
}

func (s *searchFixture) checkQueryChanges() {
	t := s.t
	// A query that returns almost nothing must not empty the live index, which its old query keeps
	// current.
	s.run(shopQuery + "\nWHERE p.id < 10")
	s.awaitStatusText("the new index has only 9 documents instead of 600")
	execute(t, s.database, "DELETE FROM products WHERE id % 7 = 0",
		"UPDATE categories SET name = upper(name)", "UPDATE variants SET product_id = 1 WHERE id < 9")
	s.awaitEqual(shopQuery)

	s.run(strings.Replace(shopQuery, "p.name,", "p.title,", 1))
	s.awaitStatusText("waiting", "p.title does not exist")
	execute(t, s.database, "UPDATE products SET name = 'teapot' WHERE id = 1")
	s.awaitEqual(shopQuery)

	changed := strings.Replace(shopQuery, "p.name,", "upper(p.name) AS name,", 1)
	s.run(changed)
	s.awaitEqual(changed)
	s.awaitFollowing(t)

	eventually(t, time.Minute, func() string {
		indexes := s.search.mustRequest(t, http.MethodGet, "-*/_alias", "")
		groups := s.groups()
		if strings.Count(indexes, `"aliases"`) != 1 || len(groups) != 1 {
			return fmt.Sprintf("got the indexes %s and the consumer groups %q, want one of each", indexes, groups)
		}
		return ""
	})
}

func (s *searchFixture) groups() (names []string) {
	groups := kafka.NewGroups(kafka.Config{Brokers: []string{devtest.Kafka(s.t).Brokers()}})
	defer groups.Close()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()

	found, err := groups.Find(ctx, kafka.GroupQuery{
		Topics: map[string]bool{s.topic: true},
		Skip:   func(name string) bool { return !strings.HasPrefix(name, s.name) },
	})
	if err != nil || !found.IsComplete() {
		s.t.Fatalf("got %+v and %v, want all groups", found, err)
	}

	for _, g := range found.Groups {
		names = append(names, g.Name)
	}
	return names
}

func (s *searchFixture) checkDrop() {
	t := s.t
	_, stderr, code := s.command(t, "store", "drop", "search", "--yes")
	if code != 1 || !strings.Contains(stderr, "still in the config file") {
		t.Errorf("dropping a configured store: got exit status %d and %q, want 1 and a refusal", code, stderr)
	}

	s.write(t, s.baseConfig+
		"stores: [{name: search, table: public.products, opensearch: {url: 'http://127.0.0.1:1', "+
		"index: x, settings: absent.json}}]")
	s.node.kill(t)
	s.node = s.start(t)
	s.awaitStatusText("waiting", "absent.json")

	s.run("")
	s.awaitStatusText("no longer in the config file", "kafkasync store drop search")

	s.mustRun(t, "store", "drop", "search", "--yes")
	s.awaitStores(t, "none", func(stores []api.Store) bool { return len(stores) == 0 })
	s.search.mustRequest(t, http.MethodGet, "/_doc/1", "")
}

// At its first start the pipeline sends all rows anyway. A store that requested its own backfill
// would load each row twice.
func TestStore_InitialLoadReusesPipelineBackfill(t *testing.T) {
	tier.Set(t, tier.Soak) // in simulated time: TestStore_ReusesInitialSnapshotOfPipeline
	t.Parallel()
	s := newSearchFixture(t)
	s.baseConfig = strings.Replace(s.baseConfig, "backfill: all", "backfill: all\n    backfill_rate: 1", 1)
	s.run(shopQuery)

	s.awaitStores(t, "a first document of the initial load", func(stores []api.Store) bool {
		return stores[0].Loading != nil && stores[0].Documents > 0
	})

	s.baseConfig = strings.Replace(s.baseConfig, "backfill_rate: 1", "backfill_rate: max", 1)
	s.run(shopQuery)
	s.awaitFollowing(t)
	s.awaitEqual(shopQuery)

	brokers := devtest.Kafka(t).Brokers()
	readTo(t, brokers, endOffsets(t, brokers, s.topic), func(r *kgo.Record) {
		if m := parseRecord(t, r); m.Op == kafkasync.Refreshed && m.For != "" {
			t.Fatalf("got row %s for %s, want only the rows of the first start", m.Key, m.For)
		}
	})
}

// queryDocuments returns the database's own JSON for each row of the query, by ID.
func queryDocuments(ctx context.Context, database, query string) (map[string]map[string]any, error) {
	conn, err := pgx.Connect(ctx, database)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(ctx) }()

	rows, err := conn.Query(ctx, "SELECT id::text, to_json(q)::text FROM (\n"+query+"\n) q")
	if err != nil {
		return nil, err
	}

	all := map[string]map[string]any{}
	var id, text string
	_, err = pgx.ForEachRow(rows, []any{&id, &text}, func() error {
		var doc map[string]any
		err := json.Unmarshal([]byte(text), &doc)
		all[id] = doc
		return err
	})
	return all, err
}

// searchIndex is an alias of OpenSearch, as an application uses it.
type searchIndex struct{ url, alias string }

// all returns all documents by ID, without the field "kafkasync".
func (s searchIndex) all(ctx context.Context) (map[string]map[string]any, error) {
	if _, err := s.request(ctx, http.MethodPost, "/_refresh", ""); err != nil {
		return nil, err
	}

	body, err := s.request(ctx, http.MethodPost, "/_search", `{"size": 10000}`)
	if err != nil {
		return nil, err
	}

	var answer struct {
		Hits struct {
			Hits []struct {
				ID     string         `json:"_id"`
				Source map[string]any `json:"_source"`
			} `json:"hits"`
		} `json:"hits"`
	}

	if err := json.Unmarshal([]byte(body), &answer); err != nil {
		return nil, err
	}

	all := map[string]map[string]any{}
	for _, hit := range answer.Hits.Hits {
		delete(hit.Source, "kafkasync")
		all[hit.ID] = hit.Source
	}
	return all, nil
}

func (s searchIndex) mustRequest(t testing.TB, method, path, body string) string {
	t.Helper()
	answer, err := s.request(t.Context(), method, path, body)
	if err != nil {
		t.Fatal(err)
	}
	return answer
}

// request sends a request to a path below the alias.
func (s searchIndex) request(ctx context.Context, method, path, body string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, method, s.url+"/"+s.alias+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}

	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}

	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s %s: %d %.300s", method, request.URL, response.StatusCode, answer)
	}
	return string(answer), err
}
