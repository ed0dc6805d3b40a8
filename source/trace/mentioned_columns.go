package trace

import (
	"slices"

	"github.com/kafkasync/kafkasync/source/sqltree"
)

// identifiersIn returns every part of every name in tokens, at any depth.
func identifiersIn(tokens []sqltree.Token) (names []string) {
	for i := range tokens {
		names = append(append(names, tokens[i].Path...), identifiersIn(tokens[i].Inner)...)
	}
	return names
}

// recordColumnsNamedInQuery lists in Dependency.Mentioned every column whose name appears anywhere
// in the query. Updates of these columns are never skipped, even if name resolution has made a
// mistake. It also records the generated columns that use the current time.
func (a *analysis) recordColumnsNamedInQuery() {
	for _, it := range a.tableReferences() {
		a.checkGeneratedColumnVolatility(it)
		for _, table := range it.tables() {
			d := a.getOrCreateDependency(table.Name)
			for _, c := range a.columnsAndTheirInputs(table, a.mentioned) {
				if c.Generated == "" { // otherwise only the column's inputs are logged
					d.Mentioned = append(d.Mentioned, c.Name)
				}
			}
			d.Mentioned = slices.Compact(slices.Sorted(slices.Values(d.Mentioned)))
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
		inputs := identifiersIn(tokens)
		add(func(name string) bool { return err != nil || a.hasColumn(inputs, name) })
	}
	return found
}
