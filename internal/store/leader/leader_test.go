package leader

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/internal/backfill/raftstore"
	"github.com/kafkasync/kafkasync/internal/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/status/health"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/supervisor"
	"github.com/kafkasync/kafkasync/raftstate"
)

// storeWorld is a leader with the store "search". It has no Kafka, so a test takes a fill past the stage Created itself.
type storeWorld struct {
	*Leader

	t    *testing.T
	dir  string
	raft *raftstate.Node
	stop func()
}

func newStoreWorld(t *testing.T) *storeWorld {
	w := &storeWorld{t: t, dir: t.TempDir()}
	w.lead()
	t.Cleanup(func() { w.stop() })
	w.since = time.Now().Add(-time.Minute)
	return w
}

// lead starts the node, which then has heard of no process.
func (w *storeWorld) lead() {
	quiet := slog.New(slog.DiscardHandler)
	raft, err := raftstate.New(raftstate.Config{ID: "a", Dir: w.dir, Logger: quiet})
	if err != nil {
		w.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(w.t.Context()))
	ended := make(chan error, 1)
	go func() { ended <- raft.Run(ctx) }()
	w.raft, w.stop = raft, sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			w.t.Error(err)
		}
	})
	if err := raft.Hold(ctx, "shop", func(ctx context.Context, l *raftstate.Lease) error { return l.Declare(ctx) }); err != nil {
		w.t.Fatal(err)
	}
	devtest.Until(w.t, 20*time.Second, "the node to be ready", func() bool { return raft.Ready() == nil })
	shop := supervisor.Pipeline{
		Name: "shop", Status: pipeline.NewStatus("shop"), Outlet: &atomic.Pointer[pipeline.Outlet]{},
		Backfills: &raftstore.Store{Pipeline: "shop", Mode: backfill.All, Raft: raft},
	}
	w.Leader = New(&config.Config{Name: "k", Stores: []config.Store{{Name: "search"}}}, raft, KafkaGroups{}, supervisor.Pipelines{shop}, quiet)
	w.since = time.Now()
}

func fileWith(query string) record.Definition {
	return record.Definition{Hash: query, Pipeline: "shop", Table: "public.t", InPlace: strings.HasPrefix(query, "redis")}
}

func (w *storeWorld) hears(r record.Report) record.Answer {
	w.t.Helper()
	text, err := json.Marshal(r)
	result, failed := w.Report(w.t.Context(), api.ReportStore{Store: "search", Report: text})
	var answer record.Answer
	if err := errors.Join(err, failed, json.Unmarshal(result.Answer, &answer)); err != nil {
		w.t.Fatal(err)
	}
	return answer
}

// newest returns the query of the newest fill after a report of a process that is ready.
func (w *storeWorld) newest(process, query string) string {
	w.t.Helper()
	answer := w.hears(record.Report{Process: process, Definition: fileWith(query), Ready: true})
	return answer.Record.Newest().Definition.Hash
}

func (w *storeWorld) edit(change func(*record.Record)) {
	w.t.Helper()
	if _, err := w.change(w.t.Context(), "search", change); err != nil {
		w.t.Fatal(err)
	}
}

func (w *storeWorld) shown(consumers ...api.Consumer) api.Store {
	status := api.Status{Consumers: consumers}
	w.AddTo(&status)
	return status.Stores[0]
}

func (w *storeWorld) says(want string) {
	w.t.Helper()
	if got := w.shown(); !strings.Contains(fmt.Sprint(got.State, health.ProblemsOf(&got)), want) {
		w.t.Errorf("got %s %v, want %q", got.State, health.ProblemsOf(&got), want)
	}
}

func TestANewQueryCountsOnceAllProcessesHaveItAndItWorks(t *testing.T) {
	w := newStoreWorld(t)
	w.says("no process is running the store")
	if got := w.hears(record.Report{Process: "1", Definition: fileWith("typo")}); got.Record.Newest() != nil {
		t.Errorf("got %+v, want no fill of a query that does not work", got.Record)
	}
	steps := []string{w.newest("1", "old"), w.newest("2", "new"), w.newest("1", "old")}
	w.says("different config files")
	steps = append(steps, w.newest("1", "new"))

	w.stop()
	w.lead()
	w.says("starting[]")
	steps = append(steps, w.newest("3", "old"), w.newest("2", "new")) // a new leader hears a straggler first
	if got, want := fmt.Sprint(steps), "[old old old new new new]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	for process, want := range map[string]bool{"2": true, "3": false} {
		query := map[string]string{"2": "new", "3": "old"}[process]
		if got := w.hears(record.Report{Process: process, Definition: fileWith(query)}).InCharge; got != want {
			t.Errorf("process %s: got in charge: %t, want that only for the one with the newest fill's file", process, got)
		}
	}
}

