package raftstate

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
)

var configuredPeers = []Peer{{ID: "a", Address: "a:1"}, {ID: "b", Address: "b:1"}, {ID: "c", Address: "c:1"}}

func emptyReply(id string) reply {
	return reply{
		nodeInfo{id: id, incarnation: "new", empty: true, configuredPeers: configuredPeers},
		Peer{ID: id, Address: id + ":1"},
	}
}

func memberReply(id, cluster string, last uint64, voters ...raft.ServerID) reply {
	r := reply{
		nodeInfo{id: id, incarnation: "old", cluster: cluster, lastIndex: last, configuredPeers: configuredPeers},
		Peer{ID: id, Address: id + ":1"},
	}
	for _, v := range voters {
		r.members = append(r.members, raft.Server{ID: v, Address: raft.ServerAddress(v)})
	}
	return r
}

func TestBootstrap_OnlyByFirstNodeAndOnlyIfAllDataDirsAreEmpty(t *testing.T) {
	missing := []Peer{configuredPeers[2]}
	another := emptyReply("c")
	another.configuredPeers = configuredPeers[:2]
	stray := emptyReply("c")
	stray.cluster = "C"

	for name, tt := range map[string]struct {
		first bool
		found pollResult
		want  bool
	}{
		"all are empty":         {true, pollResult{replies: []reply{emptyReply("b"), emptyReply("c")}}, true},
		"it is not the first":   {false, pollResult{replies: []reply{emptyReply("b"), emptyReply("c")}}, false},
		"one cannot be reached": {true, pollResult{replies: []reply{emptyReply("b")}, missing: missing}, false},
		"one has entries": {
			true,
			pollResult{replies: []reply{emptyReply("b"), memberReply("c", "C", 9, "c#old")}},
			false,
		},
		"one has been let in elsewhere": {true, pollResult{replies: []reply{emptyReply("b"), stray}}, false},
		"one has another file":          {true, pollResult{replies: []reply{emptyReply("b"), another}}, false},
		"one is somebody else":          {true, pollWithWrongNode(), false},
	} {
		f := clusterFormation{
			first: tt.first,
			self:  nodeInfo{id: "a", incarnation: "new", empty: true, configuredPeers: configuredPeers},
		}
		if got := f.mayBootstrap(tt.found); got != tt.want {
			t.Errorf("%s: got %t, want %t", name, got, tt.want)
		}
	}
}

// pollWithWrongNode returns a poll in which node x has responded at the address of node c.
func pollWithWrongNode() pollResult {
	return pollResult{
		replies:  []reply{emptyReply("b")},
		missing:  []Peer{configuredPeers[2]},
		standIns: map[Peer]string{configuredPeers[2]: "x"},
	}
}

func TestBootstrap_FailsIfAnotherNodeHasAPeersAddress(t *testing.T) {
	f := clusterFormation{
		first: true, self: nodeInfo{id: "a", incarnation: "new", empty: true, configuredPeers: configuredPeers},
	}

	err := f.checkForConflictingPeers(pollWithWrongNode(), time.Now(), time.Second)

	const want = `is node "x", but the config file says that it is node "c"`
	if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q in it", err, want)
	}
}

func TestBootstrap_FailsIfPeersDisagreeOnNodesOrCluster(t *testing.T) {
	another := emptyReply("c")
	another.configuredPeers = configuredPeers[:2]
	leading := memberReply("c", "C", 9, "c#old")
	leading.leads = true

	for name, tt := range map[string]struct {
		found []reply
		want  string // "" for none
	}{
		"all are empty": {[]reply{emptyReply("b"), emptyReply("c")}, ""},
		"a file differs": {
			[]reply{emptyReply("b"), another},
			`the config files of node "c" and this node list different nodes`,
		},
		"two clusters": {
			[]reply{memberReply("b", "B", 5, "b#old"), memberReply("c", "C", 5, "c#old")},
			`nodes "b" and "c" belong to different clusters`,
		},
		"a cluster that does not know it": {
			[]reply{emptyReply("b"), memberReply("c", "C", 9, "c#old", "d#old")},
			`that does not include node "a"`,
		},
		"that has a leader, who is asked": {[]reply{emptyReply("b"), leading}, ""},
		"two of three are lost": {
			[]reply{emptyReply("b"), memberReply("c", "C", 9, "a#old", "b#old", "c#old")},
			"2 of the 3 voting nodes are lost (a, b)",
		},
		"one of three is lost": {[]reply{memberReply("b", "C", 9, "a#old", "b#old", "c#old")}, ""},
		"the only voter is lost": {
			[]reply{memberReply("b", "C", 1, "a#old")},
			"1 of the 1 voting nodes are lost (a)",
		},
		"what knows more is what counts": {
			[]reply{memberReply("b", "C", 1, "a#old"), memberReply("c", "C", 9, "a#old", "b#old", "c#old")},
			"",
		},
		"an incarnation that came and went": {
			[]reply{emptyReply("b"), memberReply("c", "C", 9, "a#older", "b#new", "c#old")},
			"",
		},
	} {
		f := clusterFormation{
			first: true, self: nodeInfo{id: "a", incarnation: "new", empty: true, configuredPeers: configuredPeers},
		}
		now := time.Now()
		err := f.checkForConflictingPeers(pollResult{replies: tt.found}, now, time.Second)
		if err == nil {
			err = f.checkForConflictingPeers(pollResult{replies: tt.found}, now.Add(time.Second), time.Second)
		}

		switch {
		case tt.want == "" && err != nil:
			t.Errorf("%s: got %v, want none", name, err)
		case tt.want != "" && (kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), tt.want)):
			t.Errorf("%s: got %v, want %q in it", name, err, tt.want)
		}
	}
}
