package examples_test

import (
	"context"
	"encoding/json"
	"errors"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/opensearch"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// joined is a document of the indexer.
type joined struct {
	Name     string   `json:"name"`
	Price    string   `json:"price"`
	Category *string  `json:"category"`
	Variants []string `json:"variants"`
}

func (f *fixture) loadJoined(ctx context.Context, ids []int64) (map[int64]joined, error) {
	rows, _ := f.primary.Query(ctx, `SELECT id, name, price::text, (SELECT name FROM categories WHERE id = category_id),
		ARRAY(SELECT v.name FROM variants v WHERE product_id = p.id ORDER BY v.id) FROM products p WHERE id = ANY($1)`, ids)

	found := map[int64]joined{}
	var id int64
	var row joined
	_, err := pgx.ForEachRow(rows, []any{&id, &row.Name, &row.Price, &row.Category, &row.Variants}, func() error {
		found[id], row = row, joined{}
		return nil
	})
	return found, err
}

func (f *fixture) verifyIndexer(t *testing.T, index *opensearch.Index[int64, joined]) consumer.Report[int64] {
	t.Helper()
	report, err := consumer.Verify(t.Context(), index.Sync("public.products", f.loadJoined), index, consumer.Verification[int64]{
		IDs: func(ctx context.Context, after *int64) ([]int64, error) {
			rows, _ := f.primary.Query(ctx, "SELECT id FROM products WHERE id > coalesce($1::bigint, 0) ORDER BY id LIMIT 1000", after)
			return pgx.CollectRows(rows, pgx.RowTo[int64])
		},
		Consumer:  consumer.Config{Brokers: []string{f.brokers}, Topics: []string{f.topic}, Name: f.group("indexer")},
		Publisher: consumer.Publisher{Nodes: []string{f.address}, Pipeline: "shop"},
		Position:  f.position,
	})
	if err != nil {
		t.Fatal(err)
	}
	return report
}

func TestIndexer_IsVerifiedUnderLoadAndRepaired(t *testing.T) {
	tier.Set(t, tier.Examples)
	f := newFixture(t)
	url := devtest.OpenSearch(t).URL()
	index, err := opensearch.New[int64, joined](opensearch.Config{URL: url, Index: f.topic})
	if err != nil {
		t.Fatal(err)
	}

	f.exec(t, insertSome, 2500)
	f.exec(t, "INSERT INTO categories SELECT n, 'category ' || n FROM generate_series(0, 4) n")
	f.startExample(t, "indexer", 0, url, filepath.Join(f.bin, "indexer"))
	f.awaitConsumed(t, "indexer")

	seed := tier.Seed(t)
	loaded := make(chan struct{})
	go func() {
		defer close(loaded)
		f.runLoad(t, seed, "UPDATE products SET category_id = id % 5", "UPDATE categories SET name = name || ' new'",
			"INSERT INTO variants (product_id, name) SELECT id, 'large' FROM products WHERE id % 2 = 0")
	}()
	for busy := true; busy; {
		select {
		case <-loaded:
			busy = false
		default:
		}
		if report := f.verifyIndexer(t, index); report.Wrong() > 0 || report.Stored == 0 {
			t.Errorf("got %s, want no difference", report)
		}
	}

	f.exec(t, "INSERT INTO products (id, name, price) VALUES (900001, 'a', 1), (900002, 'b', 1)")
	(&stage{fixture: f}).awaitDelayMessages(t)
	f.awaitConsumed(t, "indexer")
	damage(t, index)

	report := f.verifyIndexer(t, index)
	if got := slices.Concat(report.Missing.IDs, report.Different.IDs, report.Extra.IDs); !slices.Equal(got, []int64{900001, 900002, 900003}) {
		t.Fatalf("got %s, want one row of each kind", report)
	}

	repair := append(strings.Fields(report.RepairCommand())[1:], "-c", f.config)
	if out, err := exec.CommandContext(t.Context(), filepath.Join(f.bin, "kafkasync"), repair...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", report.RepairCommand(), err, out)
	}
	if report := f.verifyIndexer(t, index); report.Wrong() > 0 {
		t.Errorf("after the repair: got %s, want no difference", report)
	}
}

// damage deletes the document 900001, changes 900002 and adds 900003, as a buggy release would.
func damage(t *testing.T, index *opensearch.Index[int64, joined]) {
	t.Helper()
	docs, err := index.Read(t.Context(), []int64{900002}) // the newest message of the three
	var stored struct {
		Version int64 `json:"kafkasync_version"`
	}
	if err := errors.Join(err, json.Unmarshal(docs[900002], &stored)); err != nil {
		t.Fatal(err)
	}

	err = errors.Join(
		index.Delete(t.Context(), []consumer.Ref[int64]{{ID: 900001, Version: stored.Version}}),
		index.Upsert(t.Context(), []consumer.Item[int64, joined]{{ID: 900002, Version: stored.Version}, {ID: 900003, Version: stored.Version}}))
	if err != nil {
		t.Fatal(err)
	}
}
