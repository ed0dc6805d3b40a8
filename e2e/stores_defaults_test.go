package e2e_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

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