func TestAProcessThatCannotReachTheTargetLeavesTheChargeToOneThatCan(t *testing.T) {
	w := newStoreWorld(t)
	w.newest("2", "query")
	if w.hears(record.Report{Process: "1", Definition: fileWith("query")}).InCharge {
		t.Error("got the process in charge that is not ready, want the other")
	}
	if !w.hears(record.Report{Process: "2", Definition: fileWith("query"), Ready: true}).InCharge {
		t.Error("got nobody in charge, want the process that is ready")
	}
}

func TestAStoreIsNoFresherThanItsPipeline(t *testing.T) {
	w := newStoreWorld(t)
	w.newest("1", "old")
	for state, want := range map[string]string{"streaming": "filling 40", "stopped": "waiting 40", "waiting": "waiting 40"} {
		status := api.Status{Pipelines: []api.Pipeline{{Name: "other", State: "stopped", LagSeconds: 90}, {Name: "shop", State: state, LagSeconds: 40}}}
		w.AddTo(&status)
		if got := status.Stores[0]; fmt.Sprint(got.State, " ", got.BehindSeconds) != want {
			t.Errorf("beside a pipeline that is %s: got %s, %v s behind, want %s", state, got.State, got.BehindSeconds, want)
		}
	}
}

func TestTheGroupOfAForgottenFillIsNoConsumer(t *testing.T) {
	w := newStoreWorld(t)
	status := api.Status{Consumers: []api.Consumer{{Group: "k-store-search-20261121-103000"}, {Group: "k-store-search-by-hand"}}}
	w.AddTo(&status)
	if got := status.Consumers; len(got) != 1 || got[0].Group != "k-store-search-by-hand" {
		t.Errorf("got the consumers %+v, want only the one that is no fill", got)
	}
}

func TestAReportThatChangesNothingIsNotStored(t *testing.T) {
	w := newStoreWorld(t)
	w.newest("1", "old")
	before := w.raft.Status().Applied
	for range 50 {
		w.newest("1", "old")
	}
	if got := w.raft.Status().Applied - before; got > 10 { // Raft has entries of its own
		t.Errorf("got %d entries in the Raft log for 50 reports, want none", got)
	}
}

// filling returns the backfill of a new fill.
func (w *storeWorld) filling(query string) backfill.Backfill {
	w.t.Helper()
	w.newest("1", query)
	w.edit(func(r *record.Record) { r.Next.Stage, r.Next.Backfill = record.Filling, 999 })
	next := w.hears(record.Report{Process: "1", Definition: fileWith(query)}).Record.Next
	all := w.pipelines[0].Backfills.View().Backfills
	if last := all[len(all)-1]; last.ID == next.Backfill && last.For == "k-store-search-"+next.Name {
		return last
	}
	w.t.Fatalf("got %+v for %+v, want another backfill for one that the cluster has forgotten", all, next)
	return backfill.Backfill{}
}

// becomes changes a backfill as its worker or an operator would, and returns the stage of the fill afterwards.
func (w *storeWorld) becomes(b *backfill.Backfill, query string, state backfill.State, rows int64, fault *kafkasync.Fault) record.Stage {
	w.t.Helper()
	b.State, b.Rows = state, rows
	b.SetFault(fault)
	var err error
	if *b, err = w.pipelines[0].Backfills.Save(w.t.Context(), *b, nil); err != nil {
		w.t.Fatal(err)
	}
	return w.hears(record.Report{Process: "1", Definition: fileWith(query)}).Record.Next.Stage
}

func TestAFillSaysWhyItsRowsDoNotCome(t *testing.T) {
	w := newStoreWorld(t)
	b := w.filling("old")
	w.says("filling[]")
	w.becomes(&b, "old", backfill.Running, 0, &kafkasync.Fault{What: "no right to read", Fix: "GRANT SELECT"})
	w.says("GRANT SELECT")
	w.becomes(&b, "old", backfill.Paused, 5, nil)
	w.says("kafkasync backfill resume")
	w.becomes(&b, "old", backfill.Canceled, 5, nil)
	w.says("kafkasync store rebuild search")
	if got := w.becomes(&b, "old", backfill.Done, 10, nil); got != record.Sent {
		t.Errorf("got the stage %s, want sent", got)
	}
	w.says("filling[]")
}

func TestTheBackfillOfAReplacedFillEnds(t *testing.T) {
	w := newStoreWorld(t)
	w.filling("old")
	w.newest("1", "new")
	if got := w.pipelines[0].Backfills.View().Backfills[0].State; got != backfill.Canceled {
		t.Errorf("got a backfill that is %s, want it canceled", got)
	}
}

// refilling returns the backfill of a cache that was filled with 1,000 rows, and then has lost documents.
func (w *storeWorld) refilling() backfill.Backfill {
	w.t.Helper()
	b := w.filling("redis")
	w.becomes(&b, "redis", backfill.Done, 1000, nil)
	w.edit(func(r *record.Record) { r.Next.Outdated = "it was away for too long" })
	return w.filling("redis")
}

