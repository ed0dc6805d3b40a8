package e2e_test

import (
	"cmp"
	"context"
	"fmt"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devembed"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

const (
	embedKey        = "sk-e2e-never-shown"
	embedDimensions = 8
	embedQuery      = "SELECT p.id, p.price, concat_ws(' ', p.name, c.name) AS text " +
		"FROM products p LEFT JOIN categories c ON c.id = p.category_id"
)

// startProvider returns a fake embedding provider, and the config line of a store that uses it with
// the model "small".
func startProvider(t *testing.T, dimensions int) (*devembed.Provider, string) {
	provider := &devembed.Provider{Dimensions: dimensions, APIKey: embedKey}
	server := httptest.NewServer(provider)
	t.Cleanup(server.Close)
	return provider, fmt.Sprintf("embed: [{from: text, to: embedding, url: %q, api_key: %s, model: small}]",
		server.URL+"/v1", embedKey)
}

// takeVectors removes the vectors from documents, and describes one that does not belong to its
// document's text; "" if all do.
func takeVectors(docs map[string]map[string]any, model string) (problem string) {
	for id, doc := range docs {
		got, _ := doc["embedding"].([]any)
		want := devembed.FakeEmbedding(model, fmt.Sprint(doc["text"]), embedDimensions)
		if !slices.EqualFunc(got, want, func(a any, b float32) bool { return float32(a.(float64)) == b }) {
			problem = fmt.Sprintf("document %s: got the vector %v, want that of %q from the model %s",
				id, got, doc["text"], model)
		}
		delete(doc, "embedding")
		delete(doc, "kafkasync")
	}
	return problem
}

// embedFixture is a node with the embedded broker, and a store with vectors in each kind of target.
type embedFixture struct {
	*sandbox
	t        *testing.T
	database string
	provider *devembed.Provider
	targets  map[string]func(context.Context) (map[string]map[string]any, error)
	node     *node
	output   strings.Builder // of all commands and nodes
}

func newEmbedFixture(t *testing.T) *embedFixture {
	e := &embedFixture{t: t, database: devtest.Database(t)}
	execute(t, e.database, shopSchema)

	search := searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(devtest.Topic(t))}
	redis := devtest.StartDedicatedRedis(t, devstack.RedisConfig{})
	cache := &storeCluster{cache: goredis.NewClient(&goredis.Options{Addr: redis.Addr()})}
	t.Cleanup(func() { noError(t, cache.cache.Close()) })
	e.targets = map[string]func(context.Context) (map[string]map[string]any, error){
		"search": search.all,
		"cache":  cache.cached,
	}
	// The shared server has no pgvector, and pgvector's text format is JSON.
	execute(t, e.database, "CREATE TABLE mirror (id bigint PRIMARY KEY, price numeric, text text, embedding text)")
	e.targets["table"] = func(ctx context.Context) (map[string]map[string]any, error) {
		return queryDocuments(ctx, e.database, "SELECT id, price, text, embedding::json FROM mirror")
	}

	rules := "- {match: public.products, topic: products, delay: 1s}"
	pipeline := pipelineText("shop"+fmt.Sprint(lastID.Add(1)), e.database, rules)
	e.sandbox = newSandbox(t, raceBuild, "embedded", withBackfill(pipeline))

	var embed, stores string
	e.provider, embed = startProvider(t, embedDimensions)
	for name, target := range map[string]string{
		"search": fmt.Sprintf("opensearch: {url: %q, index: %s}", search.url, search.alias),
		"cache":  fmt.Sprintf("redis: {url: %q, prefix: 'products:'}", redis.URL()),
		"table":  fmt.Sprintf("postgres: {url: %q, table: public.mirror}", e.database),
	} {
		stores += fmt.Sprintf("- {name: %s, table: public.products, query: %q, %s, %s}\n",
			name, embedQuery, target, embed)
	}
	e.edit("pipelines:", "stores:\n"+stores+"pipelines:")
	return e
}

func (e *embedFixture) edit(old, replacement string) {
	text, err := os.ReadFile(e.file)
	must(e.t, err)
	e.write(e.t, strings.ReplaceAll(string(text), old, replacement))
}

// run runs a command, and checks its exit status and its output.
func (e *embedFixture) run(command string, status int, parts ...string) {
	e.t.Helper()
	out, stderr, code := e.command(e.t, strings.Fields(command)...)
	e.output.WriteString(out + stderr)
	if problem := missingText(command, oneLine(out+stderr), parts...); problem != "" || code != status {
		e.t.Fatalf("%s: got exit status %d, want %d: %s\n%s%s", command, code, status, problem, out, stderr)
	}
}

