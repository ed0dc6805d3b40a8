package cascade

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// schema is the graph, and what it was built from.
type schema struct {
	active      bool // false as long as the server has logged all cascades
	graph       *graph
	definitions definitions

	parentEvents uint64          // counts the events that may have cascaded, in any table
	consulted    binlog.Position // where the binlog ended after the last lookups
}

var errOlderSchema = errors.New("its tables were altered before the pipeline had read it")

func (f *Follower) activate(ctx context.Context) error {
	if f.schema.active {
		return nil
	}

	f.schema.active = true
	return f.reload(ctx, f.Coverage.CapturedTables(), false)
}

// ObserveDDL must be called for each statement, once the list of captured tables shows its effect.
// normalize spells a name as the server does.
func (f *Follower) ObserveDDL(ctx context.Context, s *ddl.Statement, normalize func(string) string) error {
	named := slicesx.Map(s.NamedTables(), normalize)
	isUnclear := s.Edit != nil && s.Edit.Unclear && s.Verb != ddl.Rows
	if !f.schema.active || len(named) == 0 && s.Schema == "" && !isUnclear {
		return nil
	}

	isNamed := func(table string) bool {
		schema, _ := source.SplitName(table)
		return isUnclear || schema == normalize(s.Schema) || slices.Contains(named, table)
	}

	for _, name := range named {
		if f.schema.wasReadTooLate(name, s, f.Cursor.CurrentTransaction()) {
			f.missAllOf(ctx, name)
		}
	}

	altersGraph := slices.ContainsFunc(slices.Collect(maps.Keys(f.schema.graph.tables)), isNamed)
	if s.Verb == ddl.Truncate {
		if altersGraph {
			f.forget(ctx)
		}
		return nil
	}

	f.schema.definitions.evict(isNamed)
	return f.reload(ctx, f.Coverage.CapturedTables(), altersGraph)
}

// wasReadTooLate reports whether the server had already run a statement when we asked it about a
// table, although we used the answer for earlier changes. The answer may have lacked a foreign key,
// misnamed columns, or come from another table.
func (s *schema) wasReadTooLate(table string, statement *ddl.Statement, at binlog.Position) bool {
	d := s.definitions[table]
	if d == nil {
		return false
	}

	replaces := statement.Verb == ddl.Rename || len(statement.Dropped) > 0
	switch {
	case statement.Verb == ddl.Rename && s.graph.tables[table] != nil && s.consulted.HasReached(at):
		return true
	case !d.asOf.HasReached(at):
		return false
	case replaces || statement.MayDropForeignKey:
		return s.parentEvents > d.parentEvents
	}
	return d.observed && !statement.Harmless && statement.Change != nil && statement.Change.ChangesLayout()
}

// missAllOf notes that any cascade into a table, or out of it, may have been missed.
func (f *Follower) missAllOf(ctx context.Context, name string) {
	f.misses.add(errOlderSchema, name)

	if t := f.schema.graph.tables[name]; t != nil {
		for _, e := range t.allEffects() {
			f.miss(ctx, e, errOlderSchema)
		}
	}
}

// ObserveListing must be called with each new list of the captured tables, because the binlog does
// not show which tables a GRANT has made visible.
func (f *Follower) ObserveListing(ctx context.Context, tables []string) error {
	all := f.schema.definitions
	isNew := func(table string) bool { return all[table] == nil || all[table].missing }
	if !f.schema.active || !f.schema.graph.incomplete && !slices.ContainsFunc(tables, isNew) {
		return nil
	}

	listed := slicesx.Set(tables)
	maps.DeleteFunc(all, func(name string, d *definition) bool { return d.hidden || d.missing && listed[name] })

	f.connection.close() // a session keeps the global privileges that it began with
	return f.reload(ctx, slicesx.SortedSet(tables, f.Coverage.CapturedTables()), false)
}

// reload reads the definitions that are not cached, and replaces the graph if it has changed.
func (f *Follower) reload(ctx context.Context, captured []string, altered bool) error {
	captured = slicesx.Filter(captured, f.Selector.Captures)

	err := f.connection.use(ctx, func(c *server.Session) error {
		if err := f.schema.definitions.load(ctx, c, captured); err != nil {
			return err
		}
		return f.schema.stampNewDefinitions(ctx, c)
	})
	if err != nil {
		return err
	}

	g := newGraph(f.schema.definitions, captured, f.Selector, f.Server.Server.User)
	if altered || !maps.EqualFunc(g.tables, f.schema.graph.tables, isSameTable) {
		f.forget(ctx)
		f.schema.graph = g
	}

	f.schema.graph.incomplete = g.incomplete
	f.schema.dropUnusedDefinitions(captured)
	f.Status.setGraph(g, serverProblem(g, f.Server.Server))
	return nil
}

func (s *schema) stampNewDefinitions(ctx context.Context, c *server.Session) error {
	var end *binlog.Position

	for _, d := range s.definitions {
		if d.asOf != nil {
			continue
		}

		if end == nil {
			at, err := capture.EndOfBinlog(ctx, c)
			if err != nil {
				return err
			}
			end = &at
		}
		d.asOf = end
		d.parentEvents = s.parentEvents
	}

	return nil
}

func (s *schema) dropUnusedDefinitions(captured []string) {
	isCaptured := slicesx.Set(captured)
	maps.DeleteFunc(s.definitions, func(name string, _ *definition) bool { return !isCaptured[name] && s.graph.tables[name] == nil })
}

// isSameTable compares a table of two graphs. One that the user cannot see is read again and again.
func isSameTable(a, b *table) bool {
	return a.definition == b.definition || a.definition.table == nil && b.definition.table == nil
}
