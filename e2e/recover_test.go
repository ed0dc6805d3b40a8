package e2e_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/devstack/devtest"
)

// lossCase is something that takes away from a pipeline what it would read next.
type lossCase struct {
	name    string
	on      string            // version of Postgres; "": Debian's
	before  func(s *scenario) // while the pipeline streams; may be nil
	happen  func(s *scenario)
	awake   bool // the node runs on meanwhile; else it is frozen, if it is there
	says    []string
	command string // that the message tells to run, after the pipeline's name
	wide    bool   // the gaps may hold more than is lost
	noted   bool   // the loss has a gap as soon as it is seen, beside that of the command
	rewound bool   // the log begins again at an earlier place, so places tell nothing
	renewed bool   // the tables may be others, whose gaps begin with them and replace those before
}

func lossCases() []lossCase {
	dropped := func(s *scenario) {
		s.endReader() // first: it would send what is written to a node that is only frozen, which publishes it later
		s.writeLost()
		dropSlot(s.t, s.url, s.slot())
		s.writeLost()
	}
	anew := func(plugin string) func(s *scenario) {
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
			name: "slot dropped", happen: dropped, command: "--new-slot",
			says: []string{"the replication slot kafkasync_slot_dropped no longer exists"},
		},
		{
			name: "slot made anew", happen: anew("pgoutput"), command: "--adopt-slot",
			says: []string{"the replication slot kafkasync_slot_made_anew has moved to ", "beyond the pipeline's checkpoint at ", "the slot was recreated"},
		},
		{
			name: "publication dropped", happen: unpublished, command: "--new-slot",
			says: []string{"the publication", "exist"},
		},
		{
			name: "publication made anew", happen: republished, command: "--new-slot", wide: true,
			says: []string{"the publication did not exist when the change was written"},
		},
		{
			name: "publication dropped on 18", on: "18", happen: unpublished, command: "--new-slot",
			says: []string{"the publication", "exist"},
		},
		{
			name: "publication made anew on 18", on: "18", happen: republished, command: "--new-slot", wide: true,
			says: []string{"the publication did not exist when the change was written"},
		},
	}
}

func TestRecover_PrintedFixWorksAfterSlotOrPublicationLoss(t *testing.T) {
	t.Parallel()
	for _, a := range lossCases() {
		t.Run(a.name, func(t *testing.T) {
			a.run(newScenario(t, devtest.PostgresVersion(t, a.on), strings.ReplaceAll(a.name, " ", "_")))
		})
	}
}

// run lets the accident happen twice: while the node runs, and while it does not.
func (a *lossCase) run(s *scenario) {
	s.t.Helper()
	s.begin()
	for i, down := range []bool{false, true} {
		if a.before != nil {
			a.before(s)
		}
		s.writePublished()
		switch {
		case down:
			s.end()
			a.happen(s)
			s.start()
		case a.awake:
			a.happen(s)
		default:
			s.freeze()
			a.happen(s)
			s.thaw()
		}
		message := s.awaitHalted("stopped", a.says...)
		command := s.commandIn(message)
		if want := []string{"recover", s.name, a.command}; !slices.Equal(command, want) {
			s.t.Errorf("got the command %q, want %q", command, want)
		}
		s.runFix(command...)
		s.writePublished()
		want := (1 + i) * len(scenarioTables)
		if a.renewed {
			want = s.renewedGaps()
		}
		minGaps, maxGaps := want, want
		if a.wide || a.noted { // a table may have joined again before the stop: such a gap comes beside the others, or replaces them
			minGaps, maxGaps = len(scenarioTables), want+len(scenarioTables)
		}
		gaps := s.gapsBetween(minGaps, maxGaps)
		if a.rewound {
			s.checkGapsAfterRewind(gaps, a.wide)
		} else {
			s.checkGaps(gaps, a.wide)
		}
	}
	s.end()
}
