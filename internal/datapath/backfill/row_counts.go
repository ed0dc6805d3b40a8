package backfill

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// The log shows how a table's size changes, but not where it began, nor what a dropped partition or
// an unlogged cascade has taken. A row count therefore needs a measurement to start from. A
// complete backfill is one. Where none is in sight, the optimizer's estimate serves, because
// COUNT(*) would scan the table.

// restartRowCounts stores the sizes that complete backfills have found. It precedes the closing of
// their gaps: after a crash in between, a count would otherwise keep rows that a sweep has removed.
func (w *worker) restartRowCounts(ctx context.Context, turns []*turn) error {
	out := w.copier.out
	// A lagging stream has yet to count changes that the backfills have already seen.
	isCurrent := out.ReplicationLag() <= maxStreamLag

	counts := map[string]source.RowCount{}
	for _, t := range turns {
		b := t.complete
		if b == nil {
			continue
		}

		if count := out.RowCount(b.Table); b.Kind.resendsTable() || b.givesFirstCount(count) {
			counts[b.Table] = source.RowCount{Rows: b.rowsAtEnd(count.Rows), Measured: isCurrent}
		}
	}

	if len(counts) == 0 {
		return nil
	}
	return out.RestartRowCounts(ctx, counts)
}

// givesFirstCount reports whether a consumer's rebuild is the only measure of its table, as with
// "backfill: off". It never lowers a count, because the other consumers have had no sweep.
func (b *Backfill) givesFirstCount(count source.RowCount) bool {
	return b.Kind == Rebuild && b.Tenants == nil && !count.Measured && b.Rows > count.Rows
}

// rowsAtEnd returns the size of a complete backfill's table. The backfill has seen any part of the
// changes since its start, which gives a range. Within that range, the running count decides.
func (b *Backfill) rowsAtEnd(running int64) int64 {
	moved := running - b.CountAtStart
	lowest := b.Rows + min(0, moved)
	highest := b.Rows + max(0, moved)
	return min(max(running, lowest), highest)
}

const (
	// estimateInterval bounds the queries for a table whose cascades are missed every second.
	estimateInterval = 10 * time.Minute
	// countedRows is the size up to which a table is counted. Servers estimate small tables badly.
	countedRows = 500
)

// estimator measures the tables whose count is not measured, on a connection of its own.
type estimator struct {
	Config

	out Publisher
}

// run estimates until ctx ends.
func (e *estimator) run(ctx context.Context) {
	for running := true; running; running = wait.For(ctx, estimateInterval) {
		view := e.Repository.View()

		for tables := range slices.Chunk(e.unmeasuredTables(&view, nil), maxPlannedTables) {
			if err := e.estimate(ctx, tables); err != nil {
				e.Logger.DebugContext(ctx, "the sizes of tables could not be estimated", "err", err)
				break
			}
		}
	}
}

// unmeasuredTables returns the tables that need an estimate, and whose present size can be trusted.
// Unless among is nil, it looks only at those tables.
func (e *estimator) unmeasuredTables(view *View, among map[string]bool) (tables []string) {
	excluded := view.WithheldTables()
	for _, g := range view.Gaps {
		awaitsSnapshot := g.Kind == source.GapInitial && e.Mode.ShouldStartBackfillFor(g)
		if g.MayHaveLostRows() || awaitsSnapshot {
			excluded[g.Table] = true
		}
	}

	for _, c := range view.Covered {
		isCandidate := c.Until == "" && (among == nil || among[c.Table])
		if isCandidate && !excluded[c.Table] && !e.out.RowCount(c.Table).Measured && e.needsCount(c.Table) {
			tables = append(tables, c.Table)
		}
	}
	return tables
}

// needsCount reports whether a guarded backfill of a table can start by itself.
func (e *estimator) needsCount(table string) bool {
	isResent := e.Mode != Off || e.Refresh(table) != 0
	return isResent && e.guardsTable(table) && !e.Router.IsUnpublishedTable(table)
}

// estimate restarts the counts of some tables.
func (e *estimator) estimate(ctx context.Context, tables []string) error {
	// An estimate includes the changes that the stream has yet to count.
	if err := e.out.AwaitLogEnd(ctx); err != nil {
		return err
	}
	corrections, err := e.findCorrections(ctx, tables)
	if err != nil {
		return err
	}

	// A restore may have emptied a table just before its estimate, and have no gap yet.
	if err := e.out.AwaitGaps(ctx); err != nil {
		return err
	}

	view := e.Repository.View()
	counts := map[string]source.RowCount{}
	for _, table := range e.unmeasuredTables(&view, slicesx.Set(tables)) {
		if correction, ok := corrections[table]; ok {
			counts[table] = source.RowCount{Rows: max(0, e.out.RowCount(table).Rows+correction), Measured: true}
		}
	}

	if len(counts) == 0 {
		return nil
	}
	return e.out.RestartRowCounts(ctx, counts)
}

// findCorrections returns by how many rows each table exceeds its count. It omits the tables that
// cannot be read just now.
func (e *estimator) findCorrections(ctx context.Context, tables []string) (map[string]int64, error) {
	reader, err := e.Source.Read(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = reader.Close() }() // the connection was only read from
	reader.PlanTables(ctx, tables)

	var batch source.Batch
	corrections := make(map[string]int64, len(tables))

	for _, table := range tables {
		counted := e.out.RowCount(table).Rows
		page, err := reader.Next(ctx, source.Page{Table: table, Limit: countedRows}, &batch)

		switch {
		case err == nil:
			corrections[table] = estimatedRows(&page, counted) - counted
		case refusalIn(err) != nil && !errors.Is(err, source.ErrLocked):
			corrections[table] = 0 // each further attempt would be an error in the server's log
		}

		if !wait.For(ctx, page.Took) { // leaves the server at least half of the time
			return nil, context.Cause(ctx)
		}
	}
	return corrections, nil
}

// estimatedRows returns the size of a table, given its first page and its count.
func estimatedRows(first *source.Progress, counted int64) int64 {
	read := int64(first.Read)

	switch {
	case read < countedRows && !first.More:
		return read
	case first.Total < read: // the server has no estimate, or one from before the rows came
		return max(read, counted)
	}
	return first.Total
}
