package migration

import (
	"slices"

	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

// maxRevisions bounds the history. It only has to reach back to the checkpoint.
const maxRevisions = 1000

// put replaces a table's definition.
func (f *Follower) put(table string, t *definition.Table) {
	f.addRevision(table)
	f.definitions.Put(table, t)
}

// addRevision adds a table's definition to the history, before it is replaced or deleted.
func (f *Follower) addRevision(table string) {
	t := f.definitions.Get(table)
	if t != nil && t.Binlog.ReadAt != "" {
		t = nil // it may be newer than the transactions so far
	}

	f.advancePosition()
	history := append(f.definitions.History, definition.Revision{ID: table, Until: f.definitions.Position, Table: t})
	f.definitions.History = history[max(0, len(history)-maxRevisions):]
}

// advancePosition records that the definitions include all transactions that were read.
func (f *Follower) advancePosition() {
	if at := f.Cursor.ReadPosition(); !f.savedAt.HasReached(at) {
		f.definitions.Position = at.Encode()
	}
}

// definitionInTransaction returns the definition that a table has in the current transaction, or
// nil if it is unknown. After a crash, that may be older than the stored one.
func (f *Follower) definitionInTransaction(table string) *definition.Table {
	t := f.definitions.Get(table)
	if f.isAhead(table) {
		t = nil
	}
	if !f.isRereading() {
		return t
	}

	for _, r := range slices.Backward(f.definitions.History) {
		until, err := binlog.ParsePosition(r.Until)
		if err == nil && !until.HasReached(f.Cursor.CurrentTransaction()) {
			return t
		}
		if r.ID == table {
			t = r.Table
		}
	}
	return nil // the history begins after the transaction
}
