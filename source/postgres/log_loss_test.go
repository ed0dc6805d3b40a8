package postgres_test

import (
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
)

// Each case loses WAL that the pipeline has not read yet.
func TestRecoverFromLogLoss_ResumesAfterWALLoss(t *testing.T) {
	tier.Set(t, tier.Integration)
	const (
		drop   = "SELECT pg_drop_replication_slot(current_database())"
		create = "SELECT pg_create_logical_replication_slot(current_database(), 'pgoutput')"
	)

	for _, c := range []struct {
		name  string
		cause func(publication string) []string
		what  string
		keeps bool // the slot can be read, and what follows it is not lost
	}{
		{"the slot was dropped", func(string) []string { return []string{drop} }, "no longer exists", false},
		{
			"the slot was recreated", func(string) []string { return []string{drop, create} },
			"beyond the pipeline's checkpoint", true,
		},
		{
			"the publication was dropped",
			func(p string) []string { return []string{"DROP PUBLICATION " + p} }, "publication", false,
		},
		{"the publication was recreated", func(p string) []string {
			return []string{
				"DROP PUBLICATION " + p,
				"INSERT INTO t VALUES (3)",
				"CREATE PUBLICATION " + p + " FOR TABLE t WITH (publish_via_partition_root = true)",
			}
		}, "the publication did not exist when the change was written", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
			// A rule may name a table that is gone by now.
			wanted := columns{"public.t": nil, "public.dropped": nil}
			s, memory, head := db.prepareFirstStart(t, wanted)

			p := openRecorder(t, s, head, memory)
			db.run(t, "INSERT INTO t VALUES (1)")
			p.wantLines(t, "public.t c id=1")
			db.closeRecorder(t, p)

			db.run(t, "INSERT INTO t VALUES (2)")
			db.run(t, c.cause(pgx.Identifier{db.conn.Config().Database}.Sanitize())...)
			db.run(t, "INSERT INTO t VALUES (4)")

			memory = p.memory.AfterPipelineRestart()
			stream, err := s.Open(t.Context(), p.pos, memory)
			for b := new(source.Batch); err == nil; {
				if err = stream.Next(t.Context(), b); err != nil {
					_ = stream.Close()
				}
			}
			if !source.IsLostLog(err) || kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), c.what) {
				t.Fatalf("got %v, want a loss, because %q", err, c.what)
			}

			db.awaitSlotReleased(t)
			to, err := s.RecoverFromLogLoss(t.Context(), p.pos, head, memory)
			if err != nil {
				t.Fatal(err)
			}

			db.run(t, "INSERT INTO t VALUES (5)")
			want := []string{"public.t c id=5"}
			if c.keeps {
				want = []string{"public.t c id=4", "public.t c id=5"}
			}
			openRecorder(t, s, to, memory.AfterPipelineRestart()).wantLines(t, want...)
		})
	}
}

func TestRecoverFromLogLoss_RejectsOtherServer(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	s, memory, head := db.prepareFirstStart(t, columns{"public.t": nil})
	db.run(t, "SELECT pg_drop_replication_slot(current_database())")

	parts := strings.Split(string(head), ":")
	for what, earlier := range map[string]source.Position{
		"never received the WAL":                               source.Position(parts[0] + ":" + parts[1] + ":FFFF/0"),
		"checkpoint is from a different server":                "1" + head,
		"the server is the old primary from before a failover": source.Position(parts[0] + ":7:" + parts[2]),
	} {
		_, err := s.RecoverFromLogLoss(t.Context(), head, earlier, memory)
		if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), what) {
			t.Errorf("got %v, want it refused because %q", err, what)
		}
	}

	if n := query(t, db.url, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = current_database()"); n != "0" {
		t.Errorf("got %s slots, want none", n)
	}
}

func TestOpen_StopsIfSlotIsInUseByInstanceClonedFromOurDataDir(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	s, memory, head := db.prepareFirstStart(t, columns{"public.t": nil})
	db.run(t, "INSERT INTO t VALUES (1)", "SELECT pg_replication_slot_advance(current_database(), pg_current_wal_lsn())")
	pid := db.holdSlot(t, "postgres", "kafkasync test 5eed5eed.1")

	_, err := s.Open(t.Context(), head, memory.AfterPipelineRestart())
	if kafkasync.ClassOf(err) != kafkasync.Stop || source.IsLostLog(err) ||
		!strings.Contains(err.Error(), "copy of this instance's data_dir") ||
		!strings.Contains(err.Error(), "5eed5eed.1") {
		t.Errorf("got %v, want a stop that names the reader", err)
	}
	if got := db.slotReaderPID(t); got != pid {
		t.Errorf("got the slot reader %d, want still %d", got, pid)
	}
}

// requireWALLoss checks that the server has lost WAL after a position, and returns where streaming
// resumes.
func requireWALLoss(
	t *testing.T, db *database, p *streamRecorder, earlier source.Position, what string,
) *streamRecorder {
	t.Helper()
	s := db.newSource(t, columns{"public.t": nil})
	memory := p.memory.AfterPipelineRestart()
	stream, err := s.Open(t.Context(), p.pos, memory)
	for b := new(source.Batch); err == nil; {
		if err = stream.Next(t.Context(), b); err != nil {
			_ = stream.Close()
		}
	}
	if !source.IsLostLog(err) || !strings.Contains(err.Error(), what) {
		t.Fatalf("got %v, want a loss, because %q", err, what)
	}

	db.awaitSlotReleased(t)
	to, err := s.RecoverFromLogLoss(t.Context(), p.pos, earlier, memory)
	if err != nil {
		t.Fatal(err)
	}
	return openRecorder(t, s, to, memory.AfterPipelineRestart())
}

