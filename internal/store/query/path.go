package query

import (
	"slices"

	"github.com/kafkasync/kafkasync/source"
)

// step leads from the rows of one use of a table to the rows of another one, which is nearer to the row of the document.
type step struct {
	to        int      // the other use
	own, near []string // own[i] equals near[i], a column of the other use
}

// paths says how the uses of a query are joined with the row of the document.
type paths struct {
	*source.Reading

	class map[source.UsedColumn]source.UsedColumn // columns that are equal have the same one
	fixed map[source.UsedColumn]bool              // the classes that equal a constant
	root  []bool                                  // by use: it is the row of the document itself
	steps []*step                                 // by use; nil for that row, and if no join leads there
}

// wide is the cost of a step that names no row by a key. A column that all tables have, such as the tenant, joins every two of them;
// a change would touch all documents of the tenant that way.
const wide = 100

func newPaths(r *source.Reading) *paths {
	p := &paths{Reading: r, root: make([]bool, len(r.Uses)), steps: make([]*step, len(r.Uses))}
	p.classify()
	cost := map[int]int{} // of the uses whose step is chosen
	for i, u := range r.Uses {
		differs := func(name string) bool {
			return !p.equal(source.UsedColumn{Use: i, Name: name}, source.UsedColumn{Name: name})
		}
		if p.root[i] = u.Table == r.Uses[0].Table && !slices.ContainsFunc(r.Uses[0].Columns, differs); p.root[i] {
			cost[i] = 0
		}
	}
	for { // Dijkstra's algorithm
		var best *step
		var from, least int
		for i := range r.Uses {
			for to := range r.Uses {
				_, done := cost[i]
				before, reached := cost[to]
				if done || !reached {
					continue
				}
				if s, more := p.step(i, to); s != nil && (best == nil || before+more < least) {
					best, from, least = s, i, before+more
				}
			}
		}
		if best == nil {
			return p
		}
		p.steps[from], cost[from] = best, least
	}
}

// classify finds the columns that are equal, also through others: of a = b and b = c, a planner prints the two that suit it.
func (p *paths) classify() {
	p.class, p.fixed = map[source.UsedColumn]source.UsedColumn{}, map[source.UsedColumn]bool{}
	for _, pair := range p.Equal {
		a, b := p.classOf(pair[0]), p.classOf(pair[1])
		p.class[pair[0]], p.class[pair[1]] = a, a
		for column, class := range p.class {
			if class == b {
				p.class[column] = a
			}
		}
	}
	for column, class := range p.class {
		p.fixed[class] = p.fixed[class] || column.Use == source.Constant
	}
}

func (p *paths) classOf(c source.UsedColumn) source.UsedColumn {
	if class, ok := p.class[c]; ok {
		return class
	}
	return c
}

func (p *paths) equal(a, b source.UsedColumn) bool { return p.classOf(a) == p.classOf(b) }

// step returns the step from one use to another with its cost; nil if they are not joined. It has no more columns than a key needs: fewer
// columns touch more rows, which is harmless, and one column too many could leave out a row.
func (p *paths) step(from, to int) (*step, int) {
	for _, key := range p.keys(to) {
		if own := p.partners(to, key, from); own != nil {
			return &step{to, own, key}, 1
		}
	}
	for _, key := range p.keys(from) {
		if near := p.partners(from, key, to); near != nil {
			return &step{to, key, near}, 1
		}
	}
	s := &step{to: to}
	for _, name := range p.Uses[from].Columns {
		if near := p.partners(from, []string{name}, to); near != nil {
			s.own, s.near = append(s.own, name), append(s.near, near[0])
		}
	}
	if s.own == nil {
		return nil, 0
	}
	return s, wide - len(s.own)
}

// keys returns the sets of columns that name one row of a use.
func (p *paths) keys(use int) [][]string {
	unique := p.table(use).Unique
	if p.root[use] {
		return append([][]string{p.Uses[0].Columns}, unique...)
	}
	return unique
}

// partners returns the columns of the other use that equal these columns of a use; nil if one has none. Two columns that are compared with
// the same constant are no join by themselves.
func (p *paths) partners(use int, columns []string, other int) []string {
	var found []string
	joined := false
	for _, name := range columns {
		column := source.UsedColumn{Use: use, Name: name}
		at := slices.IndexFunc(p.Uses[other].Columns, func(n string) bool { return p.equal(column, source.UsedColumn{Use: other, Name: n}) })
		if at < 0 {
			return nil
		}
		found, joined = append(found, p.Uses[other].Columns[at]), joined || !p.fixed[p.classOf(column)]
	}
	if !joined {
		return nil
	}
	return found
}

func (p *paths) table(use int) *source.ReadTable { return p.Tables[p.Uses[use].Table] }

// indexed reports whether an index finds the rows of a table by these columns. One that has only the beginning of a composite primary key,
// such as the tenant, does not count.
func indexed(t *source.ReadTable, columns []string) bool {
	for _, index := range t.Indexes {
		n := 0
		for n < len(index) && slices.Contains(columns, index[n]) {
			n++
		}
		if n >= len(columns) || len(without(index[:n], t.PrimaryKey)) > 0 || n > 0 && len(without(t.PrimaryKey, index[:n])) == 0 {
			return true
		}
	}
	return false
}

// without returns the names that are not among the others.
func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}

// union returns the names of both, each once.
func union(names, others []string) []string { return slices.Concat(names, without(others, names)) }
