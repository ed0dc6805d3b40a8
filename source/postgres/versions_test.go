package postgres_test

import (
	"cmp"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// newest is the newest version of Postgres that this source is tested with.
const newest = "18"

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
