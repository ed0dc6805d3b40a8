package store

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// fakeSearchEngine adds a Switch, a Mapper and a WriteCounter to a fixture.
type fakeSearchEngine struct {
	*fixture
	target.Switcher

	added   int64
	watched []string
	found   []kafkasync.Finding
}

func newFakeSearchEngine(t *testing.T, rows int) *fakeSearchEngine {
	e := &fakeSearchEngine{fixture: newFixture(t, rows)}
	e.generation.target = target.Target{Writer: e, Reader: e, Switch: e, Mapper: e}
	e.generation.store.generations[e.generation.name] = e.generation
	return e
}

var errMoved = errors.New("the alias was moved")

func (e *fakeSearchEngine) Watch(_ context.Context, generation, next string) error {
	e.watched = append(e.watched, generation, next)
	return errMoved
}

func (e *fakeSearchEngine) CountAdded(string) int64 { return e.added }

func (e *fakeSearchEngine) CheckMapping(context.Context) ([]kafkasync.Finding, error) {
	return e.found, nil
}

func TestCheckAlias_SkipsIndexThatIsStillLoading(t *testing.T) {
	e := newFakeSearchEngine(t, 0)
	answer := &record.Answer{
		InCharge: true,
		Record:   record.Record{Live: e.Record.Live, Next: &record.Generation{Name: "next"}},
	}

	if err := (&monitor{gen: e.generation}).checkAlias(t.Context(), answer, answer.Record.Next); err != nil {
		t.Errorf("got %v for an index that is not live, want no error", err)
	}

	err := (&monitor{gen: e.generation}).checkAlias(t.Context(), answer, answer.Record.Live)
	if !errors.Is(err, errMoved) || !slices.Equal(e.watched, []string{e.generation.name, "next"}) {
		t.Errorf("got %v after watching %q, want the error for the live index", err, e.watched)
	}
}

func TestCheckMapping_WarnsWhileMappingIsWrong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newFakeSearchEngine(t, 0)
		for _, found := range [][]kafkasync.Finding{{{What: "price is a long"}}, nil} {
			e.found = found
			err := e.run(t.Context(), (&monitor{gen: e.generation}).checkMappingFitsQuery)

			var r record.Report
			e.generation.store.populateStatusReport(&r)
			if err != nil || len(r.Conditions.Warnings()) != len(found) {
				t.Errorf("got the warnings %v and %v, want %v", r.Conditions.Warnings(), err, found)
			}

			wait.For(t.Context(), checkQueryInterval+time.Second)
		}
	})
}

func TestCountDocuments_SeldomSearchesIndexUntilItIsLoaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newFakeSearchEngine(t, 3)
		next := &record.Generation{Name: e.generation.name, Stage: record.Sent}
		answer := &record.Answer{InCharge: true, Processes: 1, Record: record.Record{Next: next}}

		expect := func(when string, documents int64, searches int) {
			t.Helper()
			got, err := e.generation.countDocuments(t.Context(), answer, next)
			if err != nil || got != documents || e.Counts != searches {
				t.Errorf("%s: got %d, %v and %d searches, want %d and %d", when, got, err, e.Counts, documents, searches)
			}
		}
		expect("after a restart", 3, 1)

		e.added = 2
		e.Writes = 50
		wait.For(t.Context(), recountInterval)
		expect("after repeated writes", 5, 1)

		answer.Processes = 2
		expect("beside another process", 3, 2)
		expect("soon afterwards", 3, 2)

		e.generation.isLoaded.Store(true)
		expect("before the switch", 3, 3)
	})
}

func TestDataLossCheck_RunsLessOftenWithManyIdleStores(t *testing.T) {
	for name, test := range map[string]struct {
		stores       int
		writes, want time.Duration
	}{
		"few stores":      {stores: 25},
		"many stores":     {stores: 26, want: idleCheckInterval - checkInterval},
		"a write arrives": {stores: 200, writes: 2 * time.Second, want: 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := New(Config{Siblings: make([]string, test.stores)})
				s.targetOK, s.queryErr = true, nil
				live := &record.Generation{Stage: record.Sent, Trace: &source.Trace{}, Followed: "none"}
				s.leader.answer.Store(&record.Answer{Record: record.Record{Live: live}})

				var status record.Report
				s.populateStatusReport(&status)
				s.leader.reported.Store(&status)
				if test.writes > 0 {
					time.AfterFunc(test.writes, func() {
						s.written.Add(1)
						s.leader.wakeTasks.Broadcast()
					})
				}

				watch := &monitor{gen: &generation{store: s}}
				began := time.Now()
				for _, want := range []time.Duration{0, test.want} { // the first check is never postponed
					err := watch.delayChecksWhileIdle(t.Context(), nil, nil)
					if err != nil || time.Since(began) != want {
						t.Errorf("got %v after %s, want a pause of %s", err, time.Since(began), want)
					}
				}
			})
		})
	}
}
