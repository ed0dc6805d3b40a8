package e2e_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestIngestPipeline_DroppedDocumentBlocksNeitherWaitNorReindex(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()
	const query = "SELECT id, name FROM products"

	db := newPostgresDB(t)
	db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT); " +
		"INSERT INTO products SELECT n, 'cup' FROM generate_series(1, 100) n")

	index := searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(devtest.Topic(t))}
	ingest := searchIndex{index.url, "_ingest/pipeline/" + index.alias}
	ingest.mustRequest(t, http.MethodPut, "", `{"processors": [{"drop": {"if": "ctx.name == 'draft'"}}]}`)

	s := newStoreFixtureOn(t, "embedded", db, productsRule)
	settings := filepath.Join(s.dir, "index.json")
	must(t, os.WriteFile(settings,
		fmt.Appendf(nil, `{"settings": {"index.default_pipeline": %q}}`, index.alias), 0o600))
	s.run(query, map[string]string{
		"search": fmt.Sprintf("opensearch: {url: %q, index: %s, settings: %s}", index.url, index.alias, settings),
	})

	awaitAllButDrafts := func() (liveIndex string) {
		t.Helper()
		s.mustRun(t, "store", "wait", "search", "--timeout", "110s")

		want, err := queryDocuments(t.Context(), db.url, query+" WHERE name <> 'draft'")
		must(t, err)
		got, err := index.all(t.Context())
		must(t, err)
		if problem := diffDocuments(got, want); problem != "" {
			t.Fatal(problem)
		}

		return searchIndex{index.url, "_cat/aliases/"}.mustRequest(t, http.MethodGet, index.alias+"?h=index", "")
	}
	first := awaitAllButDrafts()

	db.exec("INSERT INTO products VALUES (101, 'draft'), (102, 'teapot')")
	if got := awaitAllButDrafts(); got != first {
		t.Errorf("got the live index %q after a dropped document, want %q", got, first)
	}

	s.mustRun(t, "store", "rebuild", "search")
	if got := awaitAllButDrafts(); got == first {
		t.Errorf("got the live index %q after a reindex, want a new one", got)
	}
}
