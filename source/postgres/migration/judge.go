package migration

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// The catalog shows DDL as soon as it commits, but the stream may not yet have decoded the writes
// and truncates before it, which decide whether rows were lost. So a changed table is judged only
// once the stream has passed the LSN at which the catalog was read. Gaps are stored before the new
// definition, so that a crash in between repeats the comparison.

// Judge stores what the stream has written. If the stream has reached the last reading, it also
// stores that reading's gaps, notices and definitions. reached must be read before the call.
func (w *Watch) Judge(ctx context.Context, conn *pgx.Conn, reached pglogrepl.LSN) error {
	if err := w.saveFilledPartitions(ctx); err != nil {
		return err
	}

	r := w.pending
	if r == nil || reached < r.end {
		return nil
	}

	judged := map[uint32]*definition.Table{}
	verdicts := map[string]definition.Verdict{}
	deadline := time.Now().Add(workBudget)

	for _, oid := range slices.Sorted(maps.Keys(r.tables)) {
		if time.Now().After(deadline) {
			break
		}

		after, verdict, err := w.judgeTable(ctx, conn, r, oid, deadline)
		if errors.Is(err, errBusy) {
			continue
		}
		if err != nil {
			return err
		}

		judged[oid] = after
		verdicts[w.tables[oid].Name] = verdict
	}

	if err := w.saveVerdicts(ctx, conn, verdicts); err != nil {
		return err
	}
	w.accept(r, judged)

	if err := w.definitions.Save(ctx); err != nil {
		return err
	}
	return w.finish(ctx, r)
}

// judgeTable returns a table's next definition, and what its consumers need.
func (w *Watch) judgeTable(
	ctx context.Context, conn *pgx.Conn, r *reading, oid uint32, deadline time.Time,
) (after *definition.Table, v definition.Verdict, _ error) {
	o := r.tables[oid]
	before := w.definitions.Get(idOf(oid))
	after = o.succeed(before, r.catalog.Snapshot)

	p := prover{
		conn:           conn,
		writes:         w.writes,
		table:          oid,
		observed:       o,
		before:         before,
		horizon:        w.writes.oldestXID(),
		sendsTruncates: w.selector.SendsTruncates(w.tables[oid].Name),
		deadline:       deadline,
	}
	if err := p.examineFiles(ctx, after); err != nil {
		return nil, v, err
	}

	rule := definition.RuleOf(w.selector, w.tables[oid].Name, after, o.primaryKey)
	v = definition.Compare(o.withCurrentLabels(before), after, rule, convert)
	if v.Gap == "" || v.RemovesRows {
		return after, v, nil
	}

	// If an empty table ever had rows, their deletion is in the WAL.
	empty, err := catalog.IsEmpty(ctx, conn, oid)
	if empty {
		v.Gap = ""
	}
	return after, v, err
}

// saveVerdicts stores the backfills, gaps and notices of tables, which are given by name.
func (w *Watch) saveVerdicts(ctx context.Context, conn *pgx.Conn, verdicts map[string]definition.Verdict) error {
	end, err := server.EndOfWAL(ctx, conn)
	if err != nil {
		return err
	}
	if err := w.doubtRowCounts(ctx, verdicts); err != nil {
		return err
	}

	var gaps []source.Gap
	var notices []source.Notice
	for _, table := range slices.Sorted(maps.Keys(verdicts)) {
		v, err := w.queuePartitions(ctx, table, verdicts[table])
		if err != nil {
			return err
		}

		if v.Gap != "" {
			gap := source.Gap{Table: table, To: w.start.WithLSN(end).Encode(), Kind: v.Kind, Cause: v.Gap}
			w.logGap(ctx, gap)
			gaps = append(gaps, gap)
		}
		if v.Notice != "" {
			w.log.InfoContext(ctx, "a table has lost rows that its consumers may still hold", "table", table, "why", v.Notice)
			notices = append(notices, source.Notice{Table: table, Cause: v.Notice, Since: time.Now()})
		}
	}

	if len(gaps) > 0 {
		if err := w.state.SaveCapturedTables(ctx, w.state.CapturedTables(), gaps); err != nil {
			return err
		}
	}
	if len(notices) > 0 {
		return w.state.AddNotices(ctx, notices)
	}
	return nil
}

