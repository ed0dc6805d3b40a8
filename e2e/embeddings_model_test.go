package e2e_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

const catalogSchema = `
	CREATE TABLE categories (id int PRIMARY KEY, name text);
	CREATE TABLE products (id int PRIMARY KEY, name text, category_id int);
	CREATE INDEX ON products (category_id);
	ALTER TABLE categories REPLICA IDENTITY FULL;
	INSERT INTO categories VALUES (1, 'kitchen'), (2, 'clothing'), (3, 'furniture'), (4, 'miscellaneous');
	INSERT INTO products VALUES (1, 'porcelain teapot', 1), (2, 'waterproof jacket', 2), (3, 'oak table', 3), (4, 'model X200', 4),
		(5, 'piano stool', 3)`

// The test follows the manual, from init to a search, with llama.cpp and pgvector.
func TestEmbeddings_SearchByMeaningWithRealModel(t *testing.T) {
	tier.Set(t, tier.Model)
	url, address := devtest.DatabaseOnPostgres(t, devtest.SharedPostgresOfVersion(t, devstack.PostgresWithVectors)), devtest.FreeAddress(t)
	server, err := devstack.LlamaCommand(context.WithoutCancel(t.Context()), os.Stderr, address)
	must(t, err)
	launch(t, "llama-server", server)
	model := searchIndex{"http://" + address, "v1"}
	eventually(t, 2*time.Minute, func() string {
		answer, err := model.ask(t.Context(), http.MethodPost, "/embeddings", `{"input": "ready"}`)
		return contains("llama.cpp", fmt.Sprint(answer, err), `"embedding"`)
	})

	execute(t, url, catalogSchema)
	s := newInitSite(t, binary(t, raced))
	must(t, os.WriteFile(filepath.Join(s.dir, "products.sql"),
		[]byte("SELECT p.id, concat_ws(', ', p.name, c.name) AS text FROM products p LEFT JOIN categories c ON c.id = p.category_id"), 0o600))
	said := s.mustRun(t, "init", "--store", "postgres="+url, "--table", "products", "--query", "products.sql", "--database", url,
		"--brokers", "embedded", "--listen", s.http, "--embed", "text=http://"+address+"/v1", "--embed-model", "all-MiniLM-L6-v2")
	if problem := contains("what init says", oneLine(said), `"embedding" vector(384)`); problem != "" {
		t.Fatal(problem)
	}
	created := map[string]bool{}
	for _, sql := range regexp.MustCompile(`CREATE (EXTENSION|SCHEMA|TABLE) [^;]+;`).FindAllString(oneLine(said), -1) {
		if !created[sql] {
			created[sql] = true
			execute(t, url, sql)
		}
	}
	execute(t, url, "CREATE INDEX ON search.products USING hnsw (embedding vector_cosine_ops)", "ALTER TABLE search.products ALTER embedding TYPE vector(3)")
	if out, _, code := s.command(t, "check"); code == 0 || !strings.Contains(oneLine(out), "vector(384)") {
		t.Errorf("got exit status %d and %s, want that check names the right dimensions", code, out)
	}
	execute(t, url, "ALTER TABLE search.products ALTER embedding TYPE vector(384)")
	s.mustRun(t, "check")
	s.start(t)
	s.awaitFollowing(t)

	finds := func(search string, want int) {
		t.Helper()
		s.mustRun(t, "store", "wait", "products")
		var answer struct {
			Data []struct{ Embedding json.RawMessage }
		}
		must(t, json.Unmarshal([]byte(model.must(t, http.MethodPost, "/embeddings", fmt.Sprintf(`{"input": %q}`, search))), &answer))
		got := queryAll[int](t, url, fmt.Sprintf("SELECT id FROM search.products ORDER BY embedding <=> '%s' LIMIT 5", answer.Data[0].Embedding))
		if len(got) == 0 || got[0] != want {
			t.Errorf("%s: got the products %v, want %d first", search, got, want)
		}
	}
	finds("something to wear in the rain", 2)
	finds("a musical instrument", 5)
	execute(t, url, "UPDATE categories SET name = 'guitars, violins and trumpets' WHERE id = 4")
	finds("a musical instrument", 4)
	s.awaitMetrics(t, `kafkasync_store_embedded_texts_total{store="products"} 6`)

	// llama.cpp fails the whole batch for a text beyond the model's 512 tokens.
	execute(t, url, "INSERT INTO products VALUES (6, repeat('茶 ', 1000), 1), (7, 'mountain bike', NULL)")
	finds("cycling", 7)
	s.awaitMetrics(t, `kafkasync_store_refused{store="products"} 1`, `kafkasync_store_waiting{store="products"} 0`)

	execute(t, url, "DELETE FROM products WHERE id = 6")
	s.mustRun(t, "store", "rebuild", "products")
	finds("a musical instrument", 4)
	s.mustRun(t, "store", "verify", "products")
	s.awaitMetrics(t, `kafkasync_store_embedded_texts_total{store="products"} 7`)
}
