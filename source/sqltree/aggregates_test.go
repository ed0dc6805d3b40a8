package sqltree_test

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/source/sqltree"
)

func TestUnorderedAggregates_FindsOnlyCallsWhoseOrderIsOpen(t *testing.T) {
	for sql, want := range map[string][2]string{ // on Postgres, and on MySQL
		"SELECT id, COALESCE(JSON_ARRAYAGG(n), json_arrayagg(m)) FROM t GROUP BY id ORDER BY id": {
			"json_arrayagg", "json_arrayagg",
		},
		"SELECT (SELECT pg_catalog.string_agg(n, ' order by ') FROM t) FROM p": {"string_agg", "string_agg"},
		"SELECT json_agg((SELECT n FROM u ORDER BY n LIMIT 1)) FROM t":         {"json_agg", "json_agg"},

		"SELECT ARRAY(SELECT n FROM t), ARRAY(SELECT n FROM t ORDER BY n) FROM p":               {"array", ""},
		"SELECT json_arrayagg(n) FROM (SELECT n FROM t ORDER BY n) s":                           {"", "json_arrayagg"},
		"SELECT group_concat(DISTINCT n) FROM t":                                                {"", "group_concat"},
		"SELECT (SELECT array_agg(x) FROM unnest(p.tags) x), ARRAY(SELECT unnest(tags)) FROM p": {"", "array_agg"},
		"SELECT array_agg(n) FILTER (WHERE n > 0) OVER (PARTITION BY a ORDER BY n) FROM t":      {},
		"SELECT group_concat(n ORDER BY id SEPARATOR ','), count(*), 'json_agg(n)' FROM t":      {},
	} {
		for i, syntax := range []sqltree.Syntax{{}, {MySQL: true}} {
			tokens, err := sqltree.Lex(sql, syntax)
			if got := strings.Join(sqltree.UnorderedAggregates(tokens, syntax), " "); err != nil || got != want[i] {
				t.Errorf("%s with %+v: got %q and %v, want %q", sql, syntax, got, err, want[i])
			}
		}
	}
}
