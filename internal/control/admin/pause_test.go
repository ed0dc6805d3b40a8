package admin_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/admin/admintest"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
)

func TestPause_SurvivesRestartWithoutLoss(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)
	n.CommitRow(t, 1, true)

	got := n.MustExecute(t, api.Pause{Pipeline: "shop"})
	if !got.Done || !strings.Contains(got.Text, "kafkasync pipeline resume shop") {
		t.Errorf("got %+v, want the command that ends the pause", got)
	}
	n.AwaitState(t, pipeline.Paused)
	n.CommitRow(t, 2, false)

	n.Stop()
	n.Start(t)
	n.AwaitState(t, pipeline.Paused)
	n.CommitRow(t, 3, false)
	n.Eventually(t, "the log to be looked at", func() bool {
		return strings.Contains(n.NewStatusCollector().Status(t.Context()).Pipelines[0].Error,
			"at risk: log behind memory:1; to fix: kafkasync pipeline resume shop")
	})

	report := n.NewStatusCollector()
	shop := report.Status(t.Context()).Pipelines[0]
	if shop.State != "waiting" || shop.PausedSince == nil || shop.Shown() != "paused" || shop.Position != "memory:1" {
		t.Errorf("got %+v, want it paused at its position, in the state waiting", shop)
	}
	if !report.PipelineMetrics()["shop"].Paused {
		t.Error("got the metric Paused false, want true")
	}

	refusal := n.ExpectRefusal(t, api.Recover{Pipeline: "shop", NewSlot: true, AcceptGap: true})
	if !strings.Contains(refusal.Fault.What, "is paused") {
		t.Errorf("got %+v, want a refusal because the pipeline is paused", refusal)
	}
	if got := n.MustExecute(t, api.Pause{Pipeline: "shop"}); !strings.Contains(got.Text, "has been paused since") {
		t.Errorf("got %+v, want the first pause kept", got)
	}
	if got := n.PublishedKeys(); !reflect.DeepEqual(got, []string{"1"}) {
		t.Errorf("got %v published during the pause, want only what came before", got)
	}

	n.MustExecute(t, api.Resume{Pipeline: "shop"})
	n.CommitRow(t, 4, true)
	if got := n.PublishedKeys(); !reflect.DeepEqual(got, []string{"1", "2", "3", "4"}) {
		t.Errorf("got %v published, want all in their order", got)
	}
	status := n.NewStatusCollector().Status(t.Context())
	if status.Pipelines[0].PausedSince != nil || !reflect.DeepEqual(status.Gaps, snapshotGaps("memory:0")) {
		t.Errorf("got %+v, want no pause and no gap", status)
	}
}

func TestPausedPipeline_BecomesStoppedWhenItsWALIsLost(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)

	n.Source.GuardFault.Store(&kafkasync.Fault{Class: kafkasync.Stop, What: "the slot does not exist", Fix: "recover"})
	n.MustExecute(t, api.Pause{Pipeline: "shop"})
	n.AwaitState(t, pipeline.Stopped)

	got := n.NewStatusCollector().Status(t.Context()).Pipelines[0]
	if got.State != "stopped" || got.Shown() != "stopped" || !strings.Contains(got.Error, "the slot does not exist") {
		t.Errorf("got %+v, want the loss shown, not the pause", got)
	}

	n.MustExecute(t, api.Drop{Pipeline: "shop"})
	if since := n.Raft.PausedSince("shop"); !since.IsZero() {
		t.Errorf("got a pause since %v, want none after a drop", since)
	}
}

// The cause was fixed outside the config file, such as in a Kafka setting.
func TestResume_RestartsStoppedPipeline(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)
	n.CommitRow(t, 1, true)
	n.InjectFatalError(t, "a message is too large")

	const fix = "to fix: skip it\nafterwards, restart the nodes if you changed the config file\n" +
		"otherwise, if the pipeline stays stopped: kafkasync pipeline resume shop"
	if got := n.NewStatusCollector().Status(t.Context()).Pipelines[0].Error; !strings.HasSuffix(got, fix) {
		t.Errorf("got %q, want a fix that says how to resume", got)
	}

	n.NextFault.Store(nil)
	if got := n.MustExecute(t, api.Resume{Pipeline: "shop"}); !strings.Contains(got.Text, "resumes at memory:") {
		t.Errorf("got %+v, want it resumed", got)
	}
	n.CommitRow(t, 2, true)
	if got := n.PublishedKeys(); !reflect.DeepEqual(got, []string{"1", "100", "2"}) {
		t.Errorf("got %v published, want all in their order", got)
	}

	if got := n.MustExecute(t, api.Resume{Pipeline: "shop"}); !strings.Contains(got.Text, "is not paused") {
		t.Errorf("got %+v, want a pipeline that streams left alone", got)
	}
}

func TestPrimaryKeyCheck_KeepsRunningWhilePipelineIsPausedOrStopped(t *testing.T) {
	t.Parallel()
	n := admintest.NewNode(t)
	awaitKeyCheck := func(when string) {
		t.Helper()
		before := n.Source.KeepWritableCalls.Load()
		n.Eventually(t, "a look at the tables "+when, func() bool { return n.Source.KeepWritableCalls.Load() > before })
	}

	n.Start(t)
	n.AwaitState(t, pipeline.Streaming)
	if calls := n.Source.KeepWritableCalls.Load(); calls != 0 {
		t.Errorf("got %d checks while the pipeline streams, want none: the source does them", calls)
	}

	n.MustExecute(t, api.Pause{Pipeline: "shop"})
	awaitKeyCheck("during a pause")

	n.MustExecute(t, api.Resume{Pipeline: "shop"})
	n.AwaitState(t, pipeline.Streaming)
	n.InjectFatalError(t, "a row that cannot be read")
	awaitKeyCheck("after a stop")
}
