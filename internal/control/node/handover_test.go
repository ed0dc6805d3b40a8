package node

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
)

func TestLeadership_MovesToNodeWhoseConfigListsMoreCapturedTables(t *testing.T) {
	both, old := []string{"t", "new"}, []string{"t"}
	tests := []struct {
		name    string
		tables  map[string][]string
		prepare func(f *fakeCluster)
		to      []string
		wantLog string
	}{
		{"its own file has it", map[string][]string{"a": both, "b": both, "c": old}, nil, nil, ""},
		{
			"one of the others has it, and nobody has a pipeline that was removed",
			map[string][]string{"a": old, "b": old, "c": both},
			func(f *fakeCluster) { f.covered["zoo"] = []string{"x"} },
			[]string{"c"},
			"lacks=\"new of pipeline shop and x of pipeline zoo\" to=c",
		},
		{
			"one of the others has it",
			map[string][]string{"a": old, "b": old, "c": both},
			nil,
			[]string{"c"},
			"lacks=\"new of pipeline shop\" to=c",
		},
		{
			"nobody has it",
			map[string][]string{"a": old, "b": old, "c": {}},
			nil, nil, "the config file of node c omits t of pipeline shop and new of pipeline shop",
		},
		{
			"who has it does not respond",
			map[string][]string{"a": old, "b": old, "c": both},
			func(f *fakeCluster) { f.gone["c"] = true }, nil, "node c does not respond",
		},
		{
			"who has it does not vote",
			map[string][]string{"a": old, "b": old, "c": both},
			func(f *fakeCluster) { f.roles["c"] = "learner" }, nil, "no other node can take over as leader",
		},
		{
			"who has it does not accept leadership",
			map[string][]string{"a": old, "b": both, "c": old},
			func(f *fakeCluster) { f.transferErr = errors.New("too far behind") },
			[]string{"b"},
			"the leadership transfer to node b failed: too far behind",
		},
		{
			"another node leads",
			map[string][]string{"a": old, "b": both},
			func(f *fakeCluster) { f.leader = "b" }, nil, "",
		},
		{"its pipeline streams", map[string][]string{"a": old, "b": both}, func(f *fakeCluster) {
			f.nodes["a"].pipelines[0].Status.SetState(pipeline.Streaming, nil)
		}, nil, ""},
		{
			"a pipeline is not in its file",
			map[string][]string{"a": both, "b": both},
			func(f *fakeCluster) { f.covered["audit"] = []string{"x"} }, nil, "x of pipeline audit",
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newFakeCluster(tt.tables)
			f.covered["shop"] = both
			if tt.prepare != nil {
				tt.prepare(f)
			}

			n := f.nodes["a"]
			s := n.handover
			had := s.transferLeadershipIfNeeded(t.Context())
			handsOver := len(tt.to) > 0 && f.transferErr == nil
			if had != handsOver || !slices.Equal(f.transferred, tt.to) {
				t.Errorf("got %t and transfers to %q, want %t and %q", had, f.transferred, handsOver, tt.to)
			}

			log := f.log.String()
			if !strings.Contains(log, tt.wantLog) || (tt.wantLog == "") != (log == "") {
				t.Errorf("got the log %q, want %q in it", log, tt.wantLog)
			}

			if f.transferErr != nil || len(tt.to) == 0 {
				s.nextConfigPoll = time.Time{}
				s.transferLeadershipIfNeeded(t.Context()) // a repeated check logs nothing new

				const line = "no other node can take over as leader"
				if again := f.log.String(); strings.Count(again, line) != strings.Count(log, line) {
					t.Errorf("got the log %q, want the line once", again)
				}
				return
			}

			if !strings.Contains(log, "node="+tt.to[0]) || !strings.Contains(log, "instead_of=a") {
				t.Errorf("got the log %q, want a line from node %s too", log, tt.to[0])
			}
			if strings.Count(log, ": transferring leadership to") != 1 ||
				strings.Count(log, "takes over leadership") != 1 {
				t.Errorf("got the log %q, want one line from each side", log)
			}

			// The new leader keeps the leadership, and the status says why the old one gave it up.
			next := f.nodes[tt.to[0]]
			if next.handover.transferLeadershipIfNeeded(t.Context()) {
				t.Errorf("got leadership handed back by node %s, want it kept", tt.to[0])
			}
			got := next.report.Status(t.Context()).Cluster.Nodes[0].Error
			if !strings.Contains(got, "the node's config file omits new of pipeline shop") {
				t.Errorf("got %q of node a, want what its file lacks", got)
			}
		})
	}
}

func TestForgetTable_IsRejectedIfAnotherNodeCapturesTable(t *testing.T) {
	f := newFakeCluster(map[string][]string{"a": {}, "b": {"t"}})
	f.covered["shop"] = []string{"t"}
	f.leader = "a"

	forget := api.ForgetTable{Pipeline: "shop", Table: "t", DryRun: true}
	_, err := f.nodes["a"].operator.ExecuteCommand(t.Context(), forget)
	if err == nil ||
		!strings.Contains(err.Error(), "in the config file of node b, a table rule of pipeline shop still captures t") {
		t.Errorf("got %v, want a refusal that names node b", err)
	}

	f.gone["b"] = true
	if result, err := f.nodes["a"].operator.ExecuteCommand(t.Context(), forget); err != nil || result.Done {
		t.Errorf("got %+v, %v, want a plan", result, err)
	}
}
