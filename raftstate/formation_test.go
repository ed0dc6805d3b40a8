package raftstate

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
)

var file = []Peer{{ID: "a", Address: "a:1"}, {ID: "b", Address: "b:1"}, {ID: "c", Address: "c:1"}}

func empty(id string) reply {
	return reply{nodeInfo{id: id, incarnation: "new", empty: true, configuredPeers: file}, Peer{ID: id, Address: id + ":1"}}
}

func member(id, cluster string, last uint64, voters ...raft.ServerID) reply {
	r := reply{nodeInfo{id: id, incarnation: "old", cluster: cluster, lastIndex: last, configuredPeers: file}, Peer{ID: id, Address: id + ":1"}}
	for _, v := range voters {
		r.members = append(r.members, raft.Server{ID: v, Address: raft.ServerAddress(v)})
	}
	return r
}

func TestBootstrap_OnlyByFirstNodeAndOnlyIfAllDataDirsAreEmpty(t *testing.T) {
	missing := []Peer{file[2]}
	another := empty("c")
	another.configuredPeers = file[:2]
	stray := empty("c")
	stray.cluster = "C"
	for name, tt := range map[string]struct {
		first bool
		found pollResult
		want  bool
	}{
		"all are empty":                 {true, pollResult{replies: []reply{empty("b"), empty("c")}}, true},
		"it is not the first":           {false, pollResult{replies: []reply{empty("b"), empty("c")}}, false},
		"one cannot be reached":         {true, pollResult{replies: []reply{empty("b")}, missing: missing}, false},
		"one has entries":               {true, pollResult{replies: []reply{empty("b"), member("c", "C", 9, "c#old")}}, false},
		"one has been let in elsewhere": {true, pollResult{replies: []reply{empty("b"), stray}}, false},
		"one has another file":          {true, pollResult{replies: []reply{empty("b"), another}}, false},
		"one is somebody else":          {true, misplaced(), false},
	} {
		f := clusterFormation{first: tt.first, self: nodeInfo{id: "a", incarnation: "new", empty: true, configuredPeers: file}}
		if got := f.mayBootstrap(tt.found); got != tt.want {
			t.Errorf("%s: got %t, want %t", name, got, tt.want)
		}
	}
}

// misplaced returns a poll in which node x has responded at the address of node c.
func misplaced() pollResult {
	return pollResult{replies: []reply{empty("b")}, missing: []Peer{file[2]}, standIns: map[Peer]string{file[2]: "x"}}
}

func TestBootstrap_FailsIfAnotherNodeHasAPeersAddress(t *testing.T) {
	f := clusterFormation{first: true, self: nodeInfo{id: "a", incarnation: "new", empty: true, configuredPeers: file}}

	err := f.checkForConflictingPeers(misplaced(), time.Now(), time.Second)

	const want = `is node "x", but the config file says that it is node "c"`
	if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q in it", err, want)
	}
}

func TestBootstrap_FailsIfPeersDisagreeOnNodesOrCluster(t *testing.T) {
	another := empty("c")
	another.configuredPeers = file[:2]
	leading := member("c", "C", 9, "c#old")
	leading.leads = true
	for name, tt := range map[string]struct {
		found []reply
		want  string // "" for none
	}{
		"all are empty":                     {[]reply{empty("b"), empty("c")}, ""},
		"a file differs":                    {[]reply{empty("b"), another}, `the config files of node "c" and this node list different nodes`},
		"two clusters":                      {[]reply{member("b", "B", 5, "b#old"), member("c", "C", 5, "c#old")}, `nodes "b" and "c" belong to different clusters`},
		"a cluster that does not know it":   {[]reply{empty("b"), member("c", "C", 9, "c#old", "d#old")}, `that does not include node "a"`},
		"that has a leader, who is asked":   {[]reply{empty("b"), leading}, ""},
		"two of three are lost":             {[]reply{empty("b"), member("c", "C", 9, "a#old", "b#old", "c#old")}, "2 of the 3 voting nodes are lost (a, b)"},
		"one of three is lost":              {[]reply{member("b", "C", 9, "a#old", "b#old", "c#old")}, ""},
		"the only voter is lost":            {[]reply{member("b", "C", 1, "a#old")}, "1 of the 1 voting nodes are lost (a)"},
		"what knows more is what counts":    {[]reply{member("b", "C", 1, "a#old"), member("c", "C", 9, "a#old", "b#old", "c#old")}, ""},
		"an incarnation that came and went": {[]reply{empty("b"), member("c", "C", 9, "a#older", "b#new", "c#old")}, ""},
	} {
		f := clusterFormation{first: true, self: nodeInfo{id: "a", incarnation: "new", empty: true, configuredPeers: file}}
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
