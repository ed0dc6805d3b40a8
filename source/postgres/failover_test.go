package postgres_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// failoverReader reads the database shop of a primary, and of its standby after the promotion. Like
// a node, it opens a new stream at the last checkpoint after each error.
type failoverReader struct {
	primary, standby *devstack.Postgres
	source           *postgres.Source
	logs             *logBuffer
	memory           *sourcetest.FakeState
	stream           source.Stream
	at               source.Position // the checkpoint
	seen             map[string]bool // rows that arrived
}

func newFailoverReader(t *testing.T) *failoverReader {
	t.Helper()
	devtest.InstallComponents(t, devstack.PostgresComponent(newest))
	primary, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{
		Version: newest, Settings: map[string]string{"fsync": "off", "max_slot_wal_keep_size": slotLimit},
	})
	if err != nil {
		t.Fatal(err)
	}
	closeAfter(t, primary)

	if err := primary.CreateDatabase(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	query(t, primary.URL("shop"), "CREATE TABLE t (id int PRIMARY KEY, x text)")

	standby, err := primary.StartStandby(t.Context(), devstack.PostgresConfig{})
	if err != nil {
		t.Fatal(err)
	}
	closeAfter(t, standby)

	f := &failoverReader{primary: primary, standby: standby, memory: sourcetest.NewState(), seen: map[string]bool{}}
	f.source, f.logs = sourceWithLog(t, f.url(), "shop", columns{"public.t": nil})
	if f.at, err = f.source.PrepareFirstStart(t.Context(), f.memory); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.close)
	return f
}

// url returns a URL with both servers, which leads to the one that accepts writes.
func (f *failoverReader) url() string {
	return fmt.Sprintf("postgres://postgres@%s,%s/shop?target_session_attrs=read-write",
		f.primary.Addr(), f.standby.Addr())
}

func (f *failoverReader) close() {
	if f.stream != nil {
		_ = f.stream.Close()
	}
}

