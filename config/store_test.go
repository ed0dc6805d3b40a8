package config_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

const oneTable = `
kafka: {brokers: [127.0.0.1:9092]}
pipelines:
  - name: shop
    source: {postgres: {url: "postgres://cdc@127.0.0.1/shop"}}
    tables: [{match: public.products}]
stores:
`

// A node that reads the log must start whatever is wrong with a store.
func TestParse_StoreErrorsAreNotFatal(t *testing.T) {
	for text, want := range map[string]string{
		"  - {table: public.products, opensearch: {url: http://s:9200, index: products}}":                              "stores[0]",
		"  - {name: s, table: products, opensearch: {url: http://s:9200, index: products}}":                            "such as public.products",
		"  - {name: s, table: a.b, reconcile_share: 0.05, http: {url: http://s}}":                                      "from 0.1% to 100%",
		"  - {name: s, table: a.b, reconcile_share: NaN%, http: {url: http://s}}":                                      "from 0.1% to 100%",
		"  - {name: s, table: a.b, opensearch: {url: http://s, index: p, separator: x}}":                               `write "_" or "-"`,
		"  - {name: s, table: a.b, document: d, postgres: {url: postgres://h/d, table: a.c}}":                          "holds no JSON documents",
		"  - {name: s, table: public.products}":                                                                        "has no target",
		"  - {name: s, table: public.products, pipeline: shpo, opensearch: {url: http://s:9200, index: p}}":            "there is no pipeline",
		"  - {name: s, table: public.products, opensearch: {url: s:9200, index: p}}":                                   "must begin with http:// or https://",
		"  - {name: s, table: public.products, opensearch: {url: http://s, index: Products}}":                          "does not allow the index",
		"  - {name: s, table: public.products, opensearch: {url: http://s, index: p}, elasticsearch: {url: http://s}}": "more than one target",
		"  - {name: s, table: public.products, querry: SELECT 1, opensearch: {url: http://s:9200, index: products}}":   `did you mean "query"?`,
		"  - {name: s, table: public.products, redis: {url: redis://r}}":                                               "set the prefix of the Redis keys",
		"  - {name: s, table: public.products, redis: {url: r:6379, prefix: p}}":                                       "must begin with redis:// or rediss://",
		"  - {name: s, table: public.products, http: {token: t}}":                                                      "set the target's address",
		"  - {name: s, table: a.b, query: SELECT 1, redstream: {url: redis://r, stream: b, consumers: [c]}}":           "a redstream target receives row ids instead of documents",
		"  - {name: s, table: a.b, query_file: q.sql, redstream: {url: redis://r, stream: b, consumers: [c]}}":         "remove query_file",
		"  - {name: s, table: a.b, redstream: {url: redis://r, consumers: [c]}}":                                       "set the stream_name",
		"  - {name: s, table: a.b, redstream: {url: redis://r, stream: b}}":                                            "such as consumers: [indexer]",
		"  - {name: s, table: a.b, redstream: {url: redis://r, stream: b, consumers: []}}":                             "such as consumers: [indexer]",
		"  - {name: s, table: a.b, redstream: {url: redis://r, stream: b, consumers: [c], shards: 1025}}":              "from 1 to 1024",
		"  - &s {name: s, table: a.b, redstream: {url: redis://r, stream: b, consumers: [c]}}\n  - *s":                 "write to the same destination",
		"  - {name: s, table: a.b, redis: &r {url: redis://r, prefix: p}}\n  - {name: t, table: a.c, redis: *r}":       "s and t write to the same destination",
	} {
		cfg, err := config.Parse("f.yaml", []byte(oneTable+text), func(string) (string, bool) { return "", false })
		if err != nil {
			t.Errorf("%s: got %v, want a file that nodes can use", text, err)
			continue
		}
		if cfg.StoresProblem == nil || !strings.Contains(cfg.StoresProblem.Error(), want) || len(cfg.Stores) > 0 {
			t.Errorf("%s: got %v, want it to say %q", text, cfg.StoresProblem, want)
		}
	}
	cfg, err := config.Parse("f.yaml", []byte(oneTable+"  - {name: s, table: public.products, elasticsearch: {url: http://s:9200, index: products}}"), nil)
	if err != nil || cfg.StoresProblem != nil || len(cfg.Stores) != 1 || cfg.Stores[0].Pipeline != "shop" || cfg.Stores[0].Target.TextSetting("index") != "products" {
		t.Errorf("got %+v, %v, want the store of the only pipeline", cfg, err)
	}
}

