package postgres_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// down is an address at which nothing listens.
const down = "127.0.0.1:1"

// silentHost returns an address that accepts connections and never sends anything.
func silentHost(t *testing.T) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l.Addr().String()
}

// primaryAndStandby returns a database, its primary and a standby. The standby is closed before the
// database is dropped, because a standby exits if a database is dropped while its copy of a slot
// there is in use.
func primaryAndStandby(t *testing.T) (db *database, primary, standby *devstack.Postgres) {
	t.Helper()
	primary = startServer(t, nil).Postgres
	db = connectTo(t, devtest.DatabaseOnPostgres(t, primary), "CREATE TABLE t (id int PRIMARY KEY)")

	standby, err := primary.StartStandby(t.Context(), devstack.PostgresConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := standby.Close(); err != nil {
			t.Error(err)
		}
	})
	return db, primary, standby
}

// dropSlotAndPublication drops the slot and the publication of a run.
func (db *database) dropSlotAndPublication(t *testing.T) {
	t.Helper()
	db.run(t, "SELECT pg_drop_replication_slot(current_database())", "DROP PUBLICATION "+quoted(db.conn.Config().Database))
}

// catchUp waits until the standby has replayed the whole WAL of the primary.
func catchUp(t *testing.T, primary, standby *devstack.Postgres) {
	t.Helper()
	end := query(t, primary.URL("postgres"), "SELECT pg_current_wal_lsn()")
	if err := standby.WaitReplayed(t.Context(), end); err != nil {
		t.Fatal(err)
	}
}

// retryThrice calls try until it succeeds, three times at most, and returns its last error.
func retryThrice(t *testing.T, try func() error) error {
	t.Helper()
	err := try()
	for n := 1; n < 3 && err != nil && kafkasync.ClassOf(err) != kafkasync.Stop; n++ {
		t.Logf("once more after: %v", err)
		err = try()
	}
	return err
}

// startStreamWithRetries is startStream for connections with short timeouts, which a busy machine
// may exceed while connecting. It retries after errors, as a pipeline does, until the first change
// arrives, because the decoder also connects for that change.
func (db *database) startStreamWithRetries(t *testing.T, selector source.Selector) *streamRecorder {
	t.Helper()
	s := db.newSource(t, selector)
	p := &streamRecorder{memory: sourcetest.NewState()}
	err := retryThrice(t, func() (err error) {
		p.pos, err = s.PrepareFirstStart(t.Context(), p.memory)
		return err
	})
	if err != nil {
		t.Fatalf("PrepareFirstStart: %v", err)
	}

	head := p.pos
	r := &reopeningStream{t: t}
	r.open = func() error {
		p.memory = p.memory.AfterPipelineRestart()
		stream, err := s.Open(t.Context(), head, p.memory)
		if err == nil {
			t.Cleanup(func() { _ = stream.Close() })
			r.Stream = stream
			r.broken = false
		}
		return err
	}

	if err := retryThrice(t, r.open); err != nil {
		t.Fatalf("Open: %v", err)
	}
	p.stream = r
	return p
}

// reopeningStream is a stream that is opened again if it fails before its first change.
type reopeningStream struct {
	source.Stream

	t             *testing.T
	open          func() error
	broken, begun bool
}

func (r *reopeningStream) Next(ctx context.Context, b *source.Batch) error {
	if r.begun {
		return r.Stream.Next(ctx, b)
	}
	return retryThrice(r.t, func() error {
		if r.broken {
			_ = r.Close() // its error is known
			if err := r.open(); err != nil {
				return err
			}
		}
		err := r.Stream.Next(ctx, b)
		r.broken = err != nil
		r.begun = err == nil && len(b.Changes) > 0
		return err
	})
}

