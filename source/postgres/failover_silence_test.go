package postgres

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
)

// fakeStandbySlots hides the server's slots and settings behind a table and a function, for one
// session. So a test needs no standby, and does not configure the shared server.
const fakeStandbySlots = `
	CREATE TABLE public.pg_replication_slots (
		slot_name text, slot_type text, failover bool, active bool, active_pid int, restart_lsn pg_lsn,
		plugin text, database text, wal_status text, safe_wal_size bigint, confirmed_flush_lsn pg_lsn,
		temporary bool DEFAULT false, two_phase bool DEFAULT false);
	CREATE FUNCTION public.current_setting(text) RETURNS text LANGUAGE sql AS 'SELECT ''standby''';
	SET search_path = public, pg_catalog;

	INSERT INTO pg_replication_slots (slot_name, slot_type, failover, active)
	VALUES ('shop', 'logical', true, true), ('standby', 'physical', false, true)`

func TestSilence_IsBlamedOnStandbyThatIsDownOrBehind(t *testing.T) {
	tier.Set(t, tier.Integration)
	const streamAt, walEnd = 0x1000, 0x2000

	for name, tt := range map[string]struct {
		standby string // the state of its slot
		blamed  bool
	}{
		"caught up":                 {"active_pid = 1, restart_lsn = '0/2000'", false},
		"stopped":                   {"active = false, restart_lsn = '0/2000'", true},
		"vanished, its slot active": {"active_pid = 1, restart_lsn = '0/1000'", true},
		"its slot is gone":          {"slot_name = 'other'", true},
	} {
		t.Run(name, func(t *testing.T) {
			update := "UPDATE pg_replication_slots SET " + tt.standby + " WHERE slot_name = 'standby'"
			conn := pgtest.Connect(t, fakeStandbySlots, update)

			m := &monitor{slotName: "shop", warnings: new(streamWarnings)}
			m.walEnd.Store(walEnd)

			// A standby has until the second call to receive the WAL that the first has seen.
			for range 2 {
				if err := m.explainSilence(t.Context(), conn, streamAt); err != nil {
					t.Fatal(err)
				}
			}

			fault := m.warnings.withheld.Load()
			blamed := fault != nil && strings.Contains(fault.What, "synchronized_standby_slots names standby")
			if blamed != tt.blamed {
				t.Errorf("got the warning %v, want one that names the standby: %t", fault, tt.blamed)
			}
		})
	}
}
