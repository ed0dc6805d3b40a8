package admin_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/admin/admintest"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// gapsOf returns a gap for each of the source's two tables.
func gapsOf(from, to, cause string) []api.Gap {
	fix := "wait: a backfill will resend the table"
	if to == "" {
		fix = "wait until the table is captured again, and a backfill resends it; if it is not fully published, fix that first"
	}
	var gaps []api.Gap
	for _, table := range []string{sourcetest.Items, sourcetest.Lines} {
		gaps = append(gaps, api.Gap{
			Pipeline: "shop", Table: table, From: from, To: to,
			Cause: cause, Fix: fix, Closing: strings.HasPrefix(fix, "wait"),
		})
	}
	return gaps
}

// snapshotGaps returns the gaps that stand for the initial snapshot of a pipeline that started at a
// position.
func snapshotGaps(at string) []api.Gap {
	gaps := gapsOf("", at, source.CauseInitialSnapshot)
	for i := range gaps {
		gaps[i].Kind = source.GapInitial
	}
	return gaps
}

func TestRecover_ResumesPipelineOnNewSlotAndRecordsMissedChanges(t *testing.T) {
	t.Parallel()
	n := admintest.NewNode(t)
	n.Source.OldSlots = []string{"DROP the earlier slot;"}
	n.Start(t)
	n.AwaitState(t, pipeline.Streaming)
	n.CommitRow(t, 1, true)
	n.LoseSlot(t)
	n.CommitRow(t, 2, false)

	n.Source.ForeignSlot = errors.New("the slot is not of this pipeline")
	for _, o := range []api.Command{api.Recover{Pipeline: "shop", NewSlot: true}, api.Drop{Pipeline: "shop"}} {
		_, err := n.ExecuteCommand(t.Context(), o)
		if err == nil || !strings.Contains(err.Error(), n.Source.ForeignSlot.Error()) {
			t.Errorf("%T with a foreign slot: got %v, want a refusal", o, err)
		}
		n.AwaitState(t, pipeline.Stopped)
	}

	n.Source.ForeignSlot = nil
	result := n.MustExecute(t, api.Recover{Pipeline: "shop", NewSlot: true})
	if !reflect.DeepEqual(result.Left, n.Source.OldSlots) {
		t.Errorf("got %q left, want %q", result.Left, n.Source.OldSlots)
	}
	want := gapsOf("memory:1", "", "the slot does not exist")
	if !result.Done || !reflect.DeepEqual(result.Gaps, want) {
		t.Errorf("got done %t with gaps %+v, want %+v", result.Done, result.Gaps, want)
	}
	if !strings.Contains(result.Text, "memory:1") ||
		!strings.Contains(result.Text, "Once the pipeline is streaming, backfills resend") {
		t.Errorf("got %q, want the position in it, and when to refresh", result.Text)
	}

	n.AwaitState(t, pipeline.Streaming)
	n.CommitRow(t, 3, true)
	if got := n.PublishedKeys(); !reflect.DeepEqual(got, []string{"1", "3"}) {
		t.Errorf("got %v published, want 1 and 3", got)
	}

	report := n.NewStatusCollector()
	wantGaps := append(snapshotGaps("memory:0"), gapsOf("memory:1", "memory:2", "the slot does not exist")...)
	if got := report.Status(t.Context()).Gaps; !reflect.DeepEqual(got, wantGaps) {
		t.Errorf("got the gaps %+v, want %+v", got, wantGaps)
	}
	if got := report.PipelineMetrics()["shop"]; got != (api.PipelineMetrics{GapsOpen: 2, RetainedBytes: 4096}) {
		t.Errorf("got %+v, want 2 gaps and the retained bytes", got)
	}
	got := report.Status(t.Context()).Pipelines[0]
	if !reflect.DeepEqual(got.Tables, []string{sourcetest.Items, sourcetest.Lines}) || got.Position != "memory:3" {
		t.Errorf("got %+v, want the covered tables and the position", got)
	}
}

func TestRecover_NothingMissedNeedsAdoptedSlotAndPosition(t *testing.T) {
	t.Parallel()
	n := admintest.NewNode(t)
	// a slot that the pipeline did not create
	if _, err := n.Source.PrepareFirstStart(t.Context(), sourcetest.NewState()); err != nil {
		t.Fatal(err)
	}
	n.Start(t)
	n.AwaitState(t, pipeline.Stopped)

	for want, cmd := range map[string]api.Recover{
		"requires adopt_slot": {Pipeline: "shop", NewSlot: true, NothingMissed: true},
		"has no position":     {Pipeline: "shop", AdoptSlot: true, NothingMissed: true},
	} {
		if _, err := n.ExecuteCommand(t.Context(), cmd); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want a refusal with %q", cmd.CommandLine(), err, want)
		}
	}
}

