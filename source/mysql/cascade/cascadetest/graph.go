package cascadetest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Graph is a random set of tables with foreign keys between them. It has composite and
// case-insensitive keys, keys that share columns, self-references, and tables without a rule.
type Graph struct {
	tables []*graphTable
	names  int // counts the names that DDL has made up
}

type graphTable struct {
	name     string
	key      []column // the primary key
	others   []column
	parents  []*foreignKey
	isParent bool
	captured bool
	added    []string // the columns that DDL has added
}

// column has values that no column has unless it refers to it. So a value shows where it belongs.
type column struct {
	name   string
	domain int
	isText bool
}

type foreignKey struct {
	name    string
	columns []column
	parent  *graphTable
	actions string
}

const valuesPerColumn = 6

// NewGraph draws tables whose names begin with prefix.
func NewGraph(random *rand.Rand, prefix string) *Graph {
	g := new(Graph)

	for i := range 4 + random.IntN(4) {
		t := &graphTable{name: prefix + strconv.Itoa(i), captured: random.IntN(4) > 0}
		for j := range 1 + random.IntN(2) {
			t.key = append(t.key, column{fmt.Sprintf("k%d_%d", i, j), 2*i + j + 1, random.IntN(2) == 0})
		}

		for _, at := range random.Perm(i)[:min(i, 1+random.IntN(2))] {
			g.link(random, t, g.tables[at])
		}
		if random.IntN(5) == 0 {
			g.linkToItself(random, t)
		}
		g.tables = append(g.tables, t)
	}

	for _, t := range g.tables {
		t.captured = t.captured || !t.isParent
	}
	return g
}

func (g *Graph) link(random *rand.Rand, child, parent *graphTable) {
	isShared := func(c column) bool { return slices.Contains(child.columns(), c) }
	shares := slices.ContainsFunc(parent.key, isShared)
	own := slicesx.WithoutFunc(parent.key, isShared)

	// SET NULL needs columns that may be NULL.
	actions := []string{"CASCADE", "CASCADE", "CASCADE", "RESTRICT"}
	if len(child.key)+len(own) <= 4 && random.IntN(2) == 0 {
		child.key = append(own, child.key...)
	} else {
		child.others = append(child.others, own...)
		if !shares {
			actions = append(actions, "SET NULL", "SET NULL")
		}
	}

	parent.isParent = true
	child.parents = append(child.parents, &foreignKey{
		name:    g.newName(child),
		columns: parent.key,
		parent:  parent,
		actions: "ON DELETE " + pick(random, slicesx.Without(actions, "RESTRICT")) + " ON UPDATE " + pick(random, actions),
	})
}

func (g *Graph) linkToItself(random *rand.Rand, t *graphTable) {
	columns := slicesx.Map(t.key, func(c column) column { return column{"up_" + c.name, c.domain, c.isText} })

	t.isParent = true
	t.others = append(t.others, columns...)
	t.parents = append(t.parents, &foreignKey{g.newName(t), columns, t, "ON DELETE " + pick(random, []string{"CASCADE", "SET NULL"})})
}

func (g *Graph) newName(t *graphTable) string {
	g.names++
	return fmt.Sprintf("%s_x%d", t.name, g.names)
}

func pick[T any](random *rand.Rand, choices []T) T { return choices[random.IntN(len(choices))] }

func (t *graphTable) columns() []column { return slices.Concat(t.key, t.others) }

func namesOf(columns []column) []string {
	return slicesx.Map(columns, func(c column) string { return c.name })
}

func listOf(columns []column) string { return strings.Join(namesOf(columns), ", ") }

func (k *foreignKey) definition() string {
	return fmt.Sprintf("CONSTRAINT %s FOREIGN KEY (%s) REFERENCES %s (%s) %s", k.name, listOf(k.columns), k.parent.name, listOf(k.parent.key), k.actions)
}

