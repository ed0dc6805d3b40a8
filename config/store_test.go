package config_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

// upToStores is a file with one table, to which a test appends the entries of stores.
const upToStores = `
kafka: {brokers: [127.0.0.1:9092]}
pipelines:
  - name: shop
    source: {postgres: {url: "postgres://cdc@127.0.0.1/shop"}}
    tables: [{match: public.products}]
stores:
`

// A node that reads the log must start whatever is wrong with a store.
func TestParse_StoreErrorsAreNotFatal(t *testing.T) {
	for _, tt := range []struct{ store, want string }{
		{"{table: public.products, opensearch: {url: http://s:9200, index: products}}", "stores[0]"},
		{"{name: s, table: products, opensearch: {url: http://s:9200, index: products}}", "such as public.products"},
		{"{name: s, table: a.b, time_zone: Europe/Berlin, http: {url: http://s}}", "name any other zone in the query"},
		{"{name: s, table: a.b, reconcile_share: 0.05, http: {url: http://s}}", "from 0.1% to 100%"},
		{"{name: s, table: a.b, reconcile_share: NaN%, http: {url: http://s}}", "from 0.1% to 100%"},
		{"{name: s, table: a.b, opensearch: {url: http://s, index: p, separator: x}}", `write "_" or "-"`},
		{"{name: s, table: a.b, document: d, postgres: {url: postgres://h/d, table: a.c}}", "holds no JSON documents"},
		{"{name: s, table: public.products}", "has no target"},
		{
			"{name: s, table: public.products, pipeline: shpo, opensearch: {url: http://s:9200, index: p}}",
			"there is no pipeline",
		},
		{
			"{name: s, table: public.products, opensearch: {url: s:9200, index: p}}",
			"must begin with http:// or https://",
		},
		{"{name: s, table: public.products, opensearch: {url: http://s, index: Products}}", "does not allow the index"},
		{
			"{name: s, table: public.products, opensearch: {url: http://s, index: p}, elasticsearch: {url: http://s}}",
			"more than one target",
		},
		{
			"{name: s, table: public.products, querry: SELECT 1, opensearch: {url: http://s:9200, index: products}}",
			`did you mean "query"?`,
		},
		{"{name: s, table: public.products, redis: {url: redis://r}}", "set the prefix of the Redis keys"},
		{"{name: s, table: public.products, redis: {url: r:6379, prefix: p}}", "must begin with redis:// or rediss://"},
		{"{name: s, table: public.products, http: {token: t}}", "set the target's address"},
		{
			"{name: s, table: a.b, query: SELECT 1, redstream: {url: redis://r, stream: b, consumers: [c]}}",
			"a redstream target receives row ids instead of documents",
		},
		{
			"{name: s, table: a.b, query_file: q.sql, redstream: {url: redis://r, stream: b, consumers: [c]}}",
			"remove query_file",
		},
		{"{name: s, table: a.b, redstream: {url: redis://r, consumers: [c]}}", "set the stream_name"},
		{"{name: s, table: a.b, redstream: {url: redis://r, stream: b}}", "such as consumers: [indexer]"},
		{"{name: s, table: a.b, redstream: {url: redis://r, stream: b, consumers: []}}", "such as consumers: [indexer]"},
		{
			"{name: s, table: a.b, redstream: {url: redis://r, stream: b, consumers: [c], shards: 1025}}",
			"from 1 to 1024",
		},
		{
			"&s {name: s, table: a.b, redstream: {url: redis://r, stream: b, consumers: [c]}}\n  - *s",
			"write to the same destination",
		},
		{
			"{name: s, table: a.b, redis: &r {url: redis://r, prefix: p}}\n  - {name: t, table: a.c, redis: *r}",
			"s and t write to the same destination",
		},
	} {
		cfg := mustParse(t, upToStores+"  - "+tt.store)

		expectError(t, tt.store, cfg.StoresProblem, tt.want)
		expect(t, "stores of "+tt.store, len(cfg.Stores), 0)
	}
}

// mustParseOnlyStore returns the store of a file that has exactly one.
func mustParseOnlyStore(t *testing.T, file string) config.Store {
	t.Helper()

	cfg := mustParse(t, file)
	if cfg.StoresProblem != nil || len(cfg.Stores) != 1 {
		t.Fatalf("got %d stores and the problem %v, want one store, in\n%s", len(cfg.Stores), cfg.StoresProblem, file)
	}
	return cfg.Stores[0]
}

func TestParse_StoreUsesOnlyPipelineByDefault(t *testing.T) {
	const entry = "  - {name: s, table: public.products, elasticsearch: {url: http://s:9200, index: products}}"

	store := mustParseOnlyStore(t, upToStores+entry)

	expect(t, "pipeline", store.Pipeline, "shop")
	expect(t, "index", store.Target.TextSetting("index"), "products")
}

