package history

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

func TestTables_PrefersDefinitionToNewerCatalog(t *testing.T) {
	f := newFixture(t, 0)
	f.server.tables["a"], f.server.end = []string{"owner", "project", "id"}, 5

	first := f.wantRows("a", 1, "id c0")
	f.read("a", "ADD project int AFTER owner, CHANGE c0 owner int")
	f.wantRows("a", 2, "id owner project")
	f.read("a", "MODIFY id int AFTER project")
	last := f.wantRows("a", 3, "owner project id")

	f.wantMisread()
	if first.Covers(1) || last.Covers(4) {
		t.Error("got a description that covers a later version of its table, want none")
	}
}

func TestTables_ReportsGuessThatLaterStatementRefutes(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		f := newFixture(t, 0)
		f.server.tables["new"], f.server.end = []string{"c0", "id"}, 3

		f.wantRows("new", 1, "c0 id")
		if restarts {
			f.save()
			f.start()
		}

		f.read("new", "ADD UNIQUE (c0)")
		f.wantMisread()
		f.read("new", "MODIFY c0 int FIRST")
		f.wantMisread("new")
	}
}

func TestTables_TrustsGuessOnceStreamHasReachedIt(t *testing.T) {
	f := newFixture(t, 0)
	f.server.tables["new"], f.server.end = []string{"id", "c0"}, 1
	f.wantRows("new", 1, "id c0")

	f.server.tables["new"] = []string{"c0", "id"}
	f.read("new", "MODIFY c0 int FIRST")
	f.wantMisread()
}

func TestTables_ResendsTableThatWasEmptiedUnderNewIDs(t *testing.T) {
	f := newFixture(t, 0)
	f.server.isEmpty, f.server.end = true, 3
	f.server.key = "c0"

	f.read("a", "DROP PRIMARY KEY, ADD PRIMARY KEY (c0)")
	f.read("b", "DROP PRIMARY KEY, ADD PRIMARY KEY (c0)")
	f.save()
	f.start()

	f.wantRows("a", 1, "id c0")
	f.wantRows("b", 1, "id c0") // after the table was seen empty

	if len(f.gaps) == 0 || slices.ContainsFunc(f.gaps, func(g source.Gap) bool { return g.Table != "a" }) {
		t.Errorf("got the gaps %+v, want only a", f.gaps)
	}
}

// awaitCheck lets the pause between two checks pass, in simulated time.
func (f *fixture) awaitCheck() {
	<-time.After(time.Until(f.tables.nextCheck))
	f.commit()
}

func TestTables_FindsUnloggedDDLByNewTableID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		f.server.tables["parent"] = []string{"id", "c0"}
		f.tables.Keep(t.Context(), []string{"parent"})

		for _, table := range []string{"a", "parent"} {
			f.wantRows(table, 1, "id c0")
			f.server.tables[table] = []string{"c0", "id"}

			wrong := f.wantRows(table, 2, "id c0")
			f.awaitCheck()
			if wrong.Covers(2) {
				t.Errorf("%s: got the wrong description still in use, want it outdated", table)
			}
			f.wantRows(table, 2, "c0 id")
		}

		f.wantMisread("a", "parent")
	})
}

func TestTables_AdoptsHarmlessUnloggedDDL(t *testing.T) {
	f := newFixture(t, 0)
	f.server.tables["a"] = []string{"added", "id", "c0"}
	f.wantRows("a", 1, "added id c0")

	f.server.tables["a"], f.server.end = []string{"id", "added", "c0"}, 3
	f.wantRows("a", 1, "added id c0")
	f.read("a", "MODIFY id int FIRST")
	f.wantMisread()
}

func TestTables_ComparesAllDefinitionsOnceStreamHasReachedTheReading(t *testing.T) {
	f := newFixture(t, 0)
	f.server.tables = map[string][]string{"a": {"c0", "id"}, "b": {"c0", "id"}}
	f.server.end = 2

	f.tables.SuspectAll()
	f.commit()
	f.wantMisread()

	f.read("b", "MODIFY c0 int FIRST")
	f.wantMisread("a")
}

func TestTables_AsksNothingAboutUnchangedTable(t *testing.T) {
	f := newFixture(t, 0)
	f.wantRows("a", 1, "id c0")
	f.save()

	asked := f.server.asked
	f.wantRows("a", 1, "id c0")
	if got := f.server.asked - asked; got > 0 || !f.tables.FlushDeadline().IsZero() {
		t.Errorf("got %d questions and the deadline %v, want neither", got, f.tables.FlushDeadline())
	}
}

func TestTables_KeepsNothingOfDroppedTables(t *testing.T) {
	f := newFixture(t, 0)
	f.server.end = 1 << 20

	for i := range maxRevisions {
		table := fmt.Sprint("t", i)
		f.server.tables[table] = []string{"id"}
		f.tables.ObserveNewTable(t.Context(), table)
		f.wantRows(table, 1, "id")

		if i%2 == 0 {
			f.server.read = f.server.end
			f.read(table, "MODIFY id int")
		}

		f.server.read = f.server.end
		f.server.end += 9
		f.advance()
		f.tables.ObserveRemoval(t.Context(), func(other string) bool { return other == table })
		f.commit()
	}

	kept := f.tables
	got := len(kept.described) + len(kept.due) + len(kept.suspects) + len(kept.awaiting) + len(kept.readings) + len(kept.definitions.Guesses)
	for range kept.definitions.All() {
		got++
	}

	if got != 2 || len(kept.definitions.History) > maxRevisions {
		t.Errorf("got %d entries and %d revisions, want the definitions of a and b, and at most %d", got, len(kept.definitions.History), maxRevisions)
	}
}
