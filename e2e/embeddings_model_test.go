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

	"github.com/kafkasync/kafkasync/internal/control/api"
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
	INSERT INTO products VALUES (1, 'porcelain teapot', 1), (2, 'waterproof jacket', 2), (3, 'oak table', 3),
		(4, 'model X200', 4), (5, 'piano stool', 3)`

// startModel returns a database with pgvector, and llama.cpp with a real model.
func startModel(t *testing.T) (string, searchIndex) {
	url := devtest.DatabaseOnPostgres(t, devtest.SharedPostgresOfVersion(t, devstack.PostgresWithVectors))

	address := devtest.FreeAddress(t)
	server, err := devstack.LlamaCommand(context.WithoutCancel(t.Context()), os.Stderr, address)
	must(t, err)
	launch(t, "llama-server", server)

	model := searchIndex{"http://" + address, "v1"}
	eventually(t, 2*time.Minute, func() string {
		answer, err := model.request(t.Context(), http.MethodPost, "/embeddings", `{"input": "ready"}`)
		return missingText("llama.cpp", fmt.Sprint(answer, err), `"embedding"`)
	})
	return url, model
}

func embedQuestion(t *testing.T, model searchIndex, question string) string {
	var answer struct {
		Data []struct{ Embedding json.RawMessage }
	}

	body := model.mustRequest(t, http.MethodPost, "/embeddings", fmt.Sprintf(`{"input": %q}`, question))
	must(t, json.Unmarshal([]byte(body), &answer))
	return string(answer.Data[0].Embedding)
}

func createPrintedTables(t *testing.T, url, output string) {
	statement := regexp.MustCompile(`(CREATE (EXTENSION|SCHEMA|TABLE) |ALTER TABLE \S+ ADD FOREIGN )[^;]+;`)
	created := map[string]bool{}
	for _, sql := range statement.FindAllString(oneLine(output), -1) {
		if !created[sql] {
			created[sql] = true
			execute(t, url, sql)
		}
	}
}

// The test follows the manual, from init to a search, with llama.cpp and pgvector.
func TestEmbeddings_SearchByMeaningWithRealModel(t *testing.T) {
	tier.Set(t, tier.Model)
	url, model := startModel(t)

	execute(t, url, catalogSchema)
	s := newInitSandbox(t, binary(t, raceBuild))
	const productsQuery = "SELECT p.id, concat_ws(', ', p.name, c.name) AS text " +
		"FROM products p LEFT JOIN categories c ON c.id = p.category_id"
	must(t, os.WriteFile(filepath.Join(s.dir, "products.sql"), []byte(productsQuery), 0o600))

	output := s.mustRun(t, "init", "--store", "postgres="+url, "--table", "products", "--query", "products.sql",
		"--database", url, "--brokers", "embedded", "--listen", s.http,
		"--embed", "text="+model.url+"/v1", "--embed-model", "all-MiniLM-L6-v2")
	if problem := missingText("what init says", oneLine(output), `"embedding" vector(384)`); problem != "" {
		t.Fatal(problem)
	}

	createPrintedTables(t, url, output)
	execute(t, url, "CREATE INDEX ON search.products USING hnsw (embedding vector_cosine_ops)",
		"ALTER TABLE search.products ALTER embedding TYPE vector(3)")
	if out, _, code := s.command(t, "check"); code == 0 || !strings.Contains(oneLine(out), "vector(384)") {
		t.Errorf("got exit status %d and %s, want a failed check that names vector(384)", code, out)
	}

	execute(t, url, "ALTER TABLE search.products ALTER embedding TYPE vector(384)")
	s.mustRun(t, "check")
	s.start(t)
	s.awaitFollowing(t)

	checkSearch := func(search string, want int) {
		t.Helper()
		s.mustRun(t, "store", "wait", "products")
		got := queryAll[int](t, url, fmt.Sprintf("SELECT id FROM search.products ORDER BY embedding <=> '%s' LIMIT 5",
			embedQuestion(t, model, search)))
		if len(got) == 0 || got[0] != want {
			t.Errorf("%s: got the products %v, want %d first", search, got, want)
		}
	}

	checkSearch("something to wear in the rain", 2)
	checkSearch("a musical instrument", 5)

	execute(t, url, "UPDATE categories SET name = 'guitars, violins and trumpets' WHERE id = 4")
	checkSearch("a musical instrument", 4)
	s.awaitMetrics(t, `kafkasync_store_embedded_texts_total{store="products"} 6`)

	// llama.cpp fails the whole batch for a text beyond the model's 512 tokens.
	execute(t, url, "INSERT INTO products VALUES (6, repeat('茶 ', 1000), 1), (7, 'mountain bike', NULL)")
	checkSearch("cycling", 7)
	s.awaitMetrics(t, `kafkasync_store_refused{store="products"} 1`, `kafkasync_store_waiting{store="products"} 0`)

	execute(t, url, "DELETE FROM products WHERE id = 6")
	s.mustRun(t, "store", "rebuild", "products")
	checkSearch("a musical instrument", 4)
	s.mustRun(t, "store", "verify", "products")
	s.awaitMetrics(t, `kafkasync_store_embedded_texts_total{store="products"} 7`)
}

func TestChunks_QuestionFindsPassageWithRealModel(t *testing.T) {
	tier.Set(t, tier.Model)
	url, model := startModel(t)

	const (
		fact    = "Honeybees survive the winter by huddling around their queen and shivering."
		newFact = "Sourdough rises because wild yeast ferments the flour."
	)
	execute(t, url, "CREATE TABLE articles (id int PRIMARY KEY, title text, body text)",
		`INSERT INTO articles SELECT 1, 'Minutes', 
			string_agg(format('Meeting %s approved the budget of department %s. The auditors asked about invoice %s.',
			g, g % 17, g * 31), E'\n\n' ORDER BY g) || E'\n\n# Other business\n\n`+fact+` That was all.' 
		FROM generate_series(1, 600) g`,
		"INSERT INTO articles VALUES (2, 'Cars', 'Change the engine oil once a year.')")

	s := newInitSandbox(t, binary(t, raceBuild))
	output := s.mustRun(t, "init", "--store", "postgres="+url, "--table", "articles",
		"--database", url, "--brokers", "embedded", "--listen", s.http,
		"--embed", "body="+model.url+"/v1", "--embed-model", "all-MiniLM-L6-v2", "--embed-chunks")
	createPrintedTables(t, url, output)
	s.mustRun(t, "check")

	execute(t, url, "ALTER TABLE search.articles_embedding ALTER embedding TYPE vector(3)")
	s.start(t)
	s.awaitStores(t, "the wrong dimensions", func(all []api.Store) bool {
		return len(all) == 1 && strings.Contains(all[0].Error, "vector(384)")
	})
	s.awaitMetrics(t, `kafkasync_store_embedded_texts_total{store="articles"} 0`)

	execute(t, url, "ALTER TABLE search.articles_embedding ALTER embedding TYPE halfvec(384)",
		"CREATE INDEX ON search.articles_embedding USING hnsw (embedding halfvec_cosine_ops)")
	s.awaitStores(t, "the corrected column", func(all []api.Store) bool { return all[0].Error == "" })

	manual, err := os.ReadFile("../docs/guides/embeddings.md")
	must(t, err)
	search := regexp.MustCompile("(?s)```sql\n(WITH.*?);").FindSubmatch(manual)[1]

	checkSearch := func(question, passage string) {
		t.Helper()
		s.mustRun(t, "store", "wait", "--strict", "articles")
		sql := strings.ReplaceAll(string(search), "$1", "'"+embedQuestion(t, model, question)+"'")
		got := queryAll[string](t, url, "SELECT chunk_text FROM ("+sql+") q")
		if len(got) == 0 || len(got) > 2 || !strings.Contains(got[0], passage) {
			t.Errorf("%s: got %q, want each article at most once, and first %q", question, got, passage)
		}
	}

	checkSearch("How do insects keep warm?", fact)
	execute(t, url, "UPDATE articles SET body = replace(body, '"+fact+"', '"+newFact+"')")
	checkSearch("What makes bread grow?", newFact)

	s.mustRun(t, "store", "verify", "articles")
	chunks := query[int64](t, url,
		"SELECT count(*) FROM search.articles_embedding JOIN articles USING (id) "+
			"WHERE substr(body, chunk_start + 1, length(chunk_text)) = chunk_text")
	s.awaitMetrics(t, fmt.Sprintf(`kafkasync_store_embedded_texts_total{store="articles"} %d`, chunks+1))
}
