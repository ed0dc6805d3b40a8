package trace

import (
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// lookup is a source.Lookup with the paths from which it was printed.
type lookup struct {
	source.Lookup

	paths []*path
}

// generated returns the expression of a column that the log lacks; nil for any other.
func (a *analysis) generated(it *item, column int) expr {
	text := it.relation.Columns[column].Generated
	if text == "" {
		return nil
	}
	tokens, err := sqltree.Lex(text, a.Syntax)
	if err != nil || it.relation.Columns[column].Overridden {
		it.readsAll = true
		return uncertain(nil)
	}
	return a.tokens(&scope{namespace: namespace{fields: relationFields(it, it.relation)}}, tokens, nil)
}

// logged returns the columns from whose values in the log the value of a column follows.
func (a *analysis) logged(it *item, column int) []int {
	e := a.generated(it, column)
	if e == nil {
		return []int{column}
	}
	var inputs []int
	for _, r := range e.refs() {
		inputs = append(inputs, r.column)
	}
	return inputs
}

// reads returns the columns that the query reads of an occurrence.
func (a *analysis) reads(it *item) source.Reads {
	if it.walk != nil {
		it = it.walk.of
	}
	var names []string
	for _, read := range slices.Collect(maps.Keys(it.reads)) {
		for _, column := range a.logged(it, read) {
			names = append(names, it.relation.Columns[column].Name)
		}
	}
	return union(source.Reads{All: it.readsAll}, source.Reads{Columns: names})
}

func union(a, b source.Reads) source.Reads {
	if a.All || b.All {
		return source.Reads{All: true}
	}
	return source.Reads{Columns: slices.Compact(slices.Sorted(slices.Values(slices.Concat(a.Columns, b.Columns))))}
}

// paths returns the paths of an occurrence that need only those columns of the changed rows that have a name.
func (a *analysis) paths(it *item, has func(name string) bool) []*path {
	return findPaths(it, a.key, func(term expr, column int) bool {
		columns := it.relation.Columns
		return columns[column].Type != "" && !a.generated(it, column).opaque() && (!columns[column].Enum || comparesText(term)) &&
			!slices.ContainsFunc(a.logged(it, column), func(i int) bool { return columns[i].Type == "" || !has(columns[i].Name) })
	})
}

// comparesText reports whether a term is an equality of text columns or string literals.
func comparesText(term expr) bool {
	left, right, ok := term.equality()
	text := func(e expr) bool {
		c := e.describe()
		return c != nil && c.Textual || len(e) == 1 && e[0].Kind == sqltree.String
	}
	return ok && text(left) && text(right)
}

// lookupOf returns the lookup of an occurrence for the changes of a table, which is its own or one that inherits from it. It returns nil if
// the occurrence is untraced.
func (a *analysis) lookupOf(it *item, table *Relation) *lookup {
	whole := a.lookupWith(it, func(string) bool { return true })
	hasOld := func(name string) bool { return table.WholeRow || slices.Contains(table.Identity, name) }
	if whole == nil || !slices.ContainsFunc(whole.Inputs, func(name string) bool { return !hasOld(name) }) {
		return whole
	}
	// Dropping guards is always right. But what remains may be as weak as a tenant id, so it must have all links or identify the row.
	if reduced := a.lookupWith(it, hasOld); reduced != nil {
		identifies := !slices.ContainsFunc(table.Identity, func(name string) bool { return !slices.Contains(reduced.Inputs, name) })
		if reduced.Direct || identifies || reduced.links() == whole.links() {
			return reduced
		}
	}
	whole.LacksOld = true
	return whole
}

// links counts the terms that join the changed rows with another item.
func (l *lookup) links() (n int) {
	for _, p := range l.paths {
		for _, term := range p.where {
			if term.names(p.changed) && term.namesAny(func(it *item) bool { return it != p.changed }) {
				n++
			}
		}
	}
	return n
}

func (a *analysis) lookupWith(it *item, has func(name string) bool) *lookup {
	l := &lookup{paths: a.paths(it, has)}
	if l.paths == nil {
		return nil
	}
	if inputs := a.keyColumns(l.paths, printedAlike); inputs != nil && it.walk == nil {
		direct := l.paths[0].newPath()
		for i, input := range inputs {
			direct.add(equal(column(ref{item: it, column: input}), a.keys[i]))
		}
		l.paths, l.Direct = []*path{direct}, len(slices.Compact(slices.Sorted(slices.Values(inputs)))) == len(inputs)
	}
	p := &printer{Dialect: a.Dialect, generated: a.generated}
	var selects []string
	for _, p.path = range l.paths {
		selects = append(selects, p.selects(a.keys, maxPaths/len(l.paths))...)
	}
	if len(p.inputs) == 0 {
		return nil
	}
	l.SQL, l.Reads, l.KeyColumns = strings.Join(selects, " UNION ALL "), a.reads(it), len(a.keys)
	if it.walk != nil {
		if len(p.inputs) != 1 || p.inputs[0] != it.walk.from { // a generated column
			return nil
		}
		l.Step = p.step(it)
	} else if len(l.paths) == 1 {
		l.Equals = a.rootColumns(l.paths[0], p.inputs)
	}
	for _, input := range p.inputs {
		c := &it.relation.Columns[input]
		l.Inputs, l.Types = append(l.Inputs, c.Name), append(l.Types, c.Type)
	}
	return l
}

// rootColumns returns the columns of the root table that equal the inputs, if a path has no other condition; else nil.
func (a *analysis) rootColumns(p *path, inputs []int) (names []string) {
	root, others := a.key, 0
	if len(p.items) == 3 && sameTable(p.items[1], a.key) { // the query's own occurrence, joined by the key
		root, others = p.items[1], len(a.keys)
	}
	if len(p.where) != len(inputs)+others || slices.ContainsFunc(a.keys, func(e expr) bool {
		key, _ := e.bare()
		return !slices.Contains(p.equalTo(key), ref{item: root, column: key.column})
	}) {
		return nil
	}
	for _, input := range inputs {
		class := p.equalTo(ref{item: p.changed, column: input})
		at := slices.IndexFunc(class, func(r ref) bool { return r.item == root })
		if at < 0 {
			return nil
		}
		names = append(names, root.relation.Columns[class[at].column].Name)
	}
	return names
}

// printedAlike reports whether each value of a column is a valid key, and the only spelling of it.
func printedAlike(c, key *Column) bool {
	return c.Exact && key.Exact && c.Generated == "" && c.Bits <= key.Bits
}

// keyColumns returns for each column of the key a column of the changed rows that equals it in all paths, and fits; nil if one has none.
func (a *analysis) keyColumns(paths []*path, fits func(c, key *Column) bool) []int {
	var columns []int
	for _, key := range a.keys {
		own, _ := key.bare()
		candidates := paths[0].equalTo(own)
		at := slices.IndexFunc(candidates, func(r ref) bool {
			return r.item == paths[0].changed && fits(r.describe(), own.describe()) &&
				!slices.ContainsFunc(paths[1:], func(p *path) bool { return !slices.Contains(p.equalTo(own), r) })
		})
		if at < 0 {
			return nil
		}
		columns = append(columns, candidates[at].column)
	}
	return columns
}

// equalTo returns the columns that WHERE makes equal to one. Equality is transitive only within a family.
func (p *path) equalTo(start ref) []ref {
	class, family := []ref{start}, start.describe().Family
	for i := 0; i < len(class); i++ {
		for _, term := range p.where {
			term.sides(func(side, other expr) {
				r, _ := p.resolve(side)
				if next, ok := p.resolve(other); ok && r == class[i] && !slices.Contains(class, next) {
					if c := next.describe(); c != nil && c.Family == family {
						class = append(class, next)
					}
				}
			})
		}
	}
	return class
}

// ownsDocument reports whether a row of an occurrence affects only the document with its own key.
func (a *analysis) ownsDocument(it *item, table *Relation) bool {
	if table.Name != a.key.relation.Name || it.walk != nil {
		return false
	}
	paths := findPaths(it, a.key, func(expr, int) bool { return true })
	return paths != nil && a.keyColumns(paths, func(c, key *Column) bool { return c.Name == key.Name }) != nil
}
