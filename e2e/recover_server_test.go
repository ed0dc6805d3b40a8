package e2e_test

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// These cases affect a whole server, so they use dedicated servers that limit the WAL that a slot
// retains.
func TestRecover_CommandInErrorMessageWorksAfterSlotLossOrDatabaseRestore(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	server, newest := startDedicatedPostgres(t, ""), startDedicatedPostgres(t, "18")

	t.Run("a position is set back", func(t *testing.T) { testPositionSetBack(newScenario(t, server, "set_back")) })
	for _, a := range serverLossCases() {
		t.Run(a.name, func(t *testing.T) {
			chosen := server
			if a.version != "" {
				chosen = newest
			}
			a.run(newScenario(t, chosen, strings.ReplaceAll(a.name, " ", "_")))
		})
	}
}

// startDedicatedPostgres starts a dedicated server that the test may stop or replace.
func startDedicatedPostgres(t *testing.T, version string) *devstack.Postgres {
	t.Helper()
	devtest.InstallComponents(t, devstack.PostgresComponent(version))
	server, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{
		Version: version,
		Settings: map[string]string{
			"fsync": "off", "max_slot_wal_keep_size": "16MB", "min_wal_size": "32MB", "max_wal_size": "64MB",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { noError(t, server.Close()) })
	return server
}

func serverLossCases() []lossCase {
	data := func(s *scenario) string { return filepath.Join(s.server.Dir(), "data") }
	backup := func(s *scenario) string { return filepath.Join(s.server.Dir(), "copy-of-"+s.name) }

	return []lossCase{
		{
			name: "slot invalidated", cause: (*scenario).overflowSlot, keepsRunning: true, command: "--new-slot",
			wantText: []string{
				"the replication slot kafkasync_slot_invalidated was invalidated: " +
					"the server removed WAL that the slot still needed",
			},
		},
		{
			name:         "slot invalidated on 18",
			version:      "18",
			cause:        (*scenario).overflowSlot,
			keepsRunning: true,
			command:      "--new-slot",
			wantText: []string{
				"the replication slot kafkasync_slot_invalidated_on_18 was invalidated: wal_removed",
			},
		},
		{
			name: "server restored", command: "--new-slot", keepsRunning: true, rewound: true, recordsGap: true,
			wantText: []string{
				"the server's WAL ends before the pipeline's checkpoint at ",
				": the server was restored to an earlier point",
			},
			before: func(s *scenario) {
				s.writePublished()
				noError(s.t, s.server.Stop())
				s.run("cp", "-a", data(s), backup(s))
				s.startServer()
				s.node.awaitState(s.t, "streaming")
				// The restore undoes what follows. Switch segments so that the restored WAL ends
				// before the checkpoint.
				s.sql("SELECT pg_switch_wal()")
			},
			cause: func(s *scenario) {
				noError(s.t, s.server.Stop())
				s.run("rm", "-r", data(s))
				s.run("mv", backup(s), data(s))
				s.startServer()
				s.writeLost()
			},
		},
		{
			name: "another server", command: "--new-slot", keepsRunning: true, rewound: true, renewed: true, wide: true,
			wantText: []string{
				"the pipeline's checkpoint is from a different server: this server has system identifier ",
			},
			cause: func(s *scenario) {
				other := startDedicatedPostgres(s.t, "")
				name := s.database()
				if err := other.CreateDatabase(s.t.Context(), name); err != nil {
					s.t.Fatal(err)
				}
				execute(s.t, other.URL(name), scenarioSchema)
				noError(s.t, other.Stop())
				noError(s.t, s.server.Stop())
				s.run("rm", "-r", data(s))
				s.run("mv", data(&scenario{server: other}), data(s))
				s.startServer()
				s.writeLost()
			},
		},
	}
}

// testPositionSetBack republishes WAL that the server still has. After a crash, a slot is back at
// the position last saved to disk, and a waiting pipeline confirms nothing new.
func testPositionSetBack(s *scenario) {
	s.t.Helper()
	s.begin()

	back := uint64(0)
	last := mark{}
	// retry if a Postgres checkpoint saved the slot after the last row, so that the crash rewound
	// nothing
	for back >= last.by {
		if last.by != 0 {
			s.start()
			s.node.awaitState(s.t, "streaming")
		}
		s.writePublished()
		s.writePublished()
		last = s.marks[len(s.marks)-1]
		s.end()
		if err := s.server.Restart(s.t.Context(), devstack.Immediate); err != nil {
			s.t.Fatal(err)
		}
		back = s.position("SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = '" + s.slot() + "'")
	}

	foreign := s.startForeignReader("0")
	s.start()
	s.awaitHalted("waiting", "is being read by process ")

	p, err := s.sandbox.pipeline(s.t.Context())
	if err != nil {
		s.t.Fatal(err)
	}
	to := p.Position[:strings.LastIndexByte(p.Position, ':')+1] + formatLSN(back)
	out, stderr, code := s.sandbox.command(s.t, "position", "set", s.name, to, "--yes")
	problem := missingText("position set", oneLine(out), "resumes at "+to, "and "+p.Position+" are published again")
	if problem != "" || code != 0 {
		s.t.Errorf("got exit status %d and %s, want 0; %s", code, stderr, problem)
	}

	foreign.kill(s.t)
	s.node.awaitState(s.t, "streaming")
	s.writePublished()
	s.gaps(0)

	again := 0
	for _, table := range scenarioTables {
		found := s.published(table)
		for _, m := range s.marks {
			want := 1
			if m.after >= back && m.by <= last.by {
				want = 2
				again++
			}
			if found[m.id] != want {
				s.t.Errorf("%s %d: got it %d times in Kafka, want %d", table, m.id, found[m.id], want)
			}
		}
	}
	if again == 0 {
		s.t.Errorf("got no row between the slot at %s and the pipeline at %s, want some to be published again",
			formatLSN(back), p.Position)
	}

	s.end()
}

// overflowSlot writes WAL until the server invalidates the slot, which an open transaction holds
// back. It then commits that transaction.
func (s *scenario) overflowSlot() {
	s.t.Helper()
	withConn(s.t, s.url, func(conn *pgx.Conn) {
		m := mark{id: len(s.marks) + 1, lost: true}
		s.exec(conn, "BEGIN", fmt.Sprintf(insertMark, m.id))
		eventually(s.t, time.Minute, func() string {
			s.sql("SELECT pg_logical_emit_message(false, 'fills', 'the log')", "SELECT pg_switch_wal()", "CHECKPOINT")
			sql := "SELECT wal_status FROM pg_replication_slots WHERE slot_name = '" + s.slot() + "'"
			return missingText("wal_status", query[string](s.t, s.url, sql), "lost")
		})

		m.after = s.position("pg_current_wal_insert_lsn()")
		s.exec(conn, "COMMIT")
		m.by = s.position("pg_current_wal_lsn()")
		s.marks = append(s.marks, m)
	})
}

func (s *scenario) exec(conn *pgx.Conn, statements ...string) {
	s.t.Helper()
	for _, sql := range statements {
		if _, err := conn.Exec(s.t.Context(), sql); err != nil {
			s.t.Fatalf("%s: %v", sql, err)
		}
	}
}

func (s *scenario) startServer() {
	s.t.Helper()
	if err := s.server.Start(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
}

// run runs a program such as cp on a server's directory, which belongs to another user.
func (s *scenario) run(program string, args ...string) {
	s.t.Helper()
	if out, err := exec.CommandContext(s.t.Context(), program, args...).CombinedOutput(); err != nil {
		s.t.Fatalf("%s %s: %v: %s", program, strings.Join(args, " "), err, out)
	}
}

// renewedGaps waits until each table has a gap that ends in the current server's WAL, and returns
// the number of all gaps.
func (s *scenario) renewedGaps() (all int) {
	s.t.Helper()
	eventually(s.t, time.Minute, func() string {
		p, err := s.sandbox.pipeline(s.t.Context())
		if err != nil {
			return err.Error()
		}

		system, _, _ := strings.Cut(p.Position, ":")
		gaps := s.status().Gaps
		for _, table := range scenarioTables {
			isRenewed := func(g api.Gap) bool { return g.Table == "public."+table && strings.HasPrefix(g.To, system) }
			if !slices.ContainsFunc(gaps, isRenewed) {
				return fmt.Sprintf("got the gaps %+v, want one of %s that ends in system %s", gaps, table, system)
			}
		}
		all = len(gaps)
		return ""
	})
	return all
}

// checkGapsAfterRewind is checkGaps for a WAL that restarted at an earlier position. Only the last
// lost row and the last published row can be compared with the end of the newest gaps.
func (s *scenario) checkGapsAfterRewind(gaps []api.Gap, wide bool) {
	s.t.Helper()
	var lost, kept mark
	for _, m := range s.marks {
		if m.lost {
			lost = m
		} else {
			kept = m
		}
	}

	for _, g := range gaps[len(gaps)-len(scenarioTables):] {
		to, err := lsnOf(g.To)
		if err != nil || lost.by > to || kept.after < to && !wide {
			s.t.Errorf("got the gap %+v (%v), want it to end after the lost row at %s "+
				"and, unless it is wide (%v), not after %s", g, err, formatLSN(lost.by), wide, formatLSN(kept.after))
		}
	}
	s.checkMarks()
}
