package migration

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
)

// shownAs returns the catalog's table for the definitions of columns. Its key is id.
func shownAs(columns string) *catalog.Table {
	t := &catalog.Table{Indexes: []catalog.Index{{Name: "PRIMARY", Parts: []catalog.IndexPart{{Column: "id"}}}}}

	for _, c := range ddl.Parse("ALTER TABLE t ADD ("+columns+")", "", ddl.Dialect{}).Change.Columns {
		is := *c.Type
		shown := catalog.Column{Name: c.New, Charset: is.Charset, Collation: is.Collation, Nullable: !is.NotNull, Expression: is.Expression}

		is.Expression = ""
		shown.Type = is.String()
		t.Columns = append(t.Columns, shown)
	}
	return t
}

func TestJudge_ChecksPredictionAgainstCatalog(t *testing.T) {
	const (
		none     = source.GapKind("none")
		numbers  = "id int, a int, b int"
		hashed   = "id int, hash int AS (crc32(url)), url varchar(9) CHARSET "
		labelled = "id int, n int AS (e + 0), e enum"
	)

	for _, c := range []struct {
		name, before, statements, after string
		want                            source.GapKind
	}{
		{"after a new name", numbers, "ADD c int AFTER z, CHANGE a z int", "id int, z int, c int, b int", none},
		{"added and restated", numbers, "ADD c int FIRST, MODIFY c int", numbers + ", c int", none},
		{"a synonym", numbers, "ADD c text(9); ADD d real; MODIFY d real", numbers + ", c tinytext, d double", none},
		{"another version", "id int(11), y year(4)", "", "id int, y year", none},

		{"a hidden column", numbers, "MODIFY x int; RENAME COLUMN x TO y; MODIFY a int AFTER y", "id int, b int, a int", none},
		{"a hidden column that appears", numbers, "MODIFY x int", numbers + ", x int", source.GapColumns},
		{"a hidden input", "id int, g int AS (x)", "MODIFY x int", "id int, g int AS (x)", source.GapColumns},

		{"other bytes", hashed + "latin1", "CONVERT TO CHARSET utf8mb4", hashed + "utf8mb4", source.GapColumns},
		{"the same bytes", hashed + "utf8mb3", "CONVERT TO CHARSET utf8mb4", hashed + "utf8mb4", none},
		{"an inserted label", labelled + "('a')", "MODIFY e enum('b', 'a')", labelled + "('b', 'a')", source.GapColumns},
		{"an appended label", labelled + "('a')", "MODIFY e enum('a', 'b')", labelled + "('a', 'b')", none},

		{"an unlogged column", numbers, "", "c int, " + numbers, none},
		{"an unlogged wider type", numbers, "", "id int, a bigint, b int", none},
		{"an unlogged narrower type", numbers, "", "id int, a tinyint, b int", source.GapMissed},
		{"an unlogged move", numbers, "ADD c int", "a int, id int, b int, c int", source.GapMissed},
		{"an unlogged shift", numbers, "", "c int, id int, a int", source.GapMissed},
		{"unlogged labels", "id int, e enum('a', 'b')", "", "id int, e enum('b', 'a')", source.GapMissed},
		{"a temporary namesake", numbers, "MODIFY a int unsigned", numbers, source.GapMissed},
	} {
		j := NewJudge(defaultRule{}, "shop.t", nil)
		j.Define(shownAs(c.before))

		for clauses := range strings.SplitSeq(c.statements, "; ") {
			if change := ddl.Parse("ALTER TABLE t "+clauses, "shop", ddl.Dialect{}).Change; change != nil {
				j.Apply(change, false)
			}
		}
		j.Confirm(shownAs(c.after), true)

		if got := j.Verdict; (got.Cause == "") != (c.want == none) || c.want != none && got.Kind != c.want {
			t.Errorf("%s: got %+v, want a gap of the kind %q", c.name, got, c.want)
		}
	}
}