// doubtRowCounts tells the pipeline of the tables whose rows have come or gone with their files.
// A rule's notices may have left no other trace of that.
func (w *Watch) doubtRowCounts(ctx context.Context, verdicts map[string]definition.Verdict) error {
	counter, counts := w.queue.(source.RowCounter)
	if !counts {
		return nil
	}

	var tables []string
	for table, v := range verdicts {
		if v.RemovesRows || !v.Partitions.IsZero() {
			tables = append(tables, table)
		}
	}
	return counter.DoubtRowCounts(ctx, tables)
}

// queuePartitions stores the backfill of a verdict's partitions. If the pipeline starts no
// backfills, it returns the verdict with a gap for the rows that have arrived.
func (w *Watch) queuePartitions(ctx context.Context, table string, v definition.Verdict) (_ definition.Verdict, err error) {
	if v.Partitions.IsZero() {
		return v, nil
	}

	queued := false
	if w.queue != nil {
		queued, err = w.queue.QueuePartitions(ctx, table, v.Partitions)
	}

	if !queued && len(v.Partitions.Arrived) > 0 {
		v.Gap = source.CauseMigration + definition.CauseArrived
		v.Kind = source.GapColumns
	}
	return v, err
}

func (w *Watch) logGap(ctx context.Context, gap source.Gap) {
	level := slog.LevelWarn
	if gap.Routine() {
		level = slog.LevelInfo
	}
	w.log.Log(ctx, level, "a migration may have changed a table's rows without logging them; recording a gap", "table", gap.Table, "why", gap.Cause)
}

// accept replaces the definitions of tables whose verdicts are stored. The next reading has the
// other tables again.
func (w *Watch) accept(r *reading, judged map[uint32]*definition.Table) {
	for oid, after := range judged {
		remaining := slicesx.Set(relationsOf(after.Files))
		former := relationsOf(w.definitions.Get(idOf(oid)).Files)
		w.writes.forget(slices.DeleteFunc(former, func(relation uint32) bool { return remaining[relation] }))
		w.definitions.Put(idOf(oid), after)

		if !hasUnexaminedFile(after) {
			w.compared[oid] = r.versions[oid]
			delete(r.tables, oid)
		}
	}

	r.partial = r.partial || len(r.tables) > 0
	clear(r.tables)
}

// saveFilledPartitions stores which partitions the stream has had rows of, and lets the stream's
// position pass those rows.
func (w *Watch) saveFilledPartitions(ctx context.Context) error {
	changed := map[uint32]*definition.Table{}

	for partition, write := range w.writes.beginSave() {
		t := changed[write.table]
		if t == nil {
			stored := w.definitions.Get(idOf(write.table))
			if stored == nil || !isPartitioned(write.table, stored) {
				w.writes.forget([]uint32{partition})
				continue
			}
			t = stored.Clone()
			changed[write.table] = t
		}

		if f := slicesx.Find(t.Files, func(f definition.File) bool { return f.Relation == partition }); f != nil {
			f.Filled = true
			continue
		}

		t.Files = append(t.Files, definition.File{Relation: partition, Filled: true, Writer: write.xid})
		sortFiles(t.Files)
		w.readAgain(write.table)
	}

	for oid, t := range changed {
		w.definitions.Put(idOf(oid), t)
	}
	if err := w.definitions.Save(ctx); err != nil {
		return err
	}

	w.writes.endSave()
	return nil
}

// readAgain makes the next reading include a table, although its catalog rows may not change.
func (w *Watch) readAgain(oid uint32) {
	delete(w.compared, oid)
	w.scanned = Catalog{}

	if r := w.pending; r != nil && r.tables[oid] == nil {
		r.partial = true
	}
}

func isPartitioned(oid uint32, t *definition.Table) bool {
	return !slices.ContainsFunc(t.Files, func(f definition.File) bool { return f.Relation == oid })
}

// hasUnexaminedFile reports whether the table has a partition that only the WAL has shown.
func hasUnexaminedFile(t *definition.Table) bool {
	return slices.ContainsFunc(t.Files, func(f definition.File) bool { return f.Node == 0 })
}

func relationsOf(files []definition.File) []uint32 {
	return slicesx.Map(files, func(f definition.File) uint32 { return f.Relation })
}

func sortFiles(files []definition.File) {
	slices.SortFunc(files, func(a, b definition.File) int { return cmp.Compare(a.Relation, b.Relation) })
}
