package sqltree_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/source/sqltree"
)

var postgres, mysql = sqltree.Syntax{}, sqltree.Syntax{MySQL: true}

// formatTokens formats tokens separated by spaces, and names as their parts.
func formatTokens(tokens []sqltree.Token) string {
	var parts []string
	for _, t := range tokens {
		switch t.Kind {
		case sqltree.Group:
			parts = append(parts, t.Text+formatTokens(t.Inner)+map[bool]string{true: "ids"}[t.IDs]+")")
		case sqltree.Name:
			parts = append(parts, strings.Join(t.Path, "/"))
		default:
			parts = append(parts, t.Text)
		}
	}
	return strings.Join(parts, " ")
}

var lexCases = []struct {
	syntax    sqltree.Syntax
	sql, want string
}{
	{postgres, `A."B""c".d, t.*`, `a/B"c/d , t/`},
	{postgres, `'a\' E'b\'' $x$ $$ ' $x$ $1`, `'a\' E'b\'' $x$ $$ ' $x$ $1`},
	{postgres, "a/* /* ( */ ) */b--)\nc", "a b c"},
	{postgres, "a=-1.5e-3::int@>b[1]||-c", "a = - 1.5e-3 :: int @> b [1) ||- c"},
	{postgres, "x IN (42 /* ids */)", "x in (42ids)"},
	{postgres, "(a", "missing )"},
	{postgres, "(a]", "unexpected ]"},
	{postgres, "'a", "unterminated quotes"},
	{postgres, strings.Repeat("(", 1000), "parentheses are nested too deeply"},
	{mysql, "`A``b`.2fa \"c\\\"\" 1st 1e3", "A`b/2fa \"c\\\"\" 1st 1e3"},
	{mysql, "a--1 # (\n<=>b/* /* */c-- )", "a - - 1 <=> b c"},
	{mysql, "a /*! OR b */", "unsupported executable comment"},
	{sqltree.Syntax{MySQL: true, ANSIQuotes: true}, `"a"."b"`, "a/b"},
}

func TestLex_ReturnsTokensOrError(t *testing.T) {
	for _, c := range lexCases {
		tokens, err := sqltree.Lex(c.sql, c.syntax)
		got := formatTokens(tokens)
		if err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("%.40s: got %s, want %s", c.sql, got, c.want)
		}
	}
}

func outline(q *sqltree.Query) string {
	var b strings.Builder
	for _, c := range q.With {
		fmt.Fprintf(&b, "%s={%s} ", c.Name, outline(c.Query))
	}
	for i, operand := range q.Operands {
		if i > 0 {
			b.WriteString(" " + q.Operators[i-1] + " ")
		}
		b.WriteString("{" + outline(operand) + "}")
	}

	if s := q.Select; s != nil {
		for _, o := range s.Outputs {
			fmt.Fprintf(&b, "<%s|%s>", formatTokens(o.Expr), o.Alias)
		}
		for _, f := range s.From {
			b.WriteString(" " + outlineFrom(f))
		}
		if len(s.Where) > 0 {
			b.WriteString(" ?" + formatTokens(s.Where))
		}
	}

	if len(q.Limit) > 0 {
		b.WriteString(" #" + formatTokens(q.Limit))
	}
	return b.String()
}

func outlineFrom(f *sqltree.From) string {
	switch j := f.Join; {
	case j != nil:
		return fmt.Sprintf("[%s %c %s %s%s]",
			outlineFrom(j.Left), "ILRF"[j.Kind], outlineFrom(j.Right), formatTokens(j.On), strings.Join(j.Using, ","))
	case f.Query != nil:
		return "{" + outline(f.Query) + "}:" + f.Alias
	}
	return strings.Join(f.Table, "/") + formatTokens(f.Call) + ":" + f.Alias
}

