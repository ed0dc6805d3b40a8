package mysql_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// The binlog has the rows of an XA transaction at XA PREPARE, but other sessions see them only
// after XA COMMIT, so that is when they are published.
func TestXA_PublishedAtCommit(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
		id := func(n int) string { return fmt.Sprintf("'%s','b%d'", db.name, n) }
		p := db.startStream(t, columns{"t": nil})

		db.run(t, "XA START "+id(1), "INSERT INTO t VALUES (1), (2)", "XA END "+id(1), "XA PREPARE "+id(1))
		other := &database{server: server, name: db.name}
		other.connect(t)
		other.run(t, "INSERT INTO t VALUES (3)")
		for moved := false; len(p.lines) == 0 || !moved; {
			var err error
			if moved, err = p.next(t); err != nil {
				t.Fatal(err)
			}
		}

		// A stream that begins here must still publish the prepared transaction.
		behind := p.pos

		db.run(t, "XA COMMIT "+id(1), "INSERT INTO t VALUES (4)")
		p.wantMoreLines(t, "t c id=1", "t c id=2", "t c id=4")
		if p.txPositions[1] == p.txPositions[0] || p.txPositions[1] != p.txPositions[2] {
			t.Errorf("got the positions %q, want the commit's for both rows", p.txPositions)
		}

		again := db.resumeStream(t, columns{"t": nil}, behind, p.memory)
		again.wantLines(t, "t c id=1", "t c id=2", "t c id=4")

		db.run(t, "XA START "+id(2), "INSERT INTO t VALUES (5)", "XA END "+id(2), "XA PREPARE "+id(2), "XA ROLLBACK "+id(2),
			"XA START "+id(3), "INSERT INTO t VALUES (6)", "XA END "+id(3),
			"XA COMMIT "+id(3)+" ONE PHASE", "INSERT INTO t VALUES (7)")
		again.wantLines(t, "t c id=6", "t c id=7")
		if gaps := p.memory.Gaps(); len(gaps) != 0 {
			t.Errorf("got the gaps %+v, want none", gaps)
		}

		last := db.resumeStream(t, columns{"t": nil}, again.pos, p.memory)
		db.run(t, "INSERT INTO t VALUES (8)")
		last.wantLines(t, "t c id=8")
	})
}

// MySQL 9.7.4 hides a deadlock in a cascade, and forgets the XID. It then commits each statement of
// that session, and logs it between XA START and an ordinary commit.
func TestXA_PublishedIfServerCommitsWithoutPrepare(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, devtest.MySQL(t),
		"CREATE TABLE t (id int PRIMARY KEY)",
		"CREATE TABLE parents (id int PRIMARY KEY, n int)",
		"CREATE TABLE children (id int PRIMARY KEY, parent int, "+
			"FOREIGN KEY (parent) REFERENCES parents (id) ON UPDATE CASCADE)",
		"INSERT INTO parents WITH RECURSIVE c (id) AS (SELECT 1 UNION SELECT id + 1 FROM c WHERE id < 50) SELECT id, 0 FROM c",
		"INSERT INTO children VALUES (1, 2), (2, 2)")
	p := db.startStream(t, columns{"t": nil})

	// InnoDB rolls back the transaction that has changed fewer rows. The server reports a deadlock on
	// the first child, so the second is locked.
	victim := &database{server: db.server, name: db.name}
	victim.connect(t)
	victim.run(t, "XA START '"+db.name+"'", "UPDATE parents SET n = 1 WHERE id = 1")
	db.run(t, "BEGIN", "UPDATE parents SET n = 1 WHERE id > 10", "SELECT * FROM children WHERE id = 2 FOR SHARE")

	cascaded := make(chan error, 1)
	go func() {
		_, err := victim.conn.Execute("UPDATE parents SET id = 0 WHERE id = 2")
		cascaded <- err
	}()
	db.run(t, "UPDATE parents SET n = 2 WHERE id = 1", "COMMIT")
	if err := <-cascaded; err != nil {
		t.Logf("this server reports the deadlock: %v", err)
		victim.connect(t)
	}

	victim.run(t, "INSERT INTO t VALUES (1)")
	db.run(t, "INSERT INTO t VALUES (2)")
	p.wantLines(t, "t c id=1", "t c id=2")

	resumed := db.resumeStream(t, columns{"t": nil}, p.pos, p.memory)
	db.run(t, "INSERT INTO t VALUES (3)")
	resumed.wantLines(t, "t c id=3")
}

