package e2e_test

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// withoutBackgroundPasses is for a test of tracing, whose mistakes those passes would hide.
func withoutBackgroundPasses(pipeline string) string {
	return withPipelineKey(pipeline, "background_share: off")
}

func withPipelineKey(pipeline, line string) string {
	return regexp.MustCompile(`(?m)^( +)backfill: .*`).ReplaceAllString(pipeline, "$0\n${1}"+line)
}

// thousandRows returns the VALUES of the IDs from 1 to 1,000. rest returns the other columns.
func thousandRows(rest func(id int) string) string {
	rows := make([]string, 1000)
	for i := range rows {
		rows[i] = fmt.Sprintf("(%d, %s)", i+1, rest(i+1))
	}
	return strings.Join(rows, ", ")
}

// cachedTexts returns the field text of the documents with the IDs from 1 to last.
func cachedTexts(t *testing.T, cache *goredis.Client, prefix string, last int) map[int64]string {
	t.Helper()
	keys := make([]string, last)
	for i := range keys {
		keys[i] = prefix + strconv.Itoa(i+1)
	}
	values, err := cache.MGet(t.Context(), keys...).Result()
	must(t, err)

	texts := map[int64]string{}
	for i, value := range values {
		var doc struct{ Text string }
		if body, exists := value.(string); exists {
			must(t, json.Unmarshal([]byte(body), &doc))
			texts[int64(i+1)] = doc.Text
		}
	}
	return texts
}

func indexedTexts(t *testing.T, index searchIndex) map[int64]string {
	t.Helper()
	docs, err := index.all(t.Context())
	must(t, err)
	texts := map[int64]string{}
	for id, doc := range docs {
		number, _ := strconv.ParseInt(id, 10, 64) // a wrong ID shows as a difference
		texts[number] = fmt.Sprint(doc["text"])
	}
	return texts
}

// diffTexts returns "" for equal maps.
func diffTexts(got, want map[int64]string) string {
	for id, text := range want {
		if got[id] != text {
			return fmt.Sprintf("document %d: got %q, want %q", id, got[id], text)
		}
	}
	if len(got) != len(want) {
		return fmt.Sprintf("got %d documents, want %d", len(got), len(want))
	}
	return ""
}

// The time bound is tested in simulated time:
// TestBackgroundPass_RepairsAndReportsStaleDocuments.
func TestBackgroundPass_RepairsUntrackedChanges(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	const query = "SELECT p.id, c.name AS text FROM products p JOIN categories c ON c.id = p.category_id"
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := start(t)
			db.exec(`CREATE TABLE categories (id BIGINT PRIMARY KEY, name VARCHAR(20));
				CREATE TABLE products (id BIGINT PRIMARY KEY, category_id BIGINT);
				CREATE INDEX of_category ON products (category_id);
				INSERT INTO categories VALUES (0, 'old'), (1, 'old'), (2, 'old'), (3, 'old');
				INSERT INTO products VALUES ` + thousandRows(func(id int) string { return strconv.Itoa(id % 4) }))

			cache, inCache := startDedicatedCache(t)
			index := searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(devtest.Topic(t))}
			s := newStoreFixtureOn(t, "embedded", db, productsRule)
			s.binary = binary(t, plainBuild.with("../internal/datapath/dependency/testdata/drop_lookups.patch"))

			targets := map[string]string{"cache": inCache}
			read := func() map[int64]string { return cachedTexts(t, cache, "p:", 1000) }
			if name != "mysql" {
				targets = map[string]string{
					"cache": fmt.Sprintf("opensearch: {url: %q, index: %s}", index.url, index.alias),
				}
				read = func() map[int64]string { return indexedTexts(t, index) }
			}
			s.run(query, targets)
			s.mustRun(t, "store", "wait", "cache", "--timeout", "110s")

			db.exec("UPDATE categories SET name = 'new'") // the planted bug misses 1 and 3
			written := time.Now()
			want, err := db.rows(t.Context(), query)
			must(t, err)

			s.awaitStores(t, "drift", func(all []api.Store) bool { return all[0].Drift != nil })
			if problem := diffTexts(read(), want); problem != "" {
				t.Error(problem)
			}
			t.Logf("equal %s after the last write", time.Since(written))

			s.awaitMetrics(t, `kafkasync_store_drift_total{store="cache"} 500`,
				`kafkasync_store_drifting{store="cache"} 1`)
			out, _, _ := s.command(t, "status")
			if !strings.Contains(oneLine(out), "500 stale documents") ||
				!strings.Contains(oneLine(out), "fields: text") {
				t.Errorf("got this status, want the drift and its field:\n%s", out)
			}
		})
	}
}
