package postgres

import (
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// Package peer tests what the option does.
func TestConnect_DetectsDeadHost(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newDualFormatReader(t).source(t, allTablesSelector{})
	ordinary, err := connect(t.Context(), s.conn)
	if err != nil {
		t.Fatal(err)
	}
	defer closeConn(t.Context(), ordinary)
	walsender, err := s.connectReplication(t.Context(), new(messageReader), "kafkasync test")
	if err != nil {
		t.Fatal(err)
	}
	defer closeConn(t.Context(), walsender)
	for name, conn := range map[string]net.Conn{"ordinary": ordinary.PgConn().Conn(), "walsender": walsender.Conn()} {
		raw, err := conn.(*net.TCPConn).SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		ms := 0
		if controlled := raw.Control(func(fd uintptr) { ms, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT) }); controlled != nil {
			t.Fatal(controlled)
		}
		if err != nil || ms == 0 {
			t.Errorf("%s: got a limit of %d ms and %v, want one", name, ms, err)
		}
	}
}

// A walsender's client does not read while Kafka is down.
func TestConnect_MakesServerDropVanishedClient(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newDualFormatReader(t).source(t, allTablesSelector{})
	const sql = "SELECT current_setting('tcp_user_timeout') || ' ' || current_setting('tcp_keepalives_idle')"
	ordinary, err := connect(t.Context(), s.conn)
	if err != nil {
		t.Fatal(err)
	}
	defer closeConn(t.Context(), ordinary)
	if got, err := queryRow(t.Context(), ordinary.PgConn(), sql, 1); err != nil || got[0] != "24000 10" {
		t.Errorf("an ordinary connection: got %q and %v, want a user timeout and keepalives", got, err)
	}
	walsender, err := s.connectReplication(t.Context(), new(messageReader), "kafkasync test")
	if err != nil {
		t.Fatal(err)
	}
	defer closeConn(t.Context(), walsender)
	if got, err := queryRow(t.Context(), walsender, sql, 1); err != nil || got[0] != "0 10" {
		t.Errorf("a walsender: got %q and %v, want only keepalives", got, err)
	}
	target, err := NewConnector(Config{URL: s.conn.ConnString()}, "kafkasync test", nil)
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

func TestFeedbackInterval_IsThirdOfSenderTimeout(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t, "CREATE TABLE t (id int PRIMARY KEY)")
	r.run(t, "ALTER ROLE postgres IN DATABASE "+quoteName(r.conn.Config().Database)+" SET wal_sender_timeout = '12s'")
	s, memory := r.source(t, allTablesSelector{}), sourcetest.NewState()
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

func TestConnect_SplitsTimeoutAmongHosts(t *testing.T) {
	for url, want := range map[string]time.Duration{
		"postgres://cdc@db1/shop":                                  10 * time.Second,
		"postgres://cdc@db1/shop?sslmode=disable":                  10 * time.Second,
		"postgres://cdc@db1/shop?connect_timeout=2":                2 * time.Second,
		"postgres://cdc@db1,db2/shop":                              5 * time.Second,
		"postgres://cdc@db:5432,db:5433/shop?sslmode=verify-full":  5 * time.Second,
		"postgres://cdc@db1,db2,db3,db4,db5/shop":                  2 * time.Second,
		"postgres://cdc@db1,db2/shop?connect_timeout=60":           5 * time.Second,
		"postgres://cdc@db1,db2/shop?connect_timeout=3":            3 * time.Second,
		"postgres://cdc@db1,db2/shop?target_session_attrs=primary": 5 * time.Second,
	} {
		conn, err := connConfig(Config{URL: url}, "test")
		if err != nil {
			t.Fatal(err)
		}
		if conn.ConnectTimeout != want {
			t.Errorf("%s: got %v for each server, want %v", url, conn.ConnectTimeout, want)
		}
	}
}