func TestConnect_ChoosesPrimaryAmongSeveralHosts(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	db, primary, standby := primaryAndStandby(t)
	direct := db.url
	up := primary.Addr()
	follower := standby.Addr()
	silent := silentHost(t)

	for _, c := range []struct{ name, hosts, attrs string }{
		{"the first is down", down + "," + up, ""},
		{"the first does not answer", silent + "," + up, "connect_timeout=1"},
		{"a standby first, read-write", follower + "," + up, "target_session_attrs=read-write"},
		{"a standby first, primary", follower + "," + up, "target_session_attrs=primary"},
		{"a standby first, no attribute", follower + "," + up, ""},
		{"one down, a standby, then the primary", down + "," + follower + "," + up, ""},
		{"the primary first", up + "," + follower, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			catchUp(t, primary, standby) // otherwise the database may not exist there yet
			db.url = strings.Replace(direct, up, c.hosts, 1) + "?" + c.attrs
			db.run(t, "TRUNCATE t")

			p := db.startStreamWithRetries(t, columns{"public.t": nil})
			// The decoder describes the table over another connection.
			db.run(t, "INSERT INTO t VALUES (1)")
			p.wantLines(t, "public.t c id=1")

			ours := "SELECT count(*)::text FROM pg_stat_activity WHERE application_name LIKE 'kafkasync test%'"
			// Expect two connections: the walsender and the monitor.
			eventually(t, func() bool { return query(t, primary.URL("postgres"), ours) == "2" })
			// The backend of a probing connection exits some time after the connection closes.
			devtest.Until(t, 2*time.Minute, "no connection to the standby", func() bool {
				return query(t, standby.URL("postgres"), ours) == "0"
			})

			db.closeRecorder(t, p)
			db.dropSlotAndPublication(t)
		})
	}

	db.url = direct
	t.Run("no primary", func(t *testing.T) { testWithoutPrimary(t, db, primary, standby) })
}

// testWithoutPrimary checks URLs that do not lead to a primary.
func testWithoutPrimary(t *testing.T, db *database, primary, standby *devstack.Postgres) {
	wanted := columns{"public.t": nil}
	direct := db.url
	up := primary.Addr()
	follower := standby.Addr()
	p := db.startStream(t, wanted)
	db.closeRecorder(t, p)
	catchUp(t, primary, standby)

	for _, c := range []struct{ name, hosts, attrs, what string }{
		{"only a standby", follower, "", "the server is a standby"},
		{"only a standby, read-write", follower, "target_session_attrs=read-write", "no server in the URL accepts writes"},
		{"only a standby, primary", follower, "target_session_attrs=primary", "no server in the URL accepts writes"},
		{"one down and a standby", down + "," + follower, "", "no server in the URL accepts writes"},
		{"the standby is asked for", up + "," + follower, "target_session_attrs=standby", "the server is a standby"},
	} {
		t.Run(c.name, func(t *testing.T) {
			db.url = strings.Replace(direct, up, c.hosts, 1) + "?" + c.attrs
			s := db.newSource(t, wanted)

			_, headErr := s.PrepareFirstStart(t.Context(), sourcetest.NewState())
			stream, openErr := s.Open(t.Context(), p.pos, sourcetest.NewStateAfterCrashInSetup())
			if openErr == nil {
				_ = stream.Close()
			}
			for _, err := range []error{headErr, openErr} {
				if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), c.what) ||
					!strings.Contains(err.Error(), "to fix:") {
					t.Errorf("got %v, want to wait with %q and its fix", err, c.what)
				}
			}
		})
	}
}

