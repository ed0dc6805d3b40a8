package trace_test

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestAnalyze_NamesWhatKeepsTableFromBeingTraced(t *testing.T) {
	t.Parallel()
	const joined = "SELECT r.id FROM r JOIN a ON a.x = r.id "
	derived := func(sql string) string { return "SELECT r.id FROM r JOIN (" + sql + ") d ON d.x = r.id" }
	counted := func(rest string) string { return "SELECT id, (SELECT count(*) FROM a " + rest + ") AS n FROM r" }

	for _, tt := range []struct{ sql, want string }{
		{joined + "ORDER BY r.x LIMIT 10", "the query ends with LIMIT"},
		{joined + "OFFSET 10", "the query ends with LIMIT"},
		{joined + "FETCH FIRST 10 ROWS ONLY", "the query ends with LIMIT"},
		{joined + "UNION SELECT id FROM r LIMIT 10", "the query ends with LIMIT"},
		{counted("WHERE a.x = r.id") + " LIMIT 10", "the query ends with LIMIT"},
		{derived("SELECT x FROM a LIMIT 10"), "a subquery or view applies LIMIT"},
		{"SELECT id FROM r WHERE id IN (SELECT x FROM a LIMIT 10)", "a subquery or view applies LIMIT"},
		{"SELECT r.id, rank() OVER (ORDER BY a.y) AS n FROM r JOIN a ON a.x = r.id", "without PARTITION BY"},
		{derived("SELECT x FROM a GROUP BY ROLLUP (x)"), "ROLLUP"},
		{
			"SELECT r.id FROM r, LATERAL (SELECT (SELECT 1 FROM a WHERE a.x = b.y) FROM b " +
				"WHERE b.x = r.id GROUP BY ROLLUP (y)) g", "ROLLUP",
		},
		{derived("SELECT max(y) AS x FROM a"), "an aggregate without GROUP BY"},
		{derived("SELECT sum(y) AS x FROM a GROUP BY z"), "are grouped"},
		{derived("SELECT unnest(ARRAY[x, y]) AS x FROM a"), "set-returning function"},
		{derived("SELECT a.x FROM a FULL JOIN b ON b.y = a.y"), "FULL JOIN"},
		{"SELECT r.id FROM r JOIN (SELECT x + 1 AS x FROM a UNION SELECT x FROM b) d ON d.x > r.id", "UNION"},
		{"SELECT r.id FROM r JOIN a ON a.x = r.x + now()", "join condition uses the current time"},
		{counted("WHERE NOT EXISTS (SELECT 1 FROM b WHERE b.y = a.id AND b.x = r.id)"), "NOT EXISTS"},
		{counted("LEFT JOIN unnest(ARRAY[a.x]) j (n) ON j.n = r.id"), "outer join"},
		{"SELECT r.id FROM r LEFT JOIN a ON a.z = 1 WHERE a.x > r.id", "outer join"},
		{"SELECT r.id FROM r, a, b WHERE a.x + b.x = r.id", "also needs a table"},
		{
			"SELECT r.id FROM r LEFT JOIN b ON b.id = r.x AND b.y < now() LEFT JOIN a ON a.id = coalesce(b.y, r.y)",
			"lead through SQL",
		},
		{
			"WITH RECURSIVE t AS (SELECT id FROM b UNION SELECT a.id FROM a JOIN t ON t.id > a.x) SELECT id FROM t",
			"recursive",
		},

		{counted(""), "no join condition"},
		{"SELECT id, (SELECT x FROM a LIMIT 1) AS n FROM r", "no join condition"},
		{
			"SELECT r.id FROM r JOIN (SELECT b.x, max(a.y) AS y FROM a, b GROUP BY b.x) d ON d.x = r.id AND d.y = r.y",
			"no join condition",
		},
	} {
		tr := analyzeAny(t, tt.sql, false)
		if got := tr.Tables[0]; got.Table != "public.a" || !strings.Contains(got.Untraced, tt.want) {
			t.Errorf("%s: got the reason %q for %s, want %q for a", tt.sql, got.Untraced, got.Table, tt.want)
		}
	}
}

func TestTrace_NamesColumnThatLookupCannotUse(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachFlavour(t, func(t *testing.T, db *database) {
		db.script(t, "CREATE TABLE r (id int PRIMARY KEY);"+
			"CREATE TABLE p (id int PRIMARY KEY, size enum('s', 'm'))")

		tr := db.trace(t, "SELECT r.id FROM r JOIN p ON p.size + 0 = r.id")
		if got := db.dependency(tr, "p").Untraced; !strings.Contains(got, "the column size, an ENUM") {
			t.Errorf("got the reason %q, want the ENUM column", got)
		}
	})
}
