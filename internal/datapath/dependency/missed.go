package dependency

import (
	"context"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// JoinColumns implements backfill.Dependents.
func (t *Tracker) JoinColumns(table string) []string {
	if tracked := t.tracked.Load().tableNamed(table); tracked != nil {
		return tracked.joinColumns()
	}
	return nil
}

// QueueLookups implements backfill.Dependents. The rows were written during a gap, and count as
// inserts. Whatever cannot be looked up is left to the pass that the gap has requested.
//
// It runs beside the change stream, so it uses neither the remembered rows nor the stream's jobs.
func (t *Tracker) QueueLookups(rows []source.Change) (done func() bool) {
	if len(rows) == 0 {
		return nil
	}
	tracked := t.tracked.Load().tableNamed(rows[0].Table.Name)
	if tracked == nil {
		return nil
	}

	for _, e := range tracked.edges {
		layout := newColumnLayout(rows[0].Table, e)
		if e.lookup == nil || e.workerBuilder == nil || layout.lossy || slices.Contains(layout.joinColumns, -1) {
			continue
		}

		for part := range slices.Chunk(rows, maxRows) {
			t.addMissedRows(e, encodeColumns(part, layout.joinColumns))
		}

		last := t.LastQueuedJobID()
		done = func() bool { return t.JobsDoneUpTo(last) }
	}
	return done
}

// encodeColumns returns the distinct new values that rows have in some columns: see encodeRow.
func encodeColumns(rows []source.Change, columns []int) map[string]struct{} {
	encoded := map[string]struct{}{}
	for _, row := range rows {
		values := slicesx.Map(columns, func(column int) source.Value { return row.New[column] })
		encoded[string(encodeRow(nil, values))] = struct{}{}
	}
	return encoded
}

// addMissedRows queues a lookup of rows that a query has returned, so no commit must be awaited. It
// leaves half of the queue to the change stream.
func (q *queue) addMissedRows(e *tableDependency, rows map[string]struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()

	now := time.Now()
	if q.bytes >= maxBytes/2 || now.Before(e.lookupJobs.suspendedUntil) {
		return
	}

	group := &jobGroup{gen: e.gen, edge: e, readyAt: now.Add(e.scans.Pause(0))}
	j := q.startNewJob(group, source.Commit{At: now})
	j.rows = rows
	j.commits = []source.Commit{{At: now}}

	for row := range rows {
		j.bytes += len(row) + rowOverhead
	}
	q.bytes += j.bytes
}

// HandleMissedChanges implements pipeline.Dependents. For each generation that joins a table with
// missed changes, it requests a full comparison of the generation with its query.
//
// It returns the missed changes that also need a backfill. A table needs one if a rule in the
// config file matches it, or if its rows are the documents of a generation. After a routine gap,
// only a queue needs those rows.
func (t *Tracker) HandleMissedChanges(
	ctx context.Context, capturedBefore []source.Coverage, gaps []source.Gap,
) (needBackfill []source.Gap, err error) {
	generations := t.cfg.Records.Generations()
	if tracked := t.tracked.Load(); tracked != nil && len(gaps) > 0 {
		tracked.memory.missed.Store(true)
	}

	captured := slicesx.Set(source.TablesOf(capturedBefore))

	// The rows that existed before a table was first captured are also reported as missed changes.
	// A generation that has not begun loading will read those rows anyway.
	concerns := func(gen *Generation, g source.Gap) bool {
		return gen.Started || g.Kind != source.GapInitial && captured[g.Table]
	}

	for i := range generations {
		gen := &generations[i]
		own := slicesx.Filter(gaps, func(g source.Gap) bool { return concerns(gen, g) })
		if err := t.reconcileAfterGaps(ctx, gen, own); err != nil {
			return nil, err
		}
	}

	for _, g := range gaps {
		needsRows := func(gen Generation) bool {
			return concerns(&gen, g) && gen.nameOf(g.Table) == gen.Table && (gen.Queue || !g.Routine())
		}
		if t.matchesConfiguredTableRule(g.Table) || slices.ContainsFunc(generations, needsRows) {
			needBackfill = append(needBackfill, g)
		}
	}
	return needBackfill, nil
}

// Forwards reports whether the generation forwards the table's messages to a queue.
func (gen *Generation) Forwards(table string) bool {
	return gen.Queue && gen.nameOf(table) == gen.Table
}

// reconcileAfterGaps requests one pass for those gaps that are in a generation's joined tables. The
// gap of a migration or a cascade needs none, because HandleDDL starts one if it concerns the query.
func (t *Tracker) reconcileAfterGaps(ctx context.Context, gen *Generation, gaps []source.Gap) error {
	joined := slicesx.Map(tableDependenciesOf(t.cfg.Router, gen), func(e *tableDependency) string { return e.table })
	gaps = slicesx.Filter(gaps, func(g source.Gap) bool {
		return slices.Contains(joined, gen.nameOf(g.Table)) && g.StartsPass()
	})
	if len(gaps) == 0 {
		return nil
	}

	scope := gen.scopeOf(gaps[0].Table)
	for _, g := range gaps[1:] {
		scope = scope.Union(gen.scopeOf(g.Table))
	}

	why := "changes to " + gaps[0].Table + " may have been missed"
	return t.cfg.Records.RequestPass(ctx, gen, why, source.CauseUnknown, source.Commit{}, scope)
}

// reconcileAfterSkip requests a reconciliation of each generation that depends on joined tables,
// after the pipeline has skipped part of the WAL or binlog. HandleMissedChanges is not called then,
// because the Raft state machine records the skipped changes directly.
func (t *Tracker) reconcileAfterSkip(ctx context.Context, generations []Generation) error {
	const why = "changes in the WAL or binlog were lost"
	for _, gen := range generations {
		if len(tableDependenciesOf(t.cfg.Router, &gen)) == 0 {
			continue
		}
		if err := t.cfg.Records.RequestPass(ctx, &gen, why, source.CauseUnknown, source.Commit{}, source.TenantScope{}); err != nil {
			return err
		}
	}
	return nil
}
