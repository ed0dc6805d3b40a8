package consumers

import (
	"context"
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
	pageTime time.Duration // between a page's snapshot and its arrival
}

const catalogPollEvery = 5 * time.Second

func (s catalogSource) Tables() []string { return s.catalog.captured() }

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
	return slicesx.Filter(names, s.catalog.exists), nil
}

func (s catalogSource) PrepareFirstStart(ctx context.Context, state source.PipelineState) (source.Position, error) {
	return s.Source.PrepareFirstStart(ctx, existingTables{state, s.catalog})
}

// existingTables hides the tables of the sim.Database that the catalog lacks.
type existingTables struct {
	source.PipelineState

	catalog *catalog
}

func (e existingTables) SaveCapturedTables(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	covered = slicesx.Filter(covered, func(c source.Coverage) bool { return e.catalog.exists(c.Table) })

	// As on Postgres, a new slot forgets no table that is gone.
	gone := slicesx.WithoutFunc(e.CapturedTables(), func(c source.Coverage) bool { return e.catalog.exists(c.Table) })
	return e.PipelineState.SaveCapturedTables(ctx, append(covered, gone...), gaps)
}

func (s catalogSource) Open(ctx context.Context, from source.Position, state source.PipelineState) (source.Stream, error) {
	stream, err := s.Source.Open(ctx, from, state)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(ctx)
	polled := &polledStream{Stream: stream, cancel: cancel}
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
	end := s.catalog.db.EndPosition()
	gaps := s.catalog.unstoredGaps()

	covered := slicesx.Map(stored, func(c source.Coverage) source.Coverage {
		if c.IsDropped() || s.catalog.exists(c.Table) {
			return c
		}
		return c.WithTableDropped(time.Now(), end).WithDrop(source.Drop{At: time.Now(), State: source.DropDue, PrimaryKey: []string{"id"}})
	})
	for _, table := range slicesx.Without(s.catalog.captured(), source.TablesOf(stored)...) {
		covered = append(covered, source.Coverage{Table: table, ID: table, Since: end})
		gaps = append(gaps, source.Gap{Table: table, To: end, Kind: sourcetest.AddTable().Gap, Cause: "the table is new"})
	}

	isNews := len(gaps) > 0 || !slices.Equal(covered, stored)
	if isNews && state.SaveCapturedTables(ctx, covered, gaps) == nil {
		s.catalog.markStored(gaps)
	}
}

type polledStream struct {
	source.Stream

	cancel  context.CancelFunc
	polling sync.WaitGroup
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
	if !r.of.catalog.exists(page.Table) {
		return source.Progress{}, errNoTable
	}

	// The only conditions are those of the touch, whose numbers are IDs.
	ids := digits.FindAllString(page.Where, -1)
	page.Where = ""

	progress, err := r.Reader.Next(ctx, page, b)
	if ids != nil {
		b.Changes = slices.DeleteFunc(b.Changes, func(c source.Change) bool { return !slices.Contains(ids, string(c.New[0].Bytes)) })
	}

	if r.of.pageTime > 0 && !wait.For(ctx, r.of.pageTime) {
		return progress, context.Cause(ctx)
	}
	return progress, err
}
