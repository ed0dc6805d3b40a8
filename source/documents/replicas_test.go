package documents_test

import (
	"context"
	"errors"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// replicaPair is a dedicated primary that can start a replica. Its table t holds the row (1,
// 'old').
type replicaPair struct {
	database

	// hold makes commits wait for a missing replica, or releases them.
	hold func(on bool)
	// replica starts a replica, and returns a function that promotes it.
	replica func() (server, func(context.Context) error)
}

func newReplicaPair(t *testing.T, kind string, settings map[string]string) replicaPair {
	t.Helper()
	ctx := t.Context()
	p := replicaPair{database: database{kind: kind, name: "shop"}}

	if kind == pg {
		devtest.InstallComponents(t, devstack.PostgresComponent(devtest.DefaultPostgresVersion()))
		s, err := devstack.StartPostgres(ctx, devstack.PostgresConfig{
			Version:  devtest.DefaultPostgresVersion(),
			Settings: map[string]string{"fsync": "off"},
		})
		must(t, err)
		t.Cleanup(func() { _ = s.Close() })
		must(t, s.CreateDatabase(ctx, p.name))

		p.server = s
		p.hold = func(on bool) {
			p.run(t, "ALTER SYSTEM SET synchronous_standby_names = "+map[bool]string{true: "away", false: "''"}[on],
				"SELECT pg_reload_conf()")
			if on { // a config reload takes effect asynchronously
				must(t, s.Restart(ctx, devstack.Fast))
			}
		}
		p.replica = func() (server, func(context.Context) error) {
			r, err := s.StartStandby(ctx, devstack.PostgresConfig{})
			must(t, err)
			t.Cleanup(func() { _ = r.Close() })
			return r, r.Promote
		}
	} else {
		installs, start, semi := devtest.MySQL, devstack.StartMySQL, "SET GLOBAL rpl_semi_sync_source_"
		if kind == mysql.MariaDB {
			installs, start, semi = devtest.MariaDB, devstack.StartMariaDB, "SET GLOBAL rpl_semi_sync_master_"
		}
		installs(t)
		s, err := start(ctx, devstack.MySQLConfig{Settings: settings})
		must(t, err)
		t.Cleanup(func() { _ = s.Close() })
		must(t, s.CreateDatabase(ctx, p.name))

		p.server = s
		p.hold = func(on bool) {
			if on {
				p.run(t, semi+"wait_point = AFTER_SYNC", semi+"timeout = 3600000")
			}
			p.run(t, semi+"enabled = "+map[bool]string{true: "ON", false: "OFF"}[on])
		}
		p.replica = func() (server, func(context.Context) error) {
			r, err := s.StartReplica(ctx, devstack.MySQLConfig{})
			must(t, err)
			t.Cleanup(func() { _ = r.Close() })
			return r, r.Promote
		}
	}

	p.run(t, "CREATE TABLE t (id int PRIMARY KEY, v text)", "INSERT INTO t VALUES (1, 'old')")
	return p
}

// follow reads the WAL or binlog from its current end. next returns the commit of the next change.
func (db database) follow(t *testing.T, before func()) (head source.Position, next func() []source.Commit) {
	t.Helper()
	s := db.source(t, route.Encoding{}, nil)
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	must(t, err)
	before()

	stream, err := s.Open(t.Context(), head, memory.AfterPipelineRestart())
	must(t, err)
	t.Cleanup(func() { _ = stream.Close() })

	return head, func() []source.Commit {
		t.Helper()
		var b source.Batch
		for len(b.Changes) == 0 {
			must(t, stream.Next(t.Context(), &b))
		}
		return []source.Commit{{Pos: b.Changes[0].Place, Xid: b.Changes[0].Xid, At: b.Changes[0].Committed}}
	}
}

// requireWaiting fails if AwaitVisible returns within a period that spans several polls.
func requireWaiting(t *testing.T, d source.Documents, commits []source.Commit) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	if err := d.AwaitVisible(ctx, commits); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("got %v, want AwaitVisible to wait for %+v", err, commits)
	}
}

func TestAwaitVisible_BlocksUntilCommitIsVisible(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for _, kind := range []string{pg, mysql.MySQL, mysql.MariaDB} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			p := newReplicaPair(t, kind, nil)
			p.failOver(t, p.commitWithoutReplica(t))
		})
	}
	t.Run("mysql without GTIDs", func(t *testing.T) {
		t.Parallel()
		p := newReplicaPair(t, mysql.MySQL, map[string]string{"gtid_mode": "OFF", "enforce_gtid_consistency": "OFF"})
		p.commitWithoutReplica(t)
	})
}

