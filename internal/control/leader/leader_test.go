package leader

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/installation"
	"github.com/kafkasync/kafkasync/internal/control/leader/leadertest"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate"
)

// leaderFixture is a leader with the store "search". It has no Kafka, so a test advances a
// generation past the stage Created by hand.
type leaderFixture struct {
	*Leader

	t    *testing.T
	dir  string
	raft *raftstate.Node
	stop func()
}

func newLeaderFixture(t *testing.T) *leaderFixture {
	w := &leaderFixture{t: t, dir: t.TempDir()}
	w.startLeader(time.Now().Add(-time.Minute))
	return w
}

// startLeader starts the node, which has no reports yet.
func (f *leaderFixture) startLeader(since time.Time) {
	n := leadertest.Start(f.t, f.dir)
	f.raft, f.stop = n.Raft, n.Stop

	cfg := &config.Config{Name: "k", Stores: []config.Store{{Name: "search"}}}
	f.Leader = New(cfg, installation.NewName(installation.NameConfig{}), n.Raft, KafkaGroups{}, n.Pipelines, slog.New(slog.DiscardHandler))
	f.stores.SetLeaderSince(since)
}

func definitionWith(query string) record.Definition {
	return record.Definition{
		Hash: query, Pipeline: "shop", Table: "public.t", InPlace: strings.HasPrefix(query, "redis"),
	}
}

func (f *leaderFixture) sendReport(r record.Report) record.Answer {
	f.t.Helper()
	text, err := json.Marshal(r)
	result, failed := f.HandleHeartbeat(f.t.Context(), api.StoreHeartbeat{Store: "search", Report: text})
	var answer record.Answer
	if err := errors.Join(err, failed, json.Unmarshal(result.Answer, &answer)); err != nil {
		f.t.Fatal(err)
	}
	return answer
}

// reportQuery returns the query of the newest generation after a report of a process that is ready.
func (f *leaderFixture) reportQuery(process, query string) string {
	f.t.Helper()
	answer := f.sendReport(record.Report{Process: process, Definition: definitionWith(query), Ready: true})
	return answer.Record.NewestGeneration().Definition.Hash
}

func (f *leaderFixture) editRecord(change func(*record.Record)) {
	f.t.Helper()
	if _, err := f.stores.UpdateLocked(f.t.Context(), "search", change); err != nil {
		f.t.Fatal(err)
	}
}

func (f *leaderFixture) storeStatus(consumers ...api.Consumer) api.Store {
	status := api.Status{Consumers: consumers}
	f.Reporter.AddStoresToStatus(&status)
	return status.Stores[0]
}

func (f *leaderFixture) expectFault(want string) {
	f.t.Helper()
	if got := f.storeStatus(); !strings.Contains(fmt.Sprint(got.State, health.SingleStoreProblems(&got)), want) {
		f.t.Errorf("got %s %v, want %q", got.State, health.SingleStoreProblems(&got), want)
	}
}

func TestReindex_WaitsUntilAllProcessesHaveNewQuery(t *testing.T) {
	w := newLeaderFixture(t)
	w.expectFault("no process is running the store")

	got := w.sendReport(record.Report{Process: "1", Definition: definitionWith("typo")})
	if got.Record.NewestGeneration() != nil {
		t.Errorf("got %+v, want no fill of a query that does not work", got.Record)
	}

	steps := []string{w.reportQuery("1", "old"), w.reportQuery("2", "new"), w.reportQuery("1", "old")}
	w.expectFault("different config files")
	steps = append(steps, w.reportQuery("1", "new"))

	w.stop()
	w.startLeader(time.Now())
	w.expectFault("starting[]")
	// The outdated process reports first.
	steps = append(steps, w.reportQuery("3", "old"), w.reportQuery("2", "new"))
	if got, want := fmt.Sprint(steps), "[old old old new new new]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}

	for process, want := range map[string]bool{"2": true, "3": false} {
		query := map[string]string{"2": "new", "3": "old"}[process]
		got := w.sendReport(record.Report{Process: process, Definition: definitionWith(query)}).InCharge
		if got != want {
			t.Errorf("process %s: got in charge %t, want %t", process, got, want)
		}
	}
}

func TestChooseProcessInCharge_PrefersReadyProcess(t *testing.T) {
	w := newLeaderFixture(t)
	w.reportQuery("2", "query")
	if w.sendReport(record.Report{Process: "1", Definition: definitionWith("query")}).InCharge {
		t.Error("got the unready process in charge, want the other")
	}
	if !w.sendReport(record.Report{Process: "2", Definition: definitionWith("query"), Ready: true}).InCharge {
		t.Error("got nobody in charge, want the process that is ready")
	}
}

