package worker

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

const hashedPipelines = `
kafka: {brokers: [127.0.0.1:9092]}
pipelines:
  - name: shop
    source: {postgres: {url: "postgres://cdc@127.0.0.1/shop"}}
    tables:
      - {match: public.products}
      - {match: public.orders, topic: sales, key: [tenant, id]}
  - name: crm
    source: {mysql: {url: "mysql://cdc@127.0.0.1/"}}
    bigint: string
    binary: base64
    tables: [{match: crm.*}]
stores:
`

// A store whose hash changes is reindexed. These hashes are stored in users' clusters: never update
// them.
func TestStoreDefinition_HashIsStableAcrossReleases(t *testing.T) {
	settings := filepath.Join(t.TempDir(), "settings.json")
	const mapping = `{"settings": {"number_of_shards": 2, "x": 1.50}, ` +
		`"mappings": {"properties": {"name": {"type": "text"}, "active": {"type": "boolean"}}}}`
	if err := os.WriteFile(settings, []byte(mapping), 0o600); err != nil {
		t.Fatal(err)
	}

	const products, query = "pipeline: shop, table: public.products, ", `query: " SELECT id, name FROM products\n", `
	for _, tt := range []struct{ store, want string }{
		{products + `opensearch: {url: "http://s", index: products}`, "a7116b8141199e3c"},
		{products + `elasticsearch: {url: "https://other", index: products, api_key: k}`, "a7116b8141199e3c"},
		{
			products + `opensearch: {url: "https://other", index: products, aws_iam_region: eu-west-1}`,
			"a7116b8141199e3c",
		},
		{products + `opensearch: {url: "http://s", index: products, separator: "-"}`, "a7116b8141199e3c"},
		{products + `opensearch: {url: "http://s", index: products, separator: _}`, "93712018ede3bfbe"},
		{products + `document: doc, opensearch: {url: "http://s", index: products}`, "29fea11676284f18"},
		{
			products + query + `opensearch: {url: "http://s", index: products, username: u, password: p}`,
			"97c51994587b5884",
		},
		{products + query + `opensearch: {url: "http://s", index: products, settings: SETTINGS}`, "c9ad775c261c13ea"},
		{
			products + query + `elasticsearch: {url: "http://s", index: products, settings: SETTINGS}`,
			"c9ad775c261c13ea",
		},
		{products + `redis: {url: "redis://r", prefix: "products:"}`, "5182975c948ddaba"},
		{products + query + `redis: {url: "redis://r/2", prefix: "p:", password: p}`, "6898996efd1a7ce3"},
		{products + `redstream: {url: "redis://r", stream: products, consumers: [a]}`, "c9c0759ebb5c05dd"},
		{
			products + `redstream: {url: "redis://r", stream: products, consumers: [a, b], namespace: shop, shards: 4, max_length: 9}`,
			"c870b58fe282db46",
		},
		{products + `http: {url: "http://shop/documents"}`, "dd958ee2a1d1079b"},
		{products + query + `http: {url: "http://shop/documents", token: t}`, "081faa63030e013b"},
		{`pipeline: shop, table: public.orders, opensearch: {url: "http://s", index: orders}`, "8ea516420a70821b"},
		{`pipeline: crm, table: crm.people, redis: {url: "redis://r", prefix: "people:"}`, "32ff9d7bc5274aaf"},
	} {
		entry := "  - {name: s, " + strings.ReplaceAll(tt.store, "SETTINGS", settings) + "}"
		cfg, err := config.Parse("f.yaml", []byte(hashedPipelines+entry), nil)
		if err != nil || cfg.StoresProblem != nil {
			t.Fatalf("%s: got %v and %+v, want a valid config file", tt.store, err, cfg)
		}

		opened, err := Open(cfg, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatalf("%s: %v", tt.store, err)
		}

		if got := opened.All[0].Definition.Hash; got != tt.want {
			t.Errorf("%s: got hash %s, want %s", tt.store, got, tt.want)
		}
		opened.Close(t.Context())
	}
}

func TestStoreDefinition_HashIgnoresWhereDocumentsAreLoaded(t *testing.T) {
	const primary = `url: "postgres://cdc@127.0.0.1/shop"}}`
	const replica = `read_url: "postgres://cdc@127.0.0.2/shop", ` + primary + "\n    loads: replica"
	const store = `  - {name: s, pipeline: shop, table: public.products, opensearch: {url: "http://s", index: products}}`

	cfg, err := config.Parse("f.yaml", []byte(strings.Replace(hashedPipelines, primary, replica, 1)+store), nil)
	if err != nil || !cfg.Pipelines[0].AllReplicaLoads {
		t.Fatalf("got %v and %+v, want a config file with loads: replica", err, cfg)
	}

	opened, err := Open(cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer opened.Close(t.Context())

	if got := opened.All[0].Definition.Hash; got != "a7116b8141199e3c" {
		t.Errorf("got hash %s, want that of the same store on the primary", got)
	}
}
