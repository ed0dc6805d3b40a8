package trace

import (
	"slices"

	"github.com/kafkasync/kafkasync/source/sqltree"
)

// namesIn returns all parts of all names, wherever they stand.
func namesIn(tokens []sqltree.Token) (names []string) {
	for i := range tokens {
		names = append(append(names, tokens[i].Path...), namesIn(tokens[i].Inner)...)
	}
	return names
}

// addMentions sets Dependency.Mentioned, which keeps a mistake in name binding from skipping an
// update. It also notes the generated columns that read the clock.
func (a *analysis) addMentions() {
	for _, it := range a.occurrences() {
		a.noteComputedClock(it)
		for _, table := range it.tables() {
			d := a.dependency(table.Name)
			for _, c := range a.withInputs(table, a.mentioned) {
				if c.Generated == "" { // else the log has only its inputs
					d.Mentioned = append(d.Mentioned, c.Name)
				}
			}
			d.Mentioned = slices.Compact(slices.Sorted(slices.Values(d.Mentioned)))
		}
	}
}

// noteComputedClock examines the generated columns that the query reads of an occurrence. MariaDB
// computes a virtual column at each read, and lets the expression use the current time.
func (a *analysis) noteComputedClock(it *item) {
	var read []string
	for i := range it.relation.Columns {
		if it.reads[i] || it.readsAll {
			read = append(read, it.relation.Columns[i].Name)
		}
	}
	for _, c := range a.withInputs(it.relation, read) {
		tokens, _ := sqltree.Lex(c.Computed, a.Syntax) // after an error, the tokens up to there
		if what := a.clockIn(tokens); what != "" {
			a.noteVolatile("the query reads the generated column " + c.Name + " of " + it.relation.Name +
				", which uses " + what)
		}
	}
}

func (a *analysis) clockIn(tokens []sqltree.Token) string {
	for i := range tokens {
		if what := a.clock(&tokens[i], neighbor(tokens, i+1)); what != "" {
			return what
		}
		if what := a.clockIn(tokens[i].Inner); what != "" {
			return what
		}
	}
	return ""
}

// withInputs returns the columns of a table that have one of the names, and the columns whose
// names occur in their generation expressions, at any depth.
func (a *analysis) withInputs(table *Relation, names []string) (found []*Column) {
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
		inputs := namesIn(tokens)
		add(func(name string) bool { return err != nil || a.hasColumn(inputs, name) })
	}
	return found
}
