package mysql_test

import (
	"errors"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// The promoted replica has the checkpoint, but not a transaction that was published after it.
func TestFailover_RepairsCommitsLostAfterCheckpoint(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onPrivateServers(t, nil, func(t *testing.T, primary *devstack.MySQL) {
		db := newDatabase(t, primary, "CREATE TABLE t (id int PRIMARY KEY)")
		replica, err := primary.StartReplica(t.Context(), devstack.MySQLConfig{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = replica.Close() })
		if err := replica.Promote(t.Context()); err != nil {
			t.Fatal(err)
		}

		cfg := db.config()
		selector := db.selector(columns{"t": nil})
		cfg.URL = "mysql://root@" + primary.Addr() + "," + replica.Addr() + "/"
		s := db.newSourceWithSkips(t, cfg, selector)
		p := db.startStreamOf(t, s)
		other := db.startStream(t, columns{"t": nil})
		checkpoint := p.pos

		db.run(t, "INSERT INTO t VALUES (1)")
		p.wantLines(t, "t c id=1")
		db.run(t, "SET GLOBAL read_only = ON")

		db.openStream(t, s, checkpoint, p.memory).wantGaps(t, "t")
		t.Log("a new leader must assume the loss")
		db.openStream(t, db.newSourceWithSkips(t, cfg, selector), checkpoint, other.memory).wantGaps(t, "t")
	})
}

// The server was a replica, but its replication position does not show where the histories forked.
func TestFailover_ResumesWithGapIfForkIsUnknown(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	db, p := streamOneRow(t, startServer(t, "MariaDB", nil))
	checkpoint := p.pos + ",9-77-100"

	open := func() (*source.LostError, bool) {
		_, err := db.newSourceWithSkips(t, db.config(), db.selector(columns{"t": nil})).Open(t.Context(), checkpoint,
			p.memory.AfterPipelineRestart())
		wantStop(t, err, "9-77-100")
		return errors.AsType[*source.LostError](err)
	}

	p.memory.SetSourceSpecificState("")
	p.memory.SetPositionMinutesAgo(p.pos)
	if lost, ok := open(); ok {
		t.Errorf("got %v, want an old primary to stop the pipeline", lost)
	}

	db.run(t, "SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos")
	if lost, ok := open(); !ok || lost.After != p.pos {
		t.Errorf("got %+v, want a gap up to %s", lost, p.pos)
	}

	p.memory.SetPositionMinutesAgo(checkpoint)
	if lost, ok := open(); ok {
		t.Errorf("got %v, want an old copy to stop the pipeline", lost)
	}
}
