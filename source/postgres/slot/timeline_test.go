package slot

import (
	"strings"
	"testing"

	"github.com/jackc/pglogrepl"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

func TestParseTimelineHistory_ReadsServerFormat(t *testing.T) {
	history, err := parseTimelineHistory([]byte("1\t0/3000000\tno recovery target specified\n\n# by hand\n 2\t16/B374D848\tbefore 2026-11-21 10:50:00+00\n4 16/B374D900\n"))
	want := []timelineAncestor{{1, 0x3000000}, {2, 0x16B374D848}, {4, 0x16B374D900}}
	if err != nil || len(history) != len(want) {
		t.Fatalf("got %v %v, want %v", history, err, want)
	}
	for i, a := range history {
		if a != want[i] {
			t.Errorf("got %v, want %v", a, want[i])
		}
	}

	for _, text := range []string{
		"1", "x\t0/1\tw", "0\t0/1\tw", "-1\t0/1\tw", "1\t01\tw",
		"2\t0/1\tw\n1\t0/2\tw", "1\t0/1\tw\n1\t0/2\tw", "99999999999\t0/1\tw",
	} {
		if history, err := parseTimelineHistory([]byte(text)); err == nil {
			t.Errorf("%q: got %v, want an error", text, history)
		}
	}
}

func FuzzHistory(f *testing.F) {
	f.Add([]byte("1\t0/3000000\tno recovery target specified\n2\t0/4000000\tx\n"))
	f.Fuzz(func(t *testing.T, content []byte) {
		history, err := parseTimelineHistory(content)
		for i, a := range history {
			if a.timeline < 1 || i > 0 && a.timeline <= history[i-1].timeline {
				t.Errorf("got %v, want timelines that grow", history)
			}
		}
		if err == nil && len(history) > strings.Count(string(content), "\n")+1 {
			t.Errorf("got %d ancestors of %q, want at most one per line", len(history), content)
		}
	})
}

// The positions are those of a server that left timeline 3 at 0/500, when it was promoted.
func TestProve_RequiresCommonHistory(t *testing.T) {
	ancestors := []timelineAncestor{{1, 0x200}, {3, 0x500}}
	at := func(timeline int32, lsn pglogrepl.LSN) server.Position {
		return server.Position{System: "7", Timeline: timeline, LSN: lsn}
	}

	for _, c := range []struct {
		name          string
		server        server.Position
		confirmed     pglogrepl.LSN
		checkpoint    server.Position
		want, wantFix string // "": reading continues
	}{
		{"the slot before the checkpoint, that before the switch", at(5, 0x900), 0x300, at(3, 0x400), "", ""},
		{"the slot at the checkpoint, that at the switch", at(5, 0x900), 0x500, at(3, 0x500), "", ""},
		{"a checkpoint that the new primary has lost", at(5, 0x900), 0x300, at(3, 0x800), "", ""},
		{"two switches", at(5, 0x900), 0x100, at(1, 0x200), "", ""},
		{
			"a slot beyond the checkpoint", at(5, 0x900), 0x450, at(3, 0x400),
			"is at 0/450, beyond the pipeline's checkpoint at 0/400", "--adopt-slot",
		},
		{
			"a slot that was read on the new timeline", at(5, 0x900), 0x600, at(3, 0x800),
			"branched off from timeline 3 at 0/500, but the replication slot s has moved past that point, to 0/600",
			"--adopt-slot",
		},
		{"a branch that is no ancestor", at(5, 0x900), 0x300, at(2, 0x400), "does not descend from timeline 2", "--new-slot"},
		{
			"the old primary", at(2, 0x900), 0x300, at(3, 0x400),
			"the old primary from before a failover", "point source.postgres.url at the current primary",
		},
		{
			"another system",
			server.Position{System: "8", Timeline: 5, LSN: 0x900},
			0x300, at(3, 0x400), "this server has system identifier 8", "--adopt-slot",
		},
		{
			"a server restored on the same timeline", at(3, 0x300), 0x200,
			at(3, 0x400), "restored to an earlier point", "--new-slot",
		},
		{"a slot recreated on the same timeline", at(3, 0x900), 0x500, at(3, 0x400), "has moved to 0/500", "--adopt-slot"},
	} {
		slot := &State{Name: "s", ConfirmedFlush: c.confirmed}
		err := History{Server: c.server, ancestors: ancestors}.Prove(slot, Progress{Checkpoint: c.checkpoint}).Err
		switch {
		case c.want == "":
			if err != nil {
				t.Errorf("%s: got %v, want it to be read", c.name, err)
			}
		case kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), c.want) ||
			!strings.Contains(err.Error(), c.wantFix):
			t.Errorf("%s: got %v, want a stop with %q and %q", c.name, err, c.want, c.wantFix)
		}
	}
}

func TestProve_TellsLostCommitsFromLostHistory(t *testing.T) {
	at := func(timeline int32, lsn pglogrepl.LSN) server.Position {
		return server.Position{System: "7", Timeline: timeline, LSN: lsn}
	}
	h := History{Server: at(5, 0x900), ancestors: []timelineAncestor{{1, 0x200}, {3, 0x500}}}
	unknown := server.Position{}

	for name, c := range map[string]struct {
		Progress
		want  source.Continuity
		start pglogrepl.LSN
	}{
		"all was replicated":                     {Progress{at(3, 0x400), at(3, 0x300), at(3, 0x500)}, source.Continuous, 0x400},
		"only heartbeats were lost":              {Progress{at(3, 0x600), at(3, 0x600), at(3, 0x450)}, source.Continuous, 0x500},
		"messages ran ahead of the checkpoint":   {Progress{at(3, 0x400), at(3, 0x300), at(3, 0x501)}, source.Forked, 0x400},
		"the leader died too":                    {Progress{at(3, 0x400), at(3, 0x300), unknown}, source.Forked, 0x400},
		"the checkpoint is past the fork":        {Progress{at(3, 0x600), at(3, 0x300), at(3, 0x600)}, source.Forked, 0x500},
		"an earlier failover lost the old one":   {Progress{at(3, 0x600), at(1, 0x250), at(3, 0x600)}, source.Forked, 0x500},
		"the standby was minutes behind":         {Progress{at(3, 0x700), at(3, 0x600), at(3, 0x700)}, source.Unproven, 0x500},
		"a new leader, and the same server":      {Progress{at(5, 0x800), at(5, 0x700), unknown}, source.Continuous, 0x800},
		"the slot has moved past the checkpoint": {Progress{at(1, 0x50), at(1, 0x50), unknown}, source.Related, 0x50},
	} {
		got, start := h.Prove(&State{ConfirmedFlush: 0x100}, c.Progress), h.ResumeAt(c.Checkpoint)
		if got.Continuity != c.want || start != at(5, c.start) {
			t.Errorf("%s: got %+v and a start at %v, want %d and %s", name, got, start, c.want, c.start)
		}
	}
}
