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

// schema is the graph, and what it was built from.
type schema struct {
	active  bool // false as long as the server has logged all cascades
	graph   *graph
	entries entries
	kept    map[string]bool // what History.Keep was last given

	parentEvents uint64 // counts the events that may have cascaded, in any table

	// The opaque tables are read again from time to time.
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

// mayHaveParents leaves out a table that is merely hidden. With privileges on single columns all
// are, and most have no parent.
func (t *table) mayHaveParents() bool {
	return len(t.parents) > 0 || t.entry.state == unparsed || t.entry.state == unread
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
	var wereHidden []string

	for name, e := range f.schema.entries {
		switch {
		case e.isOpaque() && retries, e.state == missing && listed[name]:
			e.outdated = true
			due = append(due, name)
			if e.state == hidden {
				wereHidden = append(wereHidden, name)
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

	f.repairEarlierCascades(ctx, wereHidden)
	f.pruneRecord()
	f.noteLacks()
}

// pruneRecord removes the tables that have lost their foreign keys, once no statement can still
// show that a cascade was overlooked.
func (f *Follower) pruneRecord() {
	if f.IsBusy() {
		return
	}

	for _, name := range f.Record.CascadingTables() {
		if e := f.schema.entries[name]; e == nil || len(e.keys) == 0 && !e.isOpaque() && !f.History.IsAhead(e.asOf) {
			f.Record.SetCascading(name, false)
		}
	}
}

// rebuilding says what Follower.rebuild has to look at.
type rebuilding struct {
	tables []string // whose entries are new, outdated or changed
	// spoiled are the tables whose rows have changed in a way that no event shows.
	spoiled []string
	listed  map[string]bool // captured tables that Coverage may not know yet
	session *server.Session // nil for a new one
}

// rebuild reads what the entries of some tables lack, and replaces the parts that have changed.
func (f *Follower) rebuild(ctx context.Context, r rebuilding) {
	g, all := f.schema.graph, f.schema.entries
	isCaptured := func(name string) bool {
		return f.Selector.Captures(name) && (r.listed[name] || f.Coverage.Exists(name))
	}

	// A new foreign key can lead into another part, whose entries are complete.
	tables := g.withRelatives(r.tables)
	captured := slicesx.Filter(tables, isCaptured)
	f.load(ctx, r.session, captured)
	tables = g.withRelatives(append(tables, all.linkedTo(captured)...))
	captured = slicesx.Filter(tables, isCaptured)

	f.replaceParts(ctx, g.partsOf(tables), newParts(all, captured, f.Selector), g.partsOf(r.spoiled))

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

// replaceParts replaces some parts of the graph. One that would stay the same keeps its objects,
// its memory and its views, unless it is spoiled.
func (f *Follower) replaceParts(ctx context.Context, old map[*part]bool, built []*part, spoiled map[*part]bool) {
	g := f.schema.graph
	var added []*part

	for _, p := range built {
		if was := g.tables[p.tables[0].name]; was != nil && was.part.shape == p.shape && !spoiled[was.part] {
			delete(old, was.part)
			for i, t := range was.part.tables {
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
		f.memories.drop(p)
		f.Status.removePart(p)
		g.remove(p)
	}
	f.round.parts = slices.DeleteFunc(f.round.parts, func(p *part) bool { return old[p] })

	for _, p := range added {
		g.add(p)
		f.blind(p, errNoView)
		f.Status.addPart(p, f.Server.Server.User)
	}
}