// An application may have died, and left its transaction prepared for good.
func TestXA_PreparedTransactionDoesNotBlockNewTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY)",
			"CREATE TABLE late (id int PRIMARY KEY)",
			"INSERT INTO late VALUES (1)")
		p := db.startStream(t, columns{"t": nil})

		id := "'" + db.name + "'"
		db.run(t, "XA START "+id, "INSERT INTO t VALUES (1)", "XA END "+id, "XA PREPARE "+id)

		p = db.resumeStream(t, columns{"t": nil, "late": nil}, p.pos, p.memory)
		other := &database{server: server, name: db.name}
		other.connect(t)
		other.run(t, "INSERT INTO t VALUES (2)")
		for len(p.lines) == 0 {
			if _, err := p.next(t); err != nil {
				t.Fatal(err)
			}
		}
		// The row may come before the end of its transaction.
		p.readUntil(t, func() bool { return slices.Contains(p.covered(), "late") })
		p.wantCovered(t, "late", "t")
		p.wantGaps(t, "late")

		db.run(t, "XA COMMIT "+id)
		p.wantMoreLines(t, "t c id=1")
	})
}

func TestXA_RecordsMissedChangesIfPreparedBeforeStreamStarted(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
		id := "'" + db.name + "'"
		db.run(t, "XA START "+id, "INSERT INTO t VALUES (1)", "XA END "+id, "XA PREPARE "+id)
		p := db.startStream(t, columns{"t": nil})

		db.run(t, "XA COMMIT "+id, "INSERT INTO t VALUES (2)")
		p.wantLines(t, "t c id=2")
		gaps := p.memory.Gaps()
		if len(gaps) != 1 || gaps[0].Table != db.prefix()+"t" || !strings.Contains(gaps[0].Cause, "prepared before") {
			t.Errorf("got the gaps %+v, want one of the table", gaps)
		}
	})
}

func TestXA_UncapturedTablesDoNotCountTowardBufferLimit(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY, n int)",
			"INSERT INTO t VALUES (10, 0), (20, 0)",
			"CREATE TABLE facts (id int PRIMARY KEY, body longblob)")
		p := db.startStream(t, columns{"t": nil})
		id := "'" + db.name + "'"

		for first, end := range map[int][]string{
			10: {"XA PREPARE " + id, "XA COMMIT " + id},
			20: {"XA COMMIT " + id + " ONE PHASE"},
		} {
			db.run(t, "XA START "+id)
			for i := range 5 {
				db.run(t, fmt.Sprintf("INSERT INTO facts VALUES (%d, REPEAT('x', 4000000))", first+i))
			}
			// One statement, both tables.
			db.run(t, fmt.Sprintf("UPDATE t STRAIGHT_JOIN facts ON t.id = facts.id SET n = 1, body = '' WHERE t.id = %d", first),
				fmt.Sprintf("INSERT INTO t VALUES (%d, 2)", first+1), "XA END "+id)

			db.run(t, end...)
			p.wantLines(t, fmt.Sprintf("t u id=%d <- id=%[1]d", first), fmt.Sprintf("t c id=%d", first+1))
		}
	})
}

func TestXA_StreamStopsIfPreparedTransactionExceedsBufferLimit(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY, body longblob)")
		p := db.startStream(t, columns{"t": nil})

		id := "'" + db.name + "'"
		db.run(t, "XA START "+id)
		for i := range 5 {
			db.run(t, fmt.Sprintf("INSERT INTO t VALUES (%d, REPEAT('x', 4000000))", i))
		}
		db.run(t, "XA END "+id, "XA PREPARE "+id)
		defer db.run(t, "XA ROLLBACK "+id)

		wantStop(t, p.readUntilError(t), "16 MiB", "XA RECOVER", recoverCommand)
	})
}

const manyRows = "INSERT INTO t (id) " +
	"WITH RECURSIVE some AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM some WHERE n < 900) " +
	"SELECT a.n * 1000 + b.n FROM some a JOIN some b ON b.n < 20"

