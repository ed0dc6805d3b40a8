package e2e_test

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/chunk"
)

const createChunkTable = `CREATE TABLE %[1]s_passages (id bigint REFERENCES %[1]s ON UPDATE CASCADE ON DELETE CASCADE,
	chunk_index int, chunk_start int, chunk_text text, chunk_hash text, passages text, PRIMARY KEY (id, chunk_index))`

// withChunks adds the field "passages" to the config line of startProvider.
func withChunks(embed string) string {
	entry := strings.Replace(strings.TrimPrefix(embed, "embed: ["),
		"to: embedding", fmt.Sprintf("to: passages, chunk: {size: %d}", chunk.MinSize), 1)
	return strings.TrimSuffix(embed, "]") + ", " + entry
}

// takeChunks removes the chunks from documents, and describes a document that does not have exactly
// the chunks and vectors of its ASCII text; "" if there is none.
func takeChunks(docs map[string]map[string]any) (problem string) {
	for id, doc := range docs {
		var got, want []string
		for start, text := range chunk.Split(fmt.Sprint(doc["text"]), chunk.MinSize) {
			want = append(want, fmt.Sprint(len(want), start, text))
		}

		stored, _ := doc["passages"].([]any)
		for _, one := range stored {
			c := one.(map[string]any)
			got = append(got, fmt.Sprint(c["index"], c["start"], c["text"]))
			problem = cmp.Or(problem,
				takeVectors(map[string]map[string]any{id: {"text": c["text"], "embedding": c["vector"]}}, "small"))
		}

		if fmt.Sprint(got) != fmt.Sprint(want) {
			problem = fmt.Sprintf("document %s: got the chunks %q, want %q", id, got, want)
		}
		delete(doc, "passages")
	}
	return problem
}

// tableChunkProblem checks the vectors and chunks of a table. The full join also finds chunks that
// lack a document.
func tableChunkProblem(ctx context.Context, url, table string) string {
	docs, err := queryDocuments(ctx, url, fmt.Sprintf(`SELECT id, text, embedding::json, passages
		FROM %[1]s FULL JOIN (SELECT id,
		json_agg(json_build_object('index', chunk_index, 'start', chunk_start, 'text', chunk_text, 
			'vector', passages::json) ORDER BY chunk_index) AS passages
		FROM %[1]s_passages GROUP BY id) c USING (id)`, table))
	if err != nil {
		return err.Error()
	}
	return cmp.Or(takeChunks(docs), takeVectors(docs, "small"))
}

// newPagesFixture returns a node whose store s writes the table pages to the table mirror.
func newPagesFixture(t *testing.T, build buildVariant, dimensions int) *embedFixture {
	e := &embedFixture{t: t, database: devtest.Database(t)}
	execute(t, e.database, "CREATE TABLE pages (id bigint PRIMARY KEY, text text, views int)",
		"CREATE TABLE mirror (LIKE pages INCLUDING ALL, embedding text)", fmt.Sprintf(createChunkTable, "mirror"),
		"ALTER TABLE mirror_passages ALTER passages SET STORAGE EXTERNAL") // as for pgvector's types

	pipeline := pipelineText("shop"+fmt.Sprint(lastID.Add(1)), e.database,
		"- {match: 'public.*', topic: '{table}', delay: 0}")
	e.sandbox = newSandbox(t, build, "embedded", withBackfill(pipeline))

	var embed string
	e.provider, embed = startProvider(t, dimensions)
	store := fmt.Sprintf("- {name: s, table: public.pages, query: 'SELECT id, text FROM pages', "+
		"postgres: {url: %q, table: public.mirror}, %s}", e.database, withChunks(embed))
	e.edit("pipelines:", "stores:\n"+store+"\npipelines:")
	return e
}

func (e *embedFixture) insertPages(pages, chunks int) {
	execute(e.t, e.database, fmt.Sprintf(`INSERT INTO pages SELECT p, 
		string_agg(format('This is the sentence %%s of the page %%s.', s, p), ' '), 1
		FROM generate_series(1, %d) p, generate_series(1, %d) s GROUP BY p`, pages, chunks))
}

func TestChunks_MemoryStaysWithinDocumentedBound(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	const pages, chunks, dimensions = 6, 1000, 1536
	e := newPagesFixture(t, plainBuild, dimensions)
	e.node = e.start(t)
	e.run("store wait --strict s", 0)
	memory := watchUsage(t, e.node).store
	idle := memory.PeakMB()

	e.insertPages(pages, chunks)
	for _, text := range []string{"text || ' '", "'short'", "NULL"} {
		e.run("store wait --strict --timeout 5m s", 0)
		execute(t, e.database, "UPDATE pages SET text = "+text)
	}

	added := (memory.PeakMB() - idle) * 1e6 >> 20
	bound := 100 + 8*13*chunks*dimensions>>20
	t.Logf("the vectors added %d MiB", added)
	if texts, _ := e.provider.ReadAndResetRequestCounts(); texts != pages*(chunks+1)+1 || added > bound {
		t.Errorf("got %d texts embedded with %d MiB, want each once, with at most %d MiB", texts, added, bound)
	}
}

func TestChunks_NewColumnRestartAndReindexEmbedNothing(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()

	e := newPagesFixture(t, raceBuild, embedDimensions)
	e.insertPages(60, 10)
	checkEmbedded := func(after string, want int) {
		t.Helper()
		e.run("store wait --strict s", 0)
		problem := tableChunkProblem(t.Context(), e.database, "mirror")
		if got, _ := e.provider.ReadAndResetRequestCounts(); got != want || problem != "" {
			t.Fatalf("after %s: got %d texts embedded, want %d; %s", after, got, want, problem)
		}
	}

	e.node = e.start(t)
	checkEmbedded("the initial load", 60+600)

	e.node.terminate(t)
	e.edit("id, text FROM", "id, views, text FROM")
	e.restart()
	checkEmbedded("a restart and a reindex with another column", 0)
	got := query[int64](t, e.database, "SELECT count(views) FROM mirror")
	if got != 60 || strings.Contains(e.node.Log(), "no reusable vector") {
		t.Errorf("got %d rows with the new column, want 60, and no warning in\n%s", got, e.node.Log())
	}

	execute(t, e.database, "UPDATE pages SET text = 'This sentence is now the first of all. ' || text WHERE id = 1",
		"DELETE FROM pages WHERE id = 2")
	checkEmbedded("an inserted sentence", 1+1)

	e.run("store verify s", 0, "matches its query")

	const captured = "SELECT count(*) FROM pg_publication_tables WHERE tablename LIKE 'mirror%'"
	if got := query[int64](t, e.database, captured); got > 0 {
		t.Errorf("got %d captured target tables, want none", got)
	}
}

func TestEmbeddings_UpgradeEmbedsNothing(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	e := newEmbedFixture(t)
	current := e.binary
	e.binary = release(t, "09dd229d") // its vectors have no checksums
	e.node = e.start(t)
	e.checkTextsEmbedded("the initial load", 600)

	e.binary = current
	e.node.terminate(t)
	e.restart()
	execute(t, e.database, "UPDATE products SET price = price + 1")
	e.checkTextsEmbedded("the upgrade", 0)
}
