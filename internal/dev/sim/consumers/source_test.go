package consumers

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// catalogSource is a node's source. Like that of Postgres, it polls the catalog beside its stream.
type catalogSource struct {
	database.Source

	catalog  *catalog
	selector source.Selector
	pageTime time.Duration // between a page's snapshot and its arrival
}

const catalogPollEvery = 5 * time.Second

func (s catalogSource) Tables() []string { return s.capturedAmong(s.catalog.names.snapshot()) }

func (s catalogSource) capturedAmong(byName map[string]relation) []string {
	return slicesx.Filter(slices.Sorted(maps.Keys(byName)), s.selector.Captures)
}

func (catalogSource) Describe(_ context.Context, tables []string) (map[string]source.Description, error) {
	described := map[string]source.Description{}
	for _, table := range tables {
		definition := source.Definition{Columns: []string{"id", "name"}, PrimaryKey: []string{"id"}}
		if table == linesTable {
			definition = source.Definition{Columns: []string{"order_id", "line", "note"}, PrimaryKey: []string{"order_id", "line"}}
		}
		described[table] = source.Description{Definition: definition, Forms: map[string]source.TextFormat{definition.Columns[0]: source.FormBigInt}}
	}
	return described, nil
}

func (s catalogSource) NamesInUse(_ context.Context, names []string) ([]string, error) {
	byName := s.catalog.names.snapshot()
	return slicesx.Filter(names, func(name string) bool { return byName[name].id != "" || s.catalog.names.isView(name) }), nil
}

func (s catalogSource) ViewsOf(_ context.Context, tables map[string]string) ([]string, error) {
	names := &s.catalog.names
	isViewOfTable := func(name string) bool { return names.isView(name) && names.nameOf(name) == tables[name] }
	return slicesx.Filter(slices.Collect(maps.Keys(tables)), isViewOfTable), nil
}

func (s catalogSource) PrepareFirstStart(ctx context.Context, state source.PipelineState) (source.Position, error) {
	return s.Source.PrepareFirstStart(ctx, firstList{state, s})
}

func (s catalogSource) RecoverFromLogLoss(ctx context.Context, from, to source.Position, state source.PipelineState) (source.Position, error) {
	if err := s.loseRenames(ctx, state); err != nil {
		return "", err
	}
	return s.Source.RecoverFromLogLoss(ctx, from, to, state)
}

// loseRenames takes the tables that were renamed since the last poll for vanished, as Postgres does
// with a new slot.
func (s catalogSource) loseRenames(ctx context.Context, state source.PipelineState) error {
	names := namesByID(s.catalog.names.snapshot())

	covered := slicesx.Map(state.CapturedTables(), func(c source.Coverage) source.Coverage {
		if now := names[c.ID]; c.IsDropped() || now == "" || now == c.Table {
			return c
		}
		return s.dropped(c, source.DropUnproven)
	})
	return state.SaveCapturedTables(ctx, covered, nil)
}

func (s catalogSource) dropped(c source.Coverage, state source.DropState) source.Coverage {
	c = c.WithTableDropped(time.Now(), s.catalog.db.EndPosition())
	return c.WithDrop(source.Drop{At: time.Now(), State: state, PrimaryKey: []string{"id"}})
}

// firstList replaces the list of the sim.Database, whose tables never change.
type firstList struct {
	source.PipelineState

	of catalogSource
}

func (f firstList) SaveCapturedTables(ctx context.Context, _ []source.Coverage, gaps []source.Gap) error {
	if len(f.CapturedTables()) > 0 {
		return f.of.loseRenames(ctx, f.PipelineState)
	}

	byName := f.of.catalog.names.snapshot()
	covered := slicesx.Map(f.of.capturedAmong(byName), func(name string) source.Coverage { return source.Coverage{Table: name, ID: byName[name].id} })
	return f.PipelineState.SaveCapturedTables(ctx, covered, gaps)
}

func (s catalogSource) Open(ctx context.Context, from source.Position, state source.PipelineState) (source.Stream, error) {
	stream, err := s.Source.Open(ctx, from, state)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(ctx)
	polled := &polledStream{Stream: stream, selector: s.selector, cancel: cancel}
	polled.polling.Go(func() {
		for running := true; running; running = wait.For(ctx, catalogPollEvery) {
			s.pollCatalog(ctx, state)
		}
	})
	return polled, nil
}

