package cascade

import (
	"context"
	"errors"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
)

// DDL can add, drop or rename the foreign keys that are being followed. They are read from the
// catalog, which shows the server's present, while the stream reads its past. So each statement
// raises two questions: which cached foreign keys it outdates, and whether the catalog had already
// shown its result when earlier row events were processed. In that case, cascades may have been
// overlooked.

var errOlderSchema = errors.New("its tables were altered before the pipeline had read it")

// impact is what a statement does to the cascades of one table.
type impact struct {
	created, dropped, renamed bool
	addsKey, dropsKey         bool // a foreign key
	renamesKeyColumn          bool
	changesRows               bool // without events
}

// changesNames reports whether the foreign keys of the table's children may have changed too.
func (i impact) changesNames() bool { return i.renamed || i.renamesKeyColumn }

func (i impact) changesKeys() bool {
	return i.created || i.dropped || i.addsKey || i.dropsKey || i.changesNames()
}

// ObserveDDL must be called for each statement, once the list of captured tables shows its effect.
// normalize spells a name as the server does.
func (f *Follower) ObserveDDL(ctx context.Context, s *ddl.Statement, normalize func(string) string) {
	if !f.schema.active {
		return
	}

	var r rebuilding
	impacts := f.impactsOf(s, normalize)
	wasCascading := slices.ContainsFunc(slicesx.Map(s.Old, normalize), f.Record.IsCascading)

	for name, i := range impacts {
		if f.wasReadTooLate(name, i) {
			f.missAllOf(ctx, name)
		}
	}

	for name, i := range impacts {
		t := f.schema.graph.tables[name]
		mayJoinGraph := i.changesKeys() && f.Selector.Captures(name)
		if t == nil && !mayJoinGraph {
			continue
		}

		// The catalog may already lack the key, and the statement that drops it must know of it.
		inheritsKey := i.renamed && wasCascading
		getsKey := i.addsKey || inheritsKey
		if getsKey && f.Selector.Captures(name) {
			f.Record.SetCascading(name, true)
		}

		f.schema.outdate(name, i)
		r.tables = append(r.tables, name)
		if i.created || i.dropped || i.addsKey || i.changesRows || i.changesNames() {
			r.unlogged = append(r.unlogged, name)
		}

		if t != nil { // an older view cannot read a table that was rebuilt
			f.wantNewView()
		}
	}

	if len(r.tables) > 0 {
		f.rebuild(ctx, r)
	}
}

// impactsOf returns the impact of a statement on each table that it is about.
func (f *Follower) impactsOf(s *ddl.Statement, normalize func(string) string) map[string]impact {
	impacts := map[string]impact{}

	isUnclear := s.Edit != nil && s.Edit.Unclear && s.Verb != ddl.Rows
	if isUnclear || s.Schema != "" {
		for name := range f.schema.entries {
			if schema, _ := source.SplitName(name); isUnclear || schema == normalize(s.Schema) {
				impacts[name] = impact{dropped: !isUnclear, renamed: isUnclear}
			}
		}
	}

	for _, name := range slicesx.Map(s.NamedTables(), normalize) {
		isIn := func(names []string) bool { return slices.Contains(slicesx.Map(names, normalize), name) }
		t := f.schema.graph.tables[name]

		// CREATE TABLE IF NOT EXISTS may have done nothing, so only the catalog can tell.
		mayCreate := s.Verb == ddl.Create && !s.Proven && !f.schema.entries.exists(name)

		impacts[name] = impact{
			created:          s.Verb == ddl.Create && s.Proven,
			dropped:          isIn(s.Dropped),
			renamed:          s.Verb == ddl.Rename,
			addsKey:          s.AddsCascade || mayCreate,
			dropsKey:         s.MayDropForeignKey,
			renamesKeyColumn: t != nil && s.Change != nil && slices.ContainsFunc(s.Change.Columns, t.isRenamedKeyColumn),
			changesRows:      s.Verb == ddl.Truncate || isIn(s.Discard) || isIn(s.Repaired),
		}
	}

	return impacts
}

func (t *table) isRenamedKeyColumn(c ddl.ColumnChange) bool {
	if c.Old == "" || c.Old == c.New {
		return false
	}
	return t.hasKeyColumn(c.Old) || t.hasKeyColumn(c.New)
}

// outdate removes from the entries what a statement may have changed.
func (s *schema) outdate(name string, i impact) {
	e := s.entries[name]

	switch {
	case i.created && !i.addsKey:
		s.entries[name] = &entry{state: shown}
	case i.dropped && !i.created:
		s.entries[name] = &entry{state: missing}
	case e != nil:
		e.table = nil
		e.outdated = e.outdated || i.changesKeys()
	}

	// A child's foreign key repeats the names of its parent.
	if t := s.graph.tables[name]; t != nil && i.changesNames() {
		for _, l := range t.children {
			s.entries[l.child.name].outdated = true
		}
	}
}

// wasReadTooLate reports whether the server had already run a statement when we asked it about a
// table, although we used the answer for earlier changes. The answer may have lacked a foreign key,
// misnamed its columns, or come from another table.
func (f *Follower) wasReadTooLate(name string, i impact) bool {
	e, t := f.schema.entries[name], f.schema.graph.tables[name]

	switch {
	case t != nil && i.changesNames() && f.History.IsTooNew(t.consulted):
		return true
	case e == nil || !f.History.IsTooNew(e.asOf) || f.schema.parentEvents == e.parentEvents:
		return false
	case i.dropped || i.changesNames():
		isParent := t != nil && len(t.children) > 0
		return f.Record.IsCascading(name) || isParent
	}

	// Only the foreign keys of captured tables are on record.
	mayHaveCascaded := f.Record.IsCascading(name) || !f.Selector.Captures(name)
	return i.dropsKey && mayHaveCascaded
}

// ObserveMisread must be called if earlier rows of a table may have been described wrongly.
func (f *Follower) ObserveMisread(ctx context.Context, name string) {
	if t := f.schema.graph.tables[name]; t != nil {
		f.missAllOf(ctx, name)
		f.forget(ctx, t.component, errOlderSchema)
	}
}

// missAllOf notes that any cascade into a table, or out of it, may have been missed.
func (f *Follower) missAllOf(ctx context.Context, name string) {
	t := f.schema.graph.tables[name]
	if f.Record.IsCascading(name) {
		f.Status.missed.Add(1)
		f.misses.add(errOlderSchema, name)
	}

	if t != nil {
		for _, e := range t.allEffects() {
			f.miss(ctx, e, errOlderSchema, 1)
		}
	}
}
