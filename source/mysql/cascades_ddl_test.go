package mysql_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// In these tests, the stream reads nothing until all statements of a step have run.
func TestCascades_UnderDDL(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	onServersWithoutLoggedCascades(t, func(t *testing.T, server *devstack.MySQL) {
		for name, test := range map[string]func(*testing.T, *devstack.MySQL){
			"another tenant":      otherTenantsDDLCausesNoMiss,
			"harmless statements": harmlessDDLCausesNoMiss,
			"no foreign key":      tableWithoutCascadesHasNoMiss,
			"swap":                deleteBeforeSwapIsMissed,
			"dropped later":       keyDroppedAfterOtherDDLIsMissed,
			"added and dropped":   passingForeignKeyIsMissed,
			"childless parents":   childlessPurgeIsFollowed,
			"lock after a lookup": usedViewEndsAtOnce,
		} {
			t.Run(name, func(t *testing.T) { test(t, server) })
		}
	})
}

func otherTenantsDDLCausesNoMiss(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server)
	f.run(t, "CREATE TABLE authors (id int PRIMARY KEY)", "INSERT INTO authors VALUES (1), (2)",
		"CREATE TABLE books (id int PRIMARY KEY, author int, CONSTRAINT wrote FOREIGN KEY (author) REFERENCES authors (id) ON DELETE CASCADE)")
	f.source = f.newCascadeSource(t, f.selector(columns{"children": nil, "done": nil, "books": nil}))
	f.start(t)

	// The lookup in books fails, in the view that children needs too.
	got := f.changesAfter(t,
		"DELETE FROM authors WHERE id = 1", "DELETE FROM parents WHERE id = 2",
		"ALTER TABLE books FORCE, ALGORITHM = COPY", "RENAME TABLE authors TO writers", "ALTER TABLE books DROP FOREIGN KEY wrote",
		"DELETE FROM parents WHERE id = 3")
	wantLines(t, got, "children d <- id=21", "children d <- id=31")

	for _, g := range f.reader.memory.Gaps() {
		if g.Table != f.prefix()+"books" {
			t.Errorf("got the gap %v, want only those of books", g)
		}
	}
}

func harmlessDDLCausesNoMiss(t *testing.T, server *devstack.MySQL) {
	for _, metadata := range []string{"DEFAULT", "FULL"} {
		f := newCascadeFixture(t, server)
		f.run(t, "SET GLOBAL binlog_row_metadata = "+metadata, "ALTER TABLE parents ADD n int DEFAULT 0")
		f.start(t)

		var statements []string
		for _, column := range []string{"a", "b", "c"} {
			statements = append(statements, "ALTER TABLE parents ADD "+column+" int", "UPDATE parents SET n = n + 1")
		}

		got := f.changesAfter(t, append(statements,
			"ALTER TABLE parents ADD CONSTRAINT plain FOREIGN KEY (a) REFERENCES done (id)", "UPDATE parents SET n = n + 1",
			"ALTER TABLE parents DROP FOREIGN KEY plain", "DELETE FROM parents WHERE id = 2")...)
		wantLines(t, got, "children d <- id=21")
		f.wantMiss(t, "")
	}
}

func tableWithoutCascadesHasNoMiss(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server,
		"CREATE TABLE parents (id int PRIMARY KEY)", "INSERT INTO parents VALUES (1)",
		"CREATE TABLE children (id int PRIMARY KEY, parent_id int, CONSTRAINT up FOREIGN KEY (parent_id) REFERENCES parents (id))").start(t)

	f.restart(t, "DELETE FROM parents", "ALTER TABLE children DROP FOREIGN KEY up")
	f.changesAfter(t)
	f.wantMiss(t, "")
}

// A lookup by name would find the copy, whose rows the view does not show.
func deleteBeforeSwapIsMissed(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server)
	f.run(t, "CREATE TABLE copy (id int PRIMARY KEY, parent_id int, FOREIGN KEY (parent_id) REFERENCES parents (id) ON DELETE CASCADE)")
	f.start(t)

	f.changesAfter(t, "INSERT INTO copy SELECT * FROM children", "DELETE FROM parents WHERE id = 3", "DELETE FROM parents WHERE id = 1",
		"RENAME TABLE children TO old, copy TO children")
	if got := f.status(); got.Missed == 0 {
		t.Errorf("got %+v, want a miss", got)
	}
}

func keyDroppedAfterOtherDDLIsMissed(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server).start(t)

	f.restart(t, "DELETE FROM parents WHERE id = 1",
		"ALTER TABLE children ADD other int, ADD FOREIGN KEY (other) REFERENCES done (id) ON DELETE CASCADE",
		"ALTER TABLE children DROP FOREIGN KEY up")
	f.changesAfter(t)
	f.wantMiss(t, "altered before")
}

func passingForeignKeyIsMissed(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server)
	f.run(t, "ALTER TABLE children DROP FOREIGN KEY up")
	f.start(t)

	f.changesAfter(t, "ALTER TABLE children ADD CONSTRAINT up FOREIGN KEY (parent_id) REFERENCES parents (id) ON DELETE CASCADE",
		"DELETE FROM parents WHERE id = 1", "ALTER TABLE children DROP FOREIGN KEY up")
	f.wantMiss(t, "altered before")
}

func childlessPurgeIsFollowed(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server)
	f.run(t, "INSERT INTO parents SELECT n + 100 FROM "+numbers)
	f.source.CascadeLimits().MemoryBytes = 10_000
	f.start(t)

	wantLines(t, f.changesAfter(t, "DELETE FROM parents WHERE id >= 3"), "children d <- id=31")
	f.wantMiss(t, "")
}

func usedViewEndsAtOnce(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server)
	f.source.CascadeLimits().LockTime = time.Hour // so only the follower can have ended the view
	f.start(t)
	wantLines(t, f.changesAfter(t, "DELETE FROM parents WHERE id = 2"), "children d <- id=21")

	// The server would end the view by itself, and the pool an unused one, only after 25 seconds.
	devtest.Eventually(t, 15*time.Second, func() string {
		if err := server.Exec(t.Context(), f.name, "SET lock_wait_timeout = 1; LOCK TABLES children WRITE"); err != nil {
			return fmt.Sprintf("got %v, want no lock on children", err)
		}
		return ""
	})
}
