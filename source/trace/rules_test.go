package trace_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/mysql"
)

// ruleCase is a change that a lookup would miss if a planner rule were broken. Rows are in the
// format of parseState.
type ruleCase struct {
	name          string
	on            string // the databases that support the syntax; "" for all
	sql           string // "Postgres form|MySQL form" if the two differ
	rows          string // the rows that do not change
	before, after string
	untraced      string
	loads         string // the keys that the lookups return
}

const (
	lateral = pg + " " + mysql.MySQL
	mysqls  = mysql.MySQL + " " + mysql.MariaDB
)

var ruleCases = []ruleCase{
	{
		name: "the key enters the query", sql: "SELECT a.x AS id, a.y FROM a",
		rows: "r 1; r 2", before: "a 1 1 1", after: "a 1 1 2", loads: "1",
	},
	{
		name: "a guard names no later item",
		sql:  "SELECT r.id FROM r JOIN a ON a.y = r.x JOIN b ON b.x = r.id AND b.y = a.z",
		rows: "r 1 5; r 2 6", before: "a 1 - 5 3; b 1 1 3", loads: "1",
	},
	{
		name: "a lookup follows the guards of earlier items",
		sql:  "SELECT r.id, c.z FROM c, b, a, r WHERE a.x = r.id AND b.id = a.y AND c.id = b.y",
		rows: "r 1; r 2; a 1 1 3; a 2 2 4; b 3 - 5; b 4 - 6", before: "c 5 - - 1", after: "c 5 - - 2", loads: "1",
	},
	{
		name: "a table without a link is untraced", sql: "SELECT r.id, (SELECT max(x) FROM a) AS top FROM r",
		rows: "r 1", before: "a 1 1", after: "a 1 2", untraced: "a",
	},
	{
		name: "old and new rows are looked up", sql: "SELECT r.id FROM r JOIN a ON a.x = r.y",
		rows: "r 1 - 1; r 2 - 2; r 3 - 3", before: "a 1 1", after: "a 1 2", loads: "1 2",
	},
	{
		name: "an unread column sends nothing", sql: "SELECT r.id, j.y FROM r JOIN (SELECT * FROM a) j ON j.x = r.id",
		rows: "r 1; r 2", before: "a 1 1 1 1; a 2 2 1 1", after: "a 1 1 2 1; a 2 2 1 2", loads: "1",
	},
	{
		name: "a whole row reads all columns", on: pg,
		sql:  "SELECT r.id, to_jsonb(a) AS whole FROM r JOIN a ON a.x = r.id",
		rows: "r 1", before: "a 1 1 1 1", after: "a 1 1 1 2", loads: "1",
	},
	{
		name: "ON guards only the nullable side",
		sql:  "SELECT r.id, a.y FROM r JOIN a ON a.id = r.x LEFT JOIN b ON b.id = a.y AND a.z = r.z",
		rows: "r 1 1 - 1", before: "a 1 - 1 2", after: "a 1 - 2 2", loads: "1",
	},
	{
		name: "WHERE never guards the nullable side",
		sql:  "SELECT r.id FROM r LEFT JOIN a ON a.x = r.y WHERE a.id IS NULL",
		rows: "r 1 - 1", after: "a 1 1", loads: "1",
	},
	{
		name: "RIGHT becomes LEFT",
		sql:  "SELECT r.id, b.z FROM a JOIN b ON b.id = a.y RIGHT JOIN r ON a.x = r.id AND r.z = 1",
		rows: "r 1 - - 1; r 2 - - 1; a 1 1 4", after: "b 4 - - 1", loads: "1",
	},
	{
		name: "an equality in WHERE reduces an outer join",
		sql:  "SELECT r.id, (SELECT sum(a.z) FROM a LEFT JOIN b ON b.y = a.id WHERE b.x = r.id) AS s FROM r",
		rows: "r 1; r 2; b 1 1 4", after: "a 4 - - 1", loads: "1",
	},
	{
		name: "FULL JOIN guards neither side", on: pg,
		sql:  "SELECT r.id, j.y FROM r JOIN (SELECT a.x, b.y FROM a FULL JOIN b ON a.z = b.z) j ON j.x = r.id",
		rows: "r 1; a 1 1 - 3", after: "b 1 - 1 3", untraced: "a b",
	},
	{
		name: "an outer join on the path stays outer with its whole ON",
		sql:  "SELECT r.id, b.z FROM r LEFT JOIN a ON a.id = r.x AND a.z > 2 LEFT JOIN b ON b.id = coalesce(a.y, r.y)",
		rows: "r 1 1 5; a 1 - 6 1", before: "b 5 - - 1", after: "b 5 - - 2", loads: "1",
	},
	{
		name: "an outer join that cannot be copied is left out",
		sql: "SELECT r.id, b.z FROM r LEFT JOIN a ON a.id = r.x AND current_date < '2000-01-01' " +
			"LEFT JOIN b ON b.id = coalesce(a.y, r.y)",
		rows: "r 1 1 5; a 1 - 6", before: "b 5 - - 1", after: "b 5 - - 2", untraced: "b",
	},
	{
		name: "a term with a subquery is no guard",
		sql:  "SELECT r.id FROM r JOIN a ON a.x = r.y AND EXISTS (SELECT 1 FROM b WHERE b.x = a.y)",
		rows: "r 1 - 1", before: "a 1 1 4; b 1 4", loads: "1",
	},
	{
		name: "a subquery in ON sees the rows that it rejects",
		sql: "SELECT r.id, a.z FROM r LEFT JOIN a ON a.x = r.id AND NOT EXISTS (SELECT 1 FROM b " +
			"WHERE b.x = coalesce(a.y, 0))",
		rows: "r 1; a 1 1 4 1", after: "b 1 4", loads: "1",
	},
	{
		name: "a subquery that is the only link comes first",
		sql: "SELECT r.id, (SELECT sum(a.z) FROM a WHERE EXISTS (SELECT 1 FROM b " +
			"WHERE b.y = a.id AND b.x = r.y)) AS s FROM r",
		rows: "r 1 - 1; r 2 - 2; r 3 - 3; b 2 2 5", before: "a 4 - - 1; b 1 1 4; a 5 - - 1", after: "a 5 - - 2",
		loads: "1 2",
	},
	{
		name: "a negated subquery is no link",
		sql: "SELECT r.id, (SELECT count(*) FROM a WHERE NOT EXISTS (SELECT 1 FROM b " +
			"WHERE b.y = a.id AND b.x = r.id)) AS n FROM r",
		rows: "r 1", after: "a 1", untraced: "a",
	},
	{
		name: "IN passes its equality", sql: "SELECT r.id FROM r WHERE r.x IN (SELECT y FROM a)",
		rows: "r 1 1; r 2 2", after: "a 1 - 1; a 2", loads: "1",
	},
	{
		name: "a NULL matters to NOT IN", sql: "SELECT r.id FROM r WHERE r.x NOT IN (SELECT y FROM a WHERE a.x = r.y)",
		rows: "r 1 1 1; r 2 - 2; r 3 3 3", after: "a 1 1 -; a 2 2 5; a 3 3 5", loads: "1 2",
	},
	{
		name: "guards enter each operand",
		sql:  "SELECT r.id, u.z FROM r JOIN (SELECT x, z FROM a UNION SELECT y, z FROM b) u ON u.x = r.id",
		rows: "r 1; r 2; r 3", after: "a 1 1 3; b 1 3 2", loads: "1 2",
	},
	{
		name: "an aggregate is not substituted",
		sql:  "SELECT r.id, g.x FROM r JOIN (SELECT x, sum(y) AS y FROM a GROUP BY x) g ON g.x = r.x AND g.y = r.y",
		rows: "r 1 1 3; a 1 1 1", after: "a 2 1 2", loads: "1",
	},
	{
		name: "nothing passes LIMIT", on: lateral,
		sql:  "SELECT r.id FROM r JOIN LATERAL (SELECT y FROM a WHERE a.x = r.x ORDER BY z LIMIT 1) l ON l.y = r.id",
		rows: "r 1 1; a 1 1 1 5", after: "a 2 1 2 1", loads: "1",
	},
	{
		name: "nothing passes the LIMIT of the query", sql: "SELECT id FROM r ORDER BY x LIMIT 1",
		rows: "r 1 5", after: "r 2 1", untraced: "r",
	},
	{
		name: "nothing passes ROLLUP",
		sql: "SELECT r.id, g.n FROM r JOIN (SELECT x, count(*) AS n " +
			"FROM a GROUP BY ROLLUP (x)) g ON g.x IS NOT DISTINCT FROM r.x|" +
			"SELECT r.id, g.n FROM r JOIN (SELECT x, count(*) AS n FROM a GROUP BY x WITH ROLLUP) g ON g.x <=> r.x",
		rows: "r 1; a 1 1", after: "a 2 2", untraced: "a",
	},
	{
		name: "a subquery above ROLLUP sees NULLs that no row has", on: pg,
		sql: "SELECT r.id, g.n FROM r, LATERAL (SELECT (SELECT count(*) FROM b WHERE b.x = coalesce(a.y, 7)) AS n " +
			"FROM a WHERE a.x = r.id GROUP BY ROLLUP (y)) g",
		rows: "r 1; a 1 1 1", after: "b 1 7", untraced: "b",
	},
	{
		name: "DISTINCT ON passes only its columns", on: pg,
		sql:  "SELECT r.id FROM r JOIN (SELECT DISTINCT ON (x) x, y FROM a ORDER BY x, id) l ON l.y = r.id",
		rows: "r 1; r 3; a 5 1 1", after: "a 2 1 2", loads: "1 2",
	},
	{
		name: "partitions match NULL with NULL",
		sql: "SELECT r.id, l.n FROM r JOIN (SELECT y, rank() OVER w AS n " +
			"FROM a WINDOW w AS (PARTITION BY x ORDER BY id)) l ON l.y = r.id",
		rows: "r 1; r 3; a 5 - 1; a 6 1 3", after: "a 2 - -", loads: "1",
	},
	{
		name: "a window reads the other rows of the root table",
		sql:  "SELECT id, rank() OVER (PARTITION BY x ORDER BY y) AS n FROM r",
		rows: "r 1 1 5; r 3 2 5", after: "r 2 1 1", loads: "1 2",
	},
	{
		name: "a cast tells apart what GROUP BY takes for equal",
		sql: "SELECT r.id, g.n FROM r JOIN (SELECT v, count(*) AS n FROM a GROUP BY v) g ON g.v::text = r.v::text|" +
			"SELECT r.id, g.n FROM r JOIN (SELECT v, count(*) AS n FROM a GROUP BY v) g ON hex(g.v) = hex(r.v)",
		rows: "r 1 - - - 1; a 1 - - - 1", after: "a 2 - - - 1.0", loads: "1",
	},
	{
		name: "a loosened outer join needs an equality",
		sql: "SELECT r.id, b.z FROM r LEFT JOIN (SELECT x, y, rank() OVER (PARTITION BY x ORDER BY id) AS n " +
			"FROM a) l ON l.x = r.id AND l.n = 2 " +
			"LEFT JOIN b ON b.id = coalesce(l.y, r.y)",
		rows: "r 1 - 5; a 1 1 6", after: "b 5 - - 1", loads: "1",
	},
	{
		name: "an aggregate over no rows is not loosened", on: lateral,
		sql: "SELECT r.id, b.z FROM r JOIN LATERAL (SELECT max(y) AS y FROM a WHERE a.x = r.id) m ON true " +
			"JOIN b ON b.id = coalesce(m.y, 5)",
		rows: "r 1", after: "b 5 - - 1", loads: "1",
	},
	{
		name: "two extremes come from two rows",
		sql: "SELECT r.id FROM r JOIN (SELECT x, min(y) AS low, max(y) AS high FROM a GROUP BY x) g ON g.x = r.id " +
			"JOIN b ON b.x = g.low AND b.y = g.high",
		rows: "r 1; a 1 1 1; a 2 1 2", after: "b 1 1 2", loads: "1",
	},
	{
		name: "a lookup that the server refuses is untraced", on: pg,
		sql:  "SELECT r.id, b.z FROM r, unnest(ARRAY[r.x]) u JOIN b ON b.id = u.u",
		rows: "r 1 5", after: "b 5", untraced: "b",
	},
	{
		name: "AND binds more tightly than OR",
		sql:  "SELECT r.id FROM r JOIN a ON a.x = r.id AND a.z = 1 OR a.y = r.id",
		rows: "r 1; r 2", after: "a 1 2 1 5", loads: "1",
	},
	{
		name: "BETWEEN and CASE keep their AND",
		sql: "SELECT r.id FROM r JOIN a ON a.x BETWEEN r.x AND r.y AND CASE WHEN a.y = 1 AND a.z = 1 " +
			"AND a.id = 7 THEN false ELSE true END",
		rows: "r 1 1 3; r 2 4 5", after: "a 1 2 5 5", loads: "1",
	},
	{
		name: "NOT BETWEEN keeps its AND beside unknown columns",
		sql: "SELECT r.id FROM r JOIN (SELECT x, y, z + 1 FROM b) j ON j.x = r.id " +
			"JOIN a ON a.x = r.x AND j.y NOT BETWEEN a.y AND a.z - 1",
		rows: "r 1 1; b 1 1 5", after: "a 1 1 0 1", loads: "1",
	},
	{
		name: "an inner name hides an outer one",
		sql:  "SELECT id, (SELECT count(*) FROM a WHERE x = id AND y = r.x) AS n FROM r",
		rows: "r 1 5; r 3 6", after: "a 3 3 5", loads: "1",
	},
	{
		name: "USING, NATURAL and a CTE that is used twice",
		sql: "WITH w AS (SELECT x, z AS s FROM a) SELECT r.id, w.s, n.t FROM r JOIN w USING (x) NATURAL " +
			"LEFT JOIN (SELECT x AS y, s AS t FROM w) n",
		rows: "r 1 1 2; r 2 2 3; r 3 3 3; a 1 1 - 1", after: "a 2 2 - 1", loads: "1 2",
	},
	{
		name: "an alias in HAVING reads its column", on: mysqls,
		sql:  "SELECT r.id FROM r JOIN (SELECT x, z AS stock FROM a HAVING stock > 0) j ON j.x = r.id",
		rows: "r 1", before: "a 1 1 - 1", after: "a 1 1 - 0", loads: "1",
	},
	{
		name: "an alias in an ORDER BY expression reads its column", on: mysqls,
		sql:  "SELECT r.id FROM r JOIN (SELECT x, z AS s FROM a ORDER BY -s LIMIT 1) j ON j.x = r.id",
		rows: "r 1; r 2; a 2 2 - 2", before: "a 1 1 - 1", after: "a 1 1 - 3", untraced: "a",
	},
	{
		name: "an index hint is skipped", on: mysqls,
		sql:  "SELECT r.id, a.z FROM r LEFT JOIN a FORCE INDEX FOR JOIN (PRIMARY) ON a.id = r.x",
		rows: "r 1 4; r 2 5", after: "a 4 - - 1", loads: "1",
	},
	{
		name: "a function that expands a row links its table",
		sql: "SELECT r.id, (SELECT count(*) FROM a, unnest(ARRAY[a.x, a.y]) j (n) WHERE j.n = r.id) AS s FROM r|" +
			"SELECT r.id, (SELECT count(*) " +
			"FROM a, JSON_TABLE(JSON_ARRAY(a.x, a.y), '$[*]' COLUMNS (n int PATH '$')) j " +
			"WHERE j.n = r.id) AS s FROM r",
		rows: "r 1; r 2; r 3; r 4; r 5", before: "a 1 1 2", after: "a 1 1 3; a 2 5 5", loads: "1 2 3 5",
	},
	{
		name: "an outer-joined function links nothing", on: pg,
		sql:  "SELECT r.id, (SELECT count(*) FROM a LEFT JOIN unnest(ARRAY[a.x]) j (n) ON j.n = r.id) AS s FROM r",
		rows: "r 1", after: "a 1 2", untraced: "a",
	},
	{
		name: "a view is expanded", sql: "SELECT r.id, j.y FROM r JOIN joined j ON j.x = r.id",
		rows: "r 1; r 2; a 2 1 4", after: "b 4 - 1", loads: "1",
	},
	{
		name: "a tree from the top", rows: "r 1 4; r 2 5; a 1 - 1; a 3 2 1; a 4 3 1; a 5 1 1", before: "a 2 1 1",
		after: "a 2 1 2", loads: "1",
		sql: "WITH RECURSIVE t AS (SELECT id, y AS s FROM a WHERE x IS NULL UNION ALL SELECT a.id, t.s + a.y FROM a " +
			"JOIN t ON t.id = a.x) " +
			"SELECT r.id, t.s FROM r LEFT JOIN t ON t.id = r.x",
	},
	{
		name: "a tree loses its top", rows: "r 1 3; r 2 5; a 2 1; a 3 2; a 5 - - 1", before: "a 1 - - 1",
		after: "a 1 - - 2", loads: "1",
		sql: "WITH RECURSIVE t AS (SELECT id FROM a WHERE x IS NULL AND z = 1 UNION ALL SELECT a.id FROM a " +
			"JOIN t ON t.id = a.x) " +
			"SELECT r.id FROM r JOIN t ON t.id = r.x",
	},
	{
		name: "a tree with a cycle, from the leaf", rows: "r 1 4; r 2 5; a 3 2 1; a 4 3 1; a 5 - 1", before: "a 2 4 1",
		after: "a 2 4 2", loads: "1",
		sql: "WITH RECURSIVE t (leaf, up, y) AS (SELECT id, x, y FROM a UNION SELECT t.leaf, a.x, a.y FROM t " +
			"JOIN a ON a.id = t.up) " +
			"SELECT r.id, (SELECT sum(y) FROM t WHERE t.leaf = r.x) AS s FROM r",
	},
	{
		name: "a tree that starts at the document", on: lateral, rows: "r 1 4; r 2 5; a 3 2 1; a 4 3 1; a 5 - 1",
		before: "a 2 - 1", after: "a 2 - 2", loads: "1",
		sql: "SELECT r.id, (WITH RECURSIVE t AS (SELECT x, y FROM a WHERE id = r.x UNION SELECT a.x, a.y FROM t, a " +
			"WHERE a.id = t.x) " +
			"SELECT sum(y) FROM t) AS s FROM r",
	},
	{
		name: "a table behind a tree", rows: "r 1 2; r 2 5; a 1 - 7; a 2 1 6; a 5 - 6", after: "b 7 - - 1", loads: "1",
		sql: "WITH RECURSIVE t AS (SELECT id, y FROM a WHERE x IS NULL UNION ALL SELECT a.id, t.y FROM a " +
			"JOIN t ON t.id = a.x) " +
			"SELECT r.id, b.z FROM r JOIN t ON t.id = r.x JOIN b ON b.id = t.y",
	},
	{
		name: "other recursion is untraced", rows: "r 1 2; a 1; a 2 1", after: "b 2", untraced: "a b",
		sql: "WITH RECURSIVE t AS (SELECT id FROM a WHERE x IS NULL UNION ALL SELECT a.id FROM a " +
			"JOIN t ON t.id = a.x JOIN b ON b.id = a.id) " +
			"SELECT r.id FROM r JOIN t ON t.id = r.x",
	},
}