var parseCases = []struct {
	syntax    sqltree.Syntax
	sql, want string
}{
	{
		postgres, "SELECT a b, c AS from, d IS DISTINCT FROM e, f::double precision FROM t;",
		"<a|b><c|from><d is distinct from e|><f :: double precision|> t:",
	},
	{
		postgres,
		"SELECT interval '1' day, CASE WHEN a THEN b END, NOT c, sum(d) OVER w",
		"<interval '1' day|><case when a then b end|><not c|><sum (d) over w|>",
	},
	{
		postgres,
		"SELECT FROM a LEFT OUTER JOIN b ON left(x, 1) = y FULL JOIN s.c k USING (x, y)",
		" [[a: L b: left (x , 1) = y] F s/c:k x,y]",
	},
	{
		postgres,
		"SELECT FROM ((SELECT 1) q JOIN f(x) WITH ORDINALITY u (a, n) ON true)",
		" [{<1|>}:q I f (x) with ordinality:u true]",
	},
	{
		postgres, "WITH w AS NOT MATERIALIZED (VALUES (1), (2)) (SELECT 1 LIMIT 1) EXCEPT ALL SELECT 2 OFFSET 3",
		"w={{{<1|column1>} union all {<2|column1>}}} {<1|> #limit 1} except all {<2|>} #offset 3",
	},
	{postgres, "SELECT FROM a LEFT JOIN b JOIN c ON x ON y", "unsupported nested join without parentheses"},
	{postgres, "SELECT FROM a JOIN b JOIN c ON x ON y", `unsupported syntax at "ON"`},
	{postgres, "SELECT FROM a TABLESAMPLE SYSTEM (1)", `unsupported syntax at "TABLESAMPLE"`},
	{postgres, "SELECT 1; SELECT 2", `unsupported syntax at "SELECT"`},
	{postgres, "TABLE a", `unsupported syntax at "TABLE"`},
	{
		mysql, "SELECT SQL_NO_CACHE offset, a DIV b, c AS 'd' FROM t FORCE INDEX (i) STRAIGHT_JOIN (u, v) " +
			"WHERE window = 1 LIMIT 1, 2",
		"<offset|><a DIV b|><c|d> [t: I [u: I v: ] ] ?window = 1 #LIMIT 1 , 2",
	},
	{
		mysql, "SELECT 1 FROM t LEFT JOIN u FORCE INDEX FOR " +
			"JOIN (i) USE KEY FOR ORDER BY (j) IGNORE INDEX FOR GROUP BY (k) ON x",
		"<1|> [t: L u: x]",
	},
	{mysql, "SELECT 1 FROM t LEFT JOIN u PARTITION (p) ON x", `unsupported syntax at "PARTITION"`},
	{mysql, "SELECT 1 FROM t FOR SYSTEM_TIME ALL", `unsupported syntax at "FOR"`},
}

func TestParse_SplitsSelectIntoClausesAndRejectsUnsupportedSyntax(t *testing.T) {
	for _, c := range parseCases {
		tokens, err := sqltree.Lex(c.sql, c.syntax)
		if err != nil {
			t.Fatal(err)
		}

		q, err := sqltree.Parse(tokens, c.syntax)
		got := fmt.Sprint(err)
		if err == nil {
			got = outline(q)
		}
		if got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", c.sql, got, c.want)
		}
	}
}

// copiedSQL formats tokens the way source/trace copies them into a lookup.
func copiedSQL(tokens []sqltree.Token) string {
	var b strings.Builder
	for _, t := range tokens {
		if t.Space {
			b.WriteByte(' ')
		}
		b.WriteString(t.Text)
		if t.Kind == sqltree.Group {
			b.WriteString(copiedSQL(t.Inner) + map[string]string{"(": ")", "[": "]"}[t.Text])
		}
	}
	return b.String()
}

func FuzzParse(f *testing.F) {
	for _, c := range append(lexCases, parseCases...) {
		f.Add(c.sql, c.syntax.MySQL)
	}

	f.Fuzz(func(t *testing.T, sql string, isMySQL bool) {
		syntax := sqltree.Syntax{MySQL: isMySQL}
		tokens, err := sqltree.Lex(sql, syntax)
		if err != nil {
			return
		}

		if q, err := sqltree.Parse(tokens, syntax); err == nil {
			outline(q)
		}

		copied := copiedSQL(tokens)
		if isMySQL && strings.Contains(copied+" ", "-- ") {
			// Two minus signs before a comment.
			return
		}
		if again, err := sqltree.Lex(copied, syntax); err != nil || copiedSQL(again) != copied {
			t.Errorf("got %q and %v for a copy of %q, want the same tokens", copiedSQL(again), err, sql)
		}
	})
}