func TestRecover_AdoptsExistingSlot(t *testing.T) {
	t.Parallel()
	n := admintest.NewNode(t)
	// a slot that the pipeline did not create
	if _, err := n.Source.PrepareFirstStart(t.Context(), sourcetest.NewState()); err != nil {
		t.Fatal(err)
	}

	n.CommitRow(t, 1, false)
	n.Start(t)
	n.AwaitState(t, pipeline.Stopped)

	result := n.MustExecute(t, api.Recover{Pipeline: "shop", AdoptSlot: true})
	if !result.Done || !strings.Contains(result.Text, "the existing slot") {
		t.Errorf("got %+v, want it done with the existing slot", result)
	}

	n.Eventually(t, "the slot's log to be read", func() bool { return n.State("shop").Position == "memory:1" })
	if got := n.PublishedKeys(); !reflect.DeepEqual(got, []string{"1"}) {
		t.Errorf("got %v published, want what the slot held", got)
	}

	report := n.NewStatusCollector()
	want := gapsOf("", "memory:0", "the slot exists already")
	if got := report.Status(t.Context()).Gaps; !reflect.DeepEqual(got, want) {
		t.Errorf("got the gaps %+v, want %+v", got, want)
	}
}

func TestRecover_AdoptingWithdrawsClaimOfEarlierSlot(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)
	n.InjectFatalError(t, "there is already a replication slot")
	if got := n.State("shop").Slot; got != "first" {
		t.Fatalf("got the slot %q before the command, want first", got)
	}

	n.MustExecute(t, api.Recover{Pipeline: "shop", AdoptSlot: true})

	if got := n.State("shop").Slot; got != "" {
		t.Errorf("got the slot %q, want none, so that the next run may take the configured one", got)
	}
}

func TestRecoverAndDropPipeline_KeepSlotThatPipelineDidNotCreate(t *testing.T) {
	t.Parallel()
	n := admintest.NewNode(t)
	// a slot that the pipeline did not create
	if _, err := n.Source.PrepareFirstStart(t.Context(), sourcetest.NewState()); err != nil {
		t.Fatal(err)
	}

	n.Start(t)
	n.AwaitState(t, pipeline.Stopped)

	got := n.ExpectRefusal(t, api.Recover{Pipeline: "shop", NewSlot: true})
	if got.Code != http.StatusConflict ||
		!strings.Contains(got.Fault.What, "an existing slot of the same name may belong to another client") {
		t.Errorf("got %+v, want a refusal because of the foreign slot", got)
	}

	n.AwaitState(t, pipeline.Stopped)
	result := n.MustExecute(t, api.Drop{Pipeline: "shop"})
	if !result.Done || !strings.Contains(result.Text, "there was nothing to remove") {
		t.Errorf("got %+v, want the pipeline dropped and the server left alone", result)
	}

	_, err := n.Source.PrepareFirstStart(t.Context(), sourcetest.NewState())
	if kafkasync.ClassOf(err) != kafkasync.Stop {
		t.Errorf("got %v, want the slot kept", err)
	}
}

func TestRecover_SkipsUnreadableChanges(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)
	at := string(n.InjectFatalError(t, "this change cannot be read"))
	n.CommitRow(t, 2, false)
	// A failed command starts a new run, which streams for a moment. Until then, the state is that of
	// the previous run.
	last := n.Pipelines[0].Status.Snapshot(time.Now())
	awaitNextStop := func() {
		t.Helper()
		before := last.Epoch
		n.Eventually(t, "the next run to stop", func() bool {
			last = n.Pipelines[0].Status.Snapshot(time.Now())
			return last.Epoch > before && last.State == pipeline.Stopped
		})
	}

	got := n.ExpectRefusal(t, api.Recover{Pipeline: "shop", SkipTo: at, AcceptGap: true})
	if !strings.Contains(got.Fault.What, "is not after the pipeline's current position") {
		t.Errorf("got %v, want a refusal because nothing would be skipped", got)
	}

	awaitNextStop()
	_, err := n.ExecuteCommand(t.Context(), api.Recover{Pipeline: "shop", SkipTo: "memory:9", AcceptGap: true})
	if err == nil ||
		!strings.Contains(err.Error(), "changing the position of pipeline shop: position 9 is not in the log") {
		t.Errorf("got %v, want the server's refusal", err)
	}

	awaitNextStop()
	result := n.MustExecute(t, api.Recover{Pipeline: "shop", SkipTo: "memory:02", AcceptGap: true}) // stored without the zero
	if want := gapsOf(at, "memory:2", "this change cannot be read"); !reflect.DeepEqual(result.Gaps, want) {
		t.Errorf("got the gaps %+v, want %+v", result.Gaps, want)
	}
	if got := n.State("shop").Position; got != "memory:2" {
		t.Errorf("got position %s, want memory:2", got)
	}
}

func TestRecover_RejectsUnneededOrInvalidRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, rejectsUnneededOrInvalidRecovery)
}

func rejectsUnneededOrInvalidRecovery(t *testing.T) {
	tests := []struct {
		name    string
		state   pipeline.State
		err     error
		command api.Recover
		want    string
	}{
		{"it streams", pipeline.Streaming, nil, api.Recover{NewSlot: true, AcceptGap: true}, "nothing to recover"},
		{"it starts", pipeline.Starting, nil, api.Recover{NewSlot: true, AcceptGap: true}, "is starting"},
		{
			"it waits", pipeline.Waiting, &kafkasync.Fault{What: "Kafka is away", Risk: "none", Fix: "start it"},
			api.Recover{AdoptSlot: true},
			"once this error is resolved: Kafka is away",
		},
		{"no way is named", pipeline.Stopped, errors.New("gone"), api.Recover{}, "exactly one"},
		{
			"two ways are named", pipeline.Stopped, errors.New("gone"),
			api.Recover{NewSlot: true, SkipTo: "x"},
			"exactly one",
		},
		{"a gap is not accepted", pipeline.Stopped, errors.New("gone"), api.Recover{SkipTo: "x"}, "accept_gap"},
	}

	n := admintest.NewNode(t) // which does not run: a command that is not refused would hang
	n.Start(t)
	n.Stop()
	n.Peers = alwaysLeader{n.Raft}

	for _, tt := range tests {
		n.Pipelines[0].Status.SetState(tt.state, tt.err)
		tt.command.Pipeline = "shop"
		if got := n.ExpectRefusal(t, tt.command); !strings.Contains(got.Fault.What, tt.want) || got.Fault.Fix == "" {
			t.Errorf("%s: got %v, want %q and a fix", tt.name, got, tt.want)
		}
	}
}

// alwaysLeader reports the node as the leader, even after it has stopped.
type alwaysLeader struct{ cluster.Peers }

func (alwaysLeader) ConfirmLeadership(context.Context) error { return nil }

func (a alwaysLeader) Status() raftstate.Status {
	s := a.Peers.Status()
	s.Leader = s.ID
	return s
}

func TestSetPosition_RecordsMissedChangesOnlyWhenMovingForward(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)
	n.CommitRow(t, 1, true)
	epoch := n.State("shop").Epoch

	plan := n.MustExecute(t, api.SetPosition{Pipeline: "shop", Position: "memory:2", DryRun: true})
	if plan.Done || !strings.Contains(plan.Text, "(position: memory:1)") || n.State("shop").Epoch != epoch {
		t.Errorf("got %+v with epoch %d, want a plan and nothing done", plan, n.State("shop").Epoch)
	}

	for _, at := range []string{"", "memory:1"} {
		if got := n.ExpectRefusal(t, api.SetPosition{Pipeline: "shop", Position: at}); n.State("shop").Epoch != epoch {
			t.Errorf("%q: got %v and epoch %d, want it to be refused before anything is interrupted",
				at, got, n.State("shop").Epoch)
		}
	}

	from := string(n.InjectFatalError(t, "slow"))
	n.CommitRow(t, 3, false)
	on := n.MustExecute(t, api.SetPosition{Pipeline: "shop", Position: "memory:3"})
	want := gapsOf(from, "memory:3", "an operator moved the pipeline's position forward")
	if !on.Done || !reflect.DeepEqual(on.Gaps, want) {
		t.Errorf("got %+v, want the gaps %+v", on, want)
	}

	n.AwaitState(t, pipeline.Stopped)
	n.CommitRow(t, 4, false)
	n.Source.SeekSkipsNothing = true
	back := n.MustExecute(t, api.SetPosition{Pipeline: "shop", Position: "memory:04"}) // stored without the zero
	if !back.Done || len(back.Gaps) != 0 || !strings.Contains(back.Text, "published again") ||
		n.State("shop").Position != "memory:4" {
		t.Errorf("got %+v at %s, want no gap", back, n.State("shop").Position)
	}
}