func TestAffectedDocuments_AreFoundForEachKindOfJoinAndSubquery(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		w := newTestSchema(t, db)
		for _, c := range ruleCases {
			if c.on != "" && !slices.Contains(strings.Fields(c.on), db.kind) {
				continue
			}

			t.Run(c.name, func(t *testing.T) {
				sql, other, differs := strings.Cut(c.sql, "|")
				if differs {
					sql = db.either(sql, other)
				}

				w.move(t, parseState(c.rows+";"+c.before))
				trace := db.trace(t, sql)
				before := w.documents(t, sql)
				changes := w.move(t, parseState(c.rows+";"+c.after))
				changed := differing(before, w.documents(t, sql))
				loads := w.affected(t, trace, changes)

				missed := func(key string) bool { return !slices.Contains(loads, key) }
				switch {
				case len(changed) == 0:
					t.Error("got no changed document, want a case that changes one")
				case untraced(trace) != c.untraced || strings.Contains(describe(trace), "cannot analyze"):
					t.Errorf("got the untraced tables %q, want %q%s", untraced(trace), c.untraced, describe(trace))
				case c.untraced != "":
					if !w.needsPass(trace, changes) {
						t.Errorf("got no pass for the changes, want one%s", describe(trace))
					}
				case strings.Join(loads, " ") != c.loads || slices.ContainsFunc(changed, missed):
					t.Errorf("got the keys %v, want %s; changed are %v%s", loads, c.loads, changed, describe(trace))
				}
			})
		}
	})
}
