package e2e_test

import (
	"fmt"
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
)

// bulkChecker checks transactions that update every row of one large table, with the keys 1 to
// rows. These transactions are too large for the ledger.
type bulkChecker struct {
	topic      string
	rows       int
	began      map[int64]bool           // the bulk transactions, committed or not
	progress   map[uint64]*bulkProgress // by position
	violations []string
}

// bulkProgress records which messages of one bulk transaction are in Kafka.
type bulkProgress struct {
	seen     []uint64 // a bit for each row
	left     int
	messages int
	// append times of the first message, and of the one that completed the transaction
	first, done time.Time
}

func newBulkChecker(topic string, rows int) *bulkChecker {
	return &bulkChecker{topic: topic, rows: rows, began: map[int64]bool{}, progress: map[uint64]*bulkProgress{}}
}

// take records an instant message of the table.
func (b *bulkChecker) take(m *message, lsn uint64) {
	id, err := strconv.Atoi(string(m.Key))
	if err != nil || id < 1 || id > b.rows || m.Op != kafkasync.Updated {
		b.violations = append(b.violations, fmt.Sprintf("%s: got %s %q, want the update of a row",
			locationOf(m), m.Op, m.Key))
		return
	}

	s := b.progress[lsn]
	if s == nil {
		s = &bulkProgress{seen: make([]uint64, b.rows/64+1), left: b.rows, first: m.appended}
		b.progress[lsn] = s
	}

	s.messages++
	if s.seen[id/64]&(1<<(id%64)) == 0 {
		s.seen[id/64] |= 1 << (id % 64)
		s.left--
		s.done = timex.Later(s.done, m.appended)
	}
	if s.first.After(m.appended) {
		s.first = m.appended
	}
}

// completed returns when the bulk transaction at lsn was completely in Kafka, or a description of
// what is wrong. For other transactions it returns zero values.
func (b *bulkChecker) completed(lsn uint64, tx int64) (at time.Time, wrong string) {
	if b == nil {
		return time.Time{}, ""
	}
	s := b.progress[lsn]
	switch {
	case s == nil && !b.began[tx]:
		return time.Time{}, ""
	case s == nil:
		return time.Time{}, fmt.Sprintf("none of the %d rows it updated is in Kafka", b.rows)
	case !b.began[tx]:
		return time.Time{}, fmt.Sprintf("it updated no row of %s, and %d messages say so", b.topic, s.messages)
	case s.left > 0:
		return time.Time{}, fmt.Sprintf("%d of the %d rows it updated are not in Kafka", s.left, b.rows)
	}
	return s.done, ""
}

// unknownPositions returns the positions of bulk messages that belong to no transaction of this or
// an earlier round.
func (b *bulkChecker) unknownPositions(txs map[string]*publishedTx, earlier map[uint64]bool) (found []uint64) {
	if b == nil {
		return nil
	}

	known := map[uint64]bool{}
	for _, p := range txs {
		known[p.lsn] = true
	}
	for lsn := range b.progress {
		if !known[lsn] && !earlier[lsn] {
			found = append(found, lsn)
		}
	}
	return found
}

// activeAt returns the bulk transaction that was being published at the given time, or nil.
func (b *bulkChecker) activeAt(at time.Time) *bulkProgress {
	for _, s := range b.progress {
		if s.first.Before(at) && at.Before(s.done) {
			return s
		}
	}
	return nil
}
