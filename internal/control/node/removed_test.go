package node

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/admin/admintest"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestRenamedPipeline_RecordsMissedChanges(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)
	n.CommitRow(t, 1, true)

	n.Stop()
	n.CommitRow(t, 2, false)
	if err := n.Source.DropSlot(t.Context()); err != nil { // the fake source has only one slot
		t.Fatal(err)
	}

	n.Name = "store"
	n.Start(t)
	n.AwaitState(t, pipeline.Streaming)
	n.CommitRow(t, 3, true)

	const cause = "the table's previous pipeline, shop, was renamed or removed from the config file"
	want := []source.Gap{
		{Table: sourcetest.Items, From: "memory:1", To: "memory:2", Cause: cause},
		{Table: sourcetest.Lines, From: "memory:1", To: "memory:2", Cause: cause},
	}
	missed := func() []source.Gap {
		return slices.DeleteFunc(slices.Clone(n.State("store").Gaps), func(g source.Gap) bool {
			return !supervisor.HasMissedChanges(g)
		})
	}
	if got := missed(); !reflect.DeepEqual(got, want) {
		t.Errorf("got the gaps %+v, want %+v", got, want)
	}

	listed := func() map[string]api.Pipeline {
		all := map[string]api.Pipeline{}
		for _, p := range n.NewStatusCollector().Status(t.Context()).Pipelines {
			all[p.Name] = p
		}
		return all
	}
	got := listed()["shop"]
	if got.State != "stopped" || !strings.Contains(got.Error, "kafkasync pipeline drop shop --yes") {
		t.Errorf("got %+v, want the old pipeline with the command that ends it", got)
	}
	if all := n.NewStatusCollector().PipelineMetrics(); !all["shop"].Removed || all["store"].Removed {
		t.Errorf("got the metrics %+v, want the old pipeline, and only that, as removed", all)
	}

	plan := n.MustExecute(t, api.Drop{Pipeline: "shop", DryRun: true})
	if plan.Done || n.State("shop").Position != "memory:1" {
		t.Errorf("got %+v, want a plan", plan)
	}

	n.Source.Left = []string{"DROP PUBLICATION p;"}
	f := newFakeCluster(map[string][]string{"b": nil}) // its file still has the old pipeline
	n.Peers = mixedPeers{n.Raft, fakePeers{f, "b"}}
	result := n.MustExecute(t, api.Drop{Pipeline: "shop"})
	if !result.Done || !reflect.DeepEqual(result.Left, n.Source.Left) || result.Text != "Pipeline shop was dropped." {
		t.Errorf("got %+v, want it dropped, and what is left to do", result)
	}
	if !strings.Contains(f.log.String(), `the pipeline will not run on this node" node=b`) {
		t.Error("got no notice on node b, want one that keeps it from restarting the old pipeline")
	}

	if got := listed(); len(got) != 1 || got["store"].State != "streaming" {
		t.Errorf("got %+v, want the new pipeline alone, undisturbed", got)
	}
	if got := missed(); !reflect.DeepEqual(got, want) {
		t.Errorf("got the gaps %+v after the drop, want %+v", got, want)
	}
	if n.NewStatusCollector().PipelineMetrics()["shop"].Removed {
		t.Error("got the dropped pipeline in the metrics, want it gone")
	}
}
