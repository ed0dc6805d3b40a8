package consumers

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// For the notifier, "true" means that every committed transition arrives in order and under one id,
// or that a gap is reported afterwards. Without an event that loses changes, no gap is an excuse.

// journal holds what the database has committed, and what the notifier has got of that.
type journal struct {
	logsOldNames bool

	mu          sync.Mutex
	names       map[rowKey]string
	transitions map[rowKey][]*transition // the oldest first
	byID        map[string]*transition
	lastGap     map[string]time.Time // by table
	since       time.Time            // of the notifier's first start
}

// transition is a change of a row's name. The empty name stands for no row.
type transition struct {
	row       rowKey
	from, to  string
	committed time.Time
	isLogged  bool

	arrivedAs []string // the table's names; each has ids of its own
	isLate    bool     // it has first arrived after a later one
}

// note records a transaction, and gives its steps their old names.
func (j *journal) note(table string, tx sourcetest.Tx, isLogged bool) {
	j.mu.Lock()
	defer j.mu.Unlock()

	if j.names == nil {
		j.names = map[rowKey]string{}
		j.transitions = map[rowKey][]*transition{}
		j.byID = map[string]*transition{}
		j.lastGap = map[string]time.Time{}
	}

	for i, s := range tx {
		if s.Kind == sourcetest.Truncate {
			j.noteTruncate(table)
			continue
		}

		row := rowKey{table, s.Row.Key[0]}
		if j.logsOldNames && s.Kind != sourcetest.Insert {
			tx[i].OldText = j.names[row]
		}
		j.add(row, s.Row.Text, isLogged)
	}
}

// noteTruncate records deletes that only a gap can tell of.
func (j *journal) noteTruncate(table string) {
	for row := range j.names {
		if row.table == table {
			j.add(row, "", false)
		}
	}
}

func (j *journal) add(row rowKey, name string, isLogged bool) {
	if name != j.names[row] {
		added := &transition{row: row, from: j.names[row], to: name, committed: time.Now(), isLogged: isLogged}
		j.transitions[row] = append(j.transitions[row], added)
		j.names[row] = name
	}
}

func (j *journal) noteStart() {
	j.mu.Lock()
	defer j.mu.Unlock()

	if j.since.IsZero() {
		j.since = time.Now()
	}
}

func (j *journal) noteGap(table string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.lastGap[table] = time.Now()
}

// noteArrival returns an error for a change that was not committed, or has another's id.
func (j *journal) noteArrival(id, tableName string, got *transition) error {
	j.mu.Lock()
	defer j.mu.Unlock()

	isEqual := func(t *transition) bool { return t.row == got.row && t.from == got.from && t.to == got.to }
	if known := j.byID[id]; known != nil {
		if !isEqual(known) {
			return fmt.Errorf("got %s under the id of %s", got, known)
		}
		return nil
	}

	all := j.transitions[got.row]
	at := slices.IndexFunc(all, func(t *transition) bool { return isEqual(t) && t.isLogged && !slices.Contains(t.arrivedAs, tableName) })
	if at < 0 {
		return fmt.Errorf("got %s under a new id, want no more of it than were committed", got)
	}

	t := all[at]
	if len(t.arrivedAs) == 0 {
		t.isLate = slices.ContainsFunc(all[at+1:], func(later *transition) bool { return len(later.arrivedAs) > 0 })
	}
	t.arrivedAs = append(t.arrivedAs, tableName)
	j.byID[id] = t
	return nil
}

func (t *transition) String() string {
	return fmt.Sprintf("the change of row %d of %s from %q to %q", t.row.id, t.row.table, t.from, t.to)
}

// findMissedChange returns an error for a transition of a table that has neither arrived in order,
// nor has an excuse.
func (w *world) findMissedChange(table string) error {
	j := &w.catalog.journal
	j.mu.Lock()
	defer j.mu.Unlock()

	for row, all := range j.transitions {
		for _, t := range all {
			if row.table != table || t.committed.Before(j.since) || len(t.arrivedAs) > 0 && !t.isLate {
				continue
			}

			if j.lastGap[table].Before(t.committed) || t.isLogged && !w.mayHaveLostChanges() {
				return fmt.Errorf("%s, committed at %s, has arrived late (%t) or not at all; the last gap was at %s",
					t, t.committed.Format(time.TimeOnly), t.isLate, j.lastGap[table].Format(time.TimeOnly))
			}
		}
	}
	return nil
}

// mayHaveLostChanges reports whether any event can have kept a logged change from the notifier.
func (w *world) mayHaveLostChanges() bool {
	lossless := []eventKind{
		write, flip, lateCommit, truncate, create, detach, migrate, touch, touchAll,
		poison, copyConfig, resend, rebuild, pause, crash, killLeader,
	}

	for kind := range w.struck {
		if !slices.Contains(lossless, kind) {
			return true
		}
	}
	return false
}

// judgeNotifierCost objects to a rebuild that no operator has asked for.
func (w *world) judgeNotifierCost(r *reader) {
	rows := slicesx.Filter(w.Kafka.Records(), func(m kafkasync.Message) bool {
		return m.For == r.name && m.Op == kafkasync.Refreshed && m.Sweep == 0 // a sweep may be a redrive
	})
	if len(rows) > 0 && w.operator.rebuilds == 0 {
		w.fail(cheap, "got %d messages that rebuild %s, want none", len(rows), r.name)
	}
}
