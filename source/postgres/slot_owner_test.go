package postgres_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// foreignSlot is the slot of another program, which is stopped and has a row left to read.
type foreignSlot struct {
	db         *database
	name, from string
}

func newForeignSlot(t *testing.T, db *database, name string) *foreignSlot {
	t.Helper()
	from := query(t, db.url, "SELECT lsn FROM pg_create_logical_replication_slot('"+name+"', 'pgoutput')")
	db.run(t, "INSERT INTO t SELECT count(*) FROM t")
	return &foreignSlot{db: db, name: name, from: from}
}

// requireRefused requires err to stop at the slot, and the slot to be where its owner left it.
func (f *foreignSlot) requireRefused(t *testing.T, operation string, err error) {
	t.Helper()
	if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), "kafkasync recover shop --adopt-slot") {
		t.Errorf("%s: got %v, want a stop that offers --adopt-slot", operation, err)
	}

	at := query(t, f.db.url, "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = '"+f.name+"'")
	if at != f.from {
		t.Errorf("%s: got the slot at %q, want it at %s", operation, at, f.from)
	}
}

func TestFirstStart_LeavesSlotOfStoppedProgramAlone(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	slot := newForeignSlot(t, db, db.conn.Config().Database)
	memory := sourcetest.NewState()

	_, err := db.newSource(t, columns{"public.t": nil}).PrepareFirstStart(t.Context(), memory)

	slot.requireRefused(t, "first start", err)
	if memory.WasServerSetupEverStarted() || query(t, db.url, "SELECT count(*) FROM pg_publication") != "0" {
		t.Error("got a setup or a publication, want neither")
	}
}

func TestSlotClaim_ProtectsSlotThatConfigFileNamesLater(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	wanted := columns{"public.t": nil}
	slot := newForeignSlot(t, db, db.conn.Config().Database+"_other") // behind the checkpoint, so it can be read
	_, memory, head := db.prepareFirstStart(t, wanted)
	edited, _ := sourceWithLog(t, db.url, slot.name, wanted)

	upgraded := sourcetest.NewStateAfterCrashInSetup() // earlier releases stored only what they had read
	upgraded.SetSourceSpecificState(source.Position(db.conn.Config().Database))

	for _, memory := range []*sourcetest.FakeState{memory.AfterPipelineRestart(), upgraded} {
		_, err := edited.PrepareFirstStart(t.Context(), memory)
		slot.requireRefused(t, "interrupted first start", err)

		_, err = edited.Open(t.Context(), head, memory)
		slot.requireRefused(t, "stream", err)

		_, err = edited.RecoverFromLogLoss(t.Context(), head, head, memory)
		slot.requireRefused(t, "automatic recovery", err)

		slot.requireRefused(t, "drop", edited.RequireOwnSlot(t.Context(), head, memory))
		slot.requireRefused(t, "drop before the first checkpoint", edited.RequireOwnSlot(t.Context(), "", memory))
	}
}

func TestSlotClaim_ProtectsSlotOfSameNameOnAnotherServer(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	slot := newForeignSlot(t, db, db.conn.Config().Database)
	s := db.newSource(t, columns{"public.t": nil})
	memory := sourcetest.NewStateAfterCrashInSetup()
	must(t, memory.SaveSlotClaim(t.Context(), source.SlotClaim{Name: slot.name, Server: "7380012345678901234"}))

	_, err := s.PrepareFirstStart(t.Context(), memory)
	slot.requireRefused(t, "interrupted first start", err)
	slot.requireRefused(t, "drop", s.RequireOwnSlot(t.Context(), "", memory))
}

func TestCheck_PredictsThatRunningNodeRefusesSlot(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.createSlot(t)
	at := p.slotPosition(t, 0)

	for _, c := range []struct{ checkpoint, claimed, fix string }{
		{"", "", "names that are not in use"},
		{"", "earlier", "names that are not in use"},
		{at, "earlier", "back to earlier"},
	} {
		p.setCheckpoints(c.checkpoint)
		p.options.ClaimedSlot = &c.claimed
		fix := p.requireProblem(t, fails, "P15", "which this pipeline did not create").Fix
		if !strings.Contains(fix, c.fix) {
			t.Errorf("%+v: got the fix %q, want %q in it", c, fix, c.fix)
		}
	}

	for _, claimed := range []string{p.cfg.Slot, ""} { // an earlier release shows no claim
		p.options.ClaimedSlot = &claimed
		p.requireNoProblems(t)
		p.awaitSlotReleased(t)
	}
}

