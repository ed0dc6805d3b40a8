package trace

import (
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// largeTable is the number of rows above which a scan is worth an index.
const largeTable = 1000

func advise(d *source.Dependency, advice source.Advice) {
	if !slices.ContainsFunc(d.Advice, func(known source.Advice) bool { return known == advice || known.Fix != "" && known.Fix == advice.Fix }) {
		d.Advice = append(d.Advice, advice)
	}
}

// adviseLoad names the indexes that would keep a load from scanning the occurrences of a table.
func (a *analysis) adviseLoad(d *source.Dependency, scanned []*item) {
	for _, it := range scanned {
		if fix := a.index(it, it.guards, expr.bare, isLinked); fix != "" {
			advise(d, source.Advice{Kind: source.AdviceIndex, What: "loading a document scans " + d.Table, Fix: fix})
		}
	}
}

// adviseLookup notes the large tables that a lookup scans, with the indexes that would find their rows.
func (a *analysis) adviseLookup(d *source.Dependency, l *lookup, plan []Access) {
	for _, step := range plan {
		for _, p := range l.paths {
			at := slices.IndexFunc(p.items, func(it *item) bool { return alias(it) == step.Alias })
			// The key is scanned for a NULL under NOT IN, which does affect all documents.
			if step.Scanned <= largeTable || at < 1 || p.items[at].relation == nil {
				continue
			}
			it, nearer := p.items[at], func(other *item) bool { return slices.Contains(p.items[:at], other) }
			terms := slices.Concat(p.where, it.on)
			if it == a.key || a.indexed(it, p, nearer) {
				continue
			}
			l.Scans = true
			advise(d, source.Advice{
				Kind: source.AdviceIndex, What: "the lookup for a change of " + d.Table + " scans " + it.relation.Name,
				Fix: a.index(it, terms, p.resolve, nearer) + a.arrayIndex(it, p),
			})
		}
	}
}

// indexed reports whether an index serves each alternative of a join, so that the plan scans only for the sake of a NULL, or by choice.
func (a *analysis) indexed(it *item, p *path, nearer func(*item) bool) bool {
	var terms []expr
	for _, term := range p.where {
		if alternatives := term.unwrap().split("or"); !slices.ContainsFunc(alternatives[1:], func(e expr) bool { return !e[len(e)-1].Is("null") }) {
			terms = append(terms, alternatives[0])
		}
	}
	constants, links := equalColumns(it, terms, p.resolve, nearer)
	return hasIndex(it.relation, constants, links)
}

// equalColumns returns the columns of an item that terms compare with constants, and those that they compare with known items.
func equalColumns(it *item, terms []expr, resolve func(expr) (ref, bool), known func(*item) bool) (constants, links []string) {
	for _, term := range terms {
		term.sides(func(side, other expr) {
			r, _ := resolve(side)
			if r.item != it || other.names(it) {
				return
			}
			switch name := it.relation.Columns[r.column].Name; {
			case slices.Contains(constants, name) || slices.Contains(links, name):
			case len(other.refs()) == 0:
				constants = append(constants, name)
			case other.namesAny(known):
				links = append(links, name)
			}
		})
	}
	return constants, links
}

// hasIndex reports whether an index begins with one of the links, after any number of constants.
func hasIndex(r *Relation, constants, links []string) bool {
	return slices.ContainsFunc(r.Indexes, func(index []string) bool {
		at := slices.IndexFunc(index, func(name string) bool { return !slices.Contains(constants, name) })
		return at >= 0 && slices.Contains(links, index[at])
	})
}

// index returns the statement that creates an index for the equalities of an item; "" if it has none, or such an index exists.
func (a *analysis) index(it *item, terms []expr, resolve func(expr) (ref, bool), known func(*item) bool) string {
	constants, links := equalColumns(it, terms, resolve, known)
	if len(links) == 0 || hasIndex(it.relation, constants, links) {
		return ""
	}
	for i, name := range links {
		at := slices.IndexFunc(it.relation.Columns, func(c Column) bool { return c.Name == name })
		if links[i] = a.Quote(name); it.relation.Columns[at].Prefix {
			links[i] += "(100)"
		}
	}
	return a.createIndex(it.relation, "("+strings.Join(links, ", ")+")")
}

func (a *analysis) arrayIndex(it *item, p *path) string {
	for _, term := range p.where {
		if array, _, ok := p.membership(term); ok && array.item == it {
			if name := it.relation.Columns[array.column].Name; !hasIndex(it.relation, nil, []string{name}) {
				return a.createIndex(it.relation, "USING gin ("+a.Quote(name)+")")
			}
		}
	}
	return ""
}

func (a *analysis) createIndex(r *Relation, columns string) string {
	switch {
	case a.MySQL:
		return "ALTER TABLE " + r.SQL + " ADD INDEX " + columns + ";"
	case r.Partitioned: // Postgres has no CONCURRENTLY for it
		return "CREATE INDEX ON " + r.SQL + " " + columns + ";"
	}
	return "CREATE INDEX CONCURRENTLY ON " + r.SQL + " " + columns + ";"
}

// misplacedIDs warns of each /*ids*/ that removes rows which the query needs: all but those that have the document's key in these columns.
func (a *analysis) misplacedIDs() (warnings []source.Advice) {
	for _, holder := range a.items {
		if holder.query == nil || holder.inCopy {
			continue
		}
		for _, b := range holder.query.blocks() {
			for _, restricted := range b.ids {
				if it := a.unkeyed(restricted.row()); it != nil {
					warning := source.Advice{
						Kind: source.AdviceIDs, Fix: "remove the condition with /*ids*/",
						What: "/*ids*/ on " + it.alias + " can change the result: a document also depends on rows of " + it.relation.Name + " with other ids",
					}
					if !slices.Contains(warnings, warning) {
						warnings = append(warnings, warning)
					}
				}
			}
		}
	}
	return warnings
}

// unkeyed returns the occurrence to which columns belong, if rows of it matter in which the columns differ from the key.
func (a *analysis) unkeyed(columns []expr) *item {
	for i, e := range columns {
		r, ok := e.bare()
		if !ok || r.item.relation == nil || len(columns) != len(a.keys) {
			continue
		}
		key, _ := a.keys[i].bare()
		paths := findPaths(r.item, a.key, func(expr, int) bool { return true })
		if paths == nil || slices.ContainsFunc(paths, func(p *path) bool { return !slices.Contains(p.equalTo(key), r) }) {
			return r.item
		}
	}
	return nil
}