func TestStatus_IncludesPipelineLag(t *testing.T) {
	w := newLeaderFixture(t)
	w.reportQuery("1", "old")
	for state, want := range map[string]string{
		"streaming": "filling 40",
		"stopped":   "waiting 40",
		"waiting":   "waiting 40",
	} {
		status := api.Status{
			Pipelines: []api.Pipeline{
				{Name: "other", State: "stopped", LagSeconds: 90},
				{Name: "shop", State: state, LagSeconds: 40},
			},
		}
		w.Reporter.AddStoresToStatus(&status)
		if got := status.Stores[0]; fmt.Sprint(got.State, " ", got.LagSeconds) != want {
			t.Errorf("beside a pipeline that is %s: got %s, %v s behind, want %s",
				state, got.State, got.LagSeconds, want)
		}
	}
}

func TestStatus_HidesConsumerGroupsOfOldReindexes(t *testing.T) {
	w := newLeaderFixture(t)
	status := api.Status{
		Consumers: []api.Consumer{{Group: "k-store-search-20261121-103000"}, {Group: "k-store-search-by-hand"}},
	}
	w.Reporter.AddStoresToStatus(&status)
	if got := status.Consumers; len(got) != 1 || got[0].Group != "k-store-search-by-hand" {
		t.Errorf("got the consumers %+v, want only the one that belongs to no reindex", got)
	}
}

func TestUnchangedStatusReport_CausesNoRaftWrite(t *testing.T) {
	w := newLeaderFixture(t)
	w.reportQuery("1", "old")
	before := w.raft.Status().Applied

	for range 50 {
		w.reportQuery("1", "old")
	}

	if got := w.raft.Status().Applied - before; got > 10 { // Raft has entries of its own
		t.Errorf("got %d entries in the Raft log for 50 reports, want none", got)
	}
}

// startGeneration starts a new generation, and returns its backfill.
func (f *leaderFixture) startGeneration(query string) backfill.Backfill {
	f.t.Helper()
	f.reportQuery("1", query)
	f.editRecord(func(r *record.Record) { r.Next.Stage, r.Next.Backfill = record.Backfilling, 999 })

	next := f.sendReport(record.Report{Process: "1", Definition: definitionWith(query)}).Record.Next
	all := f.pipelines[0].Backfills.View().Backfills
	if last := all[len(all)-1]; last.ID == next.Backfill && last.For == "k-store-search-"+next.Name {
		return last
	}
	f.t.Fatalf("got %+v for %+v, want another backfill for one that the cluster has forgotten", all, next)
	return backfill.Backfill{}
}

// setBackfillState changes a backfill as its worker or an operator would, and returns the
// generation's resulting stage.
func (f *leaderFixture) setBackfillState(
	b *backfill.Backfill, query string, state backfill.State, rows int64, fault *kafkasync.Fault,
) record.Stage {
	f.t.Helper()
	b.State, b.Rows = state, rows
	b.SetFault(fault)
	var err error
	*b, err = f.pipelines[0].Backfills.Save(f.t.Context(), *b, nil)
	if err != nil {
		f.t.Fatal(err)
	}
	return f.sendReport(record.Report{Process: "1", Definition: definitionWith(query)}).Record.Next.Stage
}

func TestStatus_ExplainsStalledBackfill(t *testing.T) {
	w := newLeaderFixture(t)
	b := w.startGeneration("old")

	w.expectFault("filling[]")

	w.setBackfillState(&b, "old", backfill.Running, 0, &kafkasync.Fault{What: "no right to read", Fix: "GRANT SELECT"})
	w.expectFault("GRANT SELECT")

	w.setBackfillState(&b, "old", backfill.Paused, 5, nil)
	w.expectFault("kafkasync backfill resume")

	w.setBackfillState(&b, "old", backfill.Canceled, 5, nil)
	w.expectFault("kafkasync store rebuild search")

	if got := w.setBackfillState(&b, "old", backfill.Done, 10, nil); got != record.Sent {
		t.Errorf("got the stage %s, want sent", got)
	}
	w.expectFault("filling[]")
}

func TestCancelBackfills_CancelsBackfillOfSupersededReindex(t *testing.T) {
	w := newLeaderFixture(t)
	w.startGeneration("old")
	w.reportQuery("1", "new")
	if got := w.pipelines[0].Backfills.View().Backfills[0].State; got != backfill.Canceled {
		t.Errorf("got a backfill that is %s, want it canceled", got)
	}
}

// startReloadAfterLoss returns the backfill of a cache that was loaded with 1,000 rows and then
// lost documents.
func (f *leaderFixture) startReloadAfterLoss() backfill.Backfill {
	f.t.Helper()
	b := f.startGeneration("redis")
	f.setBackfillState(&b, "redis", backfill.Done, 1000, nil)
	f.editRecord(func(r *record.Record) { r.Next.Outdated = "it was away for too long" })
	return f.startGeneration("redis")
}

func TestInPlaceReindex_BlocksMassDeleteAfterSourceTableWasEmptied(t *testing.T) {
	w := newLeaderFixture(t)
	b := w.startReloadAfterLoss()
	if got := w.setBackfillState(&b, "redis", backfill.Done, 3, nil); got != record.Backfilling {
		t.Errorf("got the stage %s, want the sweep held", got)
	}
	w.expectFault("public.t has shrunk from 1,000 to 3 rows")

	if _, err := w.ExecuteStoreCommand(t.Context(), api.ManageStore{Store: "search", Do: "rebuild"}); err != nil {
		t.Fatal(err)
	}

	b = w.startGeneration("redis")
	if got := w.setBackfillState(&b, "redis", backfill.Done, 3, nil); got != record.Sent {
		t.Errorf("got the stage %s after a rebuild, want sent", got)
	}
}

