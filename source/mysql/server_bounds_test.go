package mysql_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

func (db *database) openSession(t *testing.T) *server.Session {
	t.Helper()

	d, err := server.NewDialer(db.config(), "shop", "kafkasync test", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	c, err := d.Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(c.Close)
	return c
}

// The server does not notice that a running statement's client is gone, so only its own timeouts
// end the statements of a killed process.
func TestSession_HasServerSideTimeouts(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, m *devstack.MySQL) {
		db := newDatabase(t, m)
		c := db.openSession(t)

		sql := "SELECT @@max_execution_time DIV 1000, @@lock_wait_timeout"
		if c.MariaDB {
			sql = "SELECT @@max_statement_time DIV 1, @@lock_wait_timeout"
		}

		got, err := c.QueryStrings(t.Context(), "asking", sql)
		if err != nil || !slices.Equal(got[0], []string{"600", "660"}) {
			t.Errorf("got the timeouts %q and %v, want 600 and 660 seconds", got, err)
		}

		got, err = mysql.QueryOnReader(t.Context(), db.openReader(t, nil), sql)
		if err != nil || !slices.Equal(got[0], []string{"60", "1"}) {
			t.Errorf("a backfill: got the timeouts %q and %v, want 60 and 1 seconds", got, err)
		}
	})
}

// A backfill reacts to a timeout with a smaller page.
func TestRead_ReportsServerTimeoutAsDeadline(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, m *devstack.MySQL) {
		db := newDatabase(t, m, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1), (2)")
		r := db.openReader(t, columns{"t": nil})
		db.readRows(t, r, source.Page{Table: "t", Limit: 10}) // loads the table's definition
		if err := mysql.LimitStatements(t.Context(), r, 100*time.Millisecond); err != nil {
			t.Fatal(err)
		}

		_, err := r.Next(t.Context(), source.Page{Table: db.prefix() + "t", Limit: 10, Where: "SLEEP(100 + id) = 0"},
			new(source.Batch))
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want a timeout", err)
		}
	})
}

// An open transaction would keep its metadata locks, for which every ALTER TABLE waits.
func TestSession_OpensNoTransactionIfAutocommitIsOff(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onPrivateServers(t, nil, func(t *testing.T, m *devstack.MySQL) {
		db := newDatabase(t, m, "CREATE TABLE t (id int PRIMARY KEY)", "SET GLOBAL autocommit = 0")
		c := db.openSession(t)

		if err := c.Exec(t.Context(), "reading", "SELECT * FROM "+db.prefix()+"t"); err != nil {
			t.Fatal(err)
		}
		db.run(t, "SET lock_wait_timeout = 1", "ALTER TABLE t ADD color int")
	})
}

// While commits wait for a replica, MariaDB blocks SHOW MASTER STATUS, and nothing ends that wait.
func TestSession_DoesNotPileUpBlockedStatements(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	m := startServer(t, "MariaDB", nil)
	db := newDatabase(t, m,
		"CREATE TABLE t (id int PRIMARY KEY)",
		"SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC",
		"SET GLOBAL rpl_semi_sync_master_timeout = 3600000",
		"SET GLOBAL rpl_semi_sync_master_enabled = ON")
	running := func(sql string) int {
		return len(db.query(t, "SELECT ID FROM information_schema.PROCESSLIST WHERE INFO LIKE '"+sql+"%'"))
	}

	var commits sync.WaitGroup
	defer commits.Wait()
	defer db.run(t, "SET GLOBAL rpl_semi_sync_master_enabled = OFF")

	// The first commit waits for a replica, and the second for the first, with the binlog's mutex.
	for _, id := range []string{"1", "2"} {
		before := db.query(t, "SELECT @@gtid_binlog_pos")[0][0]
		commits.Go(func() { _ = m.Exec(t.Context(), db.name, "INSERT INTO t VALUES ("+id+")") })
		eventually(t, func() bool { return db.query(t, "SELECT @@gtid_binlog_pos")[0][0] != before })
	}

	r := db.openReader(t, columns{"t": nil})
	for attempts := 0; attempts < 3; attempts += min(1, running("SHOW MASTER STATUS")) {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		err := r.AwaitOpenTransactions(ctx)
		cancel()
		if err == nil {
			t.Fatal("got no error, want the wait to time out")
		}
	}

	if got := running("SHOW MASTER STATUS"); got != 1 {
		t.Errorf("got %d blocked statements, want 1", got)
	}
}