// This needs its own server, because one session makes a whole server look like Patroni's.
func TestFirstStart_AdoptsOnlyUnreadSlotThatPatroniMadeForIt(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	server := startServer(t, nil)
	db := connectTo(t, server.url("postgres"), "CREATE TABLE t (id int PRIMARY KEY)")
	wanted := columns{"public.t": nil}
	ours := newForeignSlot(t, db, "kafkasync_shop")
	other := newForeignSlot(t, db, "warehouse")

	start := func(slot *foreignSlot) (*postgres.Source, error) {
		cfg := postgres.Config{URL: db.url, Slot: slot.name, Publication: slot.name}
		found := postgres.Check(t.Context(), cfg, wanted, postgres.CheckOptions{Pipeline: "shop"})
		predicted := strings.Contains(fmt.Sprint(found), "the first start adopts it")

		s, _ := sourceWithLog(t, db.url, slot.name, wanted)
		_, err := s.PrepareFirstStart(t.Context(), sourcetest.NewState())
		if predicted != (err == nil) {
			t.Errorf("slot %s: got %v from the first start, want an adoption as check predicts: %t", slot.name, err, predicted)
		}
		return s, err
	}

	_, err := start(ours)
	ours.requireRefused(t, "without Patroni", err)

	connectTo(t, server.url("template1")+"?application_name=Patroni%20heartbeat")
	_, err = start(other)
	other.requireRefused(t, "another name", err)

	db.run(t, "CREATE PUBLICATION kafkasync_shop")
	_, err = start(ours)
	ours.requireRefused(t, "with a publication", err)

	db.run(t, "DROP PUBLICATION kafkasync_shop")
	s, err := start(ours)
	must(t, err)

	left, err := s.DropServerObjects(t.Context())
	if err != nil || !strings.Contains(fmt.Sprint(left), "Patroni creates the slot again") {
		t.Errorf("got %q and %v from the drop, want advice on Patroni", left, err)
	}
}

func TestRecover_DropsFormerSlotUnlessAnotherProgramHasReadIt(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()

	const schema = "CREATE TABLE t (id int PRIMARY KEY)"
	wanted := columns{"public.t": nil}

	for name, tt := range map[string]struct {
		otherDatabase, isRead bool
		byOperator            bool
		suffix                string // of the configured slot
	}{
		"another name":                     {suffix: "_new"},
		"another database":                 {otherDatabase: true},
		"another name and database":        {otherDatabase: true, suffix: "_new"},
		"another name, by an operator":     {suffix: "_new", byOperator: true},
		"another database, by an operator": {otherDatabase: true, byOperator: true},
		"read, and another name":           {isRead: true, suffix: "_new"},
		"read, and in another database":    {isRead: true, otherDatabase: true},
	} {
		t.Run(name, func(t *testing.T) {
			db := newDatabase(t, schema)
			former := db.conn.Config().Database
			_, memory, head := db.prepareFirstStart(t, wanted)
			if tt.isRead {
				db.run(t, "INSERT INTO t VALUES (1)", "SELECT pg_replication_slot_advance('"+former+"', pg_current_wal_lsn())")
			}

			now := db
			if tt.otherDatabase {
				now = newDatabase(t, schema)
			}
			s, _ := sourceWithLog(t, now.url, former+tt.suffix, wanted)
			_, err := s.Open(t.Context(), head, memory.AfterPipelineRestart())
			if !strings.Contains(fmt.Sprint(err), "kafkasync recover shop --new-slot") {
				t.Errorf("got %v, want the advice to recover", err)
			}

			if tt.byOperator {
				err = errors.Join(s.DropFormerSlot(t.Context(), head, memory), s.DropSlot(t.Context()))
			} else {
				_, err = s.RecoverFromLogLoss(t.Context(), head, head, memory.AfterPipelineRestart())
			}
			if wantRefusal := tt.isRead && tt.suffix == ""; (err != nil) != wantRefusal {
				t.Errorf("got %v from the recovery, want a refusal: %t", err, wantRefusal)
			}

			left := query(t, db.url, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = database AND database = current_database()")
			if got := left == "1"; got != tt.isRead {
				t.Errorf("got %s former slots, want one: %t", left, tt.isRead)
			}
		})
	}
}

func TestCheck_NamesFormerSlotInAnotherDatabase(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	p := newCheckFixture(t, sharedDatabase(t))
	p.options.Pipelines = []string{p.database}

	newDatabase(t, "SELECT pg_create_logical_replication_slot('kafkasync_"+p.database+"', 'pgoutput')")
	p.requireProblem(t, kafkasync.SeverityWarning, "P30", "slot kafkasync_"+p.database+" is inactive")
}
