package worker

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/source"
)

// openTwoStores opens the stores a and b, of different pipelines. key is the key of both.
func openTwoStores(t *testing.T, a, b string, key []source.ResultColumn) *Set {
	t.Helper()
	entries := fmt.Sprintf("  - {name: a, pipeline: shop, table: public.products, %s}\n"+
		"  - {name: b, pipeline: crm, table: crm.people, %s}", a, b)
	cfg, err := config.Parse("f.yaml", []byte(hashedPipelines+entries), nil)
	if err != nil || cfg.StoresProblem != nil {
		t.Fatalf("%s: got %v and %+v, want a config file that starts", entries, err, cfg)
	}

	set, err := Open(cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatalf("%s: %v", entries, err)
	}
	t.Cleanup(func() { set.Close(t.Context()) })

	for i := range set.All {
		set.All[i].columns.Store(&key)
	}
	return set
}

func TestOverlap_IsFoundInEveryTarget(t *testing.T) {
	settings := filepath.Join(t.TempDir(), "settings.json")
	if err := os.WriteFile(settings, []byte(`{"aliases": {"catalog": {}}}`), 0o600); err != nil {
		t.Fatal(err)
	}

	integer := []source.ResultColumn{{Key: true, Type: source.TypeBigInt}, {Type: source.TypeText}}
	text := []source.ResultColumn{{Key: true, Type: source.TypeText, SQLType: "text"}}
	uuid := []source.ResultColumn{{Key: true, Type: source.TypeText, SQLType: "uuid"}}
	pair := []source.ResultColumn{text[0], text[0]}

	redis := func(url, prefix string) string { return fmt.Sprintf("redis: {url: %q, prefix: %q}", url, prefix) }
	prefix := func(prefix string) string { return redis("redis://r", prefix) }
	stream := func(keys string) string { return `redstream: {url: "redis://r", consumers: [c], ` + keys + "}" }
	index := func(keys string) string { return `opensearch: {url: "http://s", index: ` + keys + "}" }
	table := func(url, name string) string { return fmt.Sprintf("postgres: {url: %q, table: %q}", url, name) }
	endpoint := func(url string) string { return fmt.Sprintf("http: {url: %q}", url) }
	const chunks = `, embed: [{from: name, to: parts, url: "http://e", model: m, chunk: {size: 1000}}]`

	for _, tt := range []struct {
		a, b string
		key  []source.ResultColumn
		want string // "" if the targets do not overlap
	}{
		{prefix("t1"), prefix("t12"), integer, "the Redis keys that begin with t12"},
		{prefix("t1"), prefix("t12"), uuid, "the Redis keys that begin with t12"},
		{prefix("t1"), prefix("t12"), pair, ""},
		{prefix("t1:"), prefix("t12:"), text, ""},
		{prefix("shop:"), prefix("shop:tags:"), text, "the Redis keys that begin with shop:tags:"},
		{prefix("shop:"), prefix("shop:tags:"), integer, ""},
		{prefix("shop:"), prefix("shop:tags:"), uuid, ""},
		{prefix("shop:"), prefix("shop:kafkasync:"), integer, "shop:kafkasync:"},
		{
			redis("redis://localhost", "p:"),
			redis("redis://user@127.0.0.1:6379/0", "p:"),
			nil,
			"the Redis keys that begin with p:",
		},
		{redis("redis://r/1", "t1"), redis("redis://r/10", "t12"), integer, ""},
		{redis("redis://r:6380", "t1"), prefix("t12"), integer, ""},

		{
			stream("stream: products, shards: 2"),
			stream("stream: products-1"),
			nil,
			"the Redis key redstream:stream:products-1",
		},
		{stream("stream: products, shards: 2"), stream("stream: products-2"), nil, ""},
		{stream("stream: products"), stream("stream: products, namespace: shop"), nil, ""},
		{prefix("shop:"), stream("stream: products, namespace: shop"), text, "the Redis key shop:redstream:"},
		{prefix("shop:"), stream("stream: products, namespace: shop"), integer, ""},

		{
			index("products"),
			`elasticsearch: {url: "http://S:80/", index: products, separator: _}`,
			nil,
			"the index or alias products",
		},
		{index("products, separator: _"), index("products_20261121-103000"), nil, "products_20261121-103000"},
		{index("products"), index("products-20261121-103000-write"), nil, "products-20261121-103000-write"},
		{index("catalog"), index("people, settings: " + settings), nil, "the index or alias catalog"},
		{index("products, settings: " + settings), index("people, settings: " + settings), nil, ""},
		{index("products"), index("products-2026"), nil, ""},
		{index("products"), `opensearch: {url: "http://s/other", index: products}`, nil, ""},

		{
			table("postgres://a@db/shop", "search.t"),
			table("postgres://b@other,db:5432/shop", `"search"."t"`),
			nil,
			"the table search.t",
		},
		{
			table("postgres://db/shop", "search.t") + chunks,
			table("postgres://db/shop", "search.t_parts"),
			nil,
			"the table search.t_parts",
		},
		{table("postgres://db/shop", "search.t"), table("postgres://db/shop", "search.t_parts"), nil, ""},
		{table("postgres://db/shop", "search.t"), table("postgres://db/crm", "search.t"), nil, ""},

		{endpoint("https://app/in?key=secret"), endpoint("https://app:443/in?key=secret"), nil, "the same url"},
		{endpoint("https://app/in?store=a"), endpoint("https://app/in?store=b"), nil, ""},
	} {
		set := openTwoStores(t, tt.a, tt.b, tt.key)

		var texts []string
		for _, w := range append(set.All[0].overlapWarnings(), set.All[1].overlapWarnings()...) {
			texts = append(texts, w.What)
		}

		got := strings.Join(texts, "\n")
		if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) || strings.Contains(got, "secret") {
			t.Errorf("%s and %s with the key %v: got %q, want %q", tt.a, tt.b, tt.key, got, tt.want)
		}
	}
}

func TestOverlap_EndsWhenOtherStoreIsClosed(t *testing.T) {
	const endpoint = `http: {url: "https://app/in"}`
	set := openTwoStores(t, endpoint, endpoint, nil)
	runner := &storeRunner{Process: &Process{}}
	warnings := runner.conditionsOf(&set.All[0])
	if got := warnings(); len(got) != 1 || !strings.Contains(got[0].What, "the stores a and b") {
		t.Errorf("got %+v, want a warning of both stores", got)
	}

	for key := range set.open.Range {
		if one, _ := key.(*Store); one.Name == "b" {
			one.close()
		}
	}
	if got := warnings(); len(got) > 0 {
		t.Errorf("got %+v, want no warning", got)
	}
}
