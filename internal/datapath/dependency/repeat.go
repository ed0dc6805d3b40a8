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
const (
	changedRow byte = iota // holds the jobGroup.commits of the row's first recent change
	touchedRow             // holds the checksum after an update that changed nothing, or may not have
	lanedRow               // holds the lane, unless that is smallLane
)

// doubt describes an update that may have changed only columns that the store does not read. It is
// zero for any other change.
type doubt struct {
	checksum uint64 // see columnLayout.checksum
	// cascaded is set if the transaction has changed a document's own row before. That is how an
	// application touches the parents of a row.
	cascaded bool
}

// isRepeat reports whether another transaction has changed the row in q.packed lately, and records
// this change. l holds the first changes. Only the first maxRows rows of a transaction count, so
// that two bulk changes in a row do not overflow the deferred rows.
func (q *queue) isRepeat(l *jobGroup, d doubt) bool {
	if l.commitRows > maxRows {
		return false
	}
	if l.open != nil {
		if _, waiting := l.open.rows[string(q.packed)]; waiting && len(l.open.commits) < maxCommits {
			return false
		}
	}

	q.expireSeen()
	first, seen := q.seen.get(q.seenKey(l.edge, changedRow))

	// An update whose old values are unknown, as after a start or a VACUUM, is recorded as a change
	// only if it differs from the last one. Otherwise a real edit would count as its repeat.
	if d.checksum != 0 {
		last, touched := q.seen.get(q.seenKey(l.edge, touchedRow))
		q.seen.put(q.seenKey(l.edge, touchedRow), d.checksum, 0)

		switch {
		case last == d.checksum, !touched && d.cascaded && l.commitRows <= pace.Small:
			known, _ := q.seen.get(q.seenKey(l.edge, lanedRow))
			q.seen.put(q.seenKey(l.edge, lanedRow), max(known, uint64(touchLane)), 0)
			return true
		case !touched:
			return seen
		}
	}

	q.seen.put(q.seenKey(l.edge, changedRow), cmp.Or(first, l.commits), 0)
	return seen && first != l.commits
}

// addSkippedRow records an update that was skipped thanks to the remembered values.
func (q *queue) addSkippedRow(e *tableDependency, inputs []source.Value, checksum uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.expireSeen()
	q.packed = encodeRow(q.packed[:0], inputs)
	q.seen.put(q.seenKey(e, touchedRow), checksum, 0)
}

// laneOfJob returns the slowest lane of a job's rows. Many rows count as large: the size of a
// result shows only when the query has ended, and edits would have waited for it by then.
func (q *queue) laneOfJob(j *job) (n lane) {
	if len(j.rows) > pace.Small {
		return largeLane
	}

	for row := range j.rows {
		n = max(n, q.laneOfRow(j.group.edge, row))
	}
	return n
}

// laneOfRow returns a row's lane, which is kept for as long as the row keeps changing.
func (q *queue) laneOfRow(e *tableDependency, row string) lane {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.packed = append(q.packed[:0], row...)
	n, known := q.seen.get(q.seenKey(e, lanedRow))
	if known {
		q.seen.put(q.seenKey(e, lanedRow), n, 0)
	}
	return lane(n)
}

// recordSize sets the lane of a lookup's rows by what it has found so far.
func (q *queue) recordSize(l *lookup) {
	q.mu.Lock()
	defer q.mu.Unlock()

	for _, row := range l.rows {
		q.packed = append(q.packed[:0], row...)
		if l.isLarge() {
			q.seen.put(q.seenKey(l.edge, lanedRow), uint64(largeLane), 0)
		} else {
			q.seen.remove(q.seenKey(l.edge, lanedRow))
		}
	}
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
