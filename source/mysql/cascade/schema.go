package cascade

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// The graph is a cache of the catalog, which DDL and GRANT outdate. To rebuild all of it would cost
// a query for each table, and would discard every delta and queued change. So only the affected
// components are read again, and one that turns out to be unchanged keeps its state.

// schema is the graph, and what it was built from.
type schema struct {
	active  bool // false as long as the server has logged all cascades
	graph   *graph
	entries entries
	kept    map[string]bool // what History.Keep was last given

	parentEvents uint64 // counts the events that may have cascaded, in any table

	// The tables whose foreign keys are unknown are read again from time to time.
	retries wait.DutyCycle
	retryAt time.Time
}

var (
	errAltered   = errors.New("its tables were altered just afterwards")
	errUnwatched = errors.New("it may have happened before the pipeline began to look for cascades")
)

// activate builds the graph. c may be nil.
func (f *Follower) activate(ctx context.Context, c *server.Session) {
	if f.schema.active {
		return
	}
	f.schema.active = true

	hasWatched := f.Record.WatchesCascades()
	f.Record.SetWatchesCascades(true)

	captured := f.Coverage.CapturedTables()
	f.rebuild(ctx, rebuilding{tables: captured, session: c})
	if !hasWatched {
		f.repairEarlierCascades(ctx, captured)
	}
}

// repairEarlierCascades records a gap for those of some tables that cascades can change.
func (f *Follower) repairEarlierCascades(ctx context.Context, tables []string) {
	for _, name := range tables {
		t := f.schema.graph.tables[name]
		if t != nil && t.mayHaveParents() && f.Coverage.IsStored(name) {
			f.recordDetected(ctx, name, errUnwatched)
		}
	}
}

// mayHaveParents reports whether a cascade may change the table.
func (t *table) mayHaveParents() bool {
	return len(t.parents) > 0 || t.entry.hasUnknownKeys() && !t.entry.isParentless
}

// ObserveListing must be called with each new list of the captured tables, because the binlog does
// not show which tables a GRANT has made visible.
func (f *Follower) ObserveListing(ctx context.Context, tables []string) {
	if !f.schema.active {
		return
	}

	listed := slicesx.Set(tables)
	retries := !time.Now().Before(f.schema.retryAt)
	due := slicesx.Filter(tables, f.schema.entries.lacksKeys)
	var wereParentless []string // they have had no gaps

	for name, e := range f.schema.entries {
		switch {
		case e.hasUnknownKeys() && retries, e.state == missing && listed[name]:
			e.outdated = true
			due = append(due, name)
			if e.isParentless {
				wereParentless = append(wereParentless, name)
			}
		case !listed[name] && f.schema.graph.tables[name] == nil && !f.Coverage.Exists(name):
			delete(f.schema.entries, name)
		}
	}

	if len(due) > 0 {
		began := time.Now()
		f.rebuild(ctx, rebuilding{tables: due, listed: listed})
		f.schema.retryAt = time.Now().Add(f.schema.retries.NextPause(time.Since(began)))
	}

	f.repairEarlierCascades(ctx, wereParentless)
	f.pruneRecord()
	f.notePermanentCauses()
}

// pruneRecord removes the tables that have lost their foreign keys, once no statement can still
// show that a cascade was overlooked.
func (f *Follower) pruneRecord() {
	if f.IsBusy() {
		return
	}

	for _, name := range f.Record.CascadingTables() {
		e := f.schema.entries[name]
		hasNoKeys := e != nil && len(e.keys) == 0 && !e.hasUnknownKeys() && !f.History.IsAhead(e.asOf)
		if e == nil || hasNoKeys {
			f.Record.SetCascading(name, false)
		}
	}
}

// rebuilding says what Follower.rebuild has to look at.
type rebuilding struct {
	tables []string // whose entries are new, outdated or changed
	// unlogged are the tables whose rows have changed without row events, as by TRUNCATE.
	unlogged []string
	listed   map[string]bool // captured tables that Coverage may not know yet
	session  *server.Session // nil for a new one
}

// rebuild reads what the entries of some tables lack, and replaces the components that have
// changed.
func (f *Follower) rebuild(ctx context.Context, r rebuilding) {
	g, all := f.schema.graph, f.schema.entries
	isCaptured := func(name string) bool {
		if !f.Selector.Captures(name) {
			return false
		}
		return r.listed[name] || f.Coverage.Exists(name)
	}

	// A new foreign key can lead into another component, whose entries are complete.
	tables := g.withRelatives(r.tables)
	captured := slicesx.Filter(tables, isCaptured)
	f.load(ctx, r.session, captured)
	tables = g.withRelatives(append(tables, all.linkedTo(captured)...))
	captured = slicesx.Filter(tables, isCaptured)

	f.replaceComponents(ctx, g.componentsOf(tables), newComponents(all, captured, f.Selector), g.componentsOf(r.unlogged))

	for _, name := range tables {
		switch {
		case isCaptured(name) && len(all[name].keys) > 0:
			f.Record.SetCascading(name, true)
		case !isCaptured(name) && g.tables[name] == nil:
			delete(all, name)
		}
	}

	f.gate.setHasLinks(g.links > 0)
	if !maps.Equal(g.uncaptured, f.schema.kept) {
		f.schema.kept = maps.Clone(g.uncaptured)
		f.History.Keep(ctx, slices.Collect(maps.Keys(g.uncaptured)))
	}
}

// load completes the entries of some tables and of their ancestors, or marks them as unread.
func (f *Follower) load(ctx context.Context, c *server.Session, tables []string) {
	all := f.schema.entries
	if all.isLoaded(tables) {
		return
	}

	if c == nil {
		var err error
		if c, err = f.Connect(ctx); err != nil {
			all.giveUp(tables, err)
			return
		}
		defer c.Close()
	}

	if err := all.load(ctx, c, tables, f.putEntry); err != nil {
		all.giveUp(tables, err)
	}
}

// putEntry adds an entry that has just been read. If the old one was ahead of the stream, the
// events since that one was read are still in doubt.
func (f *Follower) putEntry(name string, e *entry) {
	e.parentEvents = f.schema.parentEvents
	if old := f.schema.entries[name]; old != nil && f.History.IsAhead(old.asOf) {
		e.parentEvents = old.parentEvents
	}

	f.schema.entries[name] = e
}

// replaceComponents replaces some components of the graph. One that would stay the same keeps its
// objects, its delta and its views, unless its rows have changed without row events.
func (f *Follower) replaceComponents(ctx context.Context, old map[*component]bool, built []*component, unlogged map[*component]bool) {
	g := f.schema.graph
	var added []*component

	for _, p := range built {
		if was := g.tables[p.tables[0].name]; was != nil && was.component.shape == p.shape && !unlogged[was.component] {
			delete(old, was.component)
			for i, t := range was.component.tables {
				t.entry, t.decoder = p.tables[i].entry, nil
			}
			continue
		}

		added = append(added, p)
		for _, t := range p.tables {
			if was := g.tables[t.name]; was != nil {
				t.consulted = was.consulted
			}
		}
	}

	// A lookup would now find the tables as they are after the statement.
	for p := range old {
		f.missWork(ctx, p, errAltered)
		f.deltas.drop(p)
		f.Status.removeComponent(p)
		g.remove(p)
	}
	f.round.components = slices.DeleteFunc(f.round.components, func(p *component) bool { return old[p] })

	for _, p := range added {
		g.add(p)
		f.invalidateViews(p, errNoView)
		f.Status.addComponent(p, f.Server.Server.User)
	}
}