// MariaDB logs these transactions, with a ROLLBACK.
func TestRollback_ChangesAreDiscardedOrRepairedByBackfill(t *testing.T) {
	tier.Set(t, tier.Integration)
	for _, c := range []struct {
		name      string
		run       []string
		undone    string // prefix of the rolled-back changes' lines
		published bool   // some of them are certainly published
	}{
		{
			"a temporary table is dropped",
			[]string{"BEGIN", "DELETE FROM t WHERE id = 1", "DROP TEMPORARY TABLE IF EXISTS passing", "ROLLBACK"},
			"t d", false,
		},
		{
			"a temporary table is created",
			[]string{"BEGIN", "UPDATE t SET n = 1 WHERE id = 1", "CREATE TEMPORARY TABLE passing (id int)", "ROLLBACK"},
			"t u", false,
		},
		{
			"more rows than a batch has",
			[]string{"BEGIN", manyRows, "DROP TEMPORARY TABLE IF EXISTS passing", "ROLLBACK"},
			"t c", true,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			db := newDatabase(t, devtest.MariaDB(t),
				"CREATE TABLE t (id int PRIMARY KEY, n int)",
				"INSERT INTO t VALUES (1, 0)",
				"CREATE TABLE u (id int PRIMARY KEY)")
			p := db.startStream(t, columns{"t": nil, "u": nil})

			db.run(t, c.run...)
			db.run(t, "INSERT INTO u VALUES (99)")
			for !slices.Contains(p.lines, "u c id=99") {
				if _, err := p.next(t); err != nil {
					t.Fatal(err)
				}
			}

			published := slices.ContainsFunc(p.lines, func(line string) bool { return strings.HasPrefix(line, c.undone) })
			missing := slices.ContainsFunc(p.memory.Gaps(), func(g source.Gap) bool { return g.Table == db.prefix()+"t" })
			if published != missing || c.published && !published {
				t.Errorf("after %d lines: got rolled-back changes: %t and a gap: %t, want both or neither",
					len(p.lines), published, missing)
			}
		})
	}
}

// The server logs the changes since the savepoint because of the MyISAM table, whose row is not
// rolled back.
func TestRollback_ToSavepointKeepsEarlierChanges(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, devtest.MariaDB(t),
		"CREATE TABLE t (id int PRIMARY KEY, n int)",
		"CREATE TABLE u (id int PRIMARY KEY)",
		"CREATE TABLE plain (id int PRIMARY KEY) ENGINE = MyISAM")
	p := db.startStream(t, columns{"t": nil, "u": nil, "plain": nil})
	xid := "'" + db.name + "'"

	for i, c := range []struct {
		name      string
		run       []string
		valid     []string // lines, besides those of t
		published bool     // some rows of t are certainly published before the rollback
	}{
		{
			"nothing",
			[]string{
				"BEGIN", "INSERT INTO u VALUES (1)", "INSERT INTO plain VALUES (1)",
				"SAVEPOINT s", "ROLLBACK TO s", "COMMIT",
			},
			[]string{"plain c id=1", "u c id=1"},
			false,
		},
		{
			"the later of two savepoints of one name",
			[]string{
				"BEGIN", "INSERT INTO plain VALUES (2)", "SAVEPOINT s", "INSERT INTO u VALUES (2)",
				"SAVEPOINT `S`", "INSERT INTO t VALUES (1, 1)", "SAVEPOINT later", "ROLLBACK TO s",
				"INSERT INTO u VALUES (3)", "COMMIT",
			},
			[]string{"plain c id=2", "u c id=2", "u c id=3"},
			false,
		},
		{
			"an XA transaction",
			[]string{
				"XA START " + xid, "INSERT INTO u VALUES (4)", "SAVEPOINT s", "INSERT INTO t VALUES (1, 1)",
				"INSERT INTO plain VALUES (3)", "ROLLBACK TO s", "XA END " + xid,
				"XA PREPARE " + xid, "XA COMMIT " + xid,
			},
			[]string{"plain c id=3", "u c id=4"},
			false,
		},
		{
			"more rows than a batch has",
			[]string{
				"BEGIN", "INSERT INTO u VALUES (5)", "INSERT INTO plain VALUES (4)",
				"SAVEPOINT s", manyRows, "ROLLBACK TO s", "INSERT INTO u VALUES (6)", "COMMIT",
			},
			[]string{"plain c id=4", "u c id=5", "u c id=6"},
			true,
		},
	} {
		p.lines = nil
		before := len(p.memory.Gaps())

		db.run(t, c.run...)
		end := fmt.Sprintf("u c id=%d", 100+i)
		db.run(t, fmt.Sprintf("INSERT INTO u VALUES (%d)", 100+i))
		for !slices.Contains(p.lines, end) {
			p.readLines(t, len(p.lines)+1) // up to a position, because a gap may be stored only then
		}

		isOfT := func(line string) bool { return strings.HasPrefix(line, "t ") }
		published := slices.ContainsFunc(p.lines, isOfT)
		wantLines(t, slices.DeleteFunc(p.lines, isOfT), append(c.valid, end)...)
		gaps := p.memory.Gaps()[before:]
		if len(gaps) > 0 != published ||
			slices.ContainsFunc(gaps, func(g source.Gap) bool { return g.Table != db.prefix()+"t" }) {
			t.Errorf("%s: got rows of t: %t and the gaps %+v, want a gap of t exactly if its rows were published",
				c.name, published, gaps)
		}
		if c.published && !published {
			t.Errorf("%s: got no row of t, want those of the first batch", c.name)
		}
	}
}
