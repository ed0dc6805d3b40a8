package dependency

import (
	"slices"
	"time"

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
// inserts. Whatever cannot be looked up is left to the reconciliation that the gap has requested.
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
		inputs := make([]source.Value, len(layout.joinColumns))
		for part := range slices.Chunk(rows, maxRows) {
			encoded := map[string]struct{}{}
			for _, row := range part {
				for i, column := range layout.joinColumns {
					inputs[i] = row.New[column]
				}
				encoded[string(encodeRow(nil, inputs))] = struct{}{}
			}
			t.addMissedRows(e, encoded)
		}
		last := t.LastQueuedJobID()
		done = func() bool { return t.JobsDoneUpTo(last) }
	}
	return done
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
	j.rows, j.commits = rows, []source.Commit{{At: now}}
	for row := range rows {
		j.bytes += len(row) + rowOverhead
	}
	q.bytes += j.bytes
}
