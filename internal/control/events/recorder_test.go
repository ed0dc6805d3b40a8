package events_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/events"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/raftstate"
)

// fixture is the Raft state and the status that the recorder of node a sees.
type fixture struct {
	*events.Recorder

	t *testing.T

	mu     sync.Mutex
	state  raftstate.Status
	status api.Status
	stored string
	writes int
	// saveErr is the error of a write. The write takes effect anyway if storesOnError is set.
	saveErr       error
	storesOnError bool
}

// fakeRaft is the events.Raft of a fixture.
type fakeRaft struct{ w *fixture }

func (r fakeRaft) Status() raftstate.Status {
	r.w.mu.Lock()
	defer r.w.mu.Unlock()
	return r.w.state
}

func (r fakeRaft) Events() string {
	r.w.mu.Lock()
	defer r.w.mu.Unlock()
	return r.w.stored
}

func (r fakeRaft) SaveEvents(_ context.Context, encoded string) error {
	r.w.mu.Lock()
	defer r.w.mu.Unlock()

	r.w.writes++
	if r.w.saveErr == nil || r.w.storesOnError {
		r.w.stored = encoded
	}
	return r.w.saveErr
}

func (fakeRaft) ConfirmLeadership(context.Context) error { return nil }

func (fakeRaft) AskLeader(context.Context, []byte) ([]byte, error) {
	return nil, raftstate.ErrNoResponse
}

func (fakeRaft) AskNode(context.Context, string, []byte) ([]byte, error) {
	return nil, raftstate.ErrNoResponse
}

func simulate(t *testing.T, scenario func(w *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &fixture{t: t, state: raftstate.Status{ID: "a", Leader: "a", Term: 1}}
		status := func(context.Context) (api.Status, error) { return w.currentStatus(), nil }
		w.Recorder = events.New(fakeRaft{w}, status, slog.New(slog.DiscardHandler))

		go w.Run(t.Context())
		w.advance(time.Minute)
		scenario(w)
	})
}

func (f *fixture) advance(d time.Duration) {
	wait.For(f.t.Context(), d)
	synctest.Wait()
}

func (f *fixture) edit(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *fixture) currentStatus() (status api.Status) {
	f.edit(func() {
		status = f.status
		status = *diagnosistest.Status(status)
		for i := range status.Stores {
			status.Stores[i].Conditions = slices.Clone(status.Stores[i].Conditions)
		}
		status.Cluster.Leader = f.state.Leader
	})

	f.AddProblems(&status)
	return status
}

// failStores gives the named stores an error, and removes the other stores.
func (f *fixture) failStores(err error, names ...string) {
	var stores []api.Store
	for _, name := range names {
		s := api.Store{Name: name}
		s.SetConditions(condition.Of("", err))
		stores = append(stores, s)
	}
	f.edit(func() { f.status.Stores = stores })
}

// setStore replaces the stores with one.
func (f *fixture) setStore(s api.Store, conditions ...condition.Condition) {
	s.SetConditions(append(condition.Set{}, conditions...))
	f.edit(func() { f.status.Stores = []api.Store{s} })
}

func (f *fixture) countWrites() (n int) {
	f.edit(func() { n = f.writes })
	return n
}

func (f *fixture) eventsOfKind(kind api.EventKind) []api.Event {
	return slices.DeleteFunc(f.Events(), func(e api.Event) bool { return e.Kind != kind })
}

func (f *fixture) expectEvents(kind api.EventKind, want ...string) {
	f.t.Helper()

	var got []string
	for _, e := range f.eventsOfKind(kind) {
		got = append(got, e.Text)
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("got the %s events %q, want %q", kind, got, want)
	}
}

func targetDown() error { return &kafkasync.Fault{What: "the target is down", Fix: "start it"} }