func TestParse_ReadsReconciliationTimeBudgetAsPercentage(t *testing.T) {
	store := mustParseOnlyStore(t, upToStores+"  - {name: s, table: a.b, reconcile_share: 25%, http: {url: http://s}}")

	expect(t, "share", store.PassShare, 0.25)
}

func TestParse_RecordsLineAndColumnOfStoreQuery(t *testing.T) {
	const store = "  - name: s\n    table: public.products\n    http: {url: http://s}\n    query: "

	for text, want := range map[string]config.Place{
		"SELECT 1":                  {File: "kafkasync.yaml", Line: 11, Column: 12},
		`"SELECT 1"`:                {File: "kafkasync.yaml", Line: 11, Column: 13},
		"|\n      SELECT\n       1": {File: "kafkasync.yaml", Line: 12, Column: 7, Block: true},
		">-\n        SELECT 1":      {File: "kafkasync.yaml", Line: 12, Column: 9},
	} {
		got := mustParseOnlyStore(t, upToStores+store+text+"\n")
		expect(t, text, got.QueryAt, want)
	}
}

func TestParse_MisspelledEmbeddedKafkaGetsRightSpelling(t *testing.T) {
	for _, word := range []string{"Embedded", "embdded", "true", "[embedded]"} {
		file := strings.Replace(upToStores, "{brokers: [127.0.0.1:9092]}", word, 1)

		_, err := parse(file)
		expectError(t, word, err, "write exactly kafka: embedded")
	}
}

func TestParse_AcceptsEmbeddedKafkaOnlyWithoutCluster(t *testing.T) {
	file := strings.Replace(upToStores, "{brokers: [127.0.0.1:9092]}", "embedded", 1)
	const store = "  - {name: s, table: a.b, http: {url: http://s}}\n"

	cfg := mustParse(t, file+store)
	expect(t, "problem of the stores", cfg.StoresProblem, nil)
	expect(t, "embedded", cfg.Embedded, true)
	expect(t, "brokers", len(cfg.Kafka.Brokers), 0)

	_, err := parse(file + store + "cluster: {nodes: [{id: a}]}")
	expectError(t, "with cluster", err, "other nodes cannot connect to a node's embedded broker")
}

func TestParse_RejectsRedstreamWithEmbeddedKafka(t *testing.T) {
	file := strings.Replace(upToStores, "{brokers: [127.0.0.1:9092]}", "embedded", 1)

	cfg := mustParse(t, file+"  - {name: s, table: a.b, redstream: {url: redis://r, stream: b, consumers: [c]}}")

	expectError(t, "stores", cfg.StoresProblem, "could miss deletes")
}

func TestParse_TablesAreOptionalIfStoreIsConfigured(t *testing.T) {
	const store = "  - {name: s, table: public.products, http: {url: http://r}}\n"
	withoutTables := strings.Replace(upToStores, "    tables: [{match: public.products}]\n", "", 1)
	onlySkipped := strings.Replace(upToStores, "products}", "logs, skip: true}", 1)

	mustParseOnlyStore(t, withoutTables+store)
	mustParseOnlyStore(t, onlySkipped+store)

	if _, err := parse(strings.TrimSuffix(withoutTables, "stores:\n")); err == nil {
		t.Error("without tables and stores: got no error, want one")
	}
}

func TestParse_RefusesSeveralTargetAddresses(t *testing.T) {
	for target, want := range map[string]string{
		`opensearch: {index: p, url: ["http://a:9200", "http://b:9200"]}`: "load balancer",
		`opensearch: {index: p, url: "http://a:9200,http://b:9200"}`:      "load balancer",
		`opensearch: {index: p, url: "http://u:secret@a/; https://b/"}`:   "load balancer",
		`elasticsearch: {index: p, url: "http://u:secret@a:9200,b:9200"}`: "load balancer",
		`redis: {prefix: p, url: "redis://a:26379,b:26379/0"}`:            "Sentinel",
		`opensearch: {index: p, url: "http://u:with,comma@a:9200"}`:       "<nil>",
		`http: {url: "http://a/x,y?copy=http://b,http://c"}`:              "<nil>",
		`postgres: {table: a.t, url: "postgres://a,b/shop"}`:              "<nil>",
	} {
		cfg := mustParse(t, upToStores+"  - {name: s, table: public.products, "+target+"}")

		if got := fmt.Sprint(cfg.StoresProblem); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: got %s, want %s, and no password", target, got, want)
		}
	}
}