func TestAnEmptiedTableEmptiesNoCacheByItself(t *testing.T) {
	w := newStoreWorld(t)
	b := w.refilling()
	if got := w.becomes(&b, "redis", backfill.Done, 3, nil); got != record.Filling {
		t.Errorf("got the stage %s, want that the sweep waits", got)
	}
	w.says("public.t has shrunk from 1,000 to 3 rows")
	if _, err := w.Steer(t.Context(), api.SteerStore{Store: "search", Do: "rebuild"}); err != nil {
		t.Fatal(err)
	}
	b = w.filling("redis")
	if got := w.becomes(&b, "redis", backfill.Done, 3, nil); got != record.Sent {
		t.Errorf("got the stage %s after an order, want sent", got)
	}
}

func TestAdopt_LiftsTheHoldOfAReindexInPlace(t *testing.T) {
	w := newStoreWorld(t)
	b, adopt := w.refilling(), api.SteerStore{Store: "search", Do: "adopt"}
	if _, err := w.Steer(t.Context(), adopt); err == nil {
		t.Error("got no error, want a refusal while no hold is displayed")
	}
	w.becomes(&b, "redis", backfill.Done, 3, nil)
	w.says("kafkasync store adopt search")
	if _, err := w.Steer(t.Context(), adopt); err != nil {
		t.Fatal(err)
	}
	if got := w.becomes(&b, "redis", backfill.Done, 3, nil); got != record.Sent {
		t.Errorf("got the stage %s after adopt, want sent", got)
	}
}

func TestACacheThatHasShrunkWithItsTableIsFilledByItself(t *testing.T) {
	w := newStoreWorld(t)
	b := w.refilling()
	w.becomes(&b, "redis", backfill.Done, 300, nil)
	next := w.hears(record.Report{Process: "1", Definition: fileWith("redis")}).Record.Next.Name
	for _, c := range []struct {
		documents int64
		want      record.Stage
		rows      int64
	}{{-1, record.Filling, 1000}, {601, record.Filling, 1000}, {600, record.Sent, 300}} {
		got := w.hears(record.Report{Process: "1", Definition: fileWith("redis"), Fills: map[string]record.Progress{next: {Documents: c.documents}}}).Record
		if got.Next.Stage != c.want || got.Rows != c.rows {
			t.Errorf("with %d documents for 300 rows: got the stage %s and %d rows, want %s and %d", c.documents, got.Next.Stage, got.Rows, c.want, c.rows)
		}
	}
}

func TestTheStatusTellsOfAStoreThatIsNotCurrent(t *testing.T) {
	w := newStoreWorld(t)
	w.newest("1", "old")
	served := ""
	w.edit(func(r *record.Record) {
		served = r.Next.Name
		r.Apply(&record.Event{Fill: served, Served: true}, time.Now())
	})
	w.says("following[]")
	if got := w.shown(api.Consumer{Group: "k-store-search-" + served, Behind: 7, IdleSeconds: 300}); got.BehindSeconds != 300 {
		t.Errorf("got %v seconds behind, want those for which its group has stood still", got.BehindSeconds)
	}
	w.newest("2", "new") // files that differ do not hold up a repair
	answer := w.hears(record.Report{Process: "1", Definition: fileWith("old"), Event: &record.Event{Fill: served, Outdated: "it was deleted"}})
	if next := answer.Record.Next; next == nil || next.Definition.Hash != "old" {
		t.Errorf("got the next fill %+v, want one of the same query", next)
	}
	w.says("it was deleted, so search results are incomplete")
}

func TestTheWritesOfAllProcessesAreAddedUp(t *testing.T) {
	w := newStoreWorld(t)
	for _, r := range []record.Report{
		{Process: "1", Written: 500}, // from before this node led
		{Process: "2"},
		{Process: "1", Written: 530},
		{Process: "2", Written: 12, Fills: map[string]record.Progress{"f": {Behind: 3 * time.Second}}},
	} {
		r.Definition = fileWith("query")
		w.hears(r)
	}
	if got := w.Pulses(time.Now())["search"]; got.Messages != 42 || got.LagSeconds != 3 {
		t.Errorf("got %+v, want 42 documents and a lag of 3 s", got)
	}
	if got := w.Pulses(time.Now().Add(time.Hour))["search"]; got.LagSeconds != -1 {
		t.Errorf("got %+v without a process, want the lag unknown", got)
	}
}

func TestAStoreBehindAStoppedPipelineHasThePipelinesFix(t *testing.T) {
	w := newStoreWorld(t)
	w.newest("1", "old")
	const fix = "kafkasync recover shop --new-slot"
	status := api.Status{Pipelines: []api.Pipeline{{Name: "shop", State: "stopped", LastError: api.LastErrorOf(&kafkasync.Fault{What: "no slot", Fix: fix})}}}
	if w.AddTo(&status); status.Stores[0].Known().Fix != fix {
		t.Errorf("got %q, want %q", status.Stores[0].Known().Fix, fix)
	}
}