func TestRecorder_WritesNothingWhileOnlyNumbersChange(t *testing.T) {
	simulate(t, func(w *fixture) {
		began := time.Now()
		before := w.countWrites()

		for i := range 100 {
			warning := kafkasync.Fault{What: fmt.Sprintf("the replica is %.1f min behind", float64(i)/3)}
			w.edit(func() {
				w.status.Stores = []api.Store{{
					Name: "search", StaleSeconds: float64(90 + 100*i), StaleBoundSeconds: 60,
					Warnings: []kafkasync.Fault{warning},
				}}
			})
			w.advance(10 * time.Second)
		}

		problems := w.currentStatus().Problems
		if len(problems) != 2 || problems[0].Since.Sub(began) > 10*time.Second ||
			!problems[1].Since.Equal(problems[0].Since) {
			t.Errorf("got %+v, want two problems since %s", problems, began)
		}
		if got := w.countWrites() - before; got != 1 {
			t.Errorf("got %d writes, want 1", got)
		}
	})
}

func TestRecorder_TakesFlappingProblemForOne(t *testing.T) {
	simulate(t, func(w *fixture) {
		before := w.countWrites()

		for range 50 {
			w.failStores(targetDown(), "search")
			w.currentStatus()
			w.advance(7 * time.Second)
			w.failStores(nil)
			w.advance(18 * time.Second)
		}
		ended := time.Now().Add(-18 * time.Second)
		w.advance(time.Minute)

		w.expectEvents(api.EventProblem, "Store search is waiting: the target is down")
		w.expectEvents(api.EventResolved, "Resolved: Store search is waiting: the target is down")
		if got := w.eventsOfKind(api.EventResolved)[0].Time; got.Before(ended) || got.Sub(ended) > 10*time.Second {
			t.Errorf("got the end at %s, want %s", got, ended)
		}
		if got := w.countWrites() - before; got > 2*50+1 {
			t.Errorf("got %d writes, want at most one for each time that the problem came or went", got)
		}
	})
}

func TestRecorder_KeepsRareEventsAmongFrequentOnes(t *testing.T) {
	simulate(t, func(w *fixture) {
		w.RecordCommand(api.Pause{Pipeline: "shop"}, api.Result{}, time.Now())
		w.failStores(targetDown(), "rare")
		w.advance(time.Minute)

		for round := range 8 { // 480 events with a source each
			for i := range 60 {
				w.Record(api.Event{Kind: api.EventBackfill, Text: fmt.Sprint("Backfill ", round, "/", i)})
			}
			w.advance(time.Minute)
		}
		for range 30 {
			w.failStores(targetDown(), "flapping")
			w.advance(time.Minute)
			w.failStores(nil)
			w.advance(time.Minute)
		}

		flaps := slices.DeleteFunc(w.Events(), func(e api.Event) bool { return e.Store != "flapping" })
		if got := len(w.Events()); got != 500 || len(flaps) != 20 {
			t.Errorf("got %d events and %d of the flapping problem, want 500 and 20", got, len(flaps))
		}
		if got := w.eventsOfKind(api.EventProblem)[0]; got.Store != "rare" {
			t.Errorf("got %+v as the first problem, want that of the store rare", got)
		}
		w.expectEvents(api.EventCommand, "An operator ran: kafkasync pipeline pause shop")
		w.expectEvents(api.EventLeader, "Node a became the leader")
	})
}

func TestRecorder_SaysOneThingOnceForAllStores(t *testing.T) {
	simulate(t, func(w *fixture) {
		w.failStores(targetDown(), "a", "b")
		w.advance(10 * time.Second)
		w.failStores(targetDown(), "a", "b", "c")
		w.advance(10 * time.Second)

		if got := w.currentStatus().Problems; len(got) != 3 || !got[2].Since.After(got[0].Since) {
			t.Errorf("got %+v, want a problem for each store, with its own start", got)
		}

		w.failStores(nil)
		w.advance(time.Minute)
		w.expectEvents(api.EventProblem, "Store a is waiting: the target is down (likewise b and c)")
		w.expectEvents(api.EventResolved, "Resolved: Store a is waiting: the target is down (likewise b and c)")
	})
}

func TestRecorder_KeepsEventsOfOneStoreInOrder(t *testing.T) {
	simulate(t, func(w *fixture) {
		for _, load := range []*api.StoreLoadProgress{{}, nil} {
			w.edit(func() {
				w.status.Stores = []api.Store{{Name: "a", Generation: "1"}, {Name: "b", Generation: "1", Loading: load}}
			})
			w.advance(10 * time.Second)
		}

		w.expectEvents(api.EventLoad, "Store a is fully loaded",
			"Store b began its initial load", "Store b is fully loaded")
	})
}

