package examples_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/blevesearch/bleve/v2"
	"github.com/jackc/pgx/v5"
	"github.com/redis/go-redis/v9"
)

// document is a product as the search index holds it.
type document struct{ name, price, category, variants string }

// documents returns the expected contents of the search index.
func (f *fixture) documents(t *testing.T) map[int64]document {
	t.Helper()
	rows, err := f.primary.Query(t.Context(), `SELECT p.id, p.name, p.price::text,
			coalesce((SELECT c.name FROM categories c WHERE c.id = p.category_id), ''),
			coalesce((SELECT string_agg(v.name, ', ' ORDER BY v.id) FROM variants v WHERE v.product_id = p.id), '')
		FROM products p`)
	if err != nil {
		t.Fatal(err)
	}

	all := map[int64]document{}
	var id int64
	var d document
	_, err = pgx.ForEachRow(rows, []any{&id, &d.name, &d.price, &d.category, &d.variants}, func() error {
		all[id] = d
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// product is a row as each store holds it, without its ID.
type product struct {
	Name  string `json:"name"`
	Price string `json:"price"`
}

// table returns the rows in Postgres.
func (f *fixture) table(t *testing.T) map[int64]product {
	t.Helper()
	rows, err := f.primary.Query(t.Context(), "SELECT id, name, price::text FROM products")
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()

	all := map[int64]product{}
	for rows.Next() {
		var id int64
		var p product
		if err := rows.Scan(&id, &p.Name, &p.Price); err != nil {
			t.Fatal(err)
		}
		all[id] = p
	}
	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}
	return all
}

// readIndex returns the contents of a search index, which no process may have open.
func readIndex(t *testing.T, path string) map[int64]document {
	t.Helper()
	index, err := bleve.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer index.Close()

	count, err := index.DocCount()
	if err != nil {
		t.Fatal(err)
	}
	request := bleve.NewSearchRequestOptions(bleve.NewMatchAllQuery(), int(count), 0, false)
	request.Fields = []string{"product.name", "product.price", "product.category", "product.variants"}
	found, err := index.Search(request)
	if err != nil {
		t.Fatal(err)
	}

	all := map[int64]document{}
	for _, hit := range found.Hits {
		if name, is := hit.Fields["product.name"].(string); is { // otherwise it is a tombstone
			price, _ := hit.Fields["product.price"].(string)
			category, _ := hit.Fields["product.category"].(string)
			variants, _ := hit.Fields["product.variants"].(string) // a list if there are several
			if several, are := hit.Fields["product.variants"].([]any); are {
				variants = strings.Trim(strings.ReplaceAll(fmt.Sprintf("%q", several), `" "`, ", "), `[]"`)
			}
			all[mustParseInt(t, hit.ID)] = document{name, price, category, variants}
		}
	}
	return all
}

// plantStaleRow adds a row to a store that no delete message will remove.
func plantStaleRow(t *testing.T, python, path string) {
	t.Helper()
	sqlite(t, python, path, `db.execute("""INSERT INTO products VALUES
	(77000000, '{"name": "deleted unseen", "price": "1.00"}', 2)""")
db.commit()`)
}

// readSQLite returns the rows of a SQLite file, and their highest version.
func readSQLite(t *testing.T, python, path string) (all map[int64]product, newest int64) {
	t.Helper()
	rows := sqlite(t, python, path, `print(json.dumps({id: json.loads(row) for id, row in `+
		`db.execute("SELECT id, row FROM products WHERE row IS NOT NULL")}))`)
	if err := json.Unmarshal(rows, &all); err != nil {
		t.Fatal(err)
	}

	version := sqlite(t, python, path, `print(db.execute("SELECT max(version) FROM products").fetchone()[0])`)
	return all, mustParseInt(t, strings.TrimSpace(string(version)))
}

// sqlite runs a Python script on a SQLite file, using the example's interpreter.
func sqlite(t *testing.T, python, path, script string) []byte {
	t.Helper()
	const prelude = "import json, sqlite3, sys\ndb = sqlite3.connect(sys.argv[1])\n"
	out, err := exec.CommandContext(t.Context(), python, "-c", prelude+script, path).Output()
	if err != nil {
		t.Fatalf("opening %s: %v", path, err)
	}
	return out
}

// differences describes how a store differs from Postgres, or returns "".
func differences[T comparable](want, got map[int64]T) string {
	var wrong []string
	for _, id := range slices.Sorted(maps.Keys(want)) {
		if has, is := got[id]; !is || has != want[id] {
			wrong = append(wrong, fmt.Sprintf("product %d: got %v (there: %t), want %v", id, has, is, want[id]))
		}
	}
	for _, id := range slices.Sorted(maps.Keys(got)) {
		if _, is := want[id]; !is {
			wrong = append(wrong, fmt.Sprintf("product %d: got %v, want it deleted", id, got[id]))
		}
	}

	if len(wrong) == 0 {
		return ""
	}
	return fmt.Sprintf("%d of %d rows are wrong, such as %q", len(wrong), len(want), wrong[:min(3, len(wrong))])
}

// findStaleEntry describes a cache entry that differs from Postgres, or returns "". It also returns
// the number of entries.
func (f *fixture) findStaleEntry(ctx context.Context, entries *redis.Client) (wrong string, count int) {
	keys, err := entries.Keys(ctx, "product:*").Result()
	if err != nil {
		return err.Error(), 0
	}

	for _, key := range keys {
		got, err := entries.Get(ctx, key).Result()
		if err != nil {
			// The entry was evicted just now, so the caller must look again.
			return fmt.Sprintf("%s: %v", key, err), len(keys)
		}

		var want string
		const query = "SELECT coalesce((SELECT to_json(products)::text FROM products " +
			"WHERE 'product:' || id = $1), 'nothing')"
		err = f.primary.QueryRow(ctx, query, key).Scan(&want)
		if err != nil || got != want {
			return fmt.Sprintf("%s: got %s, want %s (%v)", key, got, want, err), len(keys)
		}
	}
	return "", len(keys)
}

func mustParseInt(t *testing.T, text string) int64 {
	t.Helper()
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}
