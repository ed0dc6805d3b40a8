package postgres_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// newSwitchover returns a reader of a primary and a standby that has no copy of the slot.
func newSwitchover(t *testing.T) *failoverReader {
	t.Helper()
	primary := startServer(t, map[string]string{"wal_keep_size": "256MB"}).Postgres
	must(t, primary.CreateDatabase(t.Context(), "shop"))
	query(t, primary.URL("shop"), "CREATE TABLE t (id int PRIMARY KEY)")

	standby, err := primary.StartStandby(t.Context(), devstack.PostgresConfig{
		Settings: map[string]string{"wal_keep_size": "256MB"},
	})
	must(t, err)
	closeAfter(t, standby)

	f := &failoverReader{primary: primary, standby: standby, memory: sourcetest.NewState(), seen: map[string]bool{}}
	if query(t, standby.URL("shop"), "SELECT current_setting('sync_replication_slots', true)") == "on" {
		query(t, standby.URL("shop"), "ALTER SYSTEM SET sync_replication_slots = off")
		must(t, standby.Restart(t.Context(), devstack.Fast))
	}

	f.source, f.logs = sourceWithLog(t, f.url(), "shop", columns{"public.t": nil})
	f.at, err = f.source.PrepareFirstStart(t.Context(), f.memory)
	must(t, err)
	t.Cleanup(f.close)
	f.insertAndFollow(t, primary, 1)
	return f
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (f *failoverReader) insertAndFollow(t *testing.T, on *devstack.Postgres, id int) {
	t.Helper()
	query(t, on.URL("shop"), fmt.Sprintf("INSERT INTO t VALUES (%d)", id))
	f.readUntilRow(t, fmt.Sprint(id))
}

// switchOver promotes the standby `to`, and restarts `from` as its standby.
func (f *failoverReader) switchOver(t *testing.T, from, to *devstack.Postgres) {
	t.Helper()

	f.close()
	f.stream = nil
	catchUp(t, from, to)

	signal := filepath.Join(query(t, from.URL("shop"), "SHOW data_directory"), "standby.signal")
	query(t, from.URL("shop"), "ALTER SYSTEM SET primary_conninfo = '"+to.URL("postgres")+"'")
	query(t, from.URL("shop"), "ALTER SYSTEM SET primary_slot_name = ''")

	must(t, from.Stop())
	must(t, to.Promote(t.Context()))
	must(t, os.WriteFile(signal, nil, 0o600))
	must(t, os.Chmod(signal, 0o666)) // the server may run as another user
	must(t, from.Start(t.Context()))
}

// openLost opens the source on a server without the slot.
func (f *failoverReader) openLost(t *testing.T) *source.LostError {
	t.Helper()
	f.memory = f.memory.AfterPipelineRestart()
	_, err := f.source.Open(t.Context(), f.at, f.memory)
	lost, ok := errors.AsType[*source.LostError](err)
	if !ok {
		t.Fatalf("got %v, want lost WAL", err)
	}
	return lost
}

// recoverOnStandby switches over to the standby, and creates a new slot there.
func (f *failoverReader) recoverOnStandby(t *testing.T) {
	t.Helper()
	f.switchOver(t, f.primary, f.standby)
	if !f.openLost(t).Final {
		t.Error("got a grace period, want none because no other server accepts writes")
	}

	var err error
	f.at, err = f.source.RecoverFromLogLoss(t.Context(), f.at, f.at, f.memory)
	must(t, err)
	f.insertAndFollow(t, f.standby, 2)
}

func TestSwitchover_BackToFormerPrimaryResumesAtCheckpoint(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	f := newSwitchover(t)
	f.recoverOnStandby(t)

	query(t, f.standby.URL("shop"), "ALTER TABLE t ADD price int")
	f.insertAndFollow(t, f.standby, 3)

	f.switchOver(t, f.standby, f.primary)
	clear(f.seen)
	f.insertAndFollow(t, f.primary, 4)
	if len(f.seen) != 1 || len(f.memory.Gaps()) != 0 {
		t.Errorf("got the rows %v and the gaps %v, want only the new row", f.seen, f.memory.Gaps())
	}
}

func TestSwitchover_SlotOnFormerPrimaryIsNamedAndThenDropped(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	f := newSwitchover(t)
	f.recoverOnStandby(t)
	catchUp(t, f.standby, f.primary)

	for _, c := range []struct {
		after    time.Duration
		problems int
		slots    string
	}{{15 * time.Second, 0, "1"}, {9 * time.Minute, 1, "1"}, {10 * time.Minute, 0, "0"}} {
		found := postgres.CheckOtherHosts(t, f.source, 0, c.after)
		slots := query(t, f.primary.URL("shop"), "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'shop'")
		if len(found) != c.problems || slots != c.slots ||
			len(found) > 0 && !strings.Contains(found[0].What, f.primary.Addr()) {
			t.Errorf("after %v: got %+v and %s slots, want %d problems and %s slots",
				c.after, found, slots, c.problems, c.slots)
		}
	}
}

func TestSwitchover_PromotedCloneBesideWritablePrimary(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	f := newSwitchover(t)

	catchUp(t, f.primary, f.standby)
	must(t, f.standby.Promote(t.Context()))
	found := postgres.CheckOtherHosts(t, f.source, 0)
	if len(found) != 1 || !strings.Contains(found[0].What, f.standby.Addr()+" was promoted") {
		t.Errorf("got %+v, want a problem that names the promoted server", found)
	}

	f.source, _ = sourceWithLog(t, fmt.Sprintf("postgres://postgres@%s,%s/shop", f.standby.Addr(), f.primary.Addr()),
		"shop", columns{"public.t": nil})
	if f.openLost(t).Final {
		t.Error("got no grace period, want one because the primary still accepts writes")
	}

	slow := newStallingProxy(t, f.primary.Addr())
	slow.stallUpTo(1)
	f.source, _ = sourceWithLog(t, fmt.Sprintf("postgres://postgres@%s,%s/shop", f.standby.Addr(), slow.Addr()),
		"shop", columns{"public.t": nil})
	if f.openLost(t).Final {
		t.Error("got no grace period, want one because only one login to the primary has timed out")
	}
}

func TestFailover_NamesSettingThatWithholdsWAL(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel() // it waits for two heartbeat intervals
	f := newFailoverReader(t)

	query(t, f.primary.URL("shop"), "ALTER SYSTEM SET wal_sender_timeout = 0") // the standby's slot stays active
	f.insertAndFollow(t, f.primary, 1)
	catchUp(t, f.primary, f.standby)

	receiver, err := strconv.Atoi(query(t, f.standby.URL("shop"), "SELECT pid FROM pg_stat_wal_receiver"))
	must(t, err)
	must(t, syscall.Kill(receiver, syscall.SIGSTOP))
	defer func() { must(t, syscall.Kill(receiver, syscall.SIGCONT)) }()

	query(t, f.primary.URL("shop"), "ALTER SYSTEM SET synchronized_standby_slots = '"+f.standby.StandbySlot()+"'")
	query(t, f.primary.URL("shop"), "SELECT pg_reload_conf()")
	query(t, f.primary.URL("shop"), "INSERT INTO t VALUES (2)")

	eventually(t, func() bool {
		problems, _ := f.source.Warnings()
		return len(problems) == 1 &&
			strings.Contains(problems[0].What, "synchronized_standby_slots names "+f.standby.StandbySlot())
	})
}

func TestPrepareFirstStart_AdoptsUnreadSlotAfterOpenTransactions(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	url := startServer(t, nil).url("postgres")
	db := connectTo(t, url+"?application_name=Patroni%20heartbeat", "CREATE TABLE t (id int PRIMARY KEY)",
		"SELECT pg_create_logical_replication_slot('kafkasync_shop', 'pgoutput')", "INSERT INTO t VALUES (1)")
	open := connectTo(t, url, "BEGIN", "INSERT INTO t VALUES (2)")

	s, _ := sourceWithLog(t, url, "kafkasync_shop", columns{"public.t": nil})
	memory := sourcetest.NewState()

	var head source.Position
	prepared := make(chan error, 1)
	go func() {
		var err error
		head, err = s.PrepareFirstStart(t.Context(), memory)
		prepared <- err
	}()
	eventually(t, func() bool {
		return query(t, url,
			"SELECT count(*) FROM pg_stat_activity WHERE application_name = 'kafkasync test' AND query LIKE '%pg_prepared_xacts%'") == "1"
	})

	open.run(t, "COMMIT")
	must(t, <-prepared)

	p := openRecorder(t, s, head, memory.AfterPipelineRestart())
	db.run(t, "INSERT INTO t VALUES (3)")
	p.wantLines(t, "public.t c id=3")
}