func TestParse_ReadsReconciliationTimeBudgetAsPercentage(t *testing.T) {
	cfg, err := config.Parse("f.yaml", []byte(oneTable+"  - {name: s, table: a.b, reconcile_share: 25%, http: {url: http://s}}"), nil)
	if err != nil || len(cfg.Stores) != 1 || cfg.Stores[0].PassShare != 0.25 {
		t.Errorf("got %+v, %v, want the share 0.25", cfg, err)
	}
}

func TestParse_RecordsLineAndColumnOfStoreQuery(t *testing.T) {
	const store = "  - name: s\n    table: public.products\n    http: {url: http://s}\n    query: "
	for text, want := range map[string]config.Place{
		"SELECT 1":                  {File: "f.yaml", Line: 11, Column: 12},
		`"SELECT 1"`:                {File: "f.yaml", Line: 11, Column: 13},
		"|\n      SELECT\n       1": {File: "f.yaml", Line: 12, Column: 7, Block: true},
		">-\n        SELECT 1":      {File: "f.yaml", Line: 12, Column: 9},
	} {
		cfg, err := config.Parse("f.yaml", []byte(oneTable+store+text+"\n"), nil)
		if err != nil || cfg.StoresProblem != nil || cfg.Stores[0].QueryAt != want {
			t.Errorf("%q: got %+v, %v, want %+v", text, cfg, err, want)
		}
	}
}

func TestParse_MisspelledEmbeddedKafkaGetsRightSpelling(t *testing.T) {
	for _, word := range []string{"Embedded", "embdded", "true", "[embedded]"} {
		file := strings.Replace(oneTable, "{brokers: [127.0.0.1:9092]}", word, 1)

		_, err := config.Parse("f.yaml", []byte(file), nil)
		if err == nil || !strings.Contains(err.Error(), "write exactly kafka: embedded") {
			t.Errorf("%s: got %v, want the right spelling", word, err)
		}
	}
}

func TestParse_AcceptsEmbeddedKafkaOnlyWithoutCluster(t *testing.T) {
	file := strings.Replace(oneTable, "{brokers: [127.0.0.1:9092]}", "embedded", 1)
	const store = "  - {name: s, table: a.b, http: {url: http://s}}\n"
	cfg, err := config.Parse("f.yaml", []byte(file+store), nil)
	if err != nil || cfg.StoresProblem != nil || !cfg.Embedded || len(cfg.Kafka.Brokers) > 0 {
		t.Errorf("got %+v, %v, want the embedded broker", cfg, err)
	}
	_, err = config.Parse("f.yaml", []byte(file+store+"cluster: {nodes: [{id: a}]}"), nil)
	if err == nil || !strings.Contains(err.Error(), "other nodes cannot connect to a node's embedded broker") {
		t.Errorf("with cluster: got %v, want the reason", err)
	}
	cfg, err = config.Parse("f.yaml", []byte(file+"  - {name: s, table: a.b, redstream: {url: redis://r, stream: b, consumers: [c]}}"), nil)
	if err != nil || cfg.StoresProblem == nil || !strings.Contains(cfg.StoresProblem.Error(), "could miss deletes") {
		t.Errorf("with redstream: got %+v, %v, want the reason", cfg, err)
	}
}

func TestParse_TablesAreOptionalIfStoreIsConfigured(t *testing.T) {
	const store = "  - {name: s, table: public.products, http: {url: http://r}}\n"
	const tables = "    tables: [{match: public.products}]\n"
	for text, legal := range map[string]bool{
		strings.Replace(oneTable, tables, "", 1) + store:                          true,
		strings.Replace(oneTable, "products}", "logs, skip: true}", 1) + store:    true,
		strings.Replace(strings.TrimSuffix(oneTable, "stores:\n"), tables, "", 1): false,
	} {
		cfg, err := config.Parse("kafkasync.yaml", []byte(text), func(string) (string, bool) { return "", false })
		if (err == nil) != legal || legal && len(cfg.Stores) != 1 {
			t.Errorf("got %v, want legal: %t, for %s", err, legal, text)
		}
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
		cfg, err := config.Parse("f.yaml", []byte(oneTable+"  - {name: s, table: public.products, "+target+"}"), nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(cfg.StoresProblem); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: got %s, want %s, and no password", target, got, want)
		}
	}
}
