package config_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/store/embedding"
)

// parseEmbed parses a file whose store has a target and the entries under embed.
func parseEmbed(t *testing.T, target, entries string) *config.Config {
	t.Helper()
	return mustParse(t, upToStores+"  - {name: s, table: a.b, "+target+", embed: ["+entries+"]}")
}

const (
	cacheTarget = "redis: {url: redis://r, prefix: p}"
	indexTarget = "opensearch: {url: http://s, index: i}"
	embedStart  = "{api_key: hunter2, from: text, url: http://e/v1, model: m, "
)

func TestParse_ReadsEmbeddingSettings(t *testing.T) {
	cfg := parseEmbed(t, cacheTarget, embedStart+"to: v, ca: c, dimensions: 3, revision: 2, "+
		"max_bytes: 99, batch_size: 8, concurrency: 1, tokens_per_minute: 5, tokens_per_day: 6}")
	if cfg.StoresProblem != nil {
		t.Fatal(cfg.StoresProblem)
	}

	want := embedding.Config{
		From: "text", To: "v", URL: "http://e/v1", APIKey: "hunter2", CA: "c", Model: "m", Dimensions: 3, Revision: "2",
		MaxBytes: 99, BatchSize: 8, Concurrency: 1, TokensPerMinute: 5, TokensPerDay: 6,
	}
	expect(t, "embed", cfg.Stores[0].Embed[0], want)

	if printed := fmt.Sprint(cfg, cfg.Stores); strings.Contains(printed, "hunter2") {
		t.Errorf("got %s, want the API key hidden", printed)
	}
}

func TestParse_RejectsInvalidEmbeddingSettings(t *testing.T) {
	for want, tt := range map[string]struct{ target, entries string }{
		"cannot be read back":           {"http: {url: http://s}", embedStart + "to: v}"},
		`missing the required key "to"`: {cacheTarget, embedStart + "dimensions: 3}"},
		"name a new field":              {cacheTarget, embedStart + `to: 'a"b'}`},
		`to cannot be "text"`:           {cacheTarget, embedStart + "to: text}"},
		"from 2 to 2048":                {cacheTarget, embedStart + "to: v, batch_size: 1}"},
		"write to the same field":       {cacheTarget, embedStart + "to: v}, " + embedStart + "to: v}"},
		"cannot search chunks":          {cacheTarget, embedStart + "to: v, chunk: {}}"},
		"from 64 to 8000":               {indexTarget, embedStart + "to: v, chunk: {size: 5}}"},
		"both chunk and max_bytes":      {indexTarget, embedStart + "to: v, chunk: {}, max_bytes: 99}"},
		"invalid HTTP header":           {cacheTarget, embedStart + "to: v, headers: {name: hunter2, 'a b': hunter2}}"},
		"cannot set the field input":    {cacheTarget, embedStart + "to: v, request: {input: x, key: hunter2}}"},
		"nested too deeply":             {cacheTarget, embedStart + "to: v, request: &a {b: *a, c: *a}}"},
		"must begin with http://":       {cacheTarget, "{from: t, to: v, url: e, model: m}"},
	} {
		got := fmt.Sprint(parseEmbed(t, tt.target, tt.entries).StoresProblem)
		if !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("got %s, want %q, and the API key hidden", got, want)
		}
	}
}

func TestParse_ReadsChunksHeadersAndRequestFields(t *testing.T) {
	cfg := parseEmbed(t, indexTarget, embedStart+"to: v, chunk: {prefix: title}, headers: {X-Team: 7}, "+
		"request: {a: [1, 0.5, '2', null], b: {c: true}}}")
	if cfg.StoresProblem != nil {
		t.Fatal(cfg.StoresProblem)
	}

	e := cfg.Stores[0].Embed[0]
	const want = `[{"size":1000,"max":1000,"prefix":"title"},{"X-Team":"7"},{"a":[1,0.5,"2",null],"b":{"c":true}}]`
	got, err := json.Marshal([]any{e.Chunk, e.Headers, e.Request})
	if err != nil || string(got) != want {
		t.Errorf("got %s and %v, want %s", got, err, want)
	}
}