func TestRecoverFromLogLoss_ResumesAfterServerLosesFiles(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	server := startServer(t, nil)
	if err := server.CreateDatabase(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}

	dir := query(t, server.url("shop"), "SHOW data_directory")
	db := connectTo(t, server.url("shop"), "CREATE TABLE t (id int PRIMARY KEY)")
	p := db.startStream(t, columns{"public.t": nil})
	head := p.pos

	db.run(t, "INSERT INTO t VALUES (1)")
	p.wantLines(t, "public.t c id=1")
	db.closeRecorder(t, p)

	segment := query(t, db.url, "SELECT pg_walfile_name(restart_lsn) FROM pg_replication_slots")
	db.run(t, "INSERT INTO t VALUES (2)", "SELECT pg_switch_wal()", "INSERT INTO t VALUES (3)")
	if err := os.Remove(filepath.Join(dir, "pg_wal", segment)); err != nil {
		t.Fatal(err)
	}

	p = requireWALLoss(t, db, p, head, "has removed WAL that the replication slot still needs")
	db.run(t, "INSERT INTO t VALUES (4)")
	p.wantLines(t, "public.t c id=4")
	db.closeRecorder(t, p)

	db.run(t, "ALTER SYSTEM SET max_slot_wal_keep_size = '1MB'", "SELECT pg_reload_conf()")
	eventually(t, func() bool {
		db.run(t, "SELECT pg_logical_emit_message(false, 'log', 'that goes on')", "SELECT pg_switch_wal()", "CHECKPOINT")
		return query(t, db.url, "SELECT wal_status FROM pg_replication_slots") == "lost"
	})

	p = requireWALLoss(t, db, p, head, "was invalidated")
	db.run(t, "ALTER SYSTEM RESET max_slot_wal_keep_size", "SELECT pg_reload_conf()", "INSERT INTO t VALUES (5)")
	p.wantLines(t, "public.t c id=5")
	db.closeRecorder(t, p)

	// Restore the server's files from a moment ago.
	earlier := p.pos
	server.stop(t)
	copyDir(t, dir, dir+".before")
	server.start(t)

	db = connectTo(t, db.url)
	p = db.resumeStream(t, columns{"public.t": nil}, p)
	db.run(t, "INSERT INTO t SELECT generate_series(10, 9999)")
	p.readLines(t, 9990)
	db.closeRecorder(t, p)

	server.stop(t)
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	copyDir(t, dir+".before", dir)
	server.start(t)
	db = connectTo(t, db.url, "INSERT INTO t VALUES (6)")

	// Streaming resumes at the slot's position.
	requireWALLoss(t, db, p, earlier, "restored to an earlier point").wantLines(t, "public.t c id=5", "public.t c id=6")
}

func copyDir(t *testing.T, from, to string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "cp", "-a", from, to).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// If a new slot were created, the abandoned old slot would fill the server's disk.
func TestOpen_SuggestsOldSlotAfterSlotSettingChanges(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	p := db.startStream(t, columns{"public.t": nil})
	db.closeRecorder(t, p)

	name := db.conn.Config().Database
	renamed, err := postgres.New(postgres.Config{URL: db.url, Slot: name + "_2", Publication: name},
		postgres.Options{Pipeline: "shop", Selector: columns{"public.t": nil}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}

	// This slot belongs to another program that is not running.
	db.run(t, "SELECT pg_create_logical_replication_slot(current_database() || '_other', 'pgoutput')")
	_, err = renamed.Open(t.Context(), p.pos, p.memory.AfterPipelineRestart())
	want := "restore its previous value to resume without data loss (inactive slots: " + name + ")"
	if kafkasync.ClassOf(err) != kafkasync.Stop || source.IsLostLog(err) || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want a stop with %q", err, want)
	}

	db.run(t, "SELECT pg_drop_replication_slot(current_database())")
	if _, err = renamed.Open(t.Context(), p.pos, p.memory.AfterPipelineRestart()); !source.IsLostLog(err) {
		t.Errorf("got %v without the former slot, want a loss of log", err)
	}
	db.run(t, "SELECT pg_drop_replication_slot(current_database() || '_other')")
}

func TestOpen_NeedsNoGracePeriodForSlotThatWasNeverRead(t *testing.T) {
	tier.Set(t, tier.Postgres)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	s, memory, head := db.prepareFirstStart(t, columns{"public.t": nil})

	// Another program's idle slot is no sign that the pipeline's slot was renamed.
	db.run(t, "SELECT pg_create_logical_replication_slot(current_database() || '_other', 'pgoutput')")
	defer db.run(t, "SELECT pg_drop_replication_slot(current_database() || '_other')")
	db.run(t, "SELECT pg_drop_replication_slot(current_database())")

	for _, read := range []bool{false, true} {
		if read {
			memory.SetSourceSpecificState(source.Position(memory.SlotClaim().Name))
		}

		_, err := s.Open(t.Context(), head, memory)
		if lost, ok := errors.AsType[*source.LostError](err); !ok || lost.Final == read {
			t.Errorf("read: %t: got %#v, want a loss with a grace period only after a read", read, err)
		}
	}
}
