package sqltree_test

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/source/sqltree"
)

func TestTableNames_FindsNamesInFromClauses(t *testing.T) {
	for sql, want := range map[string]string{
		"SELECT a, b FROM t, s.u x LEFT JOIN `V` ON f(a, b) ORDER BY a, b":                        "t s.u V",
		"SELECT (SELECT 1 FROM a), EXTRACT(year FROM d), x IS DISTINCT FROM y FROM t JOIN t o":    "a t",
		"SELECT * FROM (a, b JOIN (SELECT k, l FROM c) d USING (k, l)) WHERE k IN (TABLE_ID, m)":  "a b c",
		"WITH RECURSIVE r (n) AS (SELECT 1 FROM a), s AS (SELECT 1 FROM r) SELECT * FROM s, x.s":  "a x.s",
		"SELECT * FROM ONLY a, LATERAL (SELECT 1 FROM b) l, unnest(k) u UNION SELECT 1, c FROM d": "a b d",
		"SELECT * FROM a USE INDEX FOR ORDER BY (i), b FORCE INDEX FOR JOIN (j) GROUP BY k, l":    "a b",
		"SELECT 'FROM a' FROM DUAL -- FROM b":                                                     "",
	} {
		tokens, err := sqltree.Lex(sql, sqltree.Syntax{MySQL: true})
		if err != nil {
			t.Fatal(err)
		}

		var names []string
		for _, path := range sqltree.TableNames(tokens) {
			names = append(names, strings.Join(path, "."))
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("%s: got %q, want %q", sql, got, want)
		}
	}
}
