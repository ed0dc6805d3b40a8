package history

import (
	"context"
	"maps"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/migration"
)

// isRereading reports whether the stored definitions include the current transaction.
func (t *Tables) isRereading() bool { return t.savedAt.HasReached(t.Cursor.CurrentTransaction()) }

// isAhead reports whether a table's first definition was read after the current transaction.
func (t *Tables) isAhead(table string) bool {
	stored, r := t.definitions.Get(table), t.awaiting[table]
	return stored != nil && stored.Binlog.ReadAt != "" && r != nil && t.IsTooNew(Stamp{r.at})
}

// ObserveNewTable is called when a statement has given a name to a new or another table.
func (t *Tables) ObserveNewTable(ctx context.Context, table string) {
	if t.definitions.Get(table) != nil || t.described[table] != nil {
		t.ObserveRemoval(ctx, func(other string) bool { return other == table })
	}

	if t.definitions.Get(table) == nil && t.needsDefinition(table) && !t.isRereading() {
		t.due[table] = true
	}
}

// ObserveRemoval is called when a statement has dropped or renamed tables. It requests no backfill,
// because a table gets one when it takes a name that was in use.
func (t *Tables) ObserveRemoval(ctx context.Context, isGone func(table string) bool) {
	for table, g := range t.definitions.Guesses {
		if isGone(table) && t.openGuess(table) != nil && migration.HasDecodedRows(g) {
			t.OnMisread(ctx, table)
		}
	}

	if !t.isRereading() {
		t.definitions.DeleteFunc(func(table string) bool {
			if !isGone(table) || t.isAhead(table) {
				return false
			}
			t.addRevision(table)
			return true
		})
	}
	t.forget(isGone)
}

// forget drops what is known about some tables, beside their definitions.
func (t *Tables) forget(matches func(table string) bool) {
	for table := range t.described {
		if matches(table) {
			t.outdate(table)
			delete(t.described, table)
		}
	}
	maps.DeleteFunc(t.definitions.Guesses, func(table string, _ *definition.Guess) bool { return matches(table) })

	t.remove(func(table string) bool { return matches(table) && t.definitions.Get(table) == nil })
}

// Change is a migration of one table.
type Change struct {
	Table      string
	Statements []*ddl.TableChange
	Copied     bool          // the statements have changed a copy, which now replaces the table
	Published  *source.Table // as of the table's last rows in this stream, or nil
}

// ObserveChange is called when the columns or keys of a table have changed.
func (t *Tables) ObserveChange(ctx context.Context, c Change) error {
	t.outdate(c.Table)

	j := t.newJudge(c.Table)
	t.checkGuess(j, c)

	switch {
	case t.isRereading(), j.Table == nil && !t.needsDefinition(c.Table):
	case j.Table == nil, t.isAhead(c.Table):
		for _, statement := range c.Statements {
			j.ApplyWithoutDefinition(statement, j.Table == nil && !t.due[c.Table])
		}
	default:
		for _, statement := range c.Statements {
			j.Apply(statement, c.Copied)
		}
		t.adoptAndConfirmLater(c.Table, j.Table)
	}

	return t.report(ctx, c.Table, j.Verdict)
}

// observeKey is called when the binlog names the key of a table's rows.
func (t *Tables) observeKey(ctx context.Context, table string, primaryKey []string) error {
	j := t.newJudge(table)

	switch {
	case j.Table == nil, len(primaryKey) == 0, t.isRereading():
	case t.isAhead(table):
		j.CompareEarlierKey(primaryKey)
	case j.Table.Binlog.Unconfirmed && j.FollowKey(primaryKey):
		t.adoptAndConfirmLater(table, j.Table)
	}

	return t.report(ctx, table, j.Verdict)
}

// adoptAndConfirmLater keeps a prediction, which outdates any reading of the table.
func (t *Tables) adoptAndConfirmLater(table string, predicted *definition.Table) {
	predicted = predicted.Clone()
	predicted.Binlog.Unconfirmed = true
	predicted.Binlog.ReadAt = ""

	delete(t.awaiting, table)
	t.due[table] = true
	t.put(table, predicted)
}
