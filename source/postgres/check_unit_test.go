package postgres

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestTimeToSlotInvalidation_IsEstimatedOnlyIfWALRateIsKnown(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		slot slotState
		want time.Duration
	}{
		"left an hour ago, a quarter used": {slotState{InactiveSince: now.Add(-time.Hour), Retained: 1 << 30, SafeWALSize: 3 << 30}, 3 * time.Hour},
		"read at the moment":               {slotState{Retained: 1 << 30, SafeWALSize: 3 << 30}, 0},
		"left just now":                    {slotState{InactiveSince: now.Add(-time.Second), Retained: 1 << 30, SafeWALSize: 3 << 30}, 0},
		"nothing written":                  {slotState{InactiveSince: now.Add(-time.Hour), SafeWALSize: 3 << 30}, 0},
	} {
		if got := c.slot.timeToInvalidation(now); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestCheck_DistinguishesAbandonedStandbySlotFromSyncedCopy(t *testing.T) {
	const gb = 1 << 30
	for name, c := range map[string]struct {
		version int
		syncOff bool
		slot    slotState
		want    bool
	}{
		"the server synchronises, and this is no copy": {180000, false, slotState{}, true},
		"a copy": {180000, false, slotState{Synced: true, Retained: 99 * gb}, false},
		"left behind by a server that synchronises none":  {180000, true, slotState{Retained: 15 * gb}, true},
		"copied by another program":                       {180000, true, slotState{Retained: 14 * gb}, false},
		"left behind by a server that cannot synchronise": {160000, false, slotState{Retained: 15 * gb}, true},
		"copied by another program there":                 {160000, false, slotState{Retained: 14 * gb}, false},
	} {
		checks := &checker{server: serverFacts{Version: c.version}, slot: &slotState{Failover: true, Retained: 5 * gb}}
		s := standby{Address: "db2:5432", Slot: &c.slot, SyncOff: c.syncOff, Feedback: true, SlotName: "standby_1"}
		if c.version < 170000 {
			checks.checkSlotCopiesOnStandbys([]standby{s})
		} else {
			checks.checkStandby(s)
		}
		drops := func(f kafkasync.Finding) bool { return strings.HasPrefix(f.Fix, "SELECT pg_drop_replication_slot(") }
		if got := slices.ContainsFunc(checks.All(), drops); got != c.want {
			t.Errorf("%s: got %+v, want the statement that drops the slot: %t", name, checks.All(), c.want)
		}
	}
}

// With ignore_slots, each switchover leaves the slot on the former primary.
func TestCheck_DetectsSlotAbandonedByPatroni(t *testing.T) {
	for _, feedback := range []bool{false, true} {
		checks := &checker{server: serverFacts{Version: 150000, Patroni: true}, slot: &slotState{}}
		checks.checkSlotCopiesOnStandbys([]standby{{Address: "db1:5432", Slot: &slotState{Name: "kafkasync_shop"}, Feedback: feedback}})
		got := checks.All()
		if len(got) != 1 || strings.HasPrefix(got[0].Fix, "SELECT pg_drop_replication_slot(") == feedback {
			t.Errorf("hot_standby_feedback %t: got %+v, want the statement that drops the slot: %t", feedback, got, !feedback)
		}
	}
}

func TestCheck_ReportsUnreachableStandbyAsConnectionError(t *testing.T) {
	checks := &checker{server: serverFacts{Version: 150000}}
	checks.checkSlotCopiesOnStandbys([]standby{{Address: "db1:5432", Err: errors.New("connection refused")}})
	if got := checks.All(); len(got) != 1 || got[0].ID != "P23" || got[0].What != "the server db1:5432 cannot be inspected: connection refused" {
		t.Errorf("got %+v, want the connection error", got)
	}
}

// patronictl edit-config gives all members one value. After a switchover, the new primary would
// wait for its own slot, and send nothing.
func TestCheck_AdvisesConfiguringEachPatroniMemberSeparately(t *testing.T) {
	for _, listed := range [][]string{nil, {"db1"}} {
		checks := &checker{server: serverFacts{Version: 180000, Patroni: true}}
		checks.checkSynchronizedStandbySlots(true, []physicalSlot{{Name: "db2", Active: true}}, listed)
		got := checks.All()
		if len(got) != 1 || strings.Contains(got[0].Fix, "edit-config") || !strings.Contains(got[0].Fix, "each member") || !strings.Contains(got[0].Fix, "'db2'") {
			t.Errorf("with %q listed: got %+v, want a setting in the file of each member, 'db2' on this one", listed, got)
		}
	}
}

// This is a unit test because no server that old is available.
func TestCheck_WarnsOfKeylessPartitionedTableOnEarlyPostgres14(t *testing.T) {
	key := []index{{Primary: true, Usable: true, Columns: []string{"id"}}}
	for _, c := range []struct {
		version int
		table   table
		warned  bool
	}{
		{140005, table{relation: relation{Kind: 'p', Identity: 'd'}}, true},
		{140005, table{relation: relation{Kind: 'p', Identity: 'd', Indexes: key}}, false},
		{140005, table{relation: relation{Kind: 'r', Identity: 'd'}}, false},
		{140006, table{relation: relation{Kind: 'p', Identity: 'd'}}, false},
	} {
		check := checker{server: serverFacts{Version: c.version}}
		check.checkPartitionedTableHasKey(&c.table)
		if got := check.HasProblem("P11"); got != c.warned {
			t.Errorf("%d, %+v: got a warning %t, want %t", c.version, c.table, got, c.warned)
		}
	}
}

func TestSettingAdvice_AvoidsAlterSystemWhereItHasNoEffect(t *testing.T) {
	tier.Set(t, tier.Integration)
	facts, err := inspectServer(t.Context(), catalogConn(t))
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		facts serverFacts
		want  string
	}{
		"on the command line, where test servers have their port": {facts, "set port = 1 on the command line"},
		"refused":                         {serverFacts{NoAlterSystem: true}, "set port = 1 in the server's configuration file"},
		"with the roles of a dump of RDS": {serverFacts{ProviderRoles: []string{"rds_superuser"}, Superuser: true}, "ALTER SYSTEM SET port"},
	} {
		if got := c.facts.adviseSettingChange(setting{name: "port", value: "1"}).Text; !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestLoginError_GivesRDSOrAzureAdviceDependingOnHostName(t *testing.T) {
	const hba, noRole = `no pg_hba.conf entry for host "10.0.0.1"`, `role "cdc" does not exist`
	for _, c := range []struct{ host, message, want string }{
		{"shop.abc.eu-west-1.rds.amazonaws.com", noRole, `CREATE ROLE "cdc" LOGIN PASSWORD '...'; GRANT rds_replication TO "cdc";`},
		{"shop.postgres.database.azure.com", hba, "Azure: allow this machine through the server's firewall"},
		{"db", hba, "10.0.0.1/32 scram-sha-256 # on a managed server, see docs/get-started/hosted.md"},
	} {
		if got := loginFault(&pgconn.PgError{Code: "28000", Message: c.message}, &pgconn.Config{Host: c.host, User: "cdc"}).Fix; !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q in it", c.host, got, c.want)
		}
	}
}
