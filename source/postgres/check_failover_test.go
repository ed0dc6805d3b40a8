package postgres_test

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// failoverPair starts a Postgres 18 primary and a standby, both listed in the URL.
func failoverPair(t *testing.T) (p, standby *checkFixture, primary, second server) {
	t.Helper()
	devtest.InstallComponents(t, devstack.PostgresComponent("18"))

	settings := map[string]string{
		"max_slot_wal_keep_size":       slotLimit,
		"fsync":                        "off",
		"wal_receiver_status_interval": "1s",
	}
	one, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{Version: "18", Settings: settings})
	if err != nil {
		t.Fatal(err)
	}
	closeAfter(t, one)

	two, err := one.StartStandby(t.Context(), devstack.PostgresConfig{})
	if err != nil {
		t.Fatal(err)
	}
	closeAfter(t, two)

	p = newCheckFixture(t, one.URL("postgres"))
	p.runSQL(t, "GRANT pg_read_all_settings TO "+p.role)
	p.cfg.URL = fmt.Sprintf("postgres://%s@%s,%s/postgres?target_session_attrs=read-write", p.role, two.Addr(), one.Addr())
	standby = &checkFixture{psql: p.psql, adminURL: two.URL("postgres")}
	return p, standby, server{one}, server{two}
}

func closeAfter(t *testing.T, s *devstack.Postgres) {
	t.Helper()
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
}

func TestCheck_SuggestedFixesResolveFailoverProblems(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	p, standby, _, second := failoverPair(t)
	p.createSlot(t)

	makeSlotOn(t, standby, p) // as on an old primary that has come back
	standby.runSQL(t, statementInComment(t, p.requireProblem(t, warns, "P22", "a slot "+p.cfg.Slot+" of its own").Fix))

	fix := p.requireProblem(t, warns, "P22", "its failover option is off").Fix
	shell := exec.CommandContext(t.Context(), "sh", "-c", fix)
	shell.Env = []string{"PATH=" + filepath.Dir(p.psql) + ":/usr/bin:/bin"}
	if out, err := shell.CombinedOutput(); err != nil {
		t.Fatalf("running %s: %v\n%s", fix, err, out)
	}

	p.runSQL(t, p.requireProblem(t, warns, "P22", "synchronized_standby_slots is empty").Fix)
	// The standby copies the slot only once the slot is ahead of the WAL and catalog rows that the
	// standby retains.
	advance := fmt.Sprintf(`SELECT pg_log_standby_snapshot();
		INSERT INTO products VALUES (1, 'a') ON CONFLICT DO NOTHING;
		SELECT pg_replication_slot_advance('%s', pg_current_wal_lsn());`, p.cfg.Slot)
	recovered := func() bool {
		_, err := p.trySQL(t, advance) // fails while the server reads the slot for the standby
		return err == nil && len(p.problems(t)) == 0
	}
	eventually(t, recovered)

	const conninfo = `SELECT format('ALTER SYSTEM SET primary_conninfo = %L',
		replace(current_setting('primary_conninfo'), 'dbname=postgres', '')) \gexec` + "\n"
	for _, c := range []struct {
		name, cause string
		at          *checkFixture
		severity    kafkasync.Severity
		what        string
	}{
		{
			"slots are not synchronised", "ALTER SYSTEM SET sync_replication_slots = off;",
			standby, warns, "sync_replication_slots is off",
		},
		{"no feedback", "ALTER SYSTEM SET hot_standby_feedback = off;", standby, warns, "hot_standby_feedback is off"},
		{"no database to synchronise slots with", conninfo, standby, warns, "primary_conninfo has no dbname"},
		{
			"a standby that is gone", "ALTER SYSTEM SET synchronized_standby_slots = 'gone';",
			p, fails, "gone, which is not an existing physical replication slot",
		},
		{
			"a standby that is dead",
			"SELECT pg_create_physical_replication_slot('dead'); ALTER SYSTEM SET synchronized_standby_slots = 'dead';",
			p, fails, "dead, which is a slot that no standby is reading",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.at.runSQL(t, c.cause+"SELECT pg_reload_conf();")
			var fix string
			eventually(t, func() bool {
				for _, f := range p.problems(t) {
					if f.ID == "P22" && f.Severity == c.severity && strings.Contains(f.What, c.what) {
						fix = f.Fix
					}
				}
				return fix != ""
			})
			c.at.runSQL(t, fix)
			eventually(t, recovered)
		})
	}

	second.stop(t)
	eventually(t, func() bool {
		all := p.problems(t)
		return len(all) == 2 && all[0].Severity == fails &&
			strings.Contains(all[1].What, second.Addr()+" cannot be inspected")
	})

	second.start(t)
	eventually(t, recovered)
}

func TestCheck_InspectsStandbyAfterOneTimeout(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	p, _, primary, second := failoverPair(t)
	catchUp(t, primary.Postgres, second.Postgres) // so that it has the role

	// The check opens two connections to the standby at once.
	slow := newStallingProxy(t, second.Addr())
	slow.stallUpTo(2)
	p.cfg.URL = fmt.Sprintf("postgres://%s@%s,%s/postgres?sslmode=disable", p.role, primary.Addr(), slow.Addr())

	for _, f := range p.problems(t) {
		if strings.Contains(f.What, "cannot be inspected") {
			t.Errorf("got %+v, want no problem with the standby's connection", f)
		}
	}
}

// makeSlotOn creates a slot on a standby with the same name as the primary's slot. Creation waits
// for a WAL record from the primary.
func makeSlotOn(t *testing.T, standby, primary *checkFixture) {
	t.Helper()
	made := make(chan error, 1)
	go func() {
		_, err := standby.trySQL(t,
			fmt.Sprintf("SELECT pg_create_logical_replication_slot('%s', 'pgoutput');", primary.cfg.Slot))
		made <- err
	}()

	eventually(t, func() bool {
		primary.runSQL(t, "SELECT pg_log_standby_snapshot();")
		select {
		case err := <-made:
			if err != nil {
				t.Fatal(err)
			}
			return true
		default:
			return false
		}
	})
}

func TestCheck_AcceptsCheckpointAfterPromotion(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	p, _, primary, second := failoverPair(t)
	p.createSlot(t)
	p.setCheckpoints(p.slotPosition(t, 0))

	primary.stop(t)
	if err := second.Promote(t.Context()); err != nil {
		t.Fatal(err)
	}

	settings, err := pgx.ParseConfig(second.URL("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	p.cfg.URL = fmt.Sprintf("postgres://%s@%s:%d/postgres", p.role, settings.Host, settings.Port)
	if got := p.passedCheckText(t, "P19"); !strings.Contains(got, "timeline 2, checkpoint on timeline 1") {
		t.Errorf("got %q, want the promotion named", got)
	}
	p.requireProblem(t, fails, "P15", "was promoted or restored")
	primary.start(t)
}

func TestCheck_WarnsOfIdleSlotTimeout(t *testing.T) {
	tier.Set(t, tier.Postgres)
	p := newCheckFixture(t, database18(t))

	p.runSQL(t, "ALTER SYSTEM SET idle_replication_slot_timeout = '1h'; SELECT pg_reload_conf();")
	var fix string
	eventually(t, func() bool {
		for _, f := range p.problems(t) {
			if f.ID == "P21" && strings.Contains(f.What, "only 1h0m0s") {
				fix = f.Fix
			}
		}
		return fix != ""
	})

	p.runSQL(t, fix)
	eventually(t, func() bool { return len(p.problems(t)) == 0 })
}
