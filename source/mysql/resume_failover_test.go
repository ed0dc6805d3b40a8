package mysql_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// wantLaggingReplicaAwaited reads a row, and opens the binlog of a replica that has received it and
// not applied it yet.
func wantLaggingReplicaAwaited(t *testing.T, db *database, replica *devstack.MySQL, p *streamReader) {
	t.Helper()
	sqlThread := func(verb string) {
		t.Helper()
		what := map[string]string{mysql.MySQL: " REPLICA SQL_THREAD", mysql.MariaDB: " SLAVE SQL_THREAD"}[replica.Flavour()]
		if err := replica.Exec(t.Context(), "", verb+what); err != nil {
			t.Fatal(err)
		}
	}

	executed, err := db.server.ExecutedGTIDs(t.Context())
	if err := errors.Join(err, replica.WaitForGTIDs(t.Context(), executed)); err != nil {
		t.Fatal(err)
	}
	before := source.Position(replica.Flavour() + ":" + executed)

	sqlThread("STOP")
	db.run(t, "INSERT INTO t VALUES (1)")
	p.wantLines(t, "t c id=1")

	s := (&database{server: replica, name: db.name}).newSource(t, db.selector(columns{"t": nil}))
	s.SetPatience(time.Minute)
	tryOpen := func() error {
		stream, err := s.Open(t.Context(), p.pos, p.memory.AfterPipelineRestart())
		if err == nil {
			err = stream.Close()
		}
		return err
	}

	wantFault(t, tryOpen(), kafkasync.Wait, replica.Addr(), "does not yet have all transactions")

	tryOpenWithSkips := func(from source.Position) error {
		one := &database{server: replica, name: db.name}
		memory := olderPosition{sourcetest.NewStateAfterCrashInSetup(), before}
		stream, err := one.newSourceWithSkips(t, one.config(), db.selector(columns{"t": nil})).Open(t.Context(), from, memory)
		if err == nil {
			err = stream.Close()
		}
		return err
	}
	wantStop(t, tryOpenWithSkips(p.pos), "lacks transactions")

	sqlThread("START")
	eventually(t, func() bool {
		err := tryOpen()
		if err != nil {
			wantFault(t, err, kafkasync.Wait, "does not yet have all transactions")
		}
		return err == nil
	})

	if err := tryOpenWithSkips(p.pos + "000"); err != nil {
		t.Errorf("got %v, want a running replica to resume without the transactions that a failover has lost", err)
	}
}

// wantBestServerIsKept alternates between two read-only servers. The last attempt reaches the stale
// one.
func wantBestServerIsKept(t *testing.T, current *devstack.MySQL, stale *database, p *streamReader) {
	t.Helper()
	db := &database{server: current, name: stale.name}
	db.connect(t)
	db.run(t, "SET GLOBAL read_only = ON")
	defer db.run(t, "SET GLOBAL read_only = OFF")

	cfg := db.config()
	cfg.URL = "mysql://root@" + newProxy(t, db.server.Addr(), stale.server.Addr()).addr() + "/"
	if _, err := newSource(t, cfg, db.suiteSelector()).CheckLogRetained(t.Context(), p.pos, time.Now()); err != nil {
		t.Errorf("got %v, want the server that has the position", err)
	}
}

// olderPosition is a pipeline's state with a given PositionMinutesAgo.
type olderPosition struct {
	source.PipelineState

	at source.Position
}

func (o olderPosition) PositionMinutesAgo() source.Position { return o.at }

// wantOldPrimaryAvoided makes the former primary writable again, as after a restart without
// read_only in its option file. That server is first in the URL. p reads its successor.
func wantOldPrimaryAvoided(t *testing.T, old *database, replaced *devstack.MySQL, p *streamReader) {
	t.Helper()
	run := func(server *devstack.MySQL, sql string) {
		t.Helper()
		if err := server.Exec(t.Context(), old.name, sql); err != nil {
			t.Fatal(err)
		}
	}

	wantBestServerIsKept(t, replaced, old, p)
	run(old.server, "SET GLOBAL read_only = OFF")

	cfg := old.config()
	cfg.URL = "mysql://root@" + old.server.Addr() + "," + replaced.Addr() + "/"
	again := old.openStream(t, newSource(t, cfg, old.selector(columns{"t": nil})), p.pos, p.memory)
	run(replaced, "INSERT INTO t VALUES (3)")
	again.wantLines(t, "t c id=3")

	checkpoint := func(context.Context) (source.Position, error) { return again.pos, nil }
	found := mysql.Check(t.Context(), cfg, old.selector(columns{"t": nil}), mysql.CheckOptions{
		Pipeline: "shop", Checkpoint: checkpoint,
	})
	if !slices.ContainsFunc(found, func(f kafkasync.Finding) bool {
		return f.ID == "M16" && strings.Contains(f.What, "has the binlog from the checkpoint onward")
	}) {
		t.Errorf("got %+v, want M16 to find the checkpoint on the new primary", found)
	}

	wantNewPrimaryDespiteTimeout(t, old, replaced, again)

	// Once something is written to it, each server lacks what the other one has.
	run(old.server, "INSERT INTO t VALUES (4)")
	_, err := newSource(t, cfg, old.selector(columns{"t": nil})).Open(t.Context(), again.pos,
		again.memory.AfterPipelineRestart())
	wantFault(t, err, kafkasync.Wait, old.server.Addr(), replaced.Addr(),
		"each has transactions that the other lacks", "read_only = ON")

	found = mysql.Check(t.Context(), cfg, old.selector(columns{"t": nil}), mysql.CheckOptions{
		Pipeline: "shop", Checkpoint: checkpoint,
	})
	f := requireFinding(t, found, fails, "M16", "each has transactions that the other lacks")
	if !strings.Contains(f.Fix, "read_only = ON") {
		t.Errorf("got %+v, want the same fix as the pipeline's", f)
	}
}

// wantNewPrimaryDespiteTimeout opens a stream while the old primary is writable, and the first
// connection to the new primary gets no response.
func wantNewPrimaryDespiteTimeout(t *testing.T, old *database, replaced *devstack.MySQL, p *streamReader) {
	t.Helper()
	for _, order := range []string{"NEW,OLD", "OLD,NEW"} {
		stalled := newProxy(t, replaced.Addr())
		stalled.slow.Store(1)
		close(stalled.since)
		t.Cleanup(func() { close(stalled.until) })

		cfg := old.config()
		cfg.URL = "mysql://root@" + strings.NewReplacer("NEW", stalled.addr(), "OLD", old.server.Addr()).Replace(order) + "/"
		stream, err := newSource(t, cfg, old.selector(columns{"t": nil})).Open(t.Context(), p.pos,
			p.memory.AfterPipelineRestart())
		if err != nil {
			t.Errorf("hosts %s: got %v, want a stream from the new primary", order, err)
			continue
		}
		_ = stream.Close()
	}
}
