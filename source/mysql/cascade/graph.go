package cascade

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// A cascade can reach a captured table through any chain of foreign keys, so the tables form a
// graph. A server may have thousands of tenants with the same tables, and DDL or a huge delete in
// one must not cost the others their cascades. So state is kept, and discarded, for each connected
// component.

// graph holds the tables through which a cascade can reach a captured table, and the captured
// tables whose foreign keys are unknown.
type graph struct {
	tables map[string]*table
	links  int
	// uncaptured are the tables without a rule whose rows can be decoded.
	uncaptured map[string]bool
	// unknownKeys are the tables whose foreign keys are unknown, so that a change of any table may
	// cascade into them. It has only those through which a captured table may then need a repair.
	unknownKeys map[*table]bool
}

// component is a connected component of the graph, such as the tables of one tenant. Nothing that
// happens to one component hinders the cascades of another.
type component struct {
	tables []*table // sorted by name
	// shape is a hash of the columns and keys. It is the same for two components if the rows that
	// were read for one would serve the other.
	shape [sha256.Size]byte

	since         uint64 // like Follower.since
	invalidatedBy error  // why since was last raised
	invalidatedAt time.Time
}

func newGraph() *graph {
	return &graph{tables: map[string]*table{}, uncaptured: map[string]bool{}, unknownKeys: map[*table]bool{}}
}

// newComponents links some captured tables and their ancestors, which the entries must include.
func newComponents(all entries, captured []string, selector source.Selector) (components []*component) {
	tables := map[string]*table{}
	for _, name := range captured {
		if len(all[name].keys) > 0 || all[name].hasUnknownKeys() {
			addTable(tables, all, name, selector)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(tables)) {
		t := tables[name]
		if t.component == nil {
			components = append(components, new(component))
			t.join(components[len(components)-1])
		}
		t.component.tables = append(t.component.tables, t)
	}

	for _, p := range components {
		p.shape = shapeOf(p.tables)
	}
	return components
}

// join assigns the table to a component, and so all that are connected with it.
func (t *table) join(p *component) {
	if t.component != nil {
		return
	}

	t.component = p
	for _, l := range t.parents {
		l.from.join(p)
	}
	for _, l := range t.children {
		l.child.join(p)
	}
}

func shapeOf(tables []*table) [sha256.Size]byte {
	var text []byte

	for _, t := range tables {
		text = fmt.Appendf(text, "%q %v %v %#v %v %#v\n", t.name, t.entry.state, t.entry.isParentless, t.columns, t.key, t.published)
		for _, l := range t.parents {
			text = fmt.Appendf(text, "%#v %q\n", l.foreignKey, l.problem)
		}
	}

	return sha256.Sum256(text)
}

func (g *graph) add(p *component) {
	for _, t := range p.tables {
		g.tables[t.name] = t
		g.links += len(t.parents)

		if !t.captured && t.entry.state != hidden {
			g.uncaptured[t.name] = true
		}
		isIsolated := len(t.children) == 0 && t.entry.isParentless
		if t.entry.hasUnknownKeys() && !isIsolated {
			g.unknownKeys[t] = true
		}
	}
}

func (g *graph) remove(p *component) {
	for _, t := range p.tables {
		delete(g.tables, t.name)
		delete(g.uncaptured, t.name)
		delete(g.unknownKeys, t)
		g.links -= len(t.parents)
	}
}

// componentsOf returns the components that have some of the tables.
func (g *graph) componentsOf(names []string) map[*component]bool {
	components := map[*component]bool{}
	for _, name := range names {
		if t := g.tables[name]; t != nil {
			components[t.component] = true
		}
	}
	return components
}

// withRelatives returns some tables and all that are connected with them, sorted.
func (g *graph) withRelatives(names []string) []string {
	var relatives []string
	for p := range g.componentsOf(names) {
		for _, t := range p.tables {
			relatives = append(relatives, t.name)
		}
	}
	return slicesx.SortedSet(names, relatives)
}

// problems returns why some cascades of the component are never followed, or even unknown.
func (p *component) problems(user string) (all []Problem) {
	for _, t := range p.tables {
		switch t.entry.state {
		case hidden:
			all = append(all, Problem{t.name, hiddenTableFault(t.name, user)})
		case unparsed, unread:
			all = append(all, Problem{t.name, unknownKeysFault(t)})
		default:
		}

		for _, l := range t.parents {
			if l.problem != "" && l.from.entry.table != nil && t.entry.table != nil {
				all = append(all, Problem{Fault: untraceableFault(l)})
			}
		}
	}

	return all
}

// hasUnknownKeys reports whether the component may lack foreign keys.
func (p *component) hasUnknownKeys() bool {
	return slices.ContainsFunc(p.tables, func(t *table) bool { return t.entry.hasUnknownKeys() })
}
