package mysql_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
)

// A semi-sync server sends a transaction to binlog readers before the replica has it. A promoted
// replica may therefore lack the transaction.
func TestSemiSync_PositionNeverPassesLastCommittedTransaction(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onPrivateServers(t, nil, func(t *testing.T, primary *devstack.MySQL) {
		ctx := t.Context()
		replica, err := primary.StartReplica(ctx, devstack.MySQLConfig{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = replica.Close() })

		// Not dropped at the end, since the server is killed.
		db := &database{server: primary, name: "shop"}
		if err := primary.CreateDatabase(ctx, db.name); err != nil {
			t.Fatal(err)
		}
		db.connect(t)
		db.run(t,
			"CREATE TABLE t (id int PRIMARY KEY)",
			"CREATE TABLE u (id int PRIMARY KEY)",
			"SET GLOBAL binlog_row_metadata = 'MINIMAL'")

		p := db.startStream(t, columns{"t": nil})
		other := db.startStream(t, columns{"u": nil})
		db.run(t, "INSERT INTO u VALUES (1)", "INSERT INTO t VALUES (1)")
		p.wantLines(t, "t c id=1")

		if err := primary.SetSemiSync(ctx, true); err != nil {
			t.Fatal(err)
		}
		// An open stream learns at its next poll that the server waits; a new stream knows
		// immediately.
		p = db.resumeStream(t, columns{"t": nil}, p.pos, p.memory)

		ioThread := func(verb string) {
			t.Helper()
			what := map[string]string{mysql.MySQL: " REPLICA IO_THREAD", mysql.MariaDB: " SLAVE IO_THREAD"}[replica.Flavour()]
			if err := replica.Exec(ctx, "", verb+what); err != nil {
				t.Fatal(err)
			}
		}

		commitWithoutReplica := func(sql string) <-chan error {
			t.Helper()
			ioThread("STOP")
			commit := make(chan error, 1)
			go func() { commit <- primary.Exec(ctx, db.name, sql) }()

			before := p.pos
			for len(p.lines) == 0 {
				if _, err := p.next(t); err != nil {
					t.Fatal(err)
				}
			}
			if p.pos != before {
				t.Fatalf("got the position %s with %q, want %s until a replica has the transaction", p.pos, p.lines, before)
			}
			return commit
		}

		// A returning replica receives the transaction, and the position moves past it.
		commit := commitWithoutReplica("INSERT INTO t VALUES (2)")
		before := p.pos
		reader := db.openReader(t, columns{"t": nil})
		wantAwaitBlocks(t, reader)

		ioThread("START")
		if err := <-commit; err != nil {
			t.Fatal(err)
		}
		p.wantLines(t, "t c id=2")
		if p.pos == before {
			t.Fatal("got the same position, want it past the transaction that the replica has")
		}

		if err := reader.AwaitOpenTransactions(ctx); err != nil {
			t.Fatal(err)
		}
		wantLines(t, db.readRows(t, reader, source.Page{Table: "t"}), "t r id=1", "t r id=2")

		// A new binlog file does not mean that the transactions of the old file are committed.
		commit = commitWithoutReplica("INSERT INTO t VALUES (3)")
		flushed := make(chan error, 1)
		go func() { flushed <- primary.Exec(ctx, "", "FLUSH BINARY LOGS") }()
		wantAwaitBlocks(t, reader)

		// Until then, SHOW MASTER STATUS blocks. On MariaDB every further commit has this effect,
		// yet a table without column names in the binlog is still read.
		for primary.Flavour() == mysql.MariaDB && len(other.lines) == 0 {
			if _, err := other.next(t); err != nil {
				t.Fatal(err)
			}
		}

		// A replica that is promoted without the transaction still has everything in the position.
		if err := primary.Kill(); err != nil {
			t.Fatal(err)
		}
		if err := <-commit; err == nil {
			t.Fatal("got no error from a commit that no replica has, want one")
		}
		_ = <-flushed
		_ = p.readUntilError(t)

		if err := replica.Promote(ctx); err != nil {
			t.Fatal(err)
		}
		if err := replica.Exec(ctx, db.name, "INSERT INTO t VALUES (4)"); err != nil {
			t.Fatal(err)
		}

		promoted := &database{server: replica, name: db.name}
		next := promoted.resumeStream(t, columns{"t": nil}, p.pos, p.memory)
		next.wantLines(t, "t c id=4")
	})
}

// wantAwaitBlocks fails if AwaitOpenTransactions returns while a replica lacks a transaction. It
// waits for long enough that AwaitOpenTransactions asks the server several times.
func wantAwaitBlocks(t *testing.T, reader source.Reader) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := reader.AwaitOpenTransactions(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("got %v while a transaction waits for a replica, want a timeout", err)
	}
}
