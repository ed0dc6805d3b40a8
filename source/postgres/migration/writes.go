package migration

import (
	"cmp"
	"maps"
	"math"
	"sync"

	"github.com/jackc/pglogrepl"

	"github.com/kafkasync/kafkasync/source/definition"
)

// A partition that is dropped or truncated needs a repair only if consumers have some of its rows.
// One that was created, filled and dropped between two polls never shows in the catalog. So the
// stream reports the first row that it decodes of each partition.

// Writes holds what the stream has seen of the tables' files. It implements pgoutput.Observer.
//
// Once a partition is truncated or dropped, only the WAL shows that it had rows. So the stream's
// position does not pass a partition's first row until the Watch has stored that.
type Writes struct {
	*horizon

	mu      sync.Mutex
	known   map[uint32]bool // the partitions that are in unsaved or saving, or were stored since
	unsaved firstRows
	saving  firstRows
}

// transaction is a committed transaction that has written a table.
type transaction struct {
	table uint32
	xid   uint32
}

// firstRows holds the transactions with the first rows of partitions.
type firstRows struct {
	byPartition map[uint32]transaction
	from        pglogrepl.LSN // the earliest commit; 0 if there is none
}

// NewWrites returns the Writes of a new stream.
func NewWrites() *Writes {
	return &Writes{horizon: &horizon{truncates: map[uint32][]truncate{}}, known: map[uint32]bool{}}
}

// PartitionWritten implements pgoutput.Observer.
func (w *Writes) PartitionWritten(table, partition, xid uint32, commit pglogrepl.LSN) {
	w.noteWrite(table, xid)

	w.mu.Lock()
	defer w.mu.Unlock()

	if w.known[partition] {
		return
	}
	w.known[partition] = true

	if w.unsaved.from == 0 {
		w.unsaved = firstRows{byPartition: map[uint32]transaction{}, from: commit}
	}
	w.unsaved.byPartition[partition] = transaction{table, xid}
}

// PositionLimit returns the LSN that the stream's position must not pass yet.
func (w *Writes) PositionLimit() pglogrepl.LSN {
	w.mu.Lock()
	defer w.mu.Unlock()
	return cmp.Or(w.saving.from, w.unsaved.from, math.MaxUint64)
}

// beginSave returns the first rows that are not stored, by partition. After a failure, the next
// call returns them again.
func (w *Writes) beginSave() map[uint32]transaction {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.saving.from == 0 {
		w.saving = w.unsaved
	} else {
		maps.Copy(w.saving.byPartition, w.unsaved.byPartition)
	}

	w.unsaved = firstRows{}
	return w.saving.byPartition
}

// endSave lets the position pass the rows that beginSave has returned.
func (w *Writes) endSave() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.saving = firstRows{}
}

// expect keeps the rows of partitions that are stored as having had rows from holding the position
// back.
func (w *Writes) expect(stored []definition.File) {
	w.mu.Lock()
	defer w.mu.Unlock()

	for _, f := range stored {
		w.known[f.Relation] = f.Filled
	}
}

// forget makes the next rows of partitions count as their first. Call it before a look at a file
// that may show the partition to be empty.
func (w *Writes) forget(partitions []uint32) {
	w.mu.Lock()
	defer w.mu.Unlock()

	for _, partition := range partitions {
		delete(w.known, partition)
	}
}
