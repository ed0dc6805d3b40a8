package mysql_test

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// On MariaDB, a listing of the tables waits until a CREATE TABLE ... SELECT is done.
func TestMonitor_KeepsMeasuringLagWhileQueryForTableNamesIsBlocked(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	server := startServer(t, "MariaDB", nil)
	db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
	p := db.startStream(t, columns{"t": nil})
	lastPoll := func() time.Time {
		_, at := p.stream.Behind()
		return at
	}

	made := make(chan error, 1)
	go func() {
		made <- server.Exec(t.Context(), db.name, "CREATE TABLE made (PRIMARY KEY (id)) SELECT 1 AS id, SLEEP(600) AS slept")
	}()

	running := func(statement string) [][]string {
		return db.query(t, "SELECT ID FROM information_schema.PROCESSLIST WHERE INFO LIKE '"+statement+"%'")
	}

	const lists = "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES"
	var listing [][]string
	// The stream must take any listing from before CREATE TABLE before the next one starts.
	p.readUntil(t, func() bool {
		// Count only a listing that waits for the lock; any other may be about to finish.
		listing = db.query(t,
			"SELECT ID FROM information_schema.PROCESSLIST WHERE INFO LIKE '"+lists+"%' AND STATE = 'Waiting for table metadata lock'")
		return len(listing) == 1
	})

	db.run(t, "INSERT INTO t VALUES (1)")
	p.wantLines(t, "t c id=1")

	before := lastPoll()
	eventually(t, func() bool { return lastPoll().After(before) })
	if now := running(lists); !reflect.DeepEqual(now, listing) {
		t.Errorf("got the listings %q after the next poll, want still %q", now, listing)
	}

	db.run(t, "KILL QUERY "+running("CREATE TABLE made")[0][0])
	_ = <-made
}

// MySQL lists a new table a moment before the GTID of its CREATE TABLE is in gtid_executed. No
// statement can stop a commit there, so the test builds the same state: one session owns a GTID,
// and another one creates the table outside the binlog.
func TestCapture_WaitsForCreateTableToFinishCommitting(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	server := startServer(t, "MySQL", nil)
	const create = "CREATE TABLE made (id int PRIMARY KEY); INSERT INTO made VALUES (1)"
	listedEarly := func(t *testing.T, id string) (p *streamReader, owner, unlogged *database) {
		owner = newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
		wanted := columns{"t": nil, "made": nil}
		p = owner.startStream(t, wanted)
		p.close(t)

		unlogged = &database{server: server, name: owner.name}
		unlogged.connect(t)
		owner.run(t, "INSERT INTO t VALUES (1)", "SET gtid_next = '"+id+"'")
		unlogged.run(t, "SET sql_log_bin = 0", create)

		p = owner.resumeStream(t, wanted, p.pos, p.memory) // lists the tables
		p.wantLines(t, "t c id=1")                         // reaches gtid_executed
		p.wantGaps(t)
		return p, owner, unlogged
	}

	t.Run("the statement is committed", func(t *testing.T) {
		p, owner, unlogged := listedEarly(t, "3e11fa47-71ca-11e1-9e33-c80aa9429562:1")
		unlogged.run(t, "DROP TABLE made")
		owner.run(t, "CREATE TABLE made (id int PRIMARY KEY)", "SET gtid_next = AUTOMATIC", "INSERT INTO made VALUES (1)")
		p.wantLines(t, "made c id=1")
		p.wantCovered(t, "made", "t")
		p.wantGaps(t)
	})

	t.Run("the GTID is rolled back", func(t *testing.T) {
		p, owner, _ := listedEarly(t, "3e11fa47-71ca-11e1-9e33-c80aa9429562:2")
		owner.run(t, "ROLLBACK", "SET gtid_next = AUTOMATIC")
		p.readUntil(t, func() bool { return slices.Equal(p.covered(), []string{"made", "t"}) })
		p.wantGaps(t, "made")
	})
}

// readUntil keeps reading until done returns true, even if no changes arrive.
func (r *streamReader) readUntil(t *testing.T, done func() bool) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var reads sync.WaitGroup
	defer reads.Wait()
	defer cancel()

	failed := make(chan error, 1)
	reads.Go(func() {
		for ctx.Err() == nil {
			if err := r.stream.Next(ctx, new(source.Batch)); err != nil {
				failed <- err
				return
			}
		}
	})

	eventually(t, func() bool {
		if len(failed) > 0 {
			t.Fatalf("Next: %v", <-failed)
		}
		return done()
	})
}

// A table on which the user is granted access later becomes covered, with a gap for its existing
// rows.
func TestCapture_RecordsMissedChangesIfTableAccessIsGrantedLater(t *testing.T) {
	tier.Set(t, tier.Integration)
	for name, server := range flavours {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := newDatabase(t, server(t),
				"CREATE TABLE hidden (id int PRIMARY KEY)",
				"CREATE TABLE bare (id int PRIMARY KEY)",
				"INSERT INTO hidden VALUES (1)")

			user := "shown_" + db.server.Flavour()
			db.run(t, fmt.Sprintf("CREATE USER %s IDENTIFIED BY 'p'; GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO %[1]s", user))
			t.Cleanup(func() { db.run(t, "DROP USER "+user) })

			cfg := db.config()
			cfg.URL = fmt.Sprintf("%s://%s@%s/", db.server.Flavour(), user, db.server.Addr())
			cfg.Password = "p"
			p := db.startStreamOf(t, newSource(t, cfg, db.selector(columns{"hidden": nil, "bare": nil})))
			p.wantCovered(t)

			db.run(t, "GRANT SELECT ON *.* TO "+user)
			p.readUntil(t, func() bool { return slices.Equal(p.covered(), []string{"bare", "hidden"}) })
			p.wantGaps(t, "hidden")
		})
	}
}

// Restoring a mysqldump adds its GTIDs to gtid_executed, and logs nothing.
func TestCapture_RecordsMissedChangesForTablesRestoredFromDump(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	db := newDatabase(t, startServer(t, "MySQL", nil), "CREATE TABLE t (id int PRIMARY KEY)")
	tables := columns{"t": nil, "restored": nil}
	p := db.startStreamOf(t, db.newSource(t, db.selector(tables)))

	// Open returns when the dump request is sent. The server compares the request with gtid_purged
	// later, and would refuse it after the restore. A first change shows that the server accepted.
	db.run(t, "INSERT INTO t VALUES (0)")
	p.wantLines(t, "t c id=0")

	// The table appears with its row: a listing between a CREATE TABLE and an INSERT would find it
	// empty, and an empty table has no gap.
	db.run(t,
		"SET sql_log_bin = 0",
		"SET GLOBAL gtid_purged = '+3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5'",
		"INSERT INTO t VALUES (1)",
		"CREATE TABLE restored (id int PRIMARY KEY) SELECT 1 AS id")
	p.readUntil(t, func() bool {
		missing := map[string]bool{}
		for _, g := range p.memory.Gaps() {
			missing[strings.TrimPrefix(g.Table, p.prefix)] = true
		}
		return missing["t"] && missing["restored"]
	})
	p.wantCovered(t, "restored", "t")

	// The next run does not mistake these GTIDs for purged binlog.
	db.run(t, "SET sql_log_bin = 1", "INSERT INTO restored VALUES (2)")
	p.wantLines(t, "restored c id=2")
	db.run(t, "INSERT INTO restored VALUES (3)")
	db.resumeStream(t, tables, p.pos, p.memory).wantLines(t, "restored c id=3")
}
