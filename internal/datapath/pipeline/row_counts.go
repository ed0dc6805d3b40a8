package pipeline

import (
	"context"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// The delete guard must know how many rows a table should have. Counting them would scan the table,
// and come too late after a failed restore, so the pipeline adds up the log's inserts, deletes and
// truncates instead. A count travels with the checkpoint, or a replay would count changes twice.

// RowCountStore keeps the row counts of a pipeline's tables in Raft.
type RowCountStore interface {
	RowCount(table string) source.RowCount
	SaveRowCounts(ctx context.Context, counts map[string]source.RowCount) error
	// CommitWithRowCounts is Checkpoint.Commit, with the counts that some tables have at p.
	CommitWithRowCounts(ctx context.Context, p source.Position, rows map[string]int64) error
}

// difference is what a stretch of the log does to the size of a table.
type difference struct {
	truncated bool
	rows      int64 // inserts less deletes, since the truncate if there was one
}

func (d difference) applyTo(rows int64) int64 {
	if d.truncated {
		return d.rows
	}
	return rows + d.rows
}

// differences holds a difference for each table that has one.
type differences map[string]difference

func (all differences) add(table string, next difference) {
	if next != (difference{}) {
		before := all[table]
		all[table] = difference{truncated: before.truncated || next.truncated, rows: next.applyTo(before.rows)}
	}
}

// moveTo appends the differences to those of the preceding stretch.
func (all differences) moveTo(earlier differences) {
	for table, d := range all {
		earlier.add(table, d)
		delete(all, table)
	}
}

// rowCounter follows the size of each table during one run. A difference takes the same steps as
// its position: acknowledged, held for lookups, released, and committed.
type rowCounter struct {
	store  RowCountStore
	open   differences // after the last position; only the publisher uses it
	saving wait.Mutex  // keeps an older count from reaching Raft after a newer one

	mu          sync.Mutex
	acked, held differences
	unsaved     map[string]int64 // counts at the released position that Raft lacks
	due         map[string]bool  // those of them that the next commit takes along
}

func newRowCounter(store RowCountStore) *rowCounter {
	return &rowCounter{
		store:   store,
		open:    differences{},
		acked:   differences{},
		held:    differences{},
		unsaved: map[string]int64{},
		due:     map[string]bool{},
	}
}

// record counts a batch that Kafka has acknowledged.
func (r *rowCounter) record(ctx context.Context, b *source.Batch) error {
	for rest := b.Changes; len(rest) > 0; {
		d, n := leadingDifference(rest)
		r.open.add(rest[0].Table.Name, d)
		rest = rest[n:]
	}

	if b.Pos != "" && len(r.open) > 0 {
		r.mu.Lock()
		r.open.moveTo(r.acked)
		r.mu.Unlock()
	}

	var unlogged []string
	for i := range b.Altered {
		if a := &b.Altered[i]; a.Cascaded || a.ClearedPartitions {
			unlogged = append(unlogged, a.Table)
		}
	}
	return r.doubt(ctx, unlogged)
}

// leadingDifference adds up the changes of the first change's table, as far as they are
// consecutive, and returns how many they are.
func leadingDifference(changes []source.Change) (d difference, n int) {
	for table := changes[0].Table; n < len(changes) && changes[n].Table == table; n++ {
		if c := &changes[n]; c.Op == kafkasync.Truncated {
			d = difference{truncated: true}
		} else {
			d.rows += c.AddedRows()
		}
	}
	return d, n
}

// hold sets the acknowledged differences aside, as their position waits for its lookups.
func (r *rowCounter) hold() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.acked.moveTo(r.held)
}

// release applies the held differences. A count is due once it is off by a tenth, so that the
// entries in Raft stay small, and a crash loses less than that.
func (r *rowCounter) release() {
	r.mu.Lock()
	defer r.mu.Unlock()

	for table, d := range r.held {
		stored := r.store.RowCount(table).Rows
		rows := d.applyTo(r.releasedRows(table, stored))
		delete(r.held, table)

		r.unsaved[table] = rows
		if rows != stored && 10*max(rows-stored, stored-rows) >= stored {
			r.due[table] = true
		}
	}
}