func (t *graphTable) createSQL(name string) string {
	elements := slicesx.Map(t.columns(), func(c column) string {
		if c.isText {
			return c.name + " varchar(8) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci"
		}
		return c.name + " int"
	})

	elements = append(elements, "n int", "PRIMARY KEY ("+listOf(t.key)+")")
	elements = append(elements, slicesx.Map(t.parents, (*foreignKey).definition)...)
	return "CREATE TABLE " + name + " (" + strings.Join(elements, ", ") + ")"
}

// Schema returns the statements that create the tables.
func (g *Graph) Schema() []string {
	return slicesx.Map(g.tables, func(t *graphTable) string { return t.createSQL(t.name) })
}

// Tables returns the tables that should have a rule.
func (g *Graph) Tables() (tables []Table) {
	for _, t := range g.tables {
		if t.captured {
			tables = append(tables, Table{t.name, append(namesOf(t.columns()), "n"), len(t.key)})
		}
	}
	return tables
}

// CanHold reports whether the workload could have given a row these values, in the order of
// Table.Columns. NULL is "".
func (g *Graph) CanHold(table string, values []string) bool {
	t := *slicesx.Find(g.tables, func(t *graphTable) bool { return t.name == table })

	for i, c := range t.columns() {
		if values[i] == "" && i >= len(t.key) {
			continue
		}

		number, err := strconv.Atoi(strings.TrimLeft(values[i], "eEé"))
		if err != nil || number/100 != c.domain {
			return false
		}
	}
	return true
}

// literal returns a random value in a random spelling.
func (c column) literal(random *rand.Rand) string {
	number := strconv.Itoa(100*c.domain + random.IntN(valuesPerColumn))
	if !c.isText {
		return number
	}
	return "'" + pick(random, []string{"e", "E", "é"}) + number + "'"
}

// Statement returns a random write.
func (g *Graph) Statement(random *rand.Rand) string {
	t := pick(random, g.tables)

	switch n := random.IntN(20); {
	case n < 13:
		return t.insertSQL(random)
	case n < 14:
		return "UPDATE " + t.name + " SET n = n + 1" + t.someRows(random)
	case n < 18:
		c := pick(random, t.columns())
		return "UPDATE " + t.name + " SET " + c.name + " = " + c.literal(random) + t.someRows(random)
	}
	return "DELETE FROM " + t.name + t.someRows(random)
}

func (t *graphTable) someRows(random *rand.Rand) string {
	c := pick(random, t.key)
	return fmt.Sprintf(" WHERE %s = %s ORDER BY RAND(%d) LIMIT %d", c.name, c.literal(random), random.Uint32(), 1+random.IntN(2))
}

// insertSQL gives the new rows parents that exist, and often spells their keys differently.
func (t *graphTable) insertSQL(random *rand.Rand) string {
	values := map[string]string{}
	sources := []string{"(SELECT 1) one"}

	for i, k := range t.parents {
		if k.parent == t && random.IntN(2) == 0 {
			continue
		}

		sources = append(sources, fmt.Sprintf("(SELECT %s FROM %s ORDER BY RAND(%d) LIMIT 3) p%d", listOf(k.parent.key), k.parent.name, random.Uint32(), i))
		for j, c := range k.columns {
			values[c.name] = fmt.Sprintf("p%d.%s", i, k.parent.key[j].name)
			if c.isText && random.IntN(2) == 0 {
				values[c.name] = "REPLACE(" + values[c.name] + ", 'e', 'E')"
			}
		}
	}

	selected := slicesx.Map(t.columns(), func(c column) string {
		switch {
		case values[c.name] != "":
			return values[c.name]
		case slices.Contains(t.key, c):
			return c.literal(random)
		}
		return "NULL"
	})
	return fmt.Sprintf("INSERT IGNORE INTO %s (%s, n) SELECT %s, 0 FROM %s", t.name, listOf(t.columns()), strings.Join(selected, ", "), strings.Join(sources, ", "))
}
