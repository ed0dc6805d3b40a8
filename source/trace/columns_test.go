package trace_test

import (
	"cmp"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestTrace_ListsUsedColumnsUnlessANewOneCouldBeRead(t *testing.T) {
	tier.Set(t, tier.Integration)

	const joined = " FROM r JOIN p ON p.pid = r.id"
	cases := []struct {
		only string // the dialect
		sql  string
		r, p string // the used columns, or * for any
	}{
		{"", "SELECT r.id, p.y" + joined, "id", "pid y"},
		{"", "SELECT id, x, total" + joined, "id x", "pid total y"},
		{"", "SELECT id, (SELECT count(*) FROM p WHERE pid = r.id) AS n FROM r", "id", "pid"},
		{"", "SELECT id, max(y) AS n" + joined + " GROUP BY id ORDER BY n", "id", "pid y"},
		{"", "SELECT * FROM v", "id", "pid y"},
		{"", "SELECT *" + joined, "*", "*"},
		{"", "SELECT r.id, p.*" + joined, "id", "*"},
		{"", "SELECT r.id FROM r JOIN (SELECT DISTINCT * FROM p) d ON d.pid = r.id", "id", "*"},
		{"", "SELECT r.id, p.* FROM r LEFT JOIN (p JOIN r o ON o.id = p.y) ON p.pid = r.id", "*", "*"},
		{"", "SELECT r.id FROM r NATURAL JOIN p", "*", "*"},
		{"", "SELECT r.id, (SELECT x FROM p WHERE p.pid = r.id) AS n FROM r", "id x", "*"},
		{"", "SELECT r.id, r.x AS n" + joined + " GROUP BY r.id, n", "*", "*"},
		{"", "SELECT r.id, hidden() AS n" + joined, "*", "*"},
		{"mysql", "SELECT t.id, (SELECT t.x FROM p t LIMIT 1) AS n FROM r t", "id x", "*"},
		{"mysql", "SELECT r.id, r.x AS n" + joined + " HAVING n > 0", "*", "*"},
		{"postgres", "SELECT r.id, to_json(p.*) AS n" + joined, "id", "*"},
		{"postgres", "SELECT r.id, to_json(p) AS n" + joined, "*", "*"},
		{"postgres", "SELECT r.id, to_json(j.*) AS n FROM r, (p JOIN r o ON o.id = p.y) j", "*", "*"},
		{"postgres", "SELECT r.id, json_populate_record(NULL::p, '{}')::text AS n" + joined, "id", "*"},
		{"postgres", "SELECT r.id FROM r JOIN p q (a) ON q.a = r.id", "id", "*"},
		{"postgres", "SELECT j.id FROM (r JOIN p ON p.pid = r.id) j (id, b, c)", "*", "*"},
		{"postgres", "SELECT r.id, p.xmin::text AS n" + joined, "*", "*"},
	}

	onEachServer(t, func(t *testing.T, db *database) {
		db.run(t,
			"CREATE TABLE r (id int PRIMARY KEY, x int)",
			"CREATE TABLE p (pid int PRIMARY KEY, y int, total int GENERATED ALWAYS AS (y + 1) STORED)",
			"CREATE VIEW v AS SELECT r.id, p.y"+joined,
			"CREATE FUNCTION hidden() RETURNS bigint "+db.either("",
				"READS SQL DATA")+" RETURN (SELECT count(*) FROM p)")

		for _, c := range cases {
			if c.only != "" && c.only != db.either("postgres", "mysql") {
				continue
			}

			tr := db.trace(t, c.sql)
			for table, want := range map[string]string{"r": c.r, "p": c.p} {
				if got := cmp.Or(strings.Join(db.dependency(tr, table).Used, " "), "*"); got != want {
					t.Errorf("%s: got the columns %q of %s, want %q", c.sql, got, table, want)
				}
			}
		}
	})
}