func (e *embedFixture) runForAllStores(command string, parts ...string) {
	e.t.Helper()
	for name := range e.targets {
		e.run(command+" "+name, 0, parts...)
	}
}

// compare checks that a target equals the query, and returns a problem with its vectors, or "".
func (e *embedFixture) compare(name, model string) string {
	e.t.Helper()
	want, err := queryDocuments(e.t.Context(), e.database, embedQuery)
	must(e.t, err)
	got, err := e.targets[name](e.t.Context())
	must(e.t, err)

	vectors := takeVectors(got, model)
	if problem := diffDocuments(got, want); problem != "" {
		e.t.Fatalf("store %s: %s", name, problem)
	}
	return vectors
}

// checkTextsEmbedded checks that all vectors are current, and how many texts each store has
// embedded.
func (e *embedFixture) checkTextsEmbedded(after string, want int) {
	e.t.Helper()
	e.runForAllStores("store wait --strict")
	for name := range e.targets {
		if problem := e.compare(name, "small"); problem != "" {
			e.t.Fatalf("after %s, store %s: %s", after, name, problem)
		}
	}

	if got, _ := e.provider.ReadAndResetRequestCounts(); got != want*len(e.targets) {
		e.t.Errorf("after %s: got %d texts embedded, want %d for each of %d stores", after, got, want, len(e.targets))
	}
}

func (e *embedFixture) awaitAll(what string, condition func(*api.Store) bool) {
	e.t.Helper()
	e.awaitStores(e.t, what, func(all []api.Store) bool {
		return len(all) > 0 && !slices.ContainsFunc(all, func(s api.Store) bool {
			return s.Embeddings == nil || !condition(&s)
		})
	})
}

func (e *embedFixture) restart() {
	e.output.WriteString(e.node.Log())
	e.node = e.start(e.t)
}

func TestEmbeddings_EachTextIsSentToProviderOnce(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()

	e := newEmbedFixture(t)
	execute(t, e.database, "ANALYZE")
	e.run("check", 0, "the model small returns 8 dimensions", "tokens for 600 rows")

	e.edit("p.name, c.name", "p.name, clock_timestamp()")
	e.run("check", 1, "the column text has a different text on every load")
	e.edit("clock_timestamp()", "c.name")
	e.provider.ReadAndResetRequestCounts()

	e.node = e.start(t)
	e.checkTextsEmbedded("the initial load", 600)

	execute(t, e.database, "UPDATE products SET price = price + 1")
	e.checkTextsEmbedded("new prices", 0)

	eventually(t, time.Minute, func() string {
		status, err := e.fullStatus(t.Context())
		if err != nil || len(status.Delays) == 0 || status.Delays[0].Waiting != 0 {
			return fmt.Sprintf("got the delays %+v and %v, want no waiting delay message", status.Delays, err)
		}
		return ""
	})
	e.checkTextsEmbedded("the delay messages", 0)

	e.node.terminate(t)
	e.restart()
	execute(t, e.database, "UPDATE products SET price = price + 1 WHERE id <= 300")
	e.checkTextsEmbedded("a clean restart", 0)

	e.node.kill(t)
	e.restart()
	e.checkTextsEmbedded("kill -9", 0)

	e.runForAllStores("store verify", "matches its query")
	e.runForAllStores("store rebuild")
	e.checkTextsEmbedded("a verification and a rebuild", 0)

	execute(t, e.database, "UPDATE products SET name = name || '!' WHERE id % 100 = 0")
	e.checkTextsEmbedded("a change of 1%", 6)
	execute(t, e.database, "UPDATE categories SET name = 'cups' WHERE id = 3")
	e.checkTextsEmbedded("a renamed category", 24)

	e.checkProviderOutage()
	e.checkModelChange()

	if strings.Contains(e.output.String()+e.node.Log(), embedKey) {
		t.Error("got the API key in the output or the log, want it nowhere")
	}
}

