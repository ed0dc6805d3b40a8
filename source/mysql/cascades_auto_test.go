package mysql_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
)

func TestCascades_AreDetectedWhereTheyCannotBeFollowed(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	onServersWithoutLoggedCascades(t, func(t *testing.T, server *devstack.MySQL) {
		t.Run("minimal row images", func(t *testing.T) { minimalImagesAreDetected(t, server) })
		t.Run("three connections", func(t *testing.T) { scarceConnectionsAreLeftAlone(t, server) })
		t.Run("connections run out", func(t *testing.T) { viewsAreGivenUpFirst(t, server) })
		t.Run("hidden parent", func(t *testing.T) { hiddenParentIsDetected(t, server) })
		t.Run("column grants", func(t *testing.T) { columnGrantsHideNoCascade(t, server) })
	})

	t.Run("no GTIDs", func(t *testing.T) {
		server := startNativeMySQL(t, "gtid_mode", "OFF", "enforce_gtid_consistency", "OFF")

		f := newCascadeFixture(t, server).start(t)
		f.changesAfter(t, "INSERT INTO parents VALUES (4)", "UPDATE children SET parent_id = 4", "DELETE FROM children WHERE id = 11")
		f.wantMiss(t, "")
		f.changesAfter(t, "DELETE FROM parents WHERE id = 4")
		f.wantDetected(t, "gtid_mode")

		f = newCascadeFixture(t, server).with(t, func(cfg *mysql.Config) { cfg.NoBackfills = true }).start(t)
		f.changesAfter(t, "DELETE FROM parents WHERE id = 1")
		if got := f.reader.memory.Gaps(); len(got) > 0 {
			t.Errorf("got the gaps %v, want none without backfills", got)
		}
	})
}

// wantDetected checks that children has only gaps that wait for their day, that the stores keep
// their periodic passes instead of getting one, and that the status has some advice.
func (f *cascadeFixture) wantDetected(t *testing.T, fix string) {
	t.Helper()

	gaps := f.reader.memory.Gaps()
	isOther := func(g source.Gap) bool { return g.Table != f.prefix()+"children" || g.Kind != source.GapUnfollowed }
	if len(gaps) == 0 || slices.ContainsFunc(gaps, isOther) || len(f.reader.altered) > 0 {
		t.Errorf("got the gaps %v and the alterations %v, want only unfollowed cascades of children", gaps, f.reader.altered)
	}

	got := f.status()
	if !got.Incomplete || got.Insists || len(got.Problems) != 1 || !strings.Contains(got.Problems[0].Fix, fix) {
		t.Errorf("got %+v, want an incomplete status that advises %q", got, fix)
	}
}

func (f *cascadeFixture) awaitStatus(t *testing.T, want string, holds func(source.Cascades) bool) {
	t.Helper()

	devtest.Eventually(t, time.Minute, func() string {
		if f.changesAfter(t); !holds(f.status()) {
			return fmt.Sprintf("got %+v, want %s", f.status(), want)
		}
		return ""
	})
}

func minimalImagesAreDetected(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server)
	f.run(t, "ALTER TABLE parents ADD n int", "SET GLOBAL binlog_row_image = MINIMAL", "SET binlog_row_image = MINIMAL")
	restore := []string{"SET GLOBAL binlog_row_image = FULL", "SET binlog_row_image = FULL"}
	t.Cleanup(func() { f.run(t, restore...) })
	f.start(t)

	f.changesAfter(t, "UPDATE parents SET n = 1")
	f.wantMiss(t, "")
	f.changesAfter(t, "UPDATE parents SET id = 4 WHERE id = 1")
	f.wantDetected(t, "binlog_row_image")

	f.run(t, restore...)
	f.awaitNewView(t)
	wantLines(t, f.changesAfter(t, "DELETE FROM parents WHERE id = 2"), "children d <- id=21")
}

func scarceConnectionsAreLeftAlone(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server)
	user := f.useNewUser(t, "*")
	f.run(t, "ALTER USER "+user+" WITH MAX_USER_CONNECTIONS 3")
	f.start(t)

	f.changesAfter(t, "DELETE FROM parents WHERE id = 1")
	f.wantDetected(t, "MAX_USER_CONNECTIONS")
	if got := f.status().Views; got > 0 {
		t.Errorf("got %d views, want none", got)
	}
}

func viewsAreGivenUpFirst(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server)
	f.run(t, "SET GLOBAL max_connections = 30")
	t.Cleanup(func() { f.run(t, "SET GLOBAL max_connections = DEFAULT") })

	f.start(t)
	wantLines(t, f.changesAfter(t, "DELETE FROM parents WHERE id = 2"), "children d <- id=21")

	for f.count(t, "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE HOST LIKE '%:%'") < 30 {
		conn, err := server.Connect(t.Context(), "")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}

	f.awaitStatus(t, "no view", func(c source.Cascades) bool { return c.Views == 0 && c.Incomplete })
	f.changesAfter(t, "DELETE FROM parents WHERE id = 1")
	f.wantMiss(t, "too few connections")
}

func hiddenParentIsDetected(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server)
	f.run(t, "CREATE TABLE elders (id int PRIMARY KEY)", "INSERT INTO elders VALUES (1), (2), (3)",
		"ALTER TABLE parents ADD FOREIGN KEY (id) REFERENCES elders (id) ON DELETE CASCADE")
	f.useNewUser(t, "children", "done")
	f.start(t)

	f.changesAfter(t, "DELETE FROM elders WHERE id = 1")
	f.wantDetected(t, "GRANT SELECT")
}

func columnGrantsHideNoCascade(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server)
	account := f.useNewUser(t, "parents")
	f.run(t, "GRANT SELECT (id) ON children TO "+account, "GRANT SELECT (id) ON done TO "+account)
	f.start(t)

	f.changesAfter(t, "INSERT INTO parents VALUES (4)")
	f.reader.wantGaps(t)

	want := []string{f.prefix() + "children"}
	if server.Flavour() == "mariadb" { // which does not show that this table has no foreign key
		want = append(want, f.prefix()+"done")
	}

	f.changesAfter(t, "DELETE FROM parents WHERE id = 1")
	got := slicesx.Map(f.reader.memory.Gaps(), func(g source.Gap) string { return g.Table })
	if got = slicesx.SortedSet(got); !slices.Equal(got, want) {
		t.Errorf("got gaps of %q, want %q", got, want)
	}
}

func TestCascades_EarlierOnesAreRepairedOnce(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()

	// A release that knew nothing of "auto" has stored what "off" stores.
	f := newCascadeFixture(t, devtest.MariaDB(t))
	f.with(t, func(cfg *mysql.Config) { cfg.Cascades = mysql.CascadesOff }).start(t)
	f.changesAfter(t, "DELETE FROM parents WHERE id = 1")

	f.with(t, func(*mysql.Config) {})
	for range 2 {
		f.restart(t)
		f.changesAfter(t)
	}

	gaps := f.reader.memory.Gaps()
	if len(gaps) != 1 || gaps[0].Table != f.prefix()+"children" || !gaps[0].Routine() {
		t.Errorf("got the gaps %v, want one routine gap of children", gaps)
	}
}
