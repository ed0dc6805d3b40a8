package mysql_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// wantWritableRead checks that a replica that does not log replicated changes is streamed only
// while it is writable.
func wantWritableRead(t *testing.T, primary, replica *devstack.MySQL) {
	t.Helper()
	onPrimary := newDatabase(t, primary, "CREATE TABLE t (id int PRIMARY KEY)")

	catchUp := func() {
		executed, err := primary.ExecutedGTIDs(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := replica.WaitForGTIDs(t.Context(), executed); err != nil {
			t.Fatal(err)
		}
	}
	catchUp()

	db := &database{server: replica, name: onPrimary.name}
	db.connect(t)

	tables := columns{"t": nil}
	const why = "does not write them to its binlog"
	_, err := db.newSource(t, db.selector(tables)).PrepareFirstStart(t.Context(), sourcetest.NewState())
	wantFault(t, err, kafkasync.Wait, why, "_updates=ON", "kafkasync backfill start")

	// As in an active-passive pair: the active server replicates from the passive one, which has no
	// writes.
	if replica.Flavour() == mysql.MySQL {
		db.run(t, "SET GLOBAL super_read_only = OFF")
	}

	db.run(t, "SET GLOBAL read_only = OFF")
	// Each source has its own server_id. With a shared one, the first dump could end the second.
	p := db.startStreamOf(t, db.newSource(t, db.selector(tables)))
	s := db.newSource(t, db.selector(tables))
	state := string(p.memory.SourceSpecificState())
	state = strings.Replace(state, "unread.000001:4", "binlog.000001:4000000000", 1)
	p.memory.SetSourceSpecificState(source.Position(state))
	p = db.openStream(t, s, p.pos, p.memory.AfterPipelineRestart())
	db.run(t, "INSERT INTO t VALUES (1)")
	p.wantLines(t, "t c id=1")
	p.wantGaps(t) // its files were truncated, but it had originated nothing

	onPrimary.run(t, "INSERT INTO t VALUES (7)")
	catchUp()
	p.readUntil(t, func() bool { return strings.Contains(fmt.Sprint(s.CaptureProblems()[db.prefix()+"t"]), why) })

	// The position is still before the primary's changes.
	p = db.resumeStream(t, tables, p.pos, p.memory)
	db.run(t, "INSERT INTO t VALUES (2)")
	p.wantLines(t, "t c id=2")
	p.wantGaps(t) // others may write all the time

	db.run(t, "SET GLOBAL read_only = ON")
	wantFault(t, p.readUntilError(t), kafkasync.Wait, why)
	wantFault(t, db.openError(t, p.pos, p.memory), kafkasync.Wait, why)

	if err := replica.Promote(t.Context()); err != nil {
		t.Fatal(err)
	}

	p = db.resumeStream(t, tables, p.pos, p.memory)
	db.run(t, "INSERT INTO t VALUES (3)")
	p.wantLines(t, "t c id=3")
}
