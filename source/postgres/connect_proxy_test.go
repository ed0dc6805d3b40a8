package postgres_test

import (
	"context"
	"encoding/binary"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
	pgserver "github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// lenient lists the settings that operators let PgBouncer ignore if clients send them.
const lenient = "statement_timeout,lock_timeout,idle_in_transaction_session_timeout,extra_float_digits,IntervalStyle,bytea_output,client_min_messages"

func TestPooler_PgBouncerIsRejected(t *testing.T) {
	tier.Set(t, tier.Postgres)
	server := devtest.Postgres(t)
	devtest.InstallComponents(t, devstack.ComponentPgBouncer)
	for _, c := range []struct{ name, mode, ignores string }{
		{"session pooling", "session", ""},
		{"transaction pooling", "transaction", ""},
		{"session pooling that lets settings pass", "session", lenient},
		{"transaction pooling that lets settings pass", "transaction", lenient},
	} {
		t.Run(c.name, func(t *testing.T) {
			b, err := devstack.StartPgBouncer(t.Context(), server, devstack.PgBouncerConfig{
				Mode: c.mode, Settings: map[string]string{"ignore_startup_parameters": c.ignores},
			})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				if err := b.Close(); err != nil {
					t.Error(err)
				}
			})

			requirePoolerRejected(t, b.Addr())
			if c.mode == "transaction" && c.ignores == "" {
				// From 1.23 on, PgBouncer gives a replication connection a backend of its own.
				requirePoolerRejected(t, proxy(t, b.Addr(), server.Addr()))
			}
		})
	}
}

// The proxy drops the startup parameters, as Neon's does in front of its PgBouncer.
func TestPooler_IsRejectedBeforeAnySettingChanges(t *testing.T) {
	tier.Set(t, tier.Postgres)
	server := devtest.Postgres(t)
	devtest.InstallComponents(t, devstack.ComponentPgBouncer)
	b, err := devstack.StartPgBouncer(t.Context(), server, devstack.PgBouncerConfig{Mode: "transaction"})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()

	name := connectTo(t, sharedDatabase(t)).conn.Config().Database
	cfg := postgres.Config{
		URL:  "postgres://postgres@" + proxy(t, b.Addr(), server.Addr()) + "/" + name + "?sslmode=disable",
		Slot: name, Publication: name,
	}
	found := postgres.Check(t.Context(), cfg, columns{}, postgres.CheckOptions{})
	isP05 := func(f kafkasync.Finding) bool { return f.ID == "P05" && f.Severity == kafkasync.SeverityError }
	if !slices.ContainsFunc(found, isP05) {
		t.Errorf("got %+v, want the error P05", found)
	}

	settings, err := pgserver.Settings(cfg, "test")
	if err == nil {
		_, err = pgserver.Connect(t.Context(), settings)
	}
	if err == nil || !strings.Contains(err.Error(), "pooler") {
		t.Errorf("got %v, want an error about the pooler", err)
	}

	var changed []string
	const sql = "SELECT ARRAY(SELECT name FROM pg_settings WHERE setting <> reset_val AND source = 'session' AND name <> 'application_name')"
	if err := connectTo(t, b.URL(name)).conn.QueryRow(t.Context(), sql).Scan(&changed); err != nil || len(changed) > 0 {
		t.Errorf("got the changed settings %q and %v, want none", changed, err)
	}
}

