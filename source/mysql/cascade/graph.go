package cascade

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// graph holds the tables through which a cascade can reach a captured table, and the captured
// tables whose foreign keys are unknown.
type graph struct {
	tables map[string]*table
	links  int
	// uncaptured are the tables without a rule whose rows can be decoded.
	uncaptured map[string]bool
	// opaque are the tables that any other table may change through an unknown foreign key, if a
	// captured table then needs a repair.
	opaque map[*table]bool
}

// part is a set of tables that foreign keys connect, such as those of one tenant. Nothing that
// happens to one part hinders the cascades of another.
type part struct {
	tables []*table // sorted by name
	// shape is the same for two parts if the rows that were read for one would serve the other.
	shape [sha256.Size]byte

	since     uint64 // like Follower.since
	blindedBy error  // why since was last raised
	blindedAt time.Time
}

func newGraph() *graph {
	return &graph{tables: map[string]*table{}, uncaptured: map[string]bool{}, opaque: map[*table]bool{}}
}

// newParts links some captured tables and their ancestors, which the entries must include.
func newParts(all entries, captured []string, selector source.Selector) (parts []*part) {
	tables := map[string]*table{}
	for _, name := range captured {
		if len(all[name].keys) > 0 || all[name].isOpaque() {
			addTable(tables, all, name, selector)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(tables)) {
		t := tables[name]
		if t.part == nil {
			parts = append(parts, new(part))
			t.join(parts[len(parts)-1])
		}
		t.part.tables = append(t.part.tables, t)
	}

	for _, p := range parts {
		p.shape = shapeOf(p.tables)
	}
	return parts
}

// join assigns the table to a part, and so all that are connected with it.
func (t *table) join(p *part) {
	if t.part != nil {
		return
	}

	t.part = p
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
		text = fmt.Appendf(text, "%q %v %#v %v %#v\n", t.name, t.entry.state, t.columns, t.key, t.published)
		for _, l := range t.parents {
			text = fmt.Appendf(text, "%#v %q\n", l.foreignKey, l.problem)
		}
	}

	return sha256.Sum256(text)
}

func (g *graph) add(p *part) {
	for _, t := range p.tables {
		g.tables[t.name] = t
		g.links += len(t.parents)

		if !t.captured && t.entry.state != hidden {
			g.uncaptured[t.name] = true
		}
		if t.entry.isOpaque() && (len(t.children) > 0 || t.entry.state != hidden) {
			g.opaque[t] = true
		}
	}
}

func (g *graph) remove(p *part) {
	for _, t := range p.tables {
		delete(g.tables, t.name)
		delete(g.uncaptured, t.name)
		delete(g.opaque, t)
		g.links -= len(t.parents)
	}
}

// partsOf returns the parts that have some of the tables.
func (g *graph) partsOf(names []string) map[*part]bool {
	parts := map[*part]bool{}
	for _, name := range names {
		if t := g.tables[name]; t != nil {
			parts[t.part] = true
		}
	}
	return parts
}

// withRelatives returns some tables and all that are connected with them, sorted.
func (g *graph) withRelatives(names []string) []string {
	var relatives []string
	for p := range g.partsOf(names) {
		for _, t := range p.tables {
			relatives = append(relatives, t.name)
		}
	}
	return slicesx.SortedSet(names, relatives)
}

// problems returns why some cascades of the part are never followed, or even unknown.
func (p *part) problems(user string) (all []kafkasync.Fault) {
	for _, t := range p.tables {
		switch t.entry.state {
		case hidden:
			all = append(all, hiddenTableFault(t.name, user))
		case unparsed, unread:
			all = append(all, unknownKeysFault(t))
		default:
		}

		for _, l := range t.parents {
			if l.problem != "" && l.from.entry.table != nil && t.entry.table != nil {
				all = append(all, untraceableFault(l))
			}
		}
	}

	return all
}

// isOpaque reports whether the part may lack foreign keys.
func (p *part) isOpaque() bool {
	return slices.ContainsFunc(p.tables, func(t *table) bool { return t.entry.isOpaque() })
}