func (e *embedFixture) checkProviderOutage() {
	e.provider.SetFault(devembed.Broken)
	execute(e.t, e.database, "UPDATE products SET name = 'new ' || name, price = 5 WHERE id <= 50",
		"DELETE FROM products WHERE id > 590")
	e.runForAllStores("store wait", "Not included: the pending vectors of 50 documents")
	for name := range e.targets {
		if e.compare(name, "small") == "" {
			e.t.Errorf("store %s: got current vectors during the outage, want pending ones", name)
		}
	}

	e.awaitAll("the outage", func(s *api.Store) bool {
		return s.Embeddings.Pending == 50 && strings.Contains(s.Error, "status 500")
	})

	e.run("store list", 0, "50 pending")
	for name := range e.targets {
		e.run("store explain "+name+" 1", 0, "waits for a vector")
		e.run("store explain "+name+" 51", 0, "equals the query's document")
	}

	// Only the targets know what is pending.
	e.node.kill(e.t)
	e.provider.SetFault(devembed.None)
	e.restart()
	e.checkTextsEmbedded("an outage", 50)

	execute(e.t, e.database,
		"UPDATE products SET name = CASE id WHEN 7 THEN '"+devembed.Poison+"' ELSE name || '?' END WHERE id <= 20")
	e.awaitAll("a refused text", func(s *api.Store) bool { return len(s.Rejected) == 1 && s.Rejected[0].ID == "7" })

	execute(e.t, e.database, "UPDATE products SET name = 'harmless' WHERE id = 7")
	e.checkTextsEmbedded("a refused text", 20)
}

// checkModelChange changes the model during an outage, which keeps the new index incomplete.
func (e *embedFixture) checkModelChange() {
	e.edit("model: small", "model: large")
	e.run("check", 0, "no reusable vector for 100 of the first 100 texts")

	e.provider.SetFault(devembed.Broken)
	e.run("reload", 0)
	e.awaitAll("the estimate", func(s *api.Store) bool {
		return s.Name != "search" || strings.Contains(fmt.Sprint(s.Warnings), "embedding them all takes about")
	})
	e.awaitAll("a refusal in place, and a loaded index", func(s *api.Store) bool {
		return strings.Contains(s.Error, "holds the vectors of the previous model") ||
			s.Name == "search" && s.Embeddings.Pending == 590
	})

	if problem := e.compare("search", "small"); problem != "" {
		e.t.Errorf("before the new index is complete: %s", problem)
	}

	e.provider.SetFault(devembed.None)
	e.run("store wait search", 0)
	for name := range e.targets {
		model := "small"
		if name == "search" {
			model = "large"
		}
		if problem := e.compare(name, model); problem != "" {
			e.t.Errorf("store %s: %s", name, problem)
		}
	}
}

// The stores' fault test, with a failure of the provider during each fault.
func TestEmbeddings_EachVectorMatchesItsDocumentTextDespiteFaults(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	w := newStoreCluster(t, newPostgresDB(t))
	provider, embed := startProvider(t, embedDimensions)
	crash := w.addTableStores()

	// The texts get from one to about ten chunks.
	w.query = "SELECT id, repeat(text || '. ', 1 + length(text) % 9) AS text FROM (" + storeQuery + ") q"
	w.text = strings.ReplaceAll(w.text, indent(indent(storeQuery)), indent(indent(w.query)))
	for target, line := range map[string]string{
		"\n  opensearch: ":   withChunks(embed),
		"\n  postgres: {url": withChunks(embed),
		"\n  redis: ":        embed,
	} {
		w.text = strings.ReplaceAll(w.text, target, "\n  "+line+target)
	}
	for _, url := range w.tables {
		execute(t, url, "ALTER TABLE search.products ADD embedding text",
			fmt.Sprintf(createChunkTable, "search.products"))
	}

	w.inspect = func(store string, docs map[string]map[string]any) (problem string) {
		switch store {
		case "search":
			return cmp.Or(takeChunks(docs), takeVectors(docs, "small"))
		case "cache":
			return takeVectors(docs, "small")
		}
		for _, url := range w.tables { // the store app has no vectors, so its turn is used for the tables
			problem = cmp.Or(problem, tableChunkProblem(t.Context(), url, "search.products"))
		}
		return problem
	}

	w.keys = "\n  background_share: 100%"
	w.startAll()

	outages := []devembed.Fault{
		devembed.Broken, devembed.RateLimited, devembed.Short, devembed.Reordered, devembed.WrongDimensions,
		devembed.OtherModel, devembed.Silent,
	}
	faults := append(w.faults(), crash)
	for n, i := range w.r.Perm(len(faults)) {
		outage := outages[n%len(outages)]
		w.runFault(storeFault{faults[i].name + " and " + string(outage), func() func() {
			provider.SetFault(outage)
			provider.ReadAndResetRequestCounts()
			eventually(t, time.Minute, func() string {
				w.change(50)
				if _, requests := provider.ReadAndResetRequestCounts(); requests == 0 {
					return "no request has met the outage"
				}
				return ""
			})
			end := faults[i].begin()
			return func() {
				provider.SetFault(devembed.None)
				end()
			}
		}}, envInt(t, "E2E_STORES", 2700)/len(faults))
		w.checkNoDrift(faults[i].name)
	}
}