// pollCatalog stores what DDL has done. After a failure, the next poll finds the same.
func (s catalogSource) pollCatalog(ctx context.Context, state source.PipelineState) {
	stored := state.CapturedTables()
	byName := s.catalog.names.snapshot()
	altered := s.catalog.unstoredGaps()

	names := namesByID(byName)
	covered := slicesx.Filter(stored, func(c source.Coverage) bool { return s.selector.Captures(c.Table) })
	covered = slicesx.Map(covered, func(c source.Coverage) source.Coverage { return s.follow(c, names[c.ID]) })

	var gaps []source.Gap
	for _, g := range altered {
		if g.Table = s.catalog.names.nameOf(g.Table); s.selector.Captures(g.Table) {
			gaps = append(gaps, g)
		}
	}

	end := s.catalog.db.EndPosition()
	for _, name := range s.capturedAmong(byName) {
		if !slices.ContainsFunc(covered, func(c source.Coverage) bool { return c.Table == name && !c.IsDropped() }) {
			covered = slices.DeleteFunc(covered, func(c source.Coverage) bool { return c.Table == name })
			covered = append(covered, source.Coverage{Table: name, ID: byName[name].id, Since: end})
			gaps = append(gaps, source.Gap{Table: name, To: end, Kind: sourcetest.AddTable().Gap, Cause: "the table is new"})
		}
	}

	isNews := len(gaps) > 0 || !slices.Equal(covered, stored)
	if !isNews || state.SaveCapturedTables(ctx, covered, gaps) == nil {
		s.catalog.markStored(altered)
	}
}

// follow returns an entry after a poll. now is the name of its relation, or "".
func (s catalogSource) follow(c source.Coverage, now string) source.Coverage {
	switch {
	case c.IsDropped() || now == c.Table:
		return c
	case now == "":
		return s.dropped(c, source.DropDue)
	default:
		return source.Coverage{Table: c.Table, RenamedTo: now}.WithTableDropped(time.Now(), s.catalog.db.EndPosition())
	}
}

type polledStream struct {
	source.Stream

	selector source.Selector
	cancel   context.CancelFunc
	polling  sync.WaitGroup
}

func (s *polledStream) Next(ctx context.Context, b *source.Batch) error {
	err := s.Stream.Next(ctx, b)
	b.Changes = slices.DeleteFunc(b.Changes, func(c source.Change) bool { return !s.selector.Captures(c.Table.Name) })
	return err
}

func (s *polledStream) Close() error {
	s.cancel()
	s.polling.Wait()
	return s.Stream.Close()
}

func (s catalogSource) Read(ctx context.Context) (source.Reader, error) {
	reader, err := s.Source.Read(ctx)
	return catalogReader{reader, s}, err
}

type catalogReader struct {
	source.Reader

	of catalogSource
}

// AwaitOpenTransactions waits for the commits that are not visible yet.
func (r catalogReader) AwaitOpenTransactions(ctx context.Context) error {
	if !wait.Poll(ctx, time.Second, func() bool { return !slices.ContainsFunc(tableNames, r.of.catalog.isLocked) }) {
		return context.Cause(ctx)
	}
	return nil
}

var digits = regexp.MustCompile(`\d+`)

func (r catalogReader) Next(ctx context.Context, page source.Page, b *source.Batch) (source.Progress, error) {
	name := page.Table
	if page.Table = r.of.catalog.names.snapshot()[name].storage; page.Table == "" {
		return source.Progress{}, errNoTable
	}

	// The only conditions are those of the touch, whose numbers are IDs.
	ids := digits.FindAllString(page.Where, -1)
	page.Where = ""

	progress, err := r.Reader.Next(ctx, page, b)
	label(b, name)
	if ids != nil {
		b.Changes = slices.DeleteFunc(b.Changes, func(c source.Change) bool { return !slices.Contains(ids, string(c.New[0].Bytes)) })
	}

	if r.of.pageTime > 0 && !wait.For(ctx, r.of.pageTime) {
		return progress, context.Cause(ctx)
	}
	return progress, err
}

func (r catalogReader) BuildRowWithZeroKey(ctx context.Context, name string, b *source.Batch) error {
	storage := r.of.catalog.names.snapshot()[name].storage
	if storage == "" {
		return errNoTable
	}

	defer label(b, name)
	return r.Reader.BuildRowWithZeroKey(ctx, storage, b)
}

// label gives the rows of a storage the name of its relation.
func label(b *source.Batch, name string) {
	if len(b.Changes) == 0 || b.Changes[0].Table.Name == name {
		return
	}

	table := *b.Changes[0].Table
	table.Name = name
	for i := range b.Changes {
		b.Changes[i].Table = &table
	}
}