func TestOperatorApproval_UnblocksMassDeleteAfterRedisReindex(t *testing.T) {
	w := newLeaderFixture(t)
	b := w.startReloadAfterLoss()
	adopt := api.ManageStore{Store: "search", Do: "adopt"}

	if _, err := w.ExecuteStoreCommand(t.Context(), adopt); err == nil {
		t.Error("got no error, want a refusal while no hold is displayed")
	}

	w.setBackfillState(&b, "redis", backfill.Done, 3, nil)
	w.expectFault("kafkasync deletes")

	result, err := w.ExecuteStoreCommand(t.Context(), adopt)
	if err != nil || !strings.Contains(result.Text, "approves the deletes at the end of the reindex") {
		t.Fatalf("got %+v and %v, want the approved action named", result, err)
	}
	if got := w.setBackfillState(&b, "redis", backfill.Done, 3, nil); got != record.Sent {
		t.Errorf("got the stage %s after adopt, want sent", got)
	}
}

func TestReindex_NeedsNoApprovalIfTargetHasAlreadyShrunk(t *testing.T) {
	w := newLeaderFixture(t)
	b := w.startReloadAfterLoss()
	w.setBackfillState(&b, "redis", backfill.Done, 300, nil)
	next := w.sendReport(record.Report{Process: "1", Definition: definitionWith("redis")}).Record.Next.Name

	for _, c := range []struct {
		documents int64
		want      record.Stage
		rows      int64
	}{{-1, record.Backfilling, 1000}, {601, record.Backfilling, 1000}, {600, record.Sent, 300}} {
		got := w.sendReport(record.Report{
			Process:     "1",
			Definition:  definitionWith("redis"),
			Generations: map[string]record.Progress{next: {Documents: c.documents}},
		}).Record
		if got.Next.Stage != c.want || got.Rows != c.rows {
			t.Errorf("with %d documents for 300 rows: got the stage %s and %d rows, want %s and %d",
				c.documents, got.Next.Stage, got.Rows, c.want, c.rows)
		}
	}
}

func TestStatus_ReportsStaleStore(t *testing.T) {
	w := newLeaderFixture(t)
	w.reportQuery("1", "old")
	live := ""
	w.editRecord(func(r *record.Record) {
		live = r.Next.Name
		r.ApplyStoreEvent(&record.Event{Generation: live, Live: true}, time.Now())
		r.Live.Followed = "none"
	})

	w.expectFault("following[]")
	got := w.storeStatus(api.Consumer{Group: "k-store-search-" + live, Lag: 7, IdleSeconds: 300})
	if got.LagSeconds != 300 {
		t.Errorf("got %v seconds behind, want those for which its group has stood still", got.LagSeconds)
	}

	w.reportQuery("2", "new") // differing config files do not block a repair
	answer := w.sendReport(record.Report{
		Process:    "1",
		Definition: definitionWith("old"),
		Event:      &record.Event{Generation: live, Outdated: "it was deleted"},
	})
	if next := answer.Record.Next; next == nil || next.Definition.Hash != "old" {
		t.Errorf("got the next fill %+v, want one of the same query", next)
	}
	w.expectFault("it was deleted, so search results are incomplete")
}

func TestChartSamples_IncludeWritesOfAllProcesses(t *testing.T) {
	w := newLeaderFixture(t)
	for _, r := range []record.Report{
		{Process: "1", Written: 500}, // written before this node became leader
		{Process: "2"},
		{Process: "1", Written: 530},
		{Process: "2", Written: 12, Generations: map[string]record.Progress{"f": {Lag: 3 * time.Second}}},
	} {
		r.Definition = definitionWith("query")
		w.sendReport(r)
	}

	if got := w.Reporter.ChartSamples(time.Now())["search"]; got.Messages != 42 || got.LagSeconds != 3 {
		t.Errorf("got %+v, want 42 documents and a lag of 3 s", got)
	}

	if got := w.Reporter.ChartSamples(time.Now().Add(time.Hour))["search"]; got.LagSeconds != -1 {
		t.Errorf("got %+v without a process, want the lag unknown", got)
	}
}

func TestStoreStatus_ShowsSuggestedRemedyIfPipelineIsStopped(t *testing.T) {
	w := newLeaderFixture(t)
	w.reportQuery("1", "old")

	const fix = "kafkasync recover shop --new-slot"
	status := api.Status{
		Pipelines: []api.Pipeline{{
			Name: "shop", State: "stopped", LastError: api.LastErrorOf(&kafkasync.Fault{What: "no slot", Fix: fix}),
		}},
	}
	w.Reporter.AddStoresToStatus(&status)
	if status.Stores[0].AsFault().Fix != fix {
		t.Errorf("got %q, want %q", status.Stores[0].AsFault().Fix, fix)
	}
}
