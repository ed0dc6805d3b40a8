package node

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/supervisor"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestRenamedPipeline_HasGapAndListsOldNameUntilDrop(t *testing.T) {
	t.Parallel()
	w := newStreaming(t)
	w.write(t, 1, true)
	w.stop()
	w.write(t, 2, false)
	if err := w.log.Release(t.Context()); err != nil { // the fake source has only one slot
		t.Fatal(err)
	}
	w.name = "store"
	w.start(t)
	w.until(t, pipeline.Streaming)
	w.write(t, 3, true)

	const cause = "the table's previous pipeline, shop, was renamed or removed from the config file"
	want := []source.Gap{
		{Table: sourcetest.Items, From: "memory:1", To: "memory:2", Cause: cause},
		{Table: sourcetest.Lines, From: "memory:1", To: "memory:2", Cause: cause},
	}
	missed := func() []source.Gap {
		return slices.DeleteFunc(slices.Clone(w.state("store").Gaps), func(g source.Gap) bool { return !supervisor.LacksChanges(g) })
	}
	if got := missed(); !reflect.DeepEqual(got, want) {
		t.Errorf("got the gaps %+v, want %+v", got, want)
	}
	listed := func() map[string]api.Pipeline {
		all := map[string]api.Pipeline{}
		for _, p := range w.report().Status(t.Context()).Pipelines {
			all[p.Name] = p
		}
		return all
	}
	if got := listed()["shop"]; got.State != "stopped" || !strings.Contains(got.Error, "kafkasync pipeline drop shop --yes") {
		t.Errorf("got %+v, want the old pipeline with the command that ends it", got)
	}
	if all := w.report().Figures(); !all["shop"].Removed || all["store"].Removed {
		t.Errorf("got the metrics %+v, want the old pipeline, and only that, as removed", all)
	}
	if got := w.command(t, api.Drop{Pipeline: "shop", DryRun: true}); got.Done || w.state("shop").Position != "memory:1" {
		t.Errorf("got %+v, want a plan", got)
	}
	w.log.left = []string{"DROP PUBLICATION p;"}
	f := newFleet(map[string][]string{"b": nil}) // its file still has the old pipeline
	w.Peers = mixedPeers{w.raft, view{f, "b"}}
	if got := w.command(t, api.Drop{Pipeline: "shop"}); !got.Done || !reflect.DeepEqual(got.Left, w.log.left) || got.Text != "Pipeline shop was dropped." {
		t.Errorf("got %+v, want it dropped, and what is left to do", got)
	}
	if !strings.Contains(f.log.String(), `the pipeline will not run on this node" node=b`) {
		t.Error("node b would begin the old pipeline anew")
	}
	if got := listed(); len(got) != 1 || got["store"].State != "streaming" {
		t.Errorf("got %+v, want the new pipeline alone, undisturbed", got)
	}
	if got := missed(); !reflect.DeepEqual(got, want) {
		t.Errorf("got the gaps %+v after the drop, want %+v", got, want)
	}
	if w.report().Figures()["shop"].Removed {
		t.Error("the metrics still have the pipeline that was dropped")
	}
}

func TestDrop_KeepsSlotThatRenamedPipelineUses(t *testing.T) {
	t.Parallel()
	w := newStreaming(t)
	w.write(t, 1, true)
	w.stop()
	// the fake source does not let another pipeline adopt its slot
	if err := w.log.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.name, w.log.heir, w.log.left = "store", true, []string{"what only a removal of the slot leaves"}
	w.start(t)
	w.until(t, pipeline.Streaming)
	for _, dry := range []bool{true, false} {
		got := w.command(t, api.Drop{Pipeline: "shop", DryRun: dry})
		if got.Done == dry || got.Left != nil || !strings.Contains(got.Text, "are kept, because pipeline store now uses the slot") {
			t.Errorf("got %+v, want the slot left alone", got)
		}
	}
	if p := w.state("shop"); p.Position != "" {
		t.Errorf("got %+v, want it forgotten", p)
	}
}
