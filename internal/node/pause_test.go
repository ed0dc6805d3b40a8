package node

import (
	"errors"
	"net/http"
	"reflect"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/pipeline"
)

func TestPause_SurvivesRestartWithoutLoss(t *testing.T) {
	t.Parallel()
	w := newStreaming(t)
	w.write(t, 1, true)
	if got := w.command(t, api.Pause{Pipeline: "shop"}); !got.Done || !strings.Contains(got.Text, "kafkasync pipeline resume shop") {
		t.Errorf("got %+v, want the command that ends the pause", got)
	}
	w.until(t, pipeline.Paused)
	w.write(t, 2, false)
	w.stop()
	w.start(t)
	w.until(t, pipeline.Paused)
	w.write(t, 3, false)
	w.eventually(t, "the log to be looked at", func() bool {
		return strings.Contains(w.report().Status(t.Context()).Pipelines[0].Error, "at risk: log behind memory:1; to fix: kafkasync pipeline resume shop")
	})
	report := w.report()
	if got := report.Status(t.Context()).Pipelines[0]; got.State != "waiting" || got.PausedSince == nil || got.Shown() != "paused" || got.Position != "memory:1" {
		t.Errorf("got %+v, want it paused at its position, in a state that every release knows", got)
	}
	if !report.Figures()["shop"].Paused {
		t.Error("want the metric to say that it is paused")
	}
	if got := w.refused(t, api.Recover{Pipeline: "shop", NewSlot: true, AcceptGap: true}); !strings.Contains(got.Fault.What, "is paused") {
		t.Errorf("got %+v, want no changes given up for a pause", got)
	}
	if got := w.command(t, api.Pause{Pipeline: "shop"}); !strings.Contains(got.Text, "has been paused since") {
		t.Errorf("got %+v, want the first pause to go on", got)
	}
	if got := w.published(); !reflect.DeepEqual(got, []string{"1"}) {
		t.Errorf("got %v published during the pause, want only what came before", got)
	}

	w.command(t, api.Resume{Pipeline: "shop"})
	w.write(t, 4, true)
	if got := w.published(); !reflect.DeepEqual(got, []string{"1", "2", "3", "4"}) {
		t.Errorf("got %v published, want all in their order", got)
	}
	if got := w.report().Status(t.Context()); got.Pipelines[0].PausedSince != nil || !reflect.DeepEqual(got.Gaps, snapshotGaps("memory:0")) {
		t.Errorf("got %+v, want no pause and no gap", got)
	}
}

func TestPause_StopsPipelineIfWALIsLost(t *testing.T) {
	t.Parallel()
	w := newStreaming(t)
	w.log.gone.Store(&kafkasync.Fault{Class: kafkasync.Stop, What: "the slot does not exist", Fix: "recover"})
	w.command(t, api.Pause{Pipeline: "shop"})
	w.until(t, pipeline.Stopped)
	if got := w.report().Status(t.Context()).Pipelines[0]; got.State != "stopped" || got.Shown() != "stopped" || !strings.Contains(got.Error, "the slot does not exist") {
		t.Errorf("got %+v, want the loss shown, not the pause", got)
	}
	w.command(t, api.Drop{Pipeline: "shop"})
	if since := w.raft.PausedSince("shop"); !since.IsZero() {
		t.Errorf("paused since %v, want a dropped pipeline to begin anew without the pause", since)
	}
}

// The cause was fixed outside the config file, such as in a Kafka setting.
func TestResume_RestartsStoppedPipeline(t *testing.T) {
	t.Parallel()
	w := newStreaming(t)
	w.write(t, 1, true)
	w.breakDown(t, "a message is too large")
	if got := w.report().Status(t.Context()).Pipelines[0].Error; !strings.HasSuffix(got, "to fix: skip it\nafterwards, restart the nodes if you changed the config file\notherwise, if the pipeline stays stopped: kafkasync pipeline resume shop") {
		t.Errorf("got %q, want what makes it go on, also after a change of the file", got)
	}
	w.broken.fault.Store(nil)
	if got := w.command(t, api.Resume{Pipeline: "shop"}); !strings.Contains(got.Text, "resumes at memory:") {
		t.Errorf("got %+v, want it to go on", got)
	}
	w.write(t, 2, true)
	if got := w.published(); !reflect.DeepEqual(got, []string{"1", "100", "2"}) {
		t.Errorf("got %v published, want all in their order", got)
	}
	if got := w.command(t, api.Resume{Pipeline: "shop"}); !strings.Contains(got.Text, "is not paused") {
		t.Errorf("got %+v, want a pipeline that streams left alone", got)
	}
}

func TestPause_RequiresSupportOnAllNodes(t *testing.T) {
	f := newFleet(map[string][]string{"a": {"t"}, "b": {"t"}, "c": {"t"}})
	f.older["c"], f.gone["b"] = true, true
	_, err := f.nodes["a"].operator.Operate(t.Context(), api.Pause{Pipeline: "shop"})
	if err == nil || refusalCode(err) != http.StatusServiceUnavailable || !strings.Contains(err.Error(), "the release on node c does not support pausing") {
		t.Errorf("got %v, want the older node, which would run the pipeline", err)
	}
	f.older["c"], f.gone["b"], f.older["a"] = false, false, true
	if _, err := f.nodes["b"].operator.Operate(t.Context(), api.Pause{Pipeline: "shop"}); err == nil || !strings.Contains(err.Error(), "the release on node a does not") {
		t.Errorf("got %v, want the leader that would not know the order", err)
	}
	f.gone["b"], f.older["a"] = true, false
	w := newStreaming(t)
	w.Peers = mixedPeers{w.raft, view{f, "c"}}
	if got := w.command(t, api.Pause{Pipeline: "shop"}); !strings.Contains(got.Text, "no response from node b") {
		t.Errorf("got %q, want a node that is down to be named, and no reason to refuse", got.Text)
	}
}

func refusalCode(err error) int {
	if refusal, ok := errors.AsType[*api.Refusal](err); ok {
		return refusal.Code
	}
	return 0
}