func TestForgetTable_RequiresThatNoRuleCapturesIt(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)
	command := api.ForgetTable{Pipeline: "shop", Table: sourcetest.Items}

	refusal := n.ExpectRefusal(t, command)
	if refusal.Code != http.StatusConflict || !strings.Contains(refusal.Fault.Fix, "{match: items, skip: true}") {
		t.Errorf("got %d %v, want 409 and what to write into the file", refusal.Code, refusal)
	}

	n.Captured.Store(false)
	command.DryRun = true
	if got := n.MustExecute(t, command); got.Done || len(n.State("shop").Covered) != 2 {
		t.Errorf("got %+v, %v covered, want a plan", got, n.State("shop").Covered)
	}

	command.DryRun = false
	got := n.MustExecute(t, command)
	if want := []string{"ALTER PUBLICATION p DROP TABLE items"}; !got.Done || !reflect.DeepEqual(got.Left, want) {
		t.Errorf("got %+v, want it done and %q left", got, want)
	}
	if covered := n.State("shop").Covered; len(covered) != 1 || covered[0].Table != sourcetest.Lines {
		t.Errorf("got %v covered, want the other table", covered)
	}

	refused := n.ExpectRefusal(t, command)
	if refused.Code != http.StatusNotFound || !strings.Contains(refused.Fault.Fix, sourcetest.Lines) {
		t.Errorf("got %d %v, want 404 and what is covered", refused.Code, refused)
	}

	command.Table = "order_linse"
	if got := n.ExpectRefusal(t, command); got.Fault.Fix != "did you mean order_lines?" {
		t.Errorf("got %v, want the table that was meant", got)
	}

	command.Table = "public.v1.orders" // the name after a shell has removed its quotes
	if got := n.ExpectRefusal(t, command); !strings.Contains(got.Fault.What, `does not capture public."v1.orders"`) {
		t.Errorf("got %v, want the name as it is covered", got)
	}
}

func TestDrop_StopsPipelineUntilNodeRestarts(t *testing.T) {
	t.Parallel()
	n := admintest.NewNode(t)
	n.Source.Left = []string{"DROP PUBLICATION p;"}
	n.Source.OldSlots = []string{"DROP the earlier slot;"}
	n.Start(t)
	n.AwaitState(t, pipeline.Streaming)
	n.CommitRow(t, 1, true)

	got := n.MustExecute(t, api.Drop{Pipeline: "shop", DryRun: true})
	if got.Done || n.Source.ConfirmedPosition() == "" || !strings.Contains(got.Text, "memory:1") {
		t.Errorf("got %+v, want a plan", got)
	}

	got = n.MustExecute(t, api.Drop{Pipeline: "shop"})
	if !got.Done || !reflect.DeepEqual(got.Left, append(n.Source.Left, n.Source.OldSlots...)) ||
		n.Source.ConfirmedPosition() != "" {
		t.Errorf("got %+v, confirmed %q, want no slot and what is left to do", got, n.Source.ConfirmedPosition())
	}
	if p := n.State("shop"); p.Position != "" || p.Declared || len(p.Covered)+len(p.Gaps) != 0 {
		t.Errorf("got %+v, want it forgotten", p)
	}

	s := n.Pipelines[0].Status.Snapshot(time.Now())
	if s.State != pipeline.Stopped ||
		!strings.Contains(fmt.Sprint(s.Err),
			"was dropped; to fix: remove the pipeline from the config file of every node; or restart every node") {
		t.Errorf("got %s %q, want it stopped and what to do", s.State, fmt.Sprint(s.Err))
	}

	_, err := n.ExecuteCommand(t.Context(), api.Recover{Pipeline: "shop", NewSlot: true})
	if err == nil || !strings.Contains(err.Error(), "was dropped") {
		t.Errorf("got %v from another command, want an error that the pipeline was dropped", err)
	}

	n.Stop()
	n.CommitRow(t, 2, false)
	n.Start(t)
	n.AwaitState(t, pipeline.Streaming)
	n.CommitRow(t, 3, true)

	report := n.NewStatusCollector()
	keys := n.PublishedKeys()
	gaps := report.Status(t.Context()).Gaps
	if !reflect.DeepEqual(keys, []string{"1", "3"}) || !reflect.DeepEqual(gaps, snapshotGaps("memory:2")) {
		t.Errorf("got %v published and gaps %v, want it started over at the present", keys, gaps)
	}
}

