package postgres_test

import (
	"cmp"
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	pgserver "github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// newest is the newest version of Postgres that this source is tested with.
var newest = strconv.Itoa(pgserver.NewestTestedVersion)

// Here the server also streams every change at once, before its transaction ends.
func TestSource_ConformanceOnNewestPostgres(t *testing.T) {
	tier.Set(t, tier.Postgres)
	runConformance(t, devtest.SharedPostgresOfVersion(t, newest), "?"+streamAtOnce)
}

// Postgres 17 and earlier return an error if the publication did not exist when a change was
// written. Later versions skip the change with a warning.
func TestStream_StopsAtChangeWrittenBeforePublicationExisted(t *testing.T) {
	tier.Set(t, tier.Postgres)
	for _, version := range []string{devtest.DefaultPostgresVersion(), newest} {
		t.Run("on "+cmp.Or(version, "what Debian has"), func(t *testing.T) {
			db := connectTo(t, devtest.DatabaseOnPostgres(t, devtest.SharedPostgresOfVersion(t, version)),
				"CREATE TABLE t (id int PRIMARY KEY)")
			// The warning must arrive even if client_min_messages is set for the database.
			db.run(t, "DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET client_min_messages = error', current_database()); END $$")

			wanted := columns{"public.t": nil}
			p := db.startStream(t, wanted)
			db.closeRecorder(t, p)

			name := quoted(db.conn.Config().Database)
			db.run(t, "DROP PUBLICATION "+name, "INSERT INTO t VALUES (1)",
				"CREATE PUBLICATION "+name+" FOR TABLE t WITH (publish_via_partition_root = true)", "INSERT INTO t VALUES (2)")

			err := readUntilStop(t, db.newSource(t, wanted), p.pos)
			if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), "publication") ||
				!strings.Contains(err.Error(), "to fix:") {
				t.Errorf("got %v, want a stop because of the publication, with its fix", err)
			}
		})
	}
}

func TestStream_FollowsPostgres19WithItsDefaultWALLevel(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s := startServerOfVersion(t, "19", map[string]string{"wal_level": "replica"})
	newCheckFixture(t, devtest.DatabaseOnPostgres(t, s.Postgres)).requireNoProblems(t)

	url := s.url("postgres")
	db := connectTo(t, url, "CREATE TABLE t (id int PRIMARY KEY)")
	wanted := columns{"public.t": nil}
	p := db.startStream(t, wanted)
	db.run(t, "INSERT INTO t VALUES (1)")
	p.wantLines(t, "public.t c id=1")
	db.closeRecorder(t, p)

	// The slot keeps logical decoding on while nobody reads it, also across a restart.
	s.restart(t)
	db = connectTo(t, url, "DELETE FROM t")
	db.resumeStream(t, wanted, p).wantLines(t, "public.t d <- id=1")
}

func TestOutputPluginLibraries_IsNamedIfItLacksPgoutput(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s := startServerOfVersion(t, newest, map[string]string{"output_plugin_libraries": "test_decoding"})
	const want = "output_plugin_libraries does not list pgoutput"

	// The server hides the setting from an ordinary role.
	p := newCheckFixture(t, s.url("postgres"))
	p.runSQL(t, "GRANT pg_read_all_settings TO "+p.role+";")
	p.requireProblem(t, fails, "P02", want)

	db := connectTo(t, devtest.DatabaseOnPostgres(t, s.Postgres), "CREATE TABLE t (id int PRIMARY KEY)")
	_, err := db.newSource(t, columns{"public.t": nil}).PrepareFirstStart(t.Context(), sourcetest.NewState())
	if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want to wait because %s", err, want)
	}
}

// readUntilStop reads until an error and returns it. The test fails if changes arrive before
// that.
func readUntilStop(t *testing.T, s source.Source, from source.Position) error {
	t.Helper()
	stream, err := s.Open(t.Context(), from, sourcetest.NewStateAfterCrashInSetup())
	if err != nil {
		return err
	}
	defer stream.Close()

	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	var b source.Batch
	for {
		if err := stream.Next(ctx, &b); err != nil {
			return err
		}
		if len(b.Changes) > 0 {
			t.Errorf("got %d changes, want none before the stop", len(b.Changes))
		}
	}
}

func quoted(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
