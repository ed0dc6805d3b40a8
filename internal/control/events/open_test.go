package events_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

const outage = "Store search is waiting: the target is down"

// changeLeader makes the recorder forget all that it has not stored.
func (f *fixture) changeLeader() { f.edit(func() { f.state.Term++ }) }

func (f *fixture) verdict() string {
	return health.Evaluate(new(f.currentStatus()), time.Now()).Text
}

func TestRecorder_GivesNewOutageItsOwnStartAfterLeaderChange(t *testing.T) {
	simulate(t, func(w *fixture) {
		w.failStores(targetDown(), "search")
		w.advance(time.Minute)
		w.failStores(nil, "search")
		w.currentStatus()
		repaired := time.Now()

		for range 4 {
			w.advance(10 * time.Second)
			w.changeLeader()
		}
		w.failStores(targetDown(), "search")

		if got := w.currentStatus().Problems; len(got) != 1 || !got[0].Since.Equal(time.Now()) {
			t.Errorf("got %+v, want a problem since %s", got, time.Now())
		}
		w.advance(time.Minute)
		w.expectEvents(api.EventProblem, outage, outage)
		if got := w.eventsOfKind(api.EventResolved); len(got) != 1 || !got[0].Time.Equal(repaired) {
			t.Errorf("got %+v, want one end at %s", got, repaired)
		}
	})
}

func TestRecorder_ListsEndAtOnceAndWithdrawsItIfProblemReturns(t *testing.T) {
	simulate(t, func(w *fixture) {
		w.failStores(targetDown(), "search")
		w.advance(time.Minute)

		w.failStores(nil, "search")
		w.currentStatus()
		w.advance(2 * time.Second)
		w.expectEvents(api.EventResolved, api.ResolvedPrefix+outage)

		w.failStores(targetDown(), "search")
		w.advance(time.Minute)
		w.expectEvents(api.EventProblem, outage)
		w.expectEvents(api.EventResolved)
	})
}

func TestRecorder_KeepsEndThatPauseFollows(t *testing.T) {
	simulate(t, func(w *fixture) {
		w.failStores(targetDown(), "search")
		w.advance(time.Minute)
		w.failStores(nil, "search")
		w.currentStatus()
		repaired := time.Now()

		w.advance(5 * time.Second)
		w.setStore(api.Store{Name: "search", PausedSince: new(time.Now())}, condition.Condition{Kind: condition.Paused, Effect: condition.Blocks})
		w.advance(time.Minute)

		if got := w.eventsOfKind(api.EventResolved); len(got) != 1 || !got[0].Time.Equal(repaired) {
			t.Errorf("got %+v, want one end at %s", got, repaired)
		}
	})
}

func TestRecorder_KeepsProblemUntilNewLeaderHasCheckedIt(t *testing.T) {
	shop := api.Pipeline{Name: "shop", State: "streaming", Tables: []string{"public.items"}, Topics: map[string]string{"public.items": "items"}}
	starting, failing := shop, shop
	starting.State = "starting"
	failing.State, failing.LastError = "waiting", api.LastErrorOf(targetDown())

	pipelines := []api.Pipeline{shop}
	idle := []api.Consumer{{Group: "indexer", Lag: 5, IdleSeconds: 120}}
	incomplete := &api.UncheckedConsumers{Since: time.Now(), Groups: 1} // in the future of simulated time
	store := api.Store{Name: "search", Processes: 1, LastError: api.LastErrorOf(targetDown())}

	for name, tt := range map[string]struct{ troubled, unchecked api.Status }{
		"consumers": {api.Status{Pipelines: pipelines, Consumers: idle}, api.Status{Pipelines: pipelines}},
		"one group": {
			api.Status{Pipelines: pipelines, Consumers: idle},
			api.Status{Pipelines: pipelines, ConsumersKnown: true, UncheckedConsumers: incomplete},
		},
		"pipeline": {api.Status{Pipelines: []api.Pipeline{failing}}, api.Status{Pipelines: []api.Pipeline{starting}}},
		"store": {
			api.Status{Pipelines: pipelines, Stores: []api.Store{store}},
			api.Status{Pipelines: pipelines, Stores: []api.Store{{Name: "search", State: api.StoreStarting}}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(w *fixture) {
				w.edit(func() { w.status = tt.troubled })
				w.advance(time.Hour)
				headline, since := w.verdict(), w.currentStatus().Problems[0].Since

				w.edit(func() { w.state.Term, w.status = 2, tt.unchecked })
				w.advance(5 * time.Minute)
				got := w.currentStatus().Unconfirmed
				if w.verdict() != headline || len(got) != 1 || !got[0].Since.Equal(since) || got[0].ForVisitors == "" {
					t.Errorf("got %q and %+v, want %q since %s", w.verdict(), got, headline, since)
				}
				w.expectEvents(api.EventResolved)

				w.edit(func() { w.status = api.Status{Pipelines: pipelines, ConsumersKnown: true} })
				if got := w.verdict(); !strings.HasPrefix(got, "All is well") {
					t.Errorf("after the check: got %q, want all to be well", got)
				}
			})
		})
	}
}

func TestRecorder_GivesVisitorsLoadsAndCommandsWithoutReasonsAndRows(t *testing.T) {
	simulate(t, func(w *fixture) {
		w.setStore(api.Store{Name: "search", Generation: "1", Loading: &api.StoreLoadProgress{Why: secret}})
		w.RecordCommand(api.PauseStore{Store: "search"}, api.Result{}, time.Now())
		w.RecordCommand(api.SetPosition{Pipeline: "shop"}, api.Result{}, time.Now())
		w.advance(time.Minute)

		var got []string
		for _, e := range slices.Concat(w.eventsOfKind(api.EventLoad), w.eventsOfKind(api.EventCommand)) {
			got = append(got, e.ForVisitors)
		}
		want := []string{" began a reindex", "An operator ran: kafkasync store pause search", "An operator ran a command"}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
