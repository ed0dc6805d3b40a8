package trace_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

// All tables of a testSchema have the same columns, and r is the root table. Equal values of v need
// not be identical: v is a numeric on Postgres, and case-insensitive text elsewhere. On Postgres,
// the WAL lacks the old rows of k.
var (
	testTables  = []string{"r", "a", "b", "c", "d", "k"}
	testColumns = []string{"id", "x", "y", "z", "v"}
)

// row has the values of testColumns, with "-" for NULL.
type row [5]string

// state holds the rows of a testSchema by table and id.
type state map[[2]string]row

// parseState reads rows such as "r 1 2; a 1 - 3": a table and the first values. The other values
// are NULL.
func parseState(text string) state {
	s := state{}
	for line := range strings.SplitSeq(text, ";") {
		if words := strings.Fields(line); len(words) > 0 {
			r := row{"-", "-", "-", "-", "-"}
			copy(r[:], words[1:])
			s[[2]string{words[0], r[0]}] = r
		}
	}
	return s
}

// change is a row change as in the WAL or binlog. old is nil for an insert, and new for a delete.
type change struct {
	table    string
	old, new *row
}

// testSchema is a database with small tables whose contents the test tracks.
type testSchema struct {
	*database

	state state
}

func newTestSchema(t *testing.T, db *database) *testSchema {
	for _, table := range testTables {
		db.run(t, fmt.Sprintf("CREATE TABLE %s (id int PRIMARY KEY, x int, y int, z int, v %s)",
			table, db.either("numeric", "varchar(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci")))
		if db.kind == pg && table != "k" {
			db.run(t, "ALTER TABLE "+table+" REPLICA IDENTITY FULL")
		}
	}

	db.run(t, "CREATE VIEW joined AS SELECT a.id, a.x, b.y, coalesce(b.z, a.z) AS z, a.v FROM a "+
		"LEFT JOIN b ON b.id = a.y WHERE a.id > 1 OR a.z > 2",
		"CREATE VIEW grouped AS SELECT min(id) AS id, x, count(*) AS y, max(z) AS z, max(v) AS v FROM c GROUP BY x")
	return &testSchema{database: db, state: state{}}
}

// literal formats a value as SQL. For v, "1" and "1.0" stand for two equal values on every
// database.
func (s *testSchema) literal(r *row, column int) string {
	if testColumns[column] == "v" && s.kind != pg && r[column] != "-" {
		digit, variant := strings.CutSuffix(r[column], ".0")
		return map[bool]string{false: "a", true: "A"}[variant] + digit
	}
	return r[column]
}

// move changes the tables to another state, and returns the changes.
func (s *testSchema) move(t *testing.T, to state) (changes []change) {
	places := slices.Concat(slices.Collect(maps.Keys(s.state)), slices.Collect(maps.Keys(to)))
	slices.SortFunc(places, func(a, b [2]string) int { return slices.Compare(a[:], b[:]) })

	s.run(t, "BEGIN")
	for _, place := range slices.Compact(places) {
		c := change{table: place[0]}
		if s.state[place] == to[place] {
			continue
		}
		if old, ok := s.state[place]; ok {
			c.old = &old
			s.run(t, fmt.Sprintf("DELETE FROM %s WHERE id = %s", c.table, old[0]))
		}
		if r, ok := to[place]; ok {
			c.new = &r
			values := texts(len(r), func(i int) (string, bool) { return "'" + s.literal(&r, i) + "'", r[i] == "-" })
			s.run(t, fmt.Sprintf("INSERT INTO %s VALUES (%s)", c.table, strings.Join(values, ", ")))
		}
		changes = append(changes, c)
	}

	s.run(t, "COMMIT")
	s.state = to
	return changes
}

// documents returns the sorted rows of a query by their first column, for the keys that the root
// table has.
func (s *testSchema) documents(t *testing.T, sql string) map[string]string {
	rows, err := s.query(sql)
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}

	slices.SortFunc(rows, slices.Compare)
	documents := map[string]string{}
	for _, r := range rows {
		if _, ok := s.state[[2]string{"r", r[0]}]; ok {
			documents[r[0]] += fmt.Sprint(r)
		}
	}
	return documents
}

