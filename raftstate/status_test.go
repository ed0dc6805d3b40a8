package raftstate

import (
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
)

func TestRequireMajorityHasData_FailsOnlyIfMostVotersLostTheirData(t *testing.T) {
	voters := []raft.Server{{ID: "a#old"}, {ID: "b#old"}, {ID: "c#old"}}
	c := nodeInfo{id: "c", incarnation: "old", lastIndex: 9}
	lostA := nodeInfo{id: "a", incarnation: "new", empty: true}
	lostB := nodeInfo{id: "b", incarnation: "new", empty: true}

	for name, tt := range map[string]struct {
		members []raft.Server
		nodes   []nodeInfo
		want    string // "" for none
	}{
		"one is lost":                        {voters, []nodeInfo{lostB, c}, ""},
		"one is lost, and has two addresses": {voters, []nodeInfo{lostB, lostB, c}, ""},
		"two are lost": {
			voters,
			[]nodeInfo{lostA, lostB, lostB, c},
			"2 of the 3 voting nodes are lost (a, b)",
		},
		"a second process has an empty folder": {
			voters,
			[]nodeInfo{lostA, lostB, {id: "b", incarnation: "old", lastIndex: 9}, c},
			"",
		},
		"one was let in and has received no entry": {nil, []nodeInfo{lostA, c}, ""},
	} {
		err := requireMajorityHasData(tt.members, tt.nodes)
		switch {
		case tt.want == "" && err != nil:
			t.Errorf("%s: got %v, want none", name, err)
		case tt.want != "" && (kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), tt.want)):
			t.Errorf("%s: got %v, want %q in it", name, err, tt.want)
		}
	}
}
