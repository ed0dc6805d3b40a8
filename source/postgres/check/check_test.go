package check

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/postgres/slot"
)

func TestCheck_DistinguishesAbandonedStandbySlotFromSyncedCopy(t *testing.T) {
	const gb = 1 << 30
	for name, c := range map[string]struct {
		version int
		syncOff bool
		slot    slot.State
		want    bool
	}{
		"the server synchronises, and this is no copy": {180000, false, slot.State{}, true},
		"a copy": {180000, false, slot.State{Synced: true, Retained: 99 * gb}, false},
		"left behind by a server that synchronises none":  {180000, true, slot.State{Retained: 15 * gb}, true},
		"copied by another program":                       {180000, true, slot.State{Retained: 14 * gb}, false},
		"left behind by a server that cannot synchronise": {160000, false, slot.State{Retained: 15 * gb}, true},
		"copied by another program there":                 {160000, false, slot.State{Retained: 14 * gb}, false},
	} {
		checks := &checker{server: server.Facts{Version: c.version}, slot: &slot.State{Failover: true, Retained: 5 * gb}}
		s := standby{Address: "db2:5432", Slot: &c.slot, SyncOff: c.syncOff, Feedback: true, SlotName: "standby_1"}
		if c.version < 170000 {
			checkSlotCopiesOnStandbys(checks, []standby{s})
		} else {
			checkStandby(checks, s)
		}

		drops := func(f kafkasync.Finding) bool { return strings.Contains(f.Fix, ": SELECT pg_drop_replication_slot(") }
		if got := slices.ContainsFunc(checks.All(), drops); got != c.want {
			t.Errorf("%s: got %+v, want the statement that drops the slot: %t", name, checks.All(), c.want)
		}
	}
}

// With ignore_slots, each switchover leaves the slot on the former primary.
func TestCheck_DetectsSlotAbandonedByPatroni(t *testing.T) {
	for _, feedback := range []bool{false, true} {
		checks := &checker{server: server.Facts{Version: 150000, Patroni: true}, slot: &slot.State{}}
		checkSlotCopiesOnStandbys(checks, []standby{
			{Address: "db1:5432", Slot: &slot.State{Name: "kafkasync_shop"}, Feedback: feedback},
		})
		got := checks.All()
		if len(got) != 1 || strings.Contains(got[0].Fix, ": SELECT pg_drop_replication_slot(") == feedback {
			t.Errorf("hot_standby_feedback %t: got %+v, want the statement that drops the slot: %t", feedback, got, !feedback)
		}
	}
}

func TestCheck_ReportsUnreachableStandbyAsConnectionError(t *testing.T) {
	checks := &checker{server: server.Facts{Version: 150000}}
	checkSlotCopiesOnStandbys(checks, []standby{{Address: "db1:5432", Err: errors.New("connection refused")}})
	got := checks.All()
	if len(got) != 1 || got[0].ID != "P23" ||
		got[0].What != "the server db1:5432 cannot be inspected: connection refused" {
		t.Errorf("got %+v, want the connection error", got)
	}
}

// patronictl edit-config gives all members one value. After a switchover, the new primary would
// wait for its own slot, and send nothing.
func TestCheck_AdvisesConfiguringEachPatroniMemberSeparately(t *testing.T) {
	for _, listed := range [][]string{nil, {"db1"}} {
		checks := &checker{server: server.Facts{Version: 180000, Patroni: true}}
		checkSynchronizedStandbySlots(checks, true, []slot.Physical{{Name: "db2", Active: true}}, listed)
		got := checks.All()
		if len(got) != 1 || strings.Contains(got[0].Fix, "edit-config") ||
			!strings.Contains(got[0].Fix, "each member") || !strings.Contains(got[0].Fix, "'db2'") {
			t.Errorf("with %q listed: got %+v, want a setting in the file of each member, 'db2' on this one", listed, got)
		}
	}
}

// This is a unit test because no server that old is available.
func TestCheck_WarnsOfKeylessPartitionedTableOnEarlyPostgres14(t *testing.T) {
	key := []catalog.Index{{Primary: true, Usable: true, Columns: []string{"id"}}}
	for _, c := range []struct {
		version int
		table   catalog.Table
		warned  bool
	}{
		{140005, catalog.Table{Relation: catalog.Relation{Kind: 'p', Identity: 'd'}}, true},
		{140005, catalog.Table{Relation: catalog.Relation{Kind: 'p', Identity: 'd', Indexes: key}}, false},
		{140005, catalog.Table{Relation: catalog.Relation{Kind: 'r', Identity: 'd'}}, false},
		{140006, catalog.Table{Relation: catalog.Relation{Kind: 'p', Identity: 'd'}}, false},
	} {
		checks := &checker{server: server.Facts{Version: c.version}}
		checkPartitionedTableHasKey(checks, &c.table)
		if got := checks.HasProblem("P11"); got != c.warned {
			t.Errorf("%d, %+v: got a warning %t, want %t", c.version, c.table, got, c.warned)
		}
	}
}

func TestRequireVersion_RejectsUnsupportedServer(t *testing.T) {
	for _, c := range []struct {
		version int
		text    string
		want    bool
	}{
		{140000, "PostgreSQL 14.0 on x86_64-pc-linux-gnu", true},
		{180004, "PostgreSQL 18.4 on x86_64-pc-linux-gnu", true},
		{130022, "PostgreSQL 13.22 on x86_64-pc-linux-gnu", false},
		{130000, "CockroachDB CCL v24.1.0", false},
		{150000, "CockroachDB CCL v30.1.0", false},
	} {
		u := &checker{server: server.Facts{Version: c.version, VersionText: c.text}}
		if got := checkIsSupportedPrimary(u); got != c.want {
			t.Errorf("%s: got %v, want %v", c.text, got, c.want)
		}
		if !c.want && (len(u.All()) != 1 || u.All()[0].ID != "P01") {
			t.Errorf("%s: got %+v, want P01", c.text, u.All())
		}
	}
}

func TestCheck_WarnsOfPostgresVersionsWithKnownLogicalDecodingBug(t *testing.T) {
	for version, want := range map[int]bool{150012: false, 150013: true, 150014: false, 170005: true, 180000: false} {
		c := &checker{server: server.Facts{Version: version, VersionText: "PostgreSQL"}}
		if !checkIsSupportedPrimary(c) || c.HasProblem("P01") != want {
			t.Errorf("%d: got %+v, want a warning: %t", version, c.All(), want)
		}
	}
}

func TestCheck_HintsAtUntestedVersion(t *testing.T) {
	for major, want := range map[int]bool{server.NewestTestedVersion: false, server.NewestTestedVersion + 1: true} {
		checks := &checker{server: server.Facts{Version: major*10000 + 3, VersionText: "PostgreSQL"}}
		supported := checkIsSupportedPrimary(checks)

		got := checks.All()[0]
		if !supported || got.Severity != kafkasync.SeverityOK || strings.Contains(got.What, "tested only up to") != want {
			t.Errorf("Postgres %d: got %+v, want a passed check with a hint: %t", major, got, want)
		}
	}
}
