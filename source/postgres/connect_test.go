package postgres

import (
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// Package peer tests what the option does.
func TestConnect_DetectsDeadHost(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newDualFormatReader(t).source(t, pgtest.PrimaryKeys{})
	ordinary, err := s.dialer.Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close(t.Context(), ordinary)

	walsender, err := s.dialer.ConnectReplication(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close(t.Context(), walsender)

	for name, conn := range map[string]net.Conn{"ordinary": ordinary.PgConn().Conn(), "walsender": walsender.Conn()} {
		raw, err := conn.(*net.TCPConn).SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		ms := 0
		controlErr := raw.Control(func(fd uintptr) {
			ms, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
		})
		if controlErr != nil {
			t.Fatal(controlErr)
		}
		if err != nil || ms == 0 {
			t.Errorf("%s: got a limit of %d ms and %v, want one", name, ms, err)
		}
	}
}

// A walsender's client does not read while Kafka is down.
func TestConnect_MakesServerDropVanishedClient(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newDualFormatReader(t).source(t, pgtest.PrimaryKeys{})

	const sql = "SELECT current_setting('tcp_user_timeout') || ' ' || current_setting('tcp_keepalives_idle')"
	ordinary, err := s.dialer.Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close(t.Context(), ordinary)
	if got, err := server.QueryRow(t.Context(), ordinary.PgConn(), sql, 1); err != nil || got[0] != "24000 10" {
		t.Errorf("an ordinary connection: got %q and %v, want a user timeout and keepalives", got, err)
	}

	walsender, err := s.dialer.ConnectReplication(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close(t.Context(), walsender)
	if got, err := server.QueryRow(t.Context(), walsender, sql, 1); err != nil || got[0] != "0 10" {
		t.Errorf("a walsender: got %q and %v, want only keepalives", got, err)
	}

	target, err := server.NewConnector(server.Config{URL: s.dialer.Settings.ConnString()}, "kafkasync test", nil)
	if err != nil {
		t.Fatal(err)
	}
	session, err := target.Open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close()

	var got string
	if err := session.QueryRow(t.Context(), sql).Scan(&got); err != nil || got != "24000 10" {
		t.Errorf("a table target: got %q and %v, want a user timeout and keepalives", got, err)
	}
}

// A client that has crashed or is frozen cancels nothing.
func TestConnect_MakesServerLimitEachSession(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t)
	r.run(t, "ALTER DATABASE "+server.QuoteName(r.conn.Config().Database)+" SET synchronous_commit = local")
	s := r.source(t, pgtest.PrimaryKeys{})

	// A reload of the server's settings cannot change a value that the session has set.
	const sql = `SELECT concat_ws(' ', current_setting('statement_timeout'), current_setting('lock_timeout'),
		current_setting('idle_in_transaction_session_timeout'),
			current_setting('client_connection_check_interval'), setting, source)
		FROM pg_settings WHERE name = 'synchronous_commit'`
	const limits = "2min 30s 10s 5s local session"

	ordinary, err := s.dialer.Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close(t.Context(), ordinary)
	if got, err := server.QueryRow(t.Context(), ordinary.PgConn(), sql, 1); err != nil || got[0] != limits {
		t.Errorf("an ordinary connection: got %q and %v, want %q", got, err, limits)
	}

	walsender, err := s.dialer.ConnectReplication(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close(t.Context(), walsender)
	if got, err := server.QueryRow(t.Context(), walsender, sql, 1); err != nil || got[0] != "0 0 10s 5s local session" {
		t.Errorf("a walsender: got %q and %v, want no timeout that ends the creation of a slot", got, err)
	}

	target, err := server.NewConnector(server.Config{URL: s.dialer.Settings.ConnString()}, "kafkasync test", nil)
	if err != nil {
		t.Fatal(err)
	}
	session, err := target.Open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close()

	var got string
	if err := session.QueryRow(t.Context(), sql).Scan(&got); err != nil || got != limits {
		t.Errorf("a table target: got %q and %v, want %q", got, err, limits)
	}
}

func TestFeedbackInterval_IsThirdOfSenderTimeout(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t, "CREATE TABLE t (id int PRIMARY KEY)")
	r.run(t,
		"ALTER ROLE postgres IN DATABASE "+server.QuoteName(r.conn.Config().Database)+" SET wal_sender_timeout = '12s'")

	s := r.source(t, pgtest.PrimaryKeys{})
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}
	opened, err := s.Open(t.Context(), head, memory.AfterPipelineRestart())
	if err != nil {
		t.Fatal(err)
	}
	defer opened.Close()

	if got, want := opened.(*stream).feedbackEvery, 4*time.Second; got != want {
		t.Errorf("got feedback every %s, want every %s", got, want)
	}
}

// The error is detected before any query to the server.
func TestOpen_FailsIfStoredCheckpointIsFromMySQL(t *testing.T) {
	s, err := New(server.Config{URL: "postgres://cdc@127.0.0.1:1/shop", Slot: "s", Publication: "p"},
		Options{Pipeline: "shop", Selector: sourcetest.Selector{}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}

	const at = "mysql:3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23"
	_, opened := s.Open(t.Context(), at, sourcetest.NewStateAfterCrashInSetup())
	_, guarded := s.CheckLogRetained(t.Context(), at, time.Now())
	for name, err := range map[string]error{"Open": opened, "CheckLogRetained": guarded} {
		if kafkasync.ClassOf(err) != kafkasync.Stop ||
			!strings.Contains(err.Error(), "is now postgres, but the stored position is from a different kind") ||
			!strings.Contains(err.Error(), "kafkasync recover shop --new-slot") {
			t.Errorf("%s: got %v, want a stop with the command that starts over", name, err)
		}
	}
}
