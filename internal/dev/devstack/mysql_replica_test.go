package devstack_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// startReplica starts a replica of m that ends with the test.
func startReplica(t *testing.T, m *devstack.MySQL, cfg devstack.MySQLConfig) *devstack.MySQL {
	t.Helper()
	r, err := m.StartReplica(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := r.Close(); err != nil {
			t.Error(err)
		}
	})
	return r
}

func TestReplica_ReplicatesAndIsPromoted(t *testing.T) {
	tier.Set(t, tier.Delivery)
	cfg := devstack.MySQLConfig{
		Password: `it's \ "me"`, TLS: []string{"127.0.0.1"},
		Settings: map[string]string{"max_allowed_packet": "33554432", "require_secure_transport": "ON"},
	}
	onEachFlavour(t, cfg, func(t *testing.T, m *devstack.MySQL) {
		ctx := t.Context()
		err := m.Exec(ctx, "", "CREATE DATABASE shop; CREATE TABLE shop.t (n INT PRIMARY KEY); "+
			"INSERT INTO shop.t VALUES (1)")
		if err != nil {
			t.Fatal(err)
		}

		r := startReplica(t, m, devstack.MySQLConfig{Settings: map[string]string{"wait_timeout": "1234"}})
		got := queryRow(t, r, "SELECT n, @@max_allowed_packet, @@global.wait_timeout FROM shop.t")
		if got != "1 33554432 1234" {
			t.Errorf("replica: got %q, want the primary's row and settings, and its own", got)
		}
		if got, ours := queryRow(t, r, "SELECT @@server_id"), queryRow(t, m, "SELECT @@server_id"); got == ours {
			t.Errorf("got server_id %s twice, want another", got)
		}

		err = firstOf(
			func() error { return m.SetSemiSync(ctx, true) },
			func() error { return m.Exec(ctx, "shop", "INSERT INTO t VALUES (2)") },
		)
		if err != nil {
			t.Fatal(err)
		}

		// Kill the primary right after the commit: the transaction is at least in the replica's
		// relay log.
		addr := r.Addr()
		err = firstOf(
			m.Kill,
			func() error { return r.Promote(ctx) },
			func() error { return r.Exec(ctx, "shop", "INSERT INTO t VALUES (3)") },
			func() error { return r.Restart(ctx) },
			func() error { return r.Exec(ctx, "shop", "INSERT INTO t VALUES (4)") },
		)
		if err != nil {
			t.Fatal(err)
		}

		if got := queryRow(t, r, "SELECT count(*) FROM shop.t"); got != "4" || r.Addr() != addr {
			t.Errorf("promoted: got %s rows at %s, want 4 at %s", got, r.Addr(), addr)
		}
	})
}

func TestSemiSync_CommitWaitsForReplica(t *testing.T) {
	tier.Set(t, tier.Delivery)
	onEachFlavour(t, devstack.MySQLConfig{}, func(t *testing.T, m *devstack.MySQL) {
		ctx := t.Context()
		if err := m.Exec(ctx, "", "CREATE DATABASE shop; CREATE TABLE shop.t (n INT PRIMARY KEY)"); err != nil {
			t.Fatal(err)
		}

		r := startReplica(t, m, devstack.MySQLConfig{})
		if got := queryRow(t, r, "SELECT @@global.read_only"); got != "1" {
			t.Errorf("read_only of the replica: got %s, want 1", got)
		}
		if err := firstOf(func() error { return m.SetSemiSync(ctx, true) }, r.Kill); err != nil {
			t.Fatal(err)
		}

		commit := make(chan error, 1)
		go func() { commit <- m.Exec(ctx, "shop", "INSERT INTO t VALUES (1)") }()
		waits := "SELECT count(*) FROM information_schema.processlist WHERE state LIKE 'Waiting for semi-sync%'"
		eventually(t, func() bool { return queryRow(t, m, waits) == "1" })
		select {
		case err := <-commit:
			t.Errorf("got the end of the commit (%v), want it to wait for the replica", err)
		default:
		}

		if err := r.Start(ctx); err != nil {
			t.Fatal(err)
		}
		if err := <-commit; err != nil {
			t.Fatal(err)
		}

		executed, err := m.ExecutedGTIDs(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if err := r.WaitForGTIDs(ctx, executed); err != nil {
			t.Fatal(err)
		}
		if got := queryRow(t, r, "SELECT count(*) FROM shop.t WHERE n = 1"); got != "1" {
			t.Errorf("replica: got %s rows, want 1", got)
		}

		err = firstOf(
			func() error { return m.SetSemiSync(ctx, false) },
			r.Kill,
			func() error { return m.Exec(ctx, "shop", "INSERT INTO t VALUES (2)") },
		)
		if err != nil {
			t.Errorf("without semi-synchronous commits: got %v, want no error", err)
		}
	})
}

func TestReplica_ReportsPurgedBinlog(t *testing.T) {
	tier.Set(t, tier.Delivery)
	onEachFlavour(t, devstack.MySQLConfig{}, func(t *testing.T, m *devstack.MySQL) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		if err := m.Exec(ctx, "", "CREATE DATABASE shop; FLUSH BINARY LOGS"); err != nil {
			t.Fatal(err)
		}

		// MariaDB silently keeps a binlog file until crash recovery no longer needs it.
		eventually(t, func() bool {
			if err := m.Exec(ctx, "", "PURGE BINARY LOGS TO 'binlog.000002'"); err != nil {
				t.Fatal(err)
			}
			logs, err := m.Query(ctx, "", "SHOW BINARY LOGS")
			return err == nil && len(logs) == 1
		})

		r, err := m.StartReplica(ctx, devstack.MySQLConfig{})
		if err == nil {
			r.Close()
			t.Fatal("got a replica, want none")
		}
		if !strings.Contains(err.Error(), "purged") && !strings.Contains(err.Error(), "not in the master's binlog") &&
			!strings.Contains(err.Error(), "missing") {
			t.Errorf("got %v, want an error about the purged binlog", err)
		}
	})
}
