package postgres_test

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
)

// holdSlot starts to read the database's slot, with the given application_name, and then never
// reads from the connection, like a frozen process. It returns the pid of the walsender.
func (db *database) holdSlot(t *testing.T, role, application string) (pid uint32) {
	t.Helper()
	config, err := pgconn.ParseConfig(db.url)
	if err != nil {
		t.Fatal(err)
	}

	config.User = role
	config.RuntimeParams["replication"] = "database"
	config.RuntimeParams["application_name"] = application
	conn, err := pgconn.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Conn().Close() })

	name := pgx.Identifier{config.Database}.Sanitize()
	conn.Frontend().SendQuery(&pgproto3.Query{String: fmt.Sprintf(
		`START_REPLICATION SLOT %s LOGICAL 0/0 (proto_version '1', publication_names '%[1]s')`, name)})
	if err := conn.Frontend().Flush(); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() bool { return db.slotReaderPID(t) == conn.PID() })
	return conn.PID()
}

// slotReaderPID returns the pid of the walsender that reads the database's slot; 0 if there is
// none.
func (db *database) slotReaderPID(t *testing.T) (pid uint32) {
	t.Helper()
	err := db.conn.QueryRow(t.Context(),
		"SELECT coalesce(active_pid, 0)::bigint FROM pg_replication_slots WHERE slot_name = current_database()").Scan(&pid)
	if err != nil {
		t.Fatal(err)
	}
	return pid
}

// newSourceAs is like newSource, with another role.
func (db *database) newSourceAs(t *testing.T, role string, selector source.Selector) *postgres.Source {
	t.Helper()
	name := db.conn.Config().Database
	s, err := postgres.New(
		postgres.Config{URL: strings.Replace(db.url, "postgres@", role+"@", 1), Slot: name, Publication: name},
		postgres.Options{
			Pipeline: "shop", Application: "kafkasync test",
			Selector: selector, Logger: slog.New(slog.DiscardHandler),
		})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestEvict_TerminatesFrozenWalsenderOfEarlierRun(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY, x text)")
	s, memory, head := db.prepareFirstStart(t, columns{"public.t": nil})
	old := db.holdSlot(t, "postgres", "kafkasync test 5eed5eed.1")

	// This does not fit into the connection's buffers, so the walsender blocks while it writes.
	db.run(t,
		"ALTER TABLE t ALTER x SET STORAGE PLAIN",
		"INSERT INTO t SELECT n, repeat('x', 7000) FROM generate_series(1, 3000) n")
	again := memory.AfterPipelineRestart()
	eventually(t, func() bool {
		var blocked bool
		err := db.conn.QueryRow(t.Context(),
			"SELECT wait_event = 'WalSenderWriteData' FROM pg_stat_activity WHERE pid = $1", old).Scan(&blocked)
		return err == nil && blocked
	})

	stream, err := s.Open(t.Context(), head, again)
	if err != nil {
		t.Fatalf("got %v, want the slot at the first attempt", err)
	}
	t.Cleanup(func() { _ = stream.Close() })

	p := &streamRecorder{stream: stream, memory: again, pos: head}
	if got := len(p.readLines(t, 3000)); got != 3000 {
		t.Errorf("got %d changes, want 3000", got)
	}
	if now := db.slotReaderPID(t); now == old || now == 0 {
		t.Errorf("got the slot reader %d, want another one than %d", now, old)
	}
}

func TestEvict_TerminatesLiveWalsenderOfEarlierRun(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	s, memory, head := db.prepareFirstStart(t, columns{"public.t": nil})
	first := openRecorder(t, s, head, memory)
	second := openRecorder(t, s, head, memory.AfterPipelineRestart())
	err := first.readUntilError(t)

	if kafkasync.ClassOf(err) != kafkasync.Retry {
		t.Errorf("the earlier run: got %v, want a retry", err)
	}

	db.run(t, "INSERT INTO t VALUES (1)")
	second.wantLines(t, "public.t c id=1")

	_, err = s.Open(t.Context(), head, memory)
	if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), "of this kafkasync cluster") {
		t.Errorf("the earlier run again: got %v, want to wait for the later one", err)
	}

	db.run(t, "INSERT INTO t VALUES (2)")
	second.wantLines(t, "public.t c id=1", "public.t c id=2")
}

