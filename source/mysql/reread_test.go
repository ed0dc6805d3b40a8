package mysql_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// xaSessions prepares numbered transactions, each of which inserts its number into the table t.
type xaSessions struct {
	db   *database
	open map[int]*database
}

func newXASessions(db *database) *xaSessions { return &xaSessions{db: db, open: map[int]*database{}} }

func (x *xaSessions) xid(n int) string { return fmt.Sprintf("'%s-%d'", x.db.name, n) }

func (x *xaSessions) prepare(t *testing.T, n int) {
	t.Helper()
	session := &database{server: x.db.server, name: x.db.name}
	session.connect(t)

	session.run(t, "XA START "+x.xid(n), fmt.Sprintf("INSERT INTO t VALUES (%d)", n), "XA END "+x.xid(n), "XA PREPARE "+x.xid(n))
	x.open[n] = session
}

func (x *xaSessions) end(t *testing.T, verb string, n int) {
	t.Helper()
	x.open[n].run(t, "XA "+verb+" "+x.xid(n))
}

// At no time is nothing prepared, and the stream restarts from its position after each step.
func resumeAmidOverlappingXA(t *testing.T, server *devstack.MySQL) {
	t.Helper()
	db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE u (id int PRIMARY KEY)")
	wanted := columns{"t": nil, "u": nil}
	p := db.startStream(t, wanted)

	wantThenRestart := func(lines ...string) {
		t.Helper()
		p.wantLines(t, lines...)
		p.close(t)
		p = db.resumeStream(t, wanted, p.pos, p.memory)
	}

	xa := newXASessions(db)
	xa.prepare(t, 1)
	xa.prepare(t, 2)
	xa.end(t, "COMMIT", 1)
	wantThenRestart("t c id=1")

	xa.prepare(t, 3)
	db.run(t, "INSERT INTO u VALUES (1)", "TRUNCATE u", "FLUSH BINARY LOGS", "INSERT INTO u VALUES (2)")
	wantThenRestart("u c id=1", "u t", "u c id=2")

	xa.prepare(t, 4)
	xa.end(t, "ROLLBACK", 3)
	xa.end(t, "COMMIT", 4)
	wantThenRestart("t c id=4")

	xa.prepare(t, 5)
	xa.end(t, "COMMIT", 2)
	wantThenRestart("t c id=2")

	xa.end(t, "COMMIT", 5)
	db.run(t, "INSERT INTO u VALUES (3)")
	p.wantLines(t, "t c id=5", "u c id=3")
	p.wantGaps(t)
}

func TestXA_PositionFollowsOverlappingTransactions(t *testing.T) {
	tier.Set(t, tier.Integration)
	resumeAmidOverlappingXA(t, devtest.MariaDB(t))
	resumeAmidOverlappingXA(t, devtest.MySQL(t))
}

func TestXA_PositionFollowsOverlappingTransactionsWithoutGTIDs(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	for _, compression := range []string{"OFF", "ON"} {
		settings := map[string]string{"gtid_mode": "OFF", "enforce_gtid_consistency": "OFF", "binlog_transaction_compression": compression}
		resumeAmidOverlappingXA(t, startServer(t, "MySQL", settings))
	}
}

func TestXA_CommitIsGapIfPreparedRowsArePurged(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	withoutGTIDs := map[string]string{"gtid_mode": "OFF", "enforce_gtid_consistency": "OFF"}
	for flavour, settings := range map[string]map[string]string{"MySQL": withoutGTIDs, "MariaDB": nil} {
		db := newDatabase(t, startServer(t, flavour, settings), "CREATE TABLE t (id int PRIMARY KEY)")
		p := db.startStream(t, columns{"t": nil})

		xa := newXASessions(db)
		xa.prepare(t, 1)
		purgeBinlog(t, db)
		db.run(t, "INSERT INTO t VALUES (2)")
		p.wantLines(t, "t c id=2")
		p.close(t)

		p = db.resumeStream(t, columns{"t": nil}, p.pos, p.memory)
		p.wantGaps(t)

		xa.end(t, "COMMIT", 1)
		db.run(t, "INSERT INTO t VALUES (3)")
		p.wantLines(t, "t c id=3")
		if gaps := p.memory.Gaps(); len(gaps) != 1 || !strings.Contains(gaps[0].Cause, "XA") {
			t.Errorf("%s: got the gaps %+v, want one for the XA transaction", flavour, gaps)
		}
	}
}
