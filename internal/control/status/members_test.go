package status

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/raftstate"
)

func TestMemberWatch_FindsNodesThatAnswerButCannotWork(t *testing.T) {
	const pollEvery = 10 * time.Second
	began := time.Unix(1_800_000_000, 0)

	// Each letter of a story is a poll. The node follows (f), is one entry behind (b), stands still
	// (s), has a full disk (d) or does not answer (-). A capital letter follows a restart. The node
	// then works (1) or not (0).
	for _, tt := range []struct{ story, want, fault string }{
		{"fbbbbf", "111111", ""},
		{"f------Ssf", "1000000111", ""},
		{"fsssf", "11101", "stopped following"},
		{"fs-S-S", "110000", "stopped following"},
		{"fFFFFffffff", "11111111111", ""},
		{"fF-FFFF-Fffffff", "110111000000001", "keeps restarting"},
		{"fdf", "101", "is full"},
	} {
		var watch memberWatch
		var got, faults string
		self := cluster.SelfReport{Started: began.Add(-time.Hour)}
		state := raftstate.Status{Term: 1, Nodes: []raftstate.Member{{ID: "c"}}}

		for i, poll := range strings.Split(tt.story, "") {
			now := began.Add(time.Duration(i) * pollEvery)
			state.Committed += 5
			if poll != strings.ToLower(poll) {
				self.Started = now
			}
			self.Uptime = now.Sub(self.Started)
			self.Unfit = nil

			var err error
			switch strings.ToLower(poll) {
			case "f":
				self.Applied = state.Committed
			case "b":
				self.Applied = state.Committed - 1
			case "d":
				self.Unfit = &kafkasync.Fault{What: "the disk is full"}
			case "-":
				err = errors.New("refused")
			}

			replies := map[string]cluster.Reply[cluster.SelfReport]{"c": {Answer: self, Err: err}}
			if fault := watch.observe(state, replies, now)["c"]; fault != nil {
				faults += fault.What
			}
			got += map[bool]string{true: "1", false: "0"}[watch.working["c"]]
		}

		if got != tt.want || !strings.Contains(faults, tt.fault) {
			t.Errorf("%s: got %s and %q, want %s and %q", tt.story, got, faults, tt.want, tt.fault)
		}
	}
}
