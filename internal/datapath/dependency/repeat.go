package dependency

import (
	"cmp"
	"encoding/binary"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/source"
)

// A change is a repeat if its row has changed within the last one to two repeatWindows.
const repeatWindow = time.Minute

// These end a key of queue.seen.
const changedRow, skippedRow, largeRow byte = 0, 1, 2

// isRepeat reports whether another transaction has changed the row in q.packed lately, and records
// this change. l holds the first changes. Only the first maxRows rows of a transaction count, so
// that two bulk changes in a row do not overflow the deferred rows.
func (q *queue) isRepeat(l *jobGroup, uncertain bool) bool {
	if l.commitRows > maxRows {
		return false
	}
	if l.open != nil {
		if _, waiting := l.open.rows[string(q.packed)]; waiting && len(l.open.commits) < maxCommits {
			return false
		}
	}
	q.expireSeen()
	// The row's values were forgotten, as after a VACUUM, and this update is probably like the
	// skipped ones. It is not recorded, so that a real edit still counts as a first change.
	if _, skipped := q.seen.get(q.seenKey(l.edge, skippedRow)); skipped && uncertain {
		return true
	}
	key := q.seenKey(l.edge, changedRow)
	first, seen := q.seen.get(key)
	q.seen.put(key, cmp.Or(first, l.commits), 0)
	return seen && first != l.commits
}

// addSkippedRow records an update that was skipped thanks to the remembered values.
func (q *queue) addSkippedRow(e *tableDependency, inputs []source.Value) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.expireSeen()
	q.packed = encodeRow(q.packed[:0], inputs)
	q.seen.put(q.seenKey(e, skippedRow), 0, 0)
}

// mayBeLarge reports whether a job has many rows, or a row of a recent large lookup. The size of a
// result shows only when the query has ended, and edits would have waited for it by then.
func (q *queue) mayBeLarge(j *job) bool {
	if len(j.rows) > pace.Small {
		return true
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for row := range j.rows {
		q.packed = append(q.packed[:0], row...)
		if _, large := q.seen.get(q.seenKey(j.group.edge, largeRow)); large {
			return true
		}
	}
	return false
}

func (q *queue) seenKey(e *tableDependency, kind byte) []byte {
	return append(binary.BigEndian.AppendUint64(q.packed, e.id.Hash), kind)
}

func (q *queue) expireSeen() {
	for range min(2, time.Since(q.rotated)/repeatWindow) {
		q.seen.rotate()
		q.rotated = time.Now()
	}
}