func TestAdminCommand_SuggestsNameForUnknownPipeline(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)

	for name, want := range map[string]string{
		"shpo":  "did you mean shop?",
		"other": "the pipelines in this node's config file are: shop",
	} {
		for _, o := range []api.Command{
			api.Recover{Pipeline: name, NewSlot: true},
			api.SetPosition{Pipeline: name, Position: "x"},
			api.ForgetTable{Pipeline: name},
			api.Drop{Pipeline: name},
		} {
			if got := n.ExpectRefusal(t, o); got.Code != http.StatusNotFound || got.Fault.Fix != want {
				t.Errorf("%#v: got %d %v, want 404 and %q", o, got.Code, got, want)
			}
		}
	}

	n.Pipelines[0].Name = "renamed" // renamed in the config file since
	got := n.ExpectRefusal(t, api.Recover{Pipeline: "shop", NewSlot: true})
	if !strings.Contains(got.Fault.What, "no longer in this node's config file") {
		t.Errorf("got %v, want a refusal because the pipeline has left the config file", got)
	}
}

func TestCloseGap_DeletesGapsUnlessDryRun(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)

	got := n.MustExecute(t, api.CloseGap{Pipeline: "shop", Table: sourcetest.Items, DryRun: true})
	if got.Done || !reflect.DeepEqual(got.Gaps, snapshotGaps("memory:0")[:1]) {
		t.Errorf("got %+v, want the gap that would be closed", got)
	}

	got = n.MustExecute(t, api.CloseGap{Pipeline: "shop", Table: sourcetest.Items})
	left := n.State("shop").Gaps
	if !got.Done || len(got.Gaps) != 0 || len(left) != 1 || left[0].Table != sourcetest.Lines {
		t.Errorf("got %+v with the gaps %+v left, want the gap closed and not listed as if it were open", got, left)
	}
}

func TestAdminCommand_RequiresLeader(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)
	id := n.MustExecute(t, api.StartBackfill{Pipeline: "shop", Table: sourcetest.Items}).Backfills[0].ID
	n.Stop()

	for _, o := range []api.Command{
		api.Drop{Pipeline: "shop"},
		// even though the pipeline's fault is unknown
		api.Recover{Pipeline: "shop", NewSlot: true},
		api.StartBackfill{Pipeline: "shop", Table: sourcetest.Items},
		api.ChangeBackfillState{ID: id, Do: "pause"},
		api.CloseGap{Pipeline: "shop", Table: sourcetest.Items},
	} {
		if got := n.ExpectRefusal(t, o); got.Code != http.StatusServiceUnavailable {
			t.Errorf("%#v: got %d %v, want 503", o, got.Code, got)
		}
	}
}

func TestRecoverCommand_RestartsMySQLPipelineAtEndOfBinlog(t *testing.T) {
	t.Parallel()
	n := admintest.NewNode(t)
	n.Slotless = true
	n.Start(t)
	n.AwaitState(t, pipeline.Streaming)
	n.CommitRow(t, 1, true)
	n.LoseSlot(t)

	got := n.ExpectRefusal(t, api.Recover{Pipeline: "shop", AdoptSlot: true})
	if got.Code != http.StatusBadRequest || !strings.Contains(got.Fault.Fix, "kafkasync recover shop --new-slot") {
		t.Errorf("got %d %v, want 400 and the fix --new-slot", got.Code, got)
	}

	result := n.MustExecute(t, api.Recover{Pipeline: "shop", NewSlot: true})
	if !result.Done || !strings.Contains(result.Text, "will start from scratch at the end of the binlog") ||
		len(result.Gaps) == 0 {
		t.Errorf("got %+v, want it done, with gaps", result)
	}

	n.AwaitState(t, pipeline.Streaming)
	plan := n.MustExecute(t, api.Drop{Pipeline: "shop", DryRun: true})
	if strings.Contains(plan.Text, "slot") || !strings.Contains(plan.Text, "nothing to remove") {
		t.Errorf("got %q, want no mention of a slot", plan.Text)
	}
}

func TestDrop_KeepsSlotThatRenamedPipelineUses(t *testing.T) {
	t.Parallel()
	n := admintest.NewStreamingNode(t)
	n.CommitRow(t, 1, true)
	n.Stop()

	// the fake source does not let another pipeline adopt its slot
	if err := n.Source.DropSlot(t.Context()); err != nil {
		t.Fatal(err)
	}
	n.Name = "store"
	n.Source.HasRemovedSlots = true
	n.Source.Left = []string{"what only a removal of the slot leaves"}
	n.Start(t)
	n.AwaitState(t, pipeline.Streaming)

	for _, dry := range []bool{true, false} {
		got := n.MustExecute(t, api.Drop{Pipeline: "shop", DryRun: dry})
		if got.Done == dry || got.Left != nil ||
			!strings.Contains(got.Text, "are kept, because pipeline store now uses the slot") {
			t.Errorf("got %+v, want the slot left alone", got)
		}
	}

	if p := n.State("shop"); p.Position != "" {
		t.Errorf("got %+v, want it forgotten", p)
	}
}