// differing returns the keys whose documents differ.
func differing(a, b map[string]string) []string {
	keys := slices.Concat(slices.Collect(maps.Keys(a)), slices.Collect(maps.Keys(b)))
	keys = slices.Compact(slices.Sorted(slices.Values(keys)))
	return slices.DeleteFunc(keys, func(key string) bool { return a[key] == b[key] })
}

func (c change) affects(reads source.Reads) bool {
	return c.old == nil || c.new == nil || reads.All || slices.ContainsFunc(reads.Columns, func(name string) bool {
		return c.old[slices.Index(testColumns, name)] != c.new[slices.Index(testColumns, name)]
	})
}

// isFilteredOut reports whether a pipeline skips a change, because both of its rows fail a filter.
func (s *testSchema) isFilteredOut(trace *source.Trace, c change) bool {
	fails := func(r *row) bool {
		return r == nil || slices.ContainsFunc(s.dependency(trace, c.table).Filters, func(f source.Filter) bool {
			return f.Rejects(s.inputs(r, []string{f.Column})[0])
		})
	}
	return fails(c.old) && fails(c.new)
}

// needsPass reports whether the lookups of a trace do not cover some changes.
func (s *testSchema) needsPass(trace *source.Trace, changes []change) bool {
	return slices.ContainsFunc(changes, func(c change) bool {
		d := s.dependency(trace, c.table)
		if s.isFilteredOut(trace, c) {
			return false
		}
		return d.Untraced != "" && c.affects(d.Reads) ||
			c.old != nil && slices.ContainsFunc(d.Lookups, func(l source.Lookup) bool {
				return l.LacksOld && c.affects(l.Reads)
			})
	})
}

// affected runs the lookups for changes as a pipeline does, and returns the keys of the documents
// that would be reloaded.
func (s *testSchema) affected(t *testing.T, trace *source.Trace, changes []change) (keys []string) {
	for _, table := range testTables {
		own := slices.DeleteFunc(slices.Clone(changes), func(c change) bool { return c.table != table })
		for _, c := range own {
			for _, r := range []*row{c.old, c.new} {
				if table == "r" && r != nil {
					keys = append(keys, r[0])
				}
			}
		}

		own = slices.DeleteFunc(own, func(c change) bool { return s.isFilteredOut(trace, c) })
		for _, l := range s.dependency(trace, table).Lookups {
			if s.kind == pg && table == "k" && !l.LacksOld && !slices.Equal(l.Inputs, []string{"id"}) {
				t.Fatalf("got a lookup by the old values of %v, want none that the log lacks: %s", l.Inputs, l.SQL)
			}

			var rows [][]source.Value
			for _, c := range own {
				for _, r := range []*row{c.old, c.new} {
					if r != nil && c.affects(l.Reads) && (r == c.new || !l.LacksOld) {
						rows = append(rows, s.inputs(r, l.Inputs))
					}
				}
			}
			keys = append(keys, s.find(t, &l, rows)...)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(keys)))
}

func (s *testSchema) inputs(r *row, names []string) []source.Value {
	values := make([]source.Value, len(names))
	for i, name := range names {
		values[i].Kind = source.Null
		if text := s.literal(r, slices.Index(testColumns, name)); text != "-" {
			values[i] = source.Value{Kind: source.Text, Bytes: []byte(text)}
		}
	}
	return values
}

// describe prints a trace for a failed test.
func describe(trace *source.Trace) string {
	var b strings.Builder
	for _, d := range trace.Tables {
		fmt.Fprintf(&b, "\n%s reads %v %s", d.Table, d.Reads, d.Untraced)
		for _, l := range d.Lookups {
			fmt.Fprintf(&b, "\n\t%v direct=%t: %s", l.Inputs, l.Direct, l.SQL)
		}
	}
	return b.String() + "\n" + strings.Join(trace.Volatile, "\n")
}
