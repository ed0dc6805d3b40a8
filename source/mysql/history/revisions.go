package history

import (
	"slices"

	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

// maxRevisions bounds the history while the checkpoint is far behind.
const maxRevisions = 1000

// put replaces a table's definition.
func (t *Tables) put(table string, stored *definition.Table) {
	t.addRevision(table)
	t.definitions.Put(table, stored)
	t.outdate(table)
}

// addRevision adds a table's definition to the history, before it is replaced or deleted.
func (t *Tables) addRevision(table string) {
	stored := t.definitions.Get(table)
	if stored != nil && stored.Binlog.ReadAt != "" {
		stored = nil // it may be newer than the transactions so far
	}

	t.advancePosition()
	history := append(t.definitions.History, definition.Revision{ID: table, Until: t.definitions.Position, Table: stored})
	t.definitions.History = history[max(0, len(history)-maxRevisions):]
}

// trimHistory forgets the revisions of transactions that no stream will read again. The last of them
// stays without its definition, because it marks how far the history reaches.
func (t *Tables) trimHistory() {
	if t.OldestReread == nil {
		return
	}
	oldest, err := binlog.ParsePosition(t.OldestReread())
	if err != nil {
		return
	}

	history := t.definitions.History
	for i, r := range slices.Backward(history) {
		if until, err := binlog.ParsePosition(r.Until); err == nil && oldest.HasReached(until) {
			history[i] = definition.Revision{Until: r.Until}
			t.definitions.History = slices.Delete(history, 0, i)
			return
		}
	}
}

// advancePosition records that the definitions include all transactions that were read.
func (t *Tables) advancePosition() {
	if at := t.Cursor.ReadPosition(); !t.savedAt.HasReached(at) {
		t.definitions.Position = at.Encode()
	}
}

// definitionInTransaction returns the definition that a table has in the current transaction, or
// nil if it is unknown. After a crash, that may be older than the stored one, and then expires.
func (t *Tables) definitionInTransaction(table string) *definition.Table {
	stored := t.definitions.Get(table)
	if t.isAhead(table) {
		stored = nil
	}
	if !t.isRereading() {
		return stored
	}

	for _, r := range slices.Backward(t.definitions.History) {
		until, err := binlog.ParsePosition(r.Until)
		if err == nil && !until.HasReached(t.Cursor.CurrentTransaction()) {
			return stored
		}
		if r.ID == table {
			stored = r.Table
			t.expiries[table] = until
		}
	}

	t.expiries[table] = t.savedAt
	return nil // the history begins after the transaction
}

// expireRevisions outdates the descriptions whose revisions the stream has left. No statement does
// that if a reading of the catalog has ended the revision.
func (t *Tables) expireRevisions() {
	for table, until := range t.expiries {
		if hasPassed(t.Cursor.ReadPosition(), until) {
			t.outdate(table)
			delete(t.expiries, table)
		}
	}
}
