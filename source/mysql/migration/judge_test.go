package migration

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// defaultRule publishes every table under its primary key.
type defaultRule struct{ sourcetest.Columns }

func (defaultRule) Captures(string) bool { return true }

func (defaultRule) WantedColumns(_ string, _, key []string) ([]string, error) { return key, nil }

// modelColumn is a column of DECIMAL(20, scale). origin stands for its values.
type modelColumn struct {
	name          string
	origin, scale int
}

// model is a table that follows random statements, and knows when a consumer has become stale.
type model struct {
	*rand.Rand

	columns []modelColumn
	key     int            // the origin of the primary key's column
	meant   map[string]int // the origin that each name had last
	origins int
	stale   bool
}

func (m *model) unusedName() string {
	for {
		name := fmt.Sprint("c", m.IntN(40))
		if !slices.ContainsFunc(m.columns, func(c modelColumn) bool { return c.name == name }) {
			return name
		}
	}
}

// alter changes the table, and returns the clauses that do the same.
func (m *model) alter() (clauses string) {
	at := m.IntN(len(m.columns))
	c, other := &m.columns[at], &m.columns[m.IntN(len(m.columns))]
	spelled := []string{c.name, strings.ToUpper(c.name), "`" + c.name + "`"}[m.IntN(3)]

	switch kind := m.IntN(12); {
	case kind < 3:
		m.origins++
		added := modelColumn{m.unusedName(), m.origins, 2}
		clauses = fmt.Sprintf("ADD %s numeric(20, 2) AFTER %s", added.name, spelled)
		m.columns = slices.Insert(m.columns, at+1, added)
	case kind < 5 && c.origin != m.key:
		clauses = "DROP " + spelled
		m.columns = slices.Delete(m.columns, at, at+1)
	case kind < 7:
		c.name = m.unusedName()
		clauses = fmt.Sprintf("RENAME COLUMN %s TO %s", spelled, c.name)
	case kind == 7 && c != other:
		clauses = fmt.Sprintf("RENAME COLUMN %s TO %s, RENAME COLUMN %[2]s TO %s", spelled, other.name, c.name)
		c.name, other.name = other.name, c.name
	case kind == 8:
		clauses = "DROP PRIMARY KEY, ADD PRIMARY KEY (" + spelled + ")"
		m.stale = m.stale || m.key != c.origin
		m.key = c.origin
	default:
		scale := max(0, c.scale+m.IntN(3)-1)
		clauses = fmt.Sprintf("MODIFY %s decimal(20, %d) COMMENT 'x'", spelled, scale)
		m.stale = m.stale || scale < c.scale || scale != c.scale && c.origin == m.key
		c.scale = scale
	}

	m.noteNames()
	return clauses
}

func (m *model) noteNames() {
	for _, c := range m.columns {
		origin, known := m.meant[c.name]
		m.stale = m.stale || known && origin != c.origin
		m.meant[c.name] = c.origin
	}
}

func (m *model) inCatalog() *catalog.Table {
	t := new(catalog.Table)
	for _, c := range m.columns {
		t.Columns = append(t.Columns, catalog.Column{
			Name: c.name, Type: fmt.Sprintf("decimal(20,%d)", c.scale), Nullable: true,
		})
		if c.origin == m.key {
			t.Indexes = []catalog.Index{{Name: "PRIMARY", Parts: []catalog.IndexPart{{Column: c.name}}}}
		}
	}
	return t
}

// The catalog confirms a random few of the statements, as for a stream that is sometimes behind.
func TestJudge_FindsGapExactlyIfConsumerIsStale(t *testing.T) {
	outcomes := map[bool]int{}

	for seed := range uint64(500) {
		m := &model{
			Rand:    rand.New(rand.NewPCG(seed, 7)),
			columns: []modelColumn{{"c1", 1, 2}, {"c2", 2, 2}, {"c3", 3, 2}},
			key:     1,
			origins: 3,
			meant:   map[string]int{},
		}
		m.noteNames()
		j := NewJudge(defaultRule{}, "shop.t", nil)
		j.Define(m.inCatalog())

		var steps []string
		for len(steps) < 6 && !m.stale {
			steps = append(steps, m.alter())
			j.Apply(ddl.Parse("ALTER TABLE t "+steps[len(steps)-1], "shop", ddl.Dialect{}).Change, false)

			want := slicesx.Map(m.columns, func(c modelColumn) string { return c.name })
			if got := idsOf(j.Table, want); len(j.Table.Columns) != len(want) || !slices.Equal(got, idsInOrder(j)) {
				t.Fatalf("seed %d: %q: got the columns %+v, want %q", seed, steps, j.Table.Columns, want)
			}

			if m.IntN(3) == 0 {
				j.Confirm(m.inCatalog(), true)
			}
		}

		j.Confirm(m.inCatalog(), true)
		if got := j.Verdict.Cause; (got != "") != m.stale {
			t.Fatalf("seed %d: %q: got the gap %q, want one: %t", seed, steps, got, m.stale)
		}
		outcomes[m.stale]++
	}

	if outcomes[true] < 50 || outcomes[false] < 50 {
		t.Errorf("got the outcomes %v, want at least 50 of each", outcomes)
	}
}

func idsInOrder(j *Judge) (ids []int) {
	for _, c := range j.Table.Columns {
		ids = append(ids, c.ID)
	}
	return ids
}

// A definition can miss DDL that was not logged, so any statement may meet any table.
func FuzzJudge(f *testing.F) {
	for _, clauses := range []string{
		"DROP id, DROP name",
		"CHANGE id name int AFTER name, ADD id text FIRST",
		"MODIFY missing int, ADD PRIMARY KEY (missing)",
		"CONVERT TO CHARSET latin1, ADD a enum('x') AFTER a", "MODIFY id int AS (1), MODIFY id decimal(x), DROP id",
	} {
		f.Add(clauses, len(clauses)%2 == 0)
	}

	shown := &catalog.Table{
		Columns: []catalog.Column{{Name: "id", Type: "int"}, {Name: "name", Type: "varchar(5)", Charset: "utf8mb4"}},
		Indexes: []catalog.Index{{Name: "PRIMARY", Parts: []catalog.IndexPart{{Column: "id"}}}},
	}
	f.Fuzz(func(t *testing.T, clauses string, copied bool) {
		change := ddl.Parse("ALTER TABLE t "+clauses, "shop", ddl.Dialect{}).Change
		if change == nil {
			return
		}

		j := NewJudge(defaultRule{}, "shop.t", nil)
		j.Define(shown)
		j.Apply(change, copied)
		j.Apply(change, copied)
		j.Confirm(shown, true)

		if b := j.Table.Binlog; b.Unconfirmed || len(b.Restated) > 0 || len(j.Table.Columns) != len(shown.Columns) {
			t.Errorf("%q: got %+v, want the catalog's definition without marks", clauses, j.Table)
		}
	})
}