func TestRecorder_KeepsLagOpenWhileOutageHidesIt(t *testing.T) {
	simulate(t, func(w *fixture) {
		w.edit(func() { w.status.Stores = []api.Store{{Name: "search", StaleSeconds: 90, StaleBoundSeconds: 60}} })
		w.advance(time.Minute)
		w.failStores(targetDown(), "search")
		w.advance(10 * time.Minute)
		w.expectEvents(api.EventResolved)

		w.failStores(nil)
		w.advance(time.Minute)
		if got := w.eventsOfKind(api.EventResolved); len(got) != 2 {
			t.Errorf("got %+v, want the ends of the lag and the outage", got)
		}
	})
}

func TestRecorder_RedatesOutageAfterPause(t *testing.T) {
	simulate(t, func(w *fixture) {
		paused := api.Store{
			Name: "search", PausedSince: new(time.Now()), LastError: api.LastError{Error: "it is paused"},
		}
		w.edit(func() { w.status.Stores = []api.Store{paused} })
		w.advance(time.Hour)

		w.failStores(targetDown(), "search")
		if got := w.currentStatus().Problems; len(got) != 1 || !got[0].Since.Equal(time.Now()) {
			t.Errorf("got %+v, want a problem since %s", got, time.Now())
		}
	})
}

func TestRecorder_StoresEachEventOnceAfterFailedWrites(t *testing.T) {
	for _, storesOnError := range []bool{false, true} {
		simulate(t, func(w *fixture) {
			w.edit(func() { w.saveErr, w.storesOnError = raftstate.ErrLeadershipLost, storesOnError })
			w.RecordCommand(api.Acknowledge{}, api.Result{}, time.Now())
			w.failStores(targetDown(), "search")
			w.advance(time.Minute)

			w.edit(func() { w.saveErr = nil })
			w.advance(time.Minute)

			w.Recorder = events.New(fakeRaft{w}, nil, nil) // knows only what is stored
			w.expectEvents(api.EventCommand, "An operator ran: kafkasync acknowledge")
			w.expectEvents(api.EventProblem, "Store search is waiting: the target is down")
		})
	}
}

func TestRecorder_HoldsEventsWhileLeaderIsUnreachable(t *testing.T) {
	simulate(t, func(w *fixture) {
		w.edit(func() { w.state.Leader, w.state.Term = "b", 2 })
		w.RecordReload(true, "")
		w.advance(time.Hour)

		w.edit(func() { w.state.Leader, w.state.Term = "a", 3 })
		w.advance(time.Minute)

		stored := events.New(fakeRaft{w}, nil, nil).Events()
		if !slices.ContainsFunc(stored, func(e api.Event) bool {
			return e.Kind == api.EventReload && time.Since(e.Time) > time.Hour
		}) {
			t.Errorf("got %+v, want the reload of an hour ago", stored)
		}
	})
}

func TestRecorder_ReplacesUnreadableJournal(t *testing.T) {
	simulate(t, func(w *fixture) {
		w.edit(func() { w.stored = "not a journal" })
		w.advance(time.Minute)

		w.expectEvents(api.EventLeader, "Node a became the leader")
	})
}

func TestRecorder_StoresNoCredentials(t *testing.T) {
	const what = "cannot reach https://admin:s3cret@search/bulk?api_key=s3cret at all: redis://:s3@s3cret@cache is down"

	simulate(t, func(w *fixture) {
		w.failStores(&kafkasync.Fault{What: what, Fix: "start it"}, "search")
		w.RecordReload(false, "postgres://cdc:s3cret@db/shop is wrong")
		w.advance(time.Minute)

		text, err := json.Marshal(w.Events())
		if err != nil || strings.Contains(string(text), "s3cret") ||
			!strings.Contains(string(text), "https://search/bulk") {
			t.Errorf("got %s and %v, want the URLs without credentials", text, err)
		}
	})
}