// Neon puts such a proxy in front of every server.
func TestConnect_AcceptsProxyThatDoesNotShareServerConnections(t *testing.T) {
	tier.Set(t, tier.Integration)
	server := devtest.Postgres(t)
	db := connectTo(t, sharedDatabase(t), "CREATE TABLE t (id int PRIMARY KEY, day date)",
		"DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET DateStyle = German', current_database()); END $$")
	db.url = strings.Replace(db.url, server.Addr(), proxy(t, server.Addr(), server.Addr()), 1) + "?sslmode=disable"

	wanted := columns{"public.t": {"id", "day"}}
	name := db.conn.Config().Database
	cfg := postgres.Config{URL: db.url, Slot: name, Publication: name}
	for _, f := range postgres.Check(t.Context(), cfg, wanted, postgres.CheckOptions{}) {
		if f.Severity == kafkasync.SeverityError {
			t.Errorf("got %+v, want no error", f)
		}
	}

	p := db.startStream(t, wanted)
	db.run(t, "INSERT INTO t VALUES (1, '2026-11-21')")
	p.wantLines(t, "public.t c id=1 day=2026-11-21")

	reader, err := db.newSource(t, wanted).Read(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	var b source.Batch
	page := source.Page{
		Table: "public.t", Limit: 1, Where: "day::text = '2026-11-21' AND current_setting('row_security') = 'off'",
	}
	if _, err := reader.Next(t.Context(), page, &b); err != nil || len(b.Changes) != 1 {
		t.Errorf("got %d rows and %v, want the row, read with the settings that the proxy has dropped", len(b.Changes), err)
	}
}

// requirePoolerRejected checks that both a first start and a later run through a pooler
// fail with class Wait, and advise to connect to the server itself.
func requirePoolerRejected(t *testing.T, pooled string) {
	t.Helper()
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	wanted := columns{"public.t": nil}
	p := db.startStream(t, wanted)
	db.closeRecorder(t, p)

	name := quoted(db.conn.Config().Database)
	db.url = strings.Replace(db.url, devtest.Postgres(t).Addr(), pooled, 1) + "?sslmode=disable"
	again := tryStart(t, db, wanted, p.pos)
	db.run(t, "SELECT pg_drop_replication_slot(current_database())", "DROP PUBLICATION "+name)

	for _, err := range []error{again, tryStart(t, db, wanted, "")} {
		if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), "pooler") ||
			!strings.Contains(err.Error(), "the Postgres server itself") {
			t.Errorf("got %v, want to wait because of the pooler, with the direct address as the fix", err)
		}
	}
}

// tryStart calls Open, or PrepareFirstStart if there is no position yet, and returns the error.
func tryStart(t *testing.T, db *database, wanted columns, from source.Position) error {
	t.Helper()
	s := db.newSource(t, wanted)
	if from == "" {
		_, err := s.PrepareFirstStart(t.Context(), sourcetest.NewState())
		return err
	}

	stream, err := s.Open(t.Context(), from, sourcetest.NewStateAfterCrashInSetup())
	if err == nil {
		_ = stream.Close()
	}
	return err
}

// proxy starts a proxy that forwards ordinary connections to one address and replication
// connections to another. Like Neon's, it drops most startup parameters and issues its own
// cancellation keys.
func proxy(t *testing.T, ordinary, replication string) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })

	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go forward(context.WithoutCancel(t.Context()), client, ordinary, replication)
		}
	}()
	return l.Addr().String()
}

func forward(ctx context.Context, client net.Conn, ordinary, replication string) {
	defer client.Close()
	first, err := pgproto3.NewBackend(client, client).ReceiveStartupMessage()
	login, ok := first.(*pgproto3.StartupMessage)
	if err != nil || !ok {
		return
	}

	maps.DeleteFunc(login.Parameters, func(name, _ string) bool {
		return !slices.Contains([]string{"user", "database", "application_name", "replication", "options", "client_encoding"},
			name)
	})
	server := ordinary
	if login.Parameters["replication"] != "" {
		server = replication
	}

	backend, err := new(net.Dialer).DialContext(ctx, "tcp", server)
	if err != nil {
		return
	}
	message, _ := login.Encode(nil) // it was decoded a moment ago
	_, _ = backend.Write(message)   // an error shows at the next read

	go func() {
		defer backend.Close()
		_, _ = io.Copy(backend, client)
	}()

	head := make([]byte, 5)
	for {
		if _, err := io.ReadFull(backend, head); err != nil {
			return
		}
		body := make([]byte, binary.BigEndian.Uint32(head[1:])-4)
		if _, err := io.ReadFull(backend, body); err != nil {
			return
		}
		if head[0] == 'K' {
			binary.BigEndian.PutUint32(body, 4711)
		}
		if _, err := client.Write(append(head[:5:5], body...)); err != nil {
			return
		}
	}
}
