package e2e_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// lossCase is an incident that destroys the WAL that a pipeline would read next.
type lossCase struct {
	name         string
	version      string            // Postgres version; "" for Debian's
	before       func(s *scenario) // runs while the pipeline streams; may be nil
	cause        func(s *scenario)
	keepsRunning bool // a running node is not frozen during happen
	wantText     []string
	command      string // the flag of the recover command that the error suggests
	wide         bool   // the gaps may cover more than was lost
	recordsGap   bool   // detecting the loss records a gap, in addition to the command's
	rewound      bool   // the WAL restarts at an earlier position, so positions are not comparable
	renewed      bool   // the tables may be new, with gaps that replace the earlier ones
}

func lossCases() []lossCase {
	dropped := func(s *scenario) {
		// First, or the WAL sender would deliver the next row to the frozen node, which would
		// publish it later.
		s.terminateReader()
		s.writeLost()
		dropSlot(s.t, s.url, s.slot())
		s.writeLost()
	}

	recreateSlot := func(plugin string) func(s *scenario) {
		return func(s *scenario) {
			dropped(s)
			s.sql("SELECT pg_create_logical_replication_slot('" + s.slot() + "', '" + plugin + "')")
		}
	}
	unpublished := func(s *scenario) {
		s.sql("DROP PUBLICATION " + s.slot())
		s.writeLost()
	}
	republished := func(s *scenario) {
		unpublished(s)
		s.sql("CREATE PUBLICATION " + s.slot() + " FOR TABLE products, orders WITH (publish_via_partition_root = true)")
		s.writeLost()
	}

	return []lossCase{
		{
			name: "slot dropped", cause: dropped, command: "--new-slot",
			wantText: []string{"the replication slot kafkasync_slot_dropped no longer exists"},
		},
		{
			name: "slot recreated", cause: recreateSlot("pgoutput"), command: "--adopt-slot",
			wantText: []string{
				"the replication slot kafkasync_slot_recreated has moved to ",
				"beyond the pipeline's checkpoint at ",
				"the slot was recreated",
			},
		},
		{
			name: "publication dropped", cause: unpublished, command: "--new-slot",
			wantText: []string{"the publication", "exist"},
		},
		{
			name: "publication recreated", cause: republished, command: "--new-slot", wide: true,
			wantText: []string{"the publication did not exist when the change was written"},
		},
		{
			name: "publication dropped on 18", version: "18", cause: unpublished, command: "--new-slot",
			wantText: []string{"the publication", "exist"},
		},
		{
			name: "publication recreated on 18", version: "18", cause: republished, command: "--new-slot", wide: true,
			wantText: []string{"the publication did not exist when the change was written"},
		},
	}
}

func TestRecover_SuggestedCommandWorksAfterSlotOrPublicationLoss(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()
	for _, a := range lossCases() {
		t.Run(a.name, func(t *testing.T) {
			a.run(newScenario(t, devtest.SharedPostgresOfVersion(t, a.version), strings.ReplaceAll(a.name, " ", "_")))
		})
	}
}

// run causes the loss twice: while the node runs, and while it is stopped.
func (c *lossCase) run(s *scenario) {
	s.t.Helper()
	s.begin()
	for i, down := range []bool{false, true} {
		if c.before != nil {
			c.before(s)
		}

		s.writePublished()
		switch {
		case down:
			s.end()
			c.cause(s)
			s.start()
		case c.keepsRunning:
			c.cause(s)
		default:
			s.freeze()
			c.cause(s)
			s.thaw()
		}

		message := s.awaitHalted("stopped", c.wantText...)
		command := s.commandIn(message)
		if want := []string{"recover", s.name, c.command}; !slices.Equal(command, want) {
			s.t.Errorf("got the command %q, want %q", command, want)
		}

		s.runFix(command...)
		s.writePublished()

		want := (1 + i) * len(scenarioTables)
		if c.renewed {
			want = s.renewedGaps()
		}
		minGaps, maxGaps := want, want
		// A table may have been captured again before the stop. Its gap then adds to the others, or
		// replaces them.
		if c.wide || c.recordsGap {
			minGaps = len(scenarioTables)
			maxGaps = want + len(scenarioTables)
		}

		gaps := s.gapsBetween(minGaps, maxGaps)
		if c.rewound {
			s.checkGapsAfterRewind(gaps, c.wide)
		} else {
			s.checkGaps(gaps, c.wide)
		}
	}
	s.end()
}