// commitWithoutReplica changes the row to 'new' while commits wait for a replica. It returns a
// position from before that.
func (p replicaPair) commitWithoutReplica(t *testing.T) source.Position {
	t.Helper()
	var head source.Position
	l := p.source(t, route.Encoding{}, nil).NewLoader(func() source.Position { return head })
	defer l.Close(t.Context())
	d := l.NewDocumentReader(source.Query{Table: p.table("t")})
	// Postgres will be restarted while this connection is open.
	checkDocuments(t, d, "1", `{"id":1,"v":"old"}`)
	head, next := p.follow(t, func() { p.hold(true) })

	var all sync.WaitGroup
	defer all.Wait()
	defer p.hold(false)
	commit := func(sql string) {
		all.Go(func() {
			if err := p.server.Exec(t.Context(), p.name, sql); err != nil {
				t.Error(err)
			}
		})
	}

	commit("UPDATE t SET v = 'new'")
	commits := next()
	if p.kind == mysql.MySQL { // without GTIDs, a commit shows only once it waits
		p.awaitWaitingCommit(t, "source")
	}

	requireWaiting(t, d, commits)
	p.checkGuarded(t, d, commits, false)
	loadBadKey := func(d source.Documents) error { return d.Load(t.Context(), []string{"no number"}, nil) }
	if err := source.IfVisible(d, commits, loadBadKey); !errors.Is(err, source.ErrNotVisible) {
		t.Errorf("got %v from a load that needs no statement, want ErrNotVisible", err)
	}

	if p.kind == mysql.MariaDB {
		// Before that, AwaitVisible would query the binlog position, and block behind the next
		// commit.
		p.awaitWaitingCommit(t, "master")
	}

	// From now on, MariaDB does not report its binlog position.
	commit("INSERT INTO t VALUES (2, 'behind it')")
	requireWaiting(t, d, commits)

	var waiting sync.WaitGroup
	for range 3 {
		waiting.Go(func() {
			err := d.AwaitVisible(t.Context(), commits)
			if got, loaded := load(t.Context(), d, "1"); err != nil || loaded != nil || got[0] != `{"id":1,"v":"new"}` {
				t.Errorf("got %s, %v and %v after the wait, want the new row", got, err, loaded)
			}
		})
	}
	defer waiting.Wait()
	requireWaiting(t, d, commits)
	checkDocuments(t, d, "1", `{"id":1,"v":"old"}`) // waiting calls do not hold connections

	p.hold(false)
	waiting.Wait()
	p.checkGuarded(t, d, commits, p.kind == pg)
	return head
}

// checkGuarded checks that, under source.IfVisible, a load and a lookup return the new row or none.
func (p replicaPair) checkGuarded(t *testing.T, d source.Documents, commits []source.Commit, wantRow bool) {
	t.Helper()
	tracer := p.source(t, route.Encoding{}, nil).(source.Tracer)
	finder := tracer.NewAffectedDocumentFinder(func() source.Position { return "" })
	defer finder.Close(t.Context())

	var loaded, found string
	loadErr := source.IfVisible(d, commits, func(d source.Documents) error {
		return d.Load(t.Context(), []string{"1"}, func(_ int, fields []source.Field, rejected error) error {
			loaded = string(fields[1].Value.Bytes)
			return rejected
		})
	})

	findErr := source.IfVisible(finder, commits, func(finder source.Finder) error {
		lookup := &source.Lookup{
			Inputs:     []string{"id"},
			Types:      []string{"int"},
			SQL:        "SELECT v FROM t WHERE id = 1",
			KeyColumns: 1,
		}
		inputs := [][]source.Value{{{Kind: source.Null}}}
		return finder.Find(t.Context(), p.table("t"), lookup, inputs, func(keys [][]source.Value) error {
			found = string(keys[len(keys)-1][0].Bytes)
			return nil
		})
	})

	want, wantErr := "", source.ErrNotVisible
	if wantRow {
		want, wantErr = "new", nil
	}
	if loaded != want || found != want || !errors.Is(loadErr, wantErr) || !errors.Is(findErr, wantErr) {
		t.Errorf("got %q (%v) from the load and %q (%v) from the lookup, want %q (%v)",
			loaded, loadErr, found, findErr, want, wantErr)
	}
}

// awaitWaitingCommit waits until a commit is waiting for a replica. primary is the term that the
// server uses for the primary in the name of that counter.
func (p replicaPair) awaitWaitingCommit(t *testing.T, primary string) {
	t.Helper()
	devtest.Until(t, time.Minute, "a commit that waits for a replica", func() bool {
		rows, err := p.server.(*devstack.MySQL).Query(t.Context(), "",
			"SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_"+primary+"_wait_sessions'")
		must(t, err)
		return rows[0][1] != "0"
	})
}

// failOver promotes a replica while the old primary still responds and accepts writes.
func (p replicaPair) failOver(t *testing.T, old source.Position) {
	t.Helper()
	replica, promote := p.replica()
	var checkpoint atomic.Value
	checkpoint.Store(old)

	open := func(db database, hosts ...string) source.Documents {
		l := db.source(t, route.Encoding{}, nil, hosts...).NewLoader(func() source.Position {
			return checkpoint.Load().(source.Position)
		})
		t.Cleanup(func() { l.Close(context.Background()) })
		return l.NewDocumentReader(source.Query{Table: p.table("t")})
	}

	promoted := database{p.kind, replica, p.name}
	both := open(p.database, p.server.Addr(), replica.Addr())
	onlyOld := open(p.database)
	checkDocuments(t, both, "1", `{"id":1,"v":"new"}`)

	must(t, promote(t.Context()))
	promoted.run(t, "UPDATE t SET v = 'promoted'")
	if p.kind == pg {
		// It would be mistaken for another pipeline's publication.
		promoted.run(t, "DROP PUBLICATION "+p.name)
	}

	head, next := promoted.follow(t, func() {})
	promoted.run(t, "UPDATE t SET v = 'newest'")
	commits := next()
	requireWaiting(t, both, commits) // the message arrives before the checkpoint

	checkpoint.Store(head)
	must(t, both.AwaitVisible(t.Context(), commits))
	checkDocuments(t, both, "1", `{"id":1,"v":"newest"}`)

	var fault *kafkasync.Fault
	wrongServer := regexp.MustCompile("whose (WAL|binlog) is being read")
	if got, err := load(t.Context(), onlyOld, "1"); !errors.As(err, &fault) || !wrongServer.MatchString(fault.What) {
		t.Errorf("got %s and %v from the old primary, want an error about the wrong server", got, err)
	}
}