func TestDropSlot_TerminatesOnlyWalsenderOfOwnClosedStream(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Run("its own", func(t *testing.T) {
		proxy, db, s, p := streamThroughProxy(t)
		proxy.stallUpTo(proxy.connections()) // the walsender does not notice the close
		must(t, p.stream.Close())

		if db.slotReaderPID(t) == 0 {
			t.Fatal("got a free slot, want it still held")
		}

		must(t, s.DropSlot(t.Context()))
		if n := query(t, db.url, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = current_database()"); n != "0" {
			t.Errorf("got %s slots, want none", n)
		}
	})

	t.Run("another of the same name", func(t *testing.T) {
		_, db, s, p := streamThroughProxy(t)
		name := query(t, db.url,
			fmt.Sprint("SELECT application_name FROM pg_stat_activity WHERE pid = ", db.slotReaderPID(t)))
		db.closeRecorder(t, p)
		other := db.holdSlot(t, "postgres", name)

		if err := s.DropSlot(t.Context()); kafkasync.ClassOf(err) != kafkasync.Wait || db.slotReaderPID(t) != other {
			t.Errorf("got %v, want to wait for process %d", err, other)
		}
	})
}

func TestEvict_DoesNotTerminateUnrelatedOrNewerWalsender(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	s, memory, head := db.prepareFirstStart(t, columns{"public.t": nil})

	for _, application := range []string{
		"psql", "", "kafkasync test", "kafkasync test 0ddc1a5b.1", "kafkasync other 5eed5eed.1",
		"kafkasync test 5eed5eed.2", "kafkasync test 5eed5eed.3",
	} {
		pid := db.holdSlot(t, "postgres", application)
		_, err := s.Open(t.Context(), head, memory.AfterPipelineRestart()) // epoch 2
		for _, want := range []string{
			fmt.Sprintf("process %d (", pid), application, "127.0.0.1", fmt.Sprintf("pg_terminate_backend(%d)", pid),
		} {
			if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: got %v, want a fault of class wait with %q", application, err, want)
			}
		}

		if now := db.slotReaderPID(t); now != pid {
			t.Errorf("%q: got the slot reader %d, want still %d", application, now, pid)
		}

		db.run(t, fmt.Sprintf("SELECT pg_terminate_backend(%d, 10000)", pid))
	}
}

func TestEvictWalsender_DoesNothingAfterLeaseLoss(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	s, memory, head := db.prepareFirstStart(t, columns{"public.t": nil})
	pid := db.holdSlot(t, "postgres", "kafkasync test 5eed5eed.1")

	deposed := memory.AfterPipelineRestart()
	deposed.Lost = errors.New("another lease was granted")
	if _, err := s.Open(t.Context(), head, deposed); !errors.Is(err, deposed.Lost) {
		t.Errorf("got %v, want %v", err, deposed.Lost)
	}

	if now := db.slotReaderPID(t); now != pid {
		t.Errorf("got the slot reader %d, want still %d", now, pid)
	}
}

func TestEvictWalsender_NeedsGrantToTerminateWalsenderOfOtherRole(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	_, memory, head := db.prepareFirstStart(t, columns{"public.t": nil})

	name := db.conn.Config().Database
	before, after := name+"_1", name+"_2"
	roles := pgx.Identifier{before}.Sanitize() + ", " + pgx.Identifier{after}.Sanitize()
	for role := range strings.SplitSeq(roles, ", ") {
		db.run(t, "CREATE ROLE "+role+" LOGIN REPLICATION")
	}
	t.Cleanup(func() { db.runAtEnd(t, "DROP OWNED BY "+roles, "DROP ROLE "+roles) })

	pid := db.holdSlot(t, before, "kafkasync test 5eed5eed.1")
	s := db.newSourceAs(t, after, columns{"public.t": nil})

	_, err := s.Open(t.Context(), head, memory.AfterPipelineRestart())
	grant := "GRANT pg_signal_backend TO " + pgx.Identifier{after}.Sanitize() + ";"
	if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), grant) {
		t.Fatalf("got %v, want to wait for %s", err, grant)
	}

	if now := db.slotReaderPID(t); now != pid {
		t.Errorf("got the slot reader %d, want still %d", now, pid)
	}

	db.run(t, grant, "INSERT INTO t VALUES (1)")
	openRecorder(t, s, head, memory.AfterPipelineRestart()).wantLines(t, "public.t c id=1")
}
