package e2e_test

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestStore_SearchesMatchQueryUnderRandomValuesAndMassDeletes(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	s := newSearchFixture(t)
	execute(t, s.database,
		`ALTER TABLE products ADD specs jsonb DEFAULT '{"kg": 1}', ADD ends timestamptz DEFAULT 'infinity'`,
		"CREATE TABLE listings (id bigint PRIMARY KEY, product_id bigint UNIQUE)",
		"INSERT INTO listings SELECT id + 1000, id FROM products")

	const rows = "FROM products p JOIN listings l ON l.product_id = p.id WHERE p.ends > now()"
	s.run("SELECT p.id, p.specs " + rows)

	// The engine refuses a weight that is no number.
	awaitSearches := func(after string) {
		t.Helper()
		eventually(t, 3*time.Minute, func() string {
			for _, least := range []int{0, 2} {
				want := query[int64](t, s.database, fmt.Sprintf("SELECT count(*) %s AND specs @@ '$.kg > %d'", rows, least))
				search := fmt.Sprintf(`{"query": {"range": {"specs.kg": {"gt": %d}}}}`, least)

				got, err := s.search.request(t.Context(), http.MethodPost, "/_count", search)
				if err != nil || !strings.Contains(got, fmt.Sprintf(`"count":%d,`, want)) {
					return fmt.Sprintf("after %s: got %s and %v, want %d weights above %d", after, got, err, want, least)
				}
			}
			return ""
		})
	}
	awaitSearches("the initial load")

	random := tier.Random(t)
	changes := []struct {
		sql  string
		rows int
	}{
		{`UPDATE products SET specs = '{"kg": 2.5}' WHERE id BETWEEN %d AND %d`, 50},
		{`UPDATE products SET specs = '{"kg": "XL"}' WHERE id BETWEEN %d AND %d`, 50},
		{"DELETE FROM listings WHERE product_id BETWEEN %d AND %d", 400},
		{"UPDATE products SET ends = now() + interval '5 s' WHERE id BETWEEN %d AND %d", 400},
	}

	for _, i := range random.Perm(len(changes)) {
		first := 1 + random.IntN(600-changes[i].rows)
		sql := fmt.Sprintf(changes[i].sql, first, first+changes[i].rows)

		execute(t, s.database, sql)
		eventually(t, time.Minute, func() string {
			return query[string](t, s.database, "SELECT coalesce(max(ends)::text, '') FROM products WHERE ends > now() AND isfinite(ends)")
		})
		awaitSearches(sql)

		// In a new index, a refused weight could come first, and make the field a text.
		execute(t, s.database,
			`UPDATE products SET specs = '{"kg": 1}' WHERE specs ->> 'kg' = 'XL'`,
			"UPDATE products SET ends = 'infinity' WHERE isfinite(ends)",
			"INSERT INTO listings SELECT id + 1000, id FROM products ON CONFLICT DO NOTHING")
		awaitSearches("undoing " + sql)
		s.awaitFollowing(t)
	}
}

func TestStore_SearchesFindRowsWithInfiniteAndZeroDates(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()

	const (
		infinite = `
			CREATE TABLE offers (id BIGINT PRIMARY KEY, day DATE, wall TIMESTAMP, instant TIMESTAMPTZ);
			INSERT INTO offers VALUES (1, '2026-11-21', '2026-11-21', '2026-11-21'),
				(2, 'infinity', 'infinity', 'infinity'), (3, '-infinity', '-infinity', '-infinity')`
		zero = `
			SET sql_mode = '';
			CREATE TABLE offers (id BIGINT PRIMARY KEY, day DATE, wall DATETIME(3), instant TIMESTAMP NULL);
			INSERT INTO offers VALUES (1, '2026-11-21', '2026-11-21', '2026-11-21'),
				(2, '2037-01-01', '2037-01-01', '2037-01-01'), (3, 0, 0, 0)`
	)

	for name, c := range map[string]struct {
		start  func(*testing.T) *sourceDB
		schema string
		past   int // the rows with a date before 2030
	}{
		"postgres": {newPostgresDB, infinite, 2},
		"mysql":    {func(t *testing.T) *sourceDB { return newMySQLDBOn(t, devtest.MySQL(t)) }, zero, 1},
		"mariadb":  {func(t *testing.T) *sourceDB { return newMySQLDBOn(t, devtest.MariaDB(t)) }, zero, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := c.start(t)
			db.exec(c.schema)

			topic := devtest.Topic(t)
			search := searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(topic)}
			rules := fmt.Sprintf("- {match: %s.offers, topic: %s}", db.schema, topic)
			s := newSandbox(t, raceBuild, kafkaSection(devtest.Kafka(t).Brokers(), 1), withBackfill(db.pipeline(rules)))

			text, err := os.ReadFile(s.file)
			must(t, err)
			s.write(t, string(text)+fmt.Sprintf("stores:\n- {name: search, table: %s.offers, opensearch: {url: %q, index: %s}}\n",
				db.schema, search.url, search.alias))

			s.start(t)
			s.awaitFollowing(t)
			search.mustRequest(t, http.MethodPost, "/_refresh", "")

			wantCount := func(query string, want int) {
				t.Helper()
				got := search.mustRequest(t, http.MethodPost, "/_count", `{"query": `+query+`}`)
				if !strings.Contains(got, fmt.Sprintf(`"count":%d,`, want)) {
					t.Errorf("%s: got %s, want %d documents", query, got, want)
				}
			}
			wantCount(`{"match_all": {}}`, 3)
			for _, field := range []string{"day", "wall", "instant"} {
				wantCount(`{"range": {"`+field+`": {"gte": "2030-01-01"}}}`, 1)
				wantCount(`{"range": {"`+field+`": {"lt": "2030-01-01"}}}`, c.past)
			}

			if out, stderr, code := s.command(t, "store", "verify", "search"); code != 0 {
				t.Errorf("got exit status %d and\n%s%s\nwant a verification without differences", code, out, stderr)
			}
		})
	}
}