// A database may set timeouts for all sessions. Reading a large transaction may take longer,
// because it waits for Kafka.
func TestStream_OverridesTimeoutsSetOnDatabase(t *testing.T) {
	tier.Set(t, tier.Postgres)
	const (
		limit = 500 * time.Millisecond
		rows  = 60_000
	)
	db := connectTo(t, devtest.DatabaseOnPostgres(t, devtest.SharedPostgresOfVersion(t, newest)),
		"CREATE TABLE t (id int PRIMARY KEY, pad text)")

	name := quoted(db.conn.Config().Database)
	for _, setting := range []string{
		"transaction_timeout", "idle_session_timeout", "statement_timeout",
		"lock_timeout", "idle_in_transaction_session_timeout", "tcp_user_timeout",
	} {
		db.run(t, fmt.Sprintf("ALTER DATABASE %s SET %s = '%dms'", name, setting, limit.Milliseconds()))
	}
	db.run(t, fmt.Sprintf("ALTER DATABASE %s SET default_transaction_read_only = on", name))
	db.url += "?target_session_attrs=read-write"

	p := db.startStreamWithRetries(t, columns{"public.t": nil})
	// The transaction does not fit into the buffers between the server and us, so the server has to
	// wait in the middle of it.
	db.run(t, fmt.Sprintf("INSERT INTO t SELECT n, repeat('x', 1000) FROM generate_series(1, %d) n", rows))

	var b source.Batch
	read := func() int {
		if err := p.stream.Next(t.Context(), &b); err != nil {
			t.Fatalf("reading a transaction that takes longer than %s: %v", limit, err)
		}
		return len(b.Changes)
	}
	got := 0
	for got == 0 {
		got = read()
	}

	began := time.Now()
	eventually(t, func() bool { return time.Since(began) > 3*limit })
	for got < rows {
		got += read()
	}
	if got != rows {
		t.Errorf("got %d changes, want %d", got, rows)
	}
}

func TestConnect_AcceptsLibpqParametersAndReportsUnknownOnes(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))

	// Some companies configure their roles this way.
	p.runSQL(t, fmt.Sprintf("ALTER ROLE %s SET default_transaction_read_only = on;", p.role))
	direct := p.cfg.URL
	p.cfg.URL = direct + "?keepalives=1&keepalives_idle=30&tcp_user_timeout=5000&gssencmode=disable&load_balance_hosts=random" +
		"&fallback_application_name=x&replication=database&target_session_attrs=read-write&options=-c%20work_mem%3D8MB"
	p.requireNoProblems(t)

	for query, fix := range map[string]string{
		"pool=5":                           "remove pool from source.postgres.url",
		"pool=5&connection_limit=7":        "connection_limit",
		"gssencmode=require":               "remove gssencmode from source.postgres.url",
		"work_mem=much":                    "remove work_mem from source.postgres.url",
		"log_statement=all":                "remove log_statement from source.postgres.url",
		"shared_buffers=1GB&work_mem=64MB": "remove shared_buffers from source.postgres.url",
	} {
		t.Run(query, func(t *testing.T) {
			p.cfg.URL = direct + "?" + query
			all := p.problems(t)
			if len(all) != 1 || all[0].ID != "P04" || !strings.Contains(all[0].Fix, fix) {
				t.Errorf("got %+v, want the one finding %q", all, fix)
			}
		})
	}
	p.cfg.URL = direct
}

// pg_upgrade creates a new server, and since Postgres 17 copies the slots. No change that was
// written there since may be lost.
func TestPgUpgrade_StreamStopsUntilOperatorAdoptsSlotOnNewServer(t *testing.T) {
	tier.Set(t, tier.Postgres)
	wanted := columns{"public.t": nil}
	before := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	_, memory, from := before.prepareFirstStart(t, wanted)
	db := connectTo(t, devtest.DatabaseOnPostgres(t, devtest.SharedPostgresOfVersion(t, newest)),
		"CREATE TABLE t (id int PRIMARY KEY)")
	s, _, _ := db.prepareFirstStart(t, wanted)
	db.run(t, "INSERT INTO t VALUES (1)")

	_, err := s.Open(t.Context(), from, memory.AfterPipelineRestart())
	if kafkasync.ClassOf(err) != kafkasync.Stop ||
		!strings.Contains(err.Error(), "kafkasync recover shop --adopt-slot") ||
		strings.Contains(err.Error(), "--new-slot") {
		t.Fatalf("got %v, want a stop that says to adopt the slot, and not to drop it", err)
	}

	adopted := memory.AfterPipelineRestart() // the memory after that command
	must(t, adopted.SaveSlotClaim(t.Context(), source.SlotClaim{}))
	at, err := s.PrepareFirstStart(t.Context(), adopted)
	if err != nil {
		t.Fatal(err)
	}
	openRecorder(t, s, at, adopted.AfterPipelineRestart()).wantLines(t, "public.t c id=1")
}