// readUntilRow reads until a row has arrived and its transaction is in the checkpoint.
func (f *failoverReader) readUntilRow(t *testing.T, id string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	var b source.Batch
	for committed := false; !f.seen[id] || !committed; {
		if f.stream == nil {
			f.memory = f.memory.AfterPipelineRestart()
			stream, err := f.source.Open(ctx, f.at, f.memory)
			if kafkasync.ClassOf(err) == kafkasync.Stop || ctx.Err() != nil {
				t.Fatalf("Open at %s, waiting for row %s: %v", f.at, id, err)
			}
			if err != nil {
				continue
			}
			f.stream = stream
		}

		if err := f.stream.Next(ctx, &b); err != nil {
			f.close()
			f.stream = nil
			continue
		}

		for i := range b.Changes {
			f.seen[string(b.Changes[i].New[0].Bytes)] = true
		}
		committed = b.Pos != ""
		if committed {
			f.at = b.Pos
			if err := f.stream.Confirm(ctx, b.Pos); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// awaitSlotCopy reads the rows that startWriting writes until the standby has a copy of the slot
// that survives a promotion. The standby creates one only while the slot advances.
func (f *failoverReader) awaitSlotCopy(t *testing.T) {
	t.Helper()
	// The limit is a time, not a number of rows: how many rows are written before the server's
	// worker wakes up depends on the machine.
	deadline := time.Now().Add(2 * time.Minute)
	for id := 100; ; id += 100 {
		f.readUntilRow(t, strconv.Itoa(id))
		const copies = "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'shop' AND synced AND NOT temporary"
		if query(t, f.standby.URL("postgres"), copies) == "1" {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("got no copy of the slot on the standby after 2 minutes and %d rows, want one", id)
		}
	}
}

// wantAllRows checks that every row of the standby, which is now the primary, has arrived.
func (f *failoverReader) wantAllRows(t *testing.T) {
	t.Helper()
	for id := range strings.SplitSeq(query(t, f.standby.URL("shop"), "SELECT string_agg(id::text, ' ') FROM t"), " ") {
		if !f.seen[id] {
			t.Errorf("got no change for row %s of the new primary, want one", id)
		}
	}
	if got := strings.Split(string(f.at), ":")[1]; got != "2" {
		t.Errorf("got a checkpoint on timeline %s, want 2", got)
	}
}

// startWriting inserts a few hundred rows per second on the primary, one per transaction, with IDs
// starting at first, until end is called.
func startWriting(t *testing.T, url string, first int) (end func()) {
	t.Helper()
	// Throttle, or this test would starve the others of CPU.
	tick := time.NewTicker(3 * time.Millisecond)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})

	go func() {
		defer close(done)
		defer tick.Stop()
		for id := first; ctx.Err() == nil; <-tick.C {
			conn, err := pgx.Connect(ctx, url)
			if err != nil {
				continue // the standby is not promoted yet
			}
			for ; err == nil; <-tick.C {
				if _, err = conn.Exec(ctx, "INSERT INTO t VALUES ($1) ON CONFLICT DO NOTHING", id); err == nil {
					id++
				}
			}
			_ = conn.Close(context.WithoutCancel(ctx))
		}
	}()

	end = func() {
		cancel()
		<-done
	}
	t.Cleanup(end)
	return end
}

func TestFailover_ResumesUnderLoad(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel() // it waits for the standby
	f := newFailoverReader(t)
	wantPlainSlotStops := f.adoptPlainSlot(t)

	query(t, f.primary.URL("shop"), "ALTER SYSTEM SET synchronized_standby_slots = '"+f.standby.StandbySlot()+"'")
	query(t, f.primary.URL("shop"), "SELECT pg_reload_conf()")
	end := startWriting(t, f.url(), 1)
	f.awaitSlotCopy(t)

	if err := f.primary.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := f.standby.Promote(t.Context()); err != nil {
		t.Fatal(err)
	}

	// Wait for rows that were written on the new primary itself.
	last := query(t, f.standby.URL("shop"), "SELECT max(id) FROM t")
	eventually(t, func() bool {
		now := query(t, f.standby.URL("shop"), "SELECT count(*) >= 100 FROM t WHERE id > "+last)
		return now == "t"
	})
	end()

	f.readUntilRow(t, query(t, f.standby.URL("shop"), "SELECT max(id) FROM t"))
	f.wantAllRows(t)
	if text := f.logs.String(); strings.Contains(text, "had not received the end") {
		t.Errorf("got the log %s, want no warning about a standby that has all WAL", text)
	}

	wantPlainSlotStops(t)
}

// adoptPlainSlot creates a slot without the option failover, which no standby copies. The function
// that it returns checks that Open on the new primary fails with class Stop.
func (f *failoverReader) adoptPlainSlot(t *testing.T) func(t *testing.T) {
	t.Helper()
	query(t, f.primary.URL("shop"), "CREATE PUBLICATION plain FOR TABLE t WITH (publish_via_partition_root = true)")
	query(t, f.primary.URL("shop"), "SELECT pg_create_logical_replication_slot('plain', 'pgoutput')")

	s, _ := sourceWithLog(t, f.url(), "plain", columns{"public.t": nil})
	memory := sourcetest.NewStateAfterCrashInSetup()
	at, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}

	return func(t *testing.T) {
		t.Helper()
		_, err := s.Open(t.Context(), at, memory.AfterPipelineRestart())
		for _, want := range []string{
			"plain does not exist on this server",
			"(server on timeline 2, checkpoint on timeline 1)",
			"kafkasync recover shop --new-slot",
		} {
			if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), want) {
				t.Errorf("without a failover slot: got %v, want a stop with %q", err, want)
			}
		}
	}
}

func TestFailover_CapturesAllWritesAfterLaggingStandbyIsPromoted(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel() // it waits for the standby
	f := newFailoverReader(t)

	insert := func(server *devstack.Postgres, from, to int) {
		t.Helper()
		query(t, server.URL("shop"),
			fmt.Sprintf("INSERT INTO t SELECT n, repeat('x', 100) FROM generate_series(%d, %d) n", from, to))
	}

	end := startWriting(t, f.url(), 1)
	f.awaitSlotCopy(t)
	end()
	catchUp(t, f.primary, f.standby)
	if err := f.standby.Stop(); err != nil {
		t.Fatal(err)
	}

	insert(f.primary, 10_000_001, 10_010_000) // lost in the failover; startWriting does not reach these ids
	f.readUntilRow(t, "10010000")

	if err := f.primary.Kill(); err != nil {
		t.Fatal(err)
	}
	f.close() // what the primary has sent before its end would move the checkpoint on
	f.stream = nil

	if err := f.standby.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := f.standby.Promote(t.Context()); err != nil {
		t.Fatal(err)
	}

	insert(f.standby, 20_000_001, 20_000_010)
	lsn := strings.Split(string(f.at), ":")[2]
	if got := query(t, f.standby.URL("shop"), "SELECT pg_current_wal_lsn() < '"+lsn+"'"); got != "t" {
		t.Fatalf("got a new primary beyond the checkpoint at %s, want one before it", lsn)
	}

	f.readUntilRow(t, "20000010")
	f.wantAllRows(t)
	if text := f.logs.String(); !strings.Contains(text, "had not received the end") ||
		!strings.Contains(text, "checkpoint") || !strings.Contains(text, lsn) {
		t.Errorf("got the log %s, want a warning that names the checkpoint at %s", text, lsn)
	}
}
