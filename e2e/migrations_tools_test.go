package e2e_test

import (
	"fmt"
	"net/url"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// maintenanceFixture has the table events, which a tool maintains.
type maintenanceFixture struct {
	*migrationFixture

	events *migratedTable
	lastID int
}

// newMaintenanceFixture runs adminSQL as a superuser, and then the statements that create events.
func newMaintenanceFixture(t *testing.T, adminSQL string, create ...string) *maintenanceFixture {
	devtest.InstallComponents(t, devstack.ComponentPostgres, devstack.ComponentPostgresTools)

	db := newMigratedPostgres(t, devtest.SharedPostgresOfVersion(t, ""))
	execute(t, db.adminURL, adminSQL)
	execute(t, db.url, create...)

	events := &migratedTable{
		tableModel: &tableModel{name: "events"},
		copy:       newTableCopy("SELECT id, concat('n', n) FROM events"),
		history:    create,
	}

	w := &maintenanceFixture{events: events}
	w.migrationFixture = newMigrationFixture(t, migrationSetup{
		db: db, binary: alwaysHurriedBuild, seed: tier.Seed(t), rules: []ruleOptions{{}},
		given: []*migratedTable{events}, mark: oneStatement(toggleTimeZone),
	})
	return w
}

func (f *maintenanceFixture) insert(rows int) {
	f.migrate(f.events, []string{
		fmt.Sprintf("INSERT INTO events SELECT i, 0 FROM generate_series(%d, %d) i", f.lastID+1, f.lastID+rows),
	})
	f.lastID += rows
}

// maintain runs the tool during each kind of outage.
func (f *maintenanceFixture) maintain(expected migrationKind, run func()) {
	f.start()

	for _, outage := range migrationOutages {
		f.round++
		f.note(outage.name)
		f.events.kinds = []migrationKind{expected}

		end := outage.begin(f.migrationFixture)
		run()
		end()

		f.settle()
		f.verifyRound()
	}
}

func TestMigrations_PartmanRotationLeavesConsumerEqual(t *testing.T) {
	tier.Set(t, tier.Migrations)
	t.Parallel()

	w := newMaintenanceFixture(t,
		"CREATE SCHEMA partman; CREATE EXTENSION pg_partman SCHEMA partman; "+
			"GRANT ALL ON SCHEMA partman TO PUBLIC; GRANT ALL ON ALL TABLES IN SCHEMA partman TO PUBLIC",
		"CREATE TABLE events (id int PRIMARY KEY, n int) PARTITION BY RANGE (id)",
		`SELECT partman.create_parent(p_parent_table := 'public.events', p_control := 'id', 
			p_interval := '10', p_premake := 4,
			p_type := CASE WHEN extversion < '5' THEN 'native' ELSE 'range' END) 
			FROM pg_extension WHERE extname = 'pg_partman'`,
		"UPDATE partman.part_config SET retention = '40', retention_keep_table = false, premake = 1")
	w.insert(49)
	w.migrate(w.events, []string{"SELECT partman.run_maintenance()"})

	// Each rotation drops the oldest partition, and attaches a new one, which is filled next.
	w.maintain(migrationKind{name: "a rotation", resend: needed}, func() {
		for range 2 {
			w.insert(10)
			w.migrate(w.events, []string{"SELECT partman.run_maintenance()"})
		}

		rows, err := w.migrator(fmt.Sprintf("SELECT count(*) FROM events "+
			"WHERE id < %d OR tableoid = 'events_default'::regclass", w.lastID-50))
		if err != nil || rows[0][0] != "0" {
			t.Fatalf("got %v rows that are expired or in the default partition (%v), want pg_partman to leave none",
				rows, err)
		}
	})
}

func TestMigrations_RepackResendsNothing(t *testing.T) {
	tier.Set(t, tier.Migrations)
	t.Parallel()

	w := newMaintenanceFixture(t, "CREATE EXTENSION pg_repack", "CREATE TABLE events (id int PRIMARY KEY, n int)")
	w.insert(200)

	bin, err := devstack.PostgresBinDir("")
	must(t, err)

	server, err := url.Parse(w.db.adminURL) // pg_repack takes no URL
	must(t, err)

	file := func() string {
		rows, err := w.migrator("SELECT pg_relation_filenode('events')")
		must(t, err)
		return rows[0][0]
	}

	w.maintain(migrationKind{name: "pg_repack"}, func() {
		before := file()
		stopWriting := w.keepWriting()

		repack := exec.CommandContext(t.Context(), filepath.Join(bin, "pg_repack"), "--table", "events",
			"--host", server.Hostname(), "--port", server.Port(), "--username", server.User.Username(),
			"--dbname", server.Path[1:])
		out, err := repack.CombinedOutput()
		stopWriting()

		if after := file(); err != nil || after == before {
			t.Fatalf("got the file %s and the error %v, want pg_repack to replace the file %s:\n%s",
				after, err, before, out)
		}
	})
}

// keepWriting updates a few of the rows until stop is called.
func (f *maintenanceFixture) keepWriting() (stop func()) {
	done := make(chan struct{})

	var writing sync.WaitGroup
	writing.Go(func() {
		for i := 0; ; i++ {
			f.events.copy.loading.RLock()
			_, err := f.writer(fmt.Sprintf("UPDATE events SET n = n + 1 WHERE id = %d", 1+i%10))
			f.events.copy.loading.RUnlock()
			noError(f.t, err)

			select {
			case <-done:
				return
			case <-time.After(5 * time.Millisecond):
			}
		}
	})

	return func() {
		close(done)
		writing.Wait()
	}
}
