package trace

import (
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// namesIn returns the parts of every name in tokens, at any depth.
func namesIn(tokens []sqltree.Token) (names [][]string) {
	for i := range tokens {
		if len(tokens[i].Path) > 0 {
			names = append(names, tokens[i].Path)
		}
		names = append(names, namesIn(tokens[i].Inner)...)
	}
	return names
}

// mentions holds the names in a query, whether or not they were resolved.
type mentions struct {
	names [][]string // the parts of each name in the query and its views
	// aliases holds everything that a lowercase alias stands for, in any scope: a table's FROM
	// item, or nil for anything else.
	aliases map[string][]*fromItem
}

func (m *mentions) recordAlias(alias string, it *fromItem) {
	if m.aliases == nil {
		m.aliases = map[string][]*fromItem{}
	}
	if it != nil && it.relation == nil {
		it = nil
	}
	alias = strings.ToLower(alias)
	m.aliases[alias] = append(m.aliases[alias], it)
}

// possibleColumnNames returns the identifiers in the query that may name a column of table. That is
// all of them but the c of each t.c, if t stands for other tables in every scope. Most tables have
// an updated_at, and reading one of them must not make every touch of the others a change.
func (m *mentions) possibleColumnNames(table *Relation) (names []string) {
	mayBeTable := func(it *fromItem) bool {
		return it == nil || slices.ContainsFunc(it.tables(), func(r *Relation) bool { return r.Name == table.Name })
	}

	for _, path := range m.names {
		if n := len(path); n > 1 {
			if items := m.aliases[strings.ToLower(path[n-2])]; len(items) > 0 && !slices.ContainsFunc(items, mayBeTable) {
				path = path[:n-1]
			}
		}
		names = append(names, path...)
	}

	return names
}

// recordColumnsNamedInQuery lists in Dependency.Mentioned every column whose name the query may
// use. Updates of these columns are never skipped, even if name resolution has made a
// mistake. It also records the generated columns that use the current time.
func (a *analysis) recordColumnsNamedInQuery() {
	for _, it := range a.tableReferences() {
		a.checkGeneratedColumnVolatility(it)
		for _, table := range it.tables() {
			d := a.getOrCreateDependency(table.Name)
			for _, c := range a.columnsAndTheirInputs(table, a.mentions.possibleColumnNames(table)) {
				if c.Generated == "" { // otherwise only the column's inputs are logged
					d.Mentioned = append(d.Mentioned, c.Name)
				}
			}
			d.Mentioned = slicesx.SortedSet(d.Mentioned)
		}
	}
}

// checkGeneratedColumnVolatility marks the query as volatile if it reads a generated column that
// uses the current time. MariaDB allows that in a virtual column, which it computes at each read.
func (a *analysis) checkGeneratedColumnVolatility(it *fromItem) {
	var read []string
	for i := range it.relation.Columns {
		if it.reads[i] || it.readsAll {
			read = append(read, it.relation.Columns[i].Name)
		}
	}

	for _, c := range a.columnsAndTheirInputs(it.relation, read) {
		tokens, _ := sqltree.Lex(c.Computed, a.Syntax) // on an error, use the tokens before it
		if what := a.firstVolatileToken(tokens); what != "" {
			a.markQueryVolatile("the query reads the generated column " + c.Name + " of " + it.relation.Name +
				", which uses " + what)
		}
	}
}

func (a *analysis) firstVolatileToken(tokens []sqltree.Token) string {
	for i := range tokens {
		if what := a.describeIfVolatile(&tokens[i], tokenAt(tokens, i+1)); what != "" {
			return what
		}
		if what := a.firstVolatileToken(tokens[i].Inner); what != "" {
			return what
		}
	}
	return ""
}

// columnsAndTheirInputs returns the named columns of a table. For each generated column in
// the result, it also includes the columns that the generation expression mentions, recursively.
func (a *analysis) columnsAndTheirInputs(table *Relation, names []string) (found []*Column) {
	add := func(is func(name string) bool) {
		for i := range table.Columns {
			if c := &table.Columns[i]; is(c.Name) && !slices.Contains(found, c) {
				found = append(found, c)
			}
		}
	}

	add(func(name string) bool { return a.hasColumn(names, name) })
	for i := 0; i < len(found); i++ {
		tokens, err := sqltree.Lex(found[i].Generated+found[i].Computed, a.Syntax)
		inputs := slices.Concat(namesIn(tokens)...)
		add(func(name string) bool { return err != nil || a.hasColumn(inputs, name) })
	}

	return found
}

// exposure records the tables in which a new column could change the query's result.
//
// The new column's name cannot settle that. Postgres shows only the current names, and a column may
// have had another name between two analyses, while documents were loaded.
type exposure struct {
	all   bool
	items []*fromItem
	types []string // the targets of casts; each table is also a type
}

// add exposes the tables among some FROM items. A view or a derived table keeps its columns, unless
// its own query exposes a table.
func (e *exposure) add(tables ...tableName) {
	for _, t := range tables {
		if t.item == nil { // a join, whose tables are no longer known
			e.all = true
		} else {
			e.items = append(e.items, t.item)
		}
	}
}

func (e *exposure) has(it *fromItem) bool {
	_, name := source.SplitName(it.relation.Name)
	return e.all || slices.Contains(e.items, it) || slices.Contains(e.types, name)
}

// addCapturing exposes the tables in which a new column would take over an unqualified name. In
// the scope that has the name, such a column only makes the query fail as ambiguous.
func (e *exposure) addCapturing(d Dialect, s *scope, name string) {
	for ; s != nil && d.findField(s.fields, name) == nil; s = s.parent {
		e.add(s.tables...)
	}
}

// exposeToGroupBy handles the entries of GROUP BY that may name an output column, because an input
// column of that name would take precedence.
func (b *blockBinder) exposeToGroupBy(entries [][]sqltree.Token) {
	for _, entry := range entries {
		if len(entry) > 1 && !b.block.rollup {
			continue
		}

		for _, path := range namesIn(entry) {
			if len(path) == 1 {
				b.exposed.addCapturing(b.Dialect, b.scope, path[0])
			}
		}
	}
}

// recordUsedColumns sets Dependency.Used.
func (a *analysis) recordUsedColumns(key []string) {
	if len(a.opaque) > 0 {
		return
	}

	var exposed []*source.Dependency
	for _, it := range a.tableReferences() {
		for _, table := range it.tables() {
			d := a.getOrCreateDependency(table.Name)
			if d.Reads.All || a.exposed.has(it) {
				exposed = append(exposed, d)
			}

			names := slices.Concat(a.mentions.possibleColumnNames(table), d.Reads.Columns)
			if table.Name == a.key.relation.Name {
				names = append(names, key...)
			}

			used := slicesx.Map(a.columnsAndTheirInputs(table, names), func(c *Column) string { return c.Name })
			d.Used = slicesx.SortedSet(d.Used, used)
		}
	}

	for _, d := range exposed {
		d.Used = nil
	}
}
