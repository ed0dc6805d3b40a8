package worker

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

// The gem's consumers would fail forever on the first entry.
func TestOpen_RejectsAvroTableForRedisStreamTarget(t *testing.T) {
	cfg, err := config.Parse("f.yaml", []byte(`
kafka: {brokers: [127.0.0.1:9092]}
registry: {url: "http://127.0.0.1:8081"}
pipelines:
  - name: shop
    source: {postgres: {url: "postgres://cdc@127.0.0.1/shop"}}
    tables: [{match: public.a, format: avro}, {match: public.b}]
stores:
  - {name: a, table: public.a, redstream: {url: "redis://127.0.0.1", stream: a, consumers: [indexer]}}
  - {name: b, table: public.b, redstream: {url: "redis://127.0.0.1", stream: b, consumers: [indexer]}}
`), nil)
	if err != nil {
		t.Fatal(err)
	}

	opened, err := Open(cfg, slog.New(slog.DiscardHandler))
	if len(opened.All) != 1 || !strings.Contains(fmt.Sprint(err), "the table rule for public.a sets format") {
		t.Errorf("got %d stores and %v, want one, and the other refused for its format", len(opened.All), err)
	}
	defer opened.Close(t.Context())
}
