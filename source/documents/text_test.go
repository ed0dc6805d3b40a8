package documents

import (
	"errors"
	"testing"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

var postgresSyntax, mysqlSyntax = sqltree.Syntax{}, sqltree.Syntax{MySQL: true}

func TestParseQueryTemplate_FindsAllIDPlaceholders(t *testing.T) {
	for _, c := range []struct {
		syntax    sqltree.Syntax
		sql, want string // want is "" if the SQL is unchanged
	}{
		{postgresSyntax, "a IN (42 /*ids*/) OR b in(/* ids */ 1, 2); -- end\n", "a IN (?) OR b in(?)"},
		{postgresSyntax, "(a, b) IN ((')', 7), ('x', 8) /*ids*/)", "(a, b) IN (?)"},
		{postgresSyntax, `a IN ('\' /*ids*/)`, "a IN (?)"},
		{mysqlSyntax, `a IN ('\')' /*ids*/) # (`, "a IN (?)"},
		{mysqlSyntax, "a IN (1--1 /*ids*/)", "a IN (?)"},
		{postgresSyntax, `a IN ('/*ids*/', E'\' /*ids*/', $x$ ' /*ids*/ $x$, "/*ids*/" /* /* */ /*ids*/ */)`, ""},
		{mysqlSyntax, "a IN (`/*ids*/`, \"\\\"/*ids*/\" -- /*ids*/\n)", ""},
		{postgresSyntax, "a) ';", ""},
	} {
		want := c.want
		if want == "" {
			want = c.sql
		}

		text, err := ParseQueryTemplate(source.Query{SQL: c.sql}, c.syntax)
		if got := text.SubstituteIDs("?"); err != nil || got != want {
			t.Errorf("%s: got %s and %v, want %s", c.sql, got, err, want)
		}
	}
}

func TestParseQueryTemplate_RejectsIDPlaceholderOutsideAnInClause(t *testing.T) {
	for sql, column := range map[string]int{
		"\né = 42 /*ids*/":        8,
		"\n(a = 42 /*ids*/)":      9,
		"\na IN ((1, 2 /*ids*/))": 13,
	} {
		var mistake *source.QueryError
		_, err := ParseQueryTemplate(source.Query{SQL: sql}, postgresSyntax)
		if !errors.As(err, &mistake) || mistake.Line != 2 || mistake.Column != column {
			t.Errorf("%s: got %v at %+v, want line 2, column %d", sql, err, mistake, column)
		}
	}
}

func TestParseQueryTemplate_ReplacesMySQLSelectModifiersWithSpaces(t *testing.T) {
	for sql, want := range map[string]string{
		"SELECT /**/ DISTINCT SQL_NO_CACHE high_priority a": "SELECT /**/ DISTINCT                            a",
		"SELECT sql_cache, sql_no_cache b":                  "SELECT sql_cache, sql_no_cache b",
		"SELECT 'SELECT sql_cache a'":                       "SELECT 'SELECT sql_cache a'",
	} {
		if text, err := ParseQueryTemplate(source.Query{SQL: sql}, mysqlSyntax); err != nil || text.SQL != want {
			t.Errorf("%s: got %q and %v, want %q", sql, text.SQL, err, want)
		}
	}
}
