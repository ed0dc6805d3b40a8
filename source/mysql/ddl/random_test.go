package ddl

import (
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// generator writes a statement in one of many equivalent ways.
type generator struct {
	*rand.Rand
	Dialect
}

func (g generator) pick(of ...string) string { return of[g.IntN(len(of))] }

// text returns some characters and words that a lexer may mistake for syntax.
func (g generator) text() string {
	var b strings.Builder
	for range 1 + g.IntN(6) {
		b.WriteString(g.pick("'", `"`, "`", `\`, "/*", "*/", "--", " -- ", "#", "(", ")", ",", ";", ".", "ü", "漢",
			" ", "\n", "select", "RENAME TO x", "FOR", "SET", "t", "7", "$", "_"))
	}
	return b.String()
}

// quoted quotes a name, which may then contain any character.
func (g generator) quoted(name string) string {
	quote := "`"
	if g.ANSI && g.IntN(2) == 0 {
		quote = `"`
	}
	return quote + strings.ReplaceAll(name, quote, quote+quote) + quote
}

// literal quotes a string for the generator's dialect.
func (g generator) literal(text string) string {
	quote := "'"
	if !g.ANSI && g.IntN(2) == 0 {
		quote = `"`
	}
	if !g.Plain {
		text = strings.ReplaceAll(text, `\`, `\\`)
		if g.IntN(2) == 0 {
			return quote + strings.ReplaceAll(text, quote, `\`+quote) + quote
		}
	}
	return quote + strings.ReplaceAll(text, quote, quote+quote) + quote
}

// space returns a random separator between two words.
func (g generator) space() string {
	return g.pick(" ", " ", "\n\t", "/**/", "/* "+strings.ReplaceAll(g.text(), "*", "")+"*/",
		" -- "+strings.ReplaceAll(g.text(), "\n", "")+"\n", "#'\n")
}

// write fills in a template: T and U are tables, S is a string; other words come in any case.
func (g generator) write(template, t, u string) string {
	var b strings.Builder
	for i, word := range strings.Fields(template) {
		if i > 0 {
			b.WriteString(g.space())
		}
		switch word {
		case "T":
			b.WriteString(g.quoted("da.ta") + g.pick("", g.space()) + "." + g.quoted(t))
		case "U":
			b.WriteString(g.quoted(u))
		case "S":
			b.WriteString(g.literal(g.text()))
		default:
			b.WriteString(g.pick(word, strings.ToLower(word)))
		}
	}
	return b.String()
}

func TestParse_IgnoresCaseQuotingAndComments(t *testing.T) {
	random := rand.New(rand.NewPCG(7, 7))
	for range 2_000 {
		a := generator{random, Dialect{MariaDB: random.IntN(2) == 0, ANSI: random.IntN(2) == 0, Plain: random.IntN(2) == 0}}

		one, two := "x"+a.text(), "y"+a.text()
		first, second := source.FullName("da.ta", one), source.FullName("shop", two)

		for template, want := range map[string]Statement{
			"TRUNCATE TABLE T":                                       {Verb: Truncate, Tables: []string{first}},
			"ALTER TABLE U COMMENT = S , RENAME TO T":                {Verb: Rename, Altered: second, Old: []string{second}, Tables: []string{first}},
			"RENAME TABLE T TO U":                                    {Verb: Rename, Old: []string{first}, Tables: []string{second}},
			"DROP TABLE IF EXISTS T , U":                             {Verb: Alter, Dropped: []string{first, second}},
			"CREATE TABLE T ( id INT COMMENT S )":                    {Verb: Create, Proven: true, Tables: []string{first}},
			"SET STATEMENT max_statement_time = S FOR TRUNCATE U":    {Verb: Truncate, Tables: []string{second}},
			"INSERT INTO T VALUES ( S , S )":                         {Verb: Rows, Edit: &Edit{Tables: []string{first}}},
			"UPDATE T AS q JOIN U SET q . a = S , q . b = S WHERE 1": {Verb: Rows, Edit: &Edit{Tables: []string{first}}},
			"DELETE q FROM ( SELECT S ) z , U q WHERE a = S":         {Verb: Rows, Edit: &Edit{Tables: []string{second}}},
			"ALTER TABLE U MODIFY x INT NOT NULL COMMENT S , DROP y": {Verb: Alter, Altered: second, Change: &TableChange{
				Table:   second,
				Columns: []ColumnChange{{Old: "x", New: "x", Type: &ColumnType{Name: "int", NotNull: true}}, {Old: "y"}},
			}},
			"ALTER TABLE U COMMENT S NOVELTY S": {Verb: Alter, Altered: second, Discard: []string{second}},
			"LOAD DATA INFILE S INTO TABLE U":   {Verb: Rows, Edit: &Edit{Tables: []string{second}}},
		} {
			sql := a.write(template, one, two)
			if got := Parse(sql, "shop", a.Dialect); !reflect.DeepEqual(got, want) {
				t.Fatalf("%+v: %q: got %+v, want %+v", a.Dialect, sql, got, want)
			}
		}
	}
}

// Unclosed parentheses must not take more than linear time.
func TestParse_HandlesDeepNesting(t *testing.T) {
	tier.Set(t, tier.MySQL)

	for start, want := range map[string]Verb{
		"UPDATE ":                     Rows,
		"DELETE a FROM ":              Rows,
		"INSERT INTO t SELECT ":       Rows,
		"CREATE TABLE t ":             Create,
		"ALTER TABLE t ADD ":          Alter,
		"ALTER TABLE t ADD a int AS ": Alter,
	} {
		nested := start + strings.Repeat("(", 1_000_000)
		if got := Parse(nested, "shop", Dialect{}).Verb; got != want {
			t.Errorf("%q and a million parentheses: got the verb %d, want %d", start, got, want)
		}
	}
}

// The parser terminates for every input.
func FuzzStatement(f *testing.F) {
	for _, sql := range []string{
		"ALTER TABLE a RENAME TO b", "RENAME TABLE a TO b, c", "/*! TRUNCATE", "'\\", "`",
		"CREATE TABLE", "XA COMMIT X'61',X'',1", "SET STATEMENT a=", "ANALYZE FORMAT",
		"UPDATE ((a JOIN {OJ b}) SET", "DELETE a.b.*, FROM", "INSERT INTO a.", "WITH x AS ((", "CREATE TABLE a (b) SELECT",
		"CREATE DEFINER=a@b TRIGGER c.d AFTER INSERT ON e FOR EACH ROW DELETE FROM",
		"alter /* gh-ost */ table a add (b unique",
		"ALTER TABLE a ADD (b enum('x', c), PRIMARY KEY ((d), e(1",
		"ALTER TABLE a CHANGE b c int AS (d) COLLATE '' AFTER, DEFAULT ENGINE =",
	} {
		f.Add(sql, len(sql)%2 == 0, true, true)
	}
	f.Fuzz(func(t *testing.T, sql string, mariaDB, ansi, plain bool) {
		d := Dialect{MariaDB: mariaDB, ANSI: ansi, Plain: plain}
		RedactLiterals(sql, d)

		s := Parse(sql, "shop", d)
		if s.Verb == Truncate && len(s.Tables) != 1 {
			t.Errorf("%q: got the tables %q, want the one that is emptied", sql, s.Tables)
		}
		if s.Change == nil {
			return
		}

		for _, c := range s.Change.Columns {
			if c.Old == "" && (c.New == "" || c.Type == nil) {
				t.Errorf("%q: got %+v, want a new column to have a name and a type", sql, c)
			}
		}
	})
}