func (r *rowCounter) releasedRows(table string, stored int64) int64 {
	if rows, ok := r.unsaved[table]; ok {
		return rows
	}
	return stored
}

// commit stores the released position p with the counts that are due. It must not be called
// concurrently with release.
func (r *rowCounter) commit(ctx context.Context, checkpoint Checkpoint, p source.Position) error {
	r.saving.Lock()
	defer r.saving.Unlock()

	rows := r.dueRows()
	if len(rows) == 0 {
		return checkpoint.Commit(ctx, p)
	}
	if err := r.store.CommitWithRowCounts(ctx, p, rows); err != nil {
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	for table := range rows {
		delete(r.unsaved, table)
		delete(r.due, table)
	}
	return nil
}

func (r *rowCounter) dueRows() (rows map[string]int64) {
	r.mu.Lock()
	defer r.mu.Unlock()

	rows = make(map[string]int64, len(r.due))
	for table := range r.due {
		rows[table] = r.unsaved[table]
	}
	return rows
}

// commitRest stores the counts that were not due at the run's last checkpoint p. A table that grows
// slowly between frequent restarts would otherwise never be counted.
func (r *rowCounter) commitRest(ctx context.Context, checkpoint Checkpoint, p source.Position) error {
	r.mu.Lock()
	for table, rows := range r.unsaved {
		if rows != r.store.RowCount(table).Rows {
			r.due[table] = true
		}
	}
	isSaved := len(r.due) == 0
	r.mu.Unlock()

	if isSaved {
		return nil
	}
	return r.commit(ctx, checkpoint, p)
}

// count returns the count of a table at the acknowledged position.
func (r *rowCounter) count(table string) source.RowCount {
	r.mu.Lock()
	defer r.mu.Unlock()

	count := r.store.RowCount(table)
	count.Rows = r.acked[table].applyTo(r.held[table].applyTo(r.releasedRows(table, count.Rows)))
	count.Rows = max(0, count.Rows)
	return count
}

// restart replaces the counts of some tables at the acknowledged position.
func (r *rowCounter) restart(ctx context.Context, counts map[string]source.RowCount) error {
	r.saving.Lock()
	defer r.saving.Unlock()

	if err := r.store.SaveRowCounts(ctx, counts); err != nil {
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	for table := range counts {
		delete(r.acked, table)
		delete(r.held, table)
		delete(r.unsaved, table)
		delete(r.due, table)
	}
	return nil
}

// doubt records that rows of some tables have come or gone without a logged change.
func (r *rowCounter) doubt(ctx context.Context, tables []string) error {
	if len(tables) == 0 {
		return nil
	}

	r.saving.Lock()
	defer r.saving.Unlock()

	doubted := map[string]source.RowCount{}
	for _, table := range tables {
		if count := r.store.RowCount(table); count.Measured {
			doubted[table] = source.RowCount{Rows: count.Rows}
		}
	}

	if len(doubted) == 0 {
		return nil
	}
	return r.store.SaveRowCounts(ctx, doubted)
}

var _ source.RowCounter = (*runLease)(nil)

// DoubtRowCounts implements source.RowCounter.
func (l *runLease) DoubtRowCounts(ctx context.Context, tables []string) error {
	return l.rows.doubt(ctx, tables)
}

// RowCount returns about how many rows a table has, going by the changes that Kafka has.
func (p *BackfillPublisher) RowCount(table string) source.RowCount { return p.rows.count(table) }

// RestartRowCounts replaces the counts of some tables, and waits for a quorum. It may be called
// beside the other methods.
func (p *BackfillPublisher) RestartRowCounts(ctx context.Context, counts map[string]source.RowCount) error {
	return p.rows.restart(ctx, counts)
}
