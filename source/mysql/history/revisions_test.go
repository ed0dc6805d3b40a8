package history

import (
	"fmt"
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

// renameColumn renames the second column of a table, which takes one transaction.
func (f *fixture) renameColumn(table, name string) {
	f.t.Helper()

	old := f.server.tables[table][1]
	f.server.tables[table] = []string{"id", name}
	f.read(table, "RENAME COLUMN "+old+" TO "+name)
}

// wantColumn checks the name of a table's second column in a transaction. "" stands for a table
// whose columns are unknown.
func (f *fixture) wantColumn(table string, transaction uint32, want string) {
	f.t.Helper()
	f.server.read = transaction - 1

	var got string
	if stored := f.tables.definitionInTransaction(table); stored != nil {
		got = stored.Columns[1].Name
	}

	if got != want {
		f.t.Errorf("table %s, transaction %d: got the column %q, want %q", table, transaction, got, want)
	}
}

func TestTables_DescribesEarlierColumnsAfterCrash(t *testing.T) {
	f := newFixture(t, 0)

	first := f.commit()
	f.renameColumn("a", "c1")
	second := f.commit()
	f.renameColumn("a", "c2")
	third := f.commit()
	f.crash()

	f.wantColumn("a", first, "c0")
	f.wantColumn("a", second, "c1")
	f.wantColumn("a", third, "c2")
	f.wantColumn("b", first, "c0")
}

// Only the catalog has shown which index serves as the key after the statement.
func TestTables_OutdatesRevisionThatReadingHasEnded(t *testing.T) {
	f := newFixture(t, 0)
	f.server.key, f.server.end = "c0", 3

	f.read("a", "DROP PRIMARY KEY")
	f.commit()
	f.commit()
	f.crash()

	f.read("a", "DROP PRIMARY KEY")
	predicted := f.wantRows("a", 1, "id c0")
	coveredBefore := predicted.Covers(1)
	f.commit()

	if !coveredBefore || predicted.Covers(1) {
		t.Errorf("got the prediction in use: %t before the reading, and %t after it, want only before", coveredBefore, predicted.Covers(1))
	}
}

func TestTables_DescribesReplacedTableAfterCrash(t *testing.T) {
	f := newFixture(t, 0)

	before := f.commit()
	f.server.tables["a"] = []string{"id", "c1"}
	f.tables.ObserveNewTable(t.Context(), "a")
	f.commit()
	after := f.commit()
	f.crash()

	f.wantColumn("a", before, "c0")
	f.wantColumn("a", after, "c1")
}

func TestTables_DescribesNoRowsOlderThanFirstDefinitionAfterCrash(t *testing.T) {
	f := newFixture(t, 2)

	f.commit()
	older := f.commit()
	newer := f.commit()
	f.crash()

	f.wantColumn("a", older, "")
	f.wantColumn("a", newer, "c0")
}

// The second follower stores a new table's definition before it has passed the first one's DDL.
func TestTables_KeepsHistoryThroughTwoCrashes(t *testing.T) {
	f := newFixture(t, 0)
	before := f.commit()
	f.renameColumn("a", "c1")
	f.crash()

	f.server.tables["new"] = []string{"id", "c0"}
	f.tables.ObserveListing([]string{"new"})
	f.tables.ReadNewTables(t.Context())
	f.crash()

	f.wantColumn("a", before, "c0")
}

func TestTables_DescribesNothingOlderThanItsHistory(t *testing.T) {
	f := newFixture(t, 0)
	forgotten := f.commit()
	f.renameColumn("b", "c1")

	for i := range maxRevisions {
		f.renameColumn("a", fmt.Sprint("c", i+1))
	}
	recent := f.commit()
	f.crash()

	f.wantColumn("b", forgotten, "")
	f.wantColumn("b", recent, "c1")
}

func TestTables_ForgetsHistoryThatNoStreamRereads(t *testing.T) {
	f := newFixture(t, 0)
	f.renameColumn("a", "c1")
	f.renameColumn("b", "c1")

	checkpoint := f.tables.Cursor.ReadPosition().Encode()
	f.tables.OldestReread = func() source.Position { return checkpoint }
	reread := f.commit()
	f.renameColumn("a", "c2")
	f.crash()

	if got := f.tables.definitions.History; got[0].ID != "" || got[1].ID != "a" {
		t.Errorf("got %+v, want the mark of the history's start, and then the last change", got)
	}
	f.wantColumn("a", reread, "c1")
	f.wantColumn("b", reread, "c1")
}
