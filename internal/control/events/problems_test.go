package events_test

import (
	"compress/gzip"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

const secret = "ann@example"

// storedJSON returns the journal in Raft.
func (f *fixture) storedJSON() string {
	f.t.Helper()

	zip, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(fakeRaft{f}.Events())))
	if err != nil {
		f.t.Fatal(err)
	}
	text, err := io.ReadAll(zip)
	if err != nil {
		f.t.Fatal(err)
	}
	return string(text)
}

func TestRecorder_StoresNoRowData(t *testing.T) {
	servers := errors.New("Duplicate entry 'o'" + secret + "' for an index")

	for _, err := range []error{
		servers,
		fmt.Errorf("writing to the target: %w", servers),
		&kafkasync.Fault{What: "the query fails", Err: servers, Fix: "correct the query"},
		&condition.DocumentError{ID: secret, Err: io.EOF},
	} {
		simulate(t, func(w *fixture) {
			w.failStores(err, "search")
			w.edit(func() {
				w.status.Pipelines = []api.Pipeline{{
					Name: "shop", State: "waiting", LastError: api.LastErrorOf(servers),
				}}
			})
			w.RecordCommand(api.ExplainDocument{Store: "search", ID: secret, Repair: true}, api.Result{}, time.Now())
			w.RecordCommand(api.StartBackfill{
				Pipeline: "shop", Table: "public.users", Where: "email = " + secret, IDs: []string{secret},
			}, api.Result{}, time.Now())
			w.advance(time.Minute)

			if got := len(w.eventsOfKind(api.EventProblem)) + len(w.eventsOfKind(api.EventCommand)); got < 4 {
				t.Errorf("%v: got %+v, want the problems and the commands", err, w.Events())
			}
			if got := fmt.Sprint(w.storedJSON(), w.currentStatus().Problems); strings.Contains(got, secret) {
				t.Errorf("%v: got %s, want no row data", err, got)
			}
		})
	}
}

func TestRecorder_KeepsFirstTenantOpenWhenSecondFails(t *testing.T) {
	failing := func(tenants ...string) condition.Condition {
		text := condition.Text{What: "the query fails for " + human.DescribeTenants(tenants)}
		return condition.Condition{
			Kind: condition.FailingTenants, Effect: condition.Stale, Tenants: tenants, Text: text,
		}
	}

	simulate(t, func(w *fixture) {
		w.setStore(api.Store{Name: "search"}, failing("t2"))
		w.advance(time.Minute)
		began := w.currentStatus().Problems[0].Since

		w.setStore(api.Store{Name: "search"}, failing("t1", "t2"))
		w.advance(time.Hour)

		w.expectEvents(api.EventResolved)
		if got := w.currentStatus().Problems; len(got) != 1 || !got[0].Since.Equal(began) {
			t.Errorf("got %+v, want one problem since %s", got, began)
		}
	})
}

func TestRecorder_ResolvesEachConditionByItself(t *testing.T) {
	held := condition.Condition{
		Kind: condition.HeldQuery, Effect: condition.NeedsApproval, Text: condition.Text{What: "the query is held"},
	}

	simulate(t, func(w *fixture) {
		w.setStore(api.Store{Name: "search"}, append(condition.Of("", targetDown()), held)...)
		w.advance(time.Minute)
		w.setStore(api.Store{Name: "search"}, held)
		w.advance(time.Minute)

		w.expectEvents(api.EventProblem, "Store search is waiting: the target is down",
			"Store search is waiting: the query is held")
		w.expectEvents(api.EventResolved, "Resolved: Store search is waiting: the target is down")
	})
}

func TestRecorder_RecordsDamageThatNoStatusHasShown(t *testing.T) {
	const damaged = "Store search is damaged: documents are missing from its target"

	simulate(t, func(w *fixture) {
		for range 2 {
			w.setStore(api.Store{Name: "search", DamagedAt: time.Now().Add(-3 * time.Second)})
			w.advance(time.Hour)
		}
		w.edit(func() { w.state.Term++ })
		w.advance(time.Hour)

		w.expectEvents(api.EventProblem, damaged, damaged)
		w.expectEvents(api.EventResolved, "Resolved: "+damaged, "Resolved: "+damaged)
	})
}

func TestRecorder_KeepsOrderWithinOneSecond(t *testing.T) {
	simulate(t, func(w *fixture) {
		before := len(w.Events())
		next := func() time.Time {
			w.advance(10 * time.Millisecond)
			return time.Now()
		}

		// The recorder learns of all three at once, and of the first command last.
		w.RecordReload(true, "")
		rebuilt, began := next(), next()
		w.setStore(api.Store{
			Name: "search", Generation: "1",
			Loading: &api.StoreLoadProgress{Why: "an operator asked", Since: began},
		})
		w.RecordCommand(api.ManageStore{Store: "search", Do: "pause"}, api.Result{}, next())
		w.RecordCommand(api.ManageStore{Store: "search", Do: "rebuild"}, api.Result{}, rebuilt)
		w.advance(time.Minute)

		var got []string
		for _, e := range w.Events()[before+1:] {
			got = append(got, e.Text)
		}
		want := []string{
			"An operator ran: kafkasync store rebuild search",
			"Store search began a reindex, because an operator asked",
			"An operator ran: kafkasync store pause search",
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestRecorder_DatesTimeoutFromItsRequest(t *testing.T) {
	simulate(t, func(w *fixture) {
		timeoutOf := func(sent time.Time) error {
			return &kafkasync.Fault{
				What: "the target does not respond", Fix: "start it",
				Err: &condition.TimeoutError{Since: sent, Err: context.DeadlineExceeded},
			}
		}

		began := time.Now()
		for range 3 {
			sent := time.Now()
			w.advance(55 * time.Second)
			w.failStores(timeoutOf(sent), "search")
		}

		status, all := w.currentStatus(), w.eventsOfKind(api.EventProblem)
		if len(all) != 1 || !all[0].Time.Equal(began) {
			t.Errorf("got %+v, want one problem at %v", all, began)
		}
		if since := status.Stores[0].Conditions[0].Since; !since.Equal(began) || !status.Problems[0].Since.Equal(began) {
			t.Errorf("got %v and %+v, want both since %v", since, status.Problems, began)
		}
	})
}

func TestRecorder_StoresNoKeyOfStalledMessage(t *testing.T) {
	simulate(t, func(w *fixture) {
		stalled := &api.StalledMessage{Topic: "users", Failing: true, Table: "public.users", Key: secret}
		w.edit(func() {
			w.status.Consumers = []api.Consumer{{Group: "mailer", Running: true, Lag: 1, IdleSeconds: 600, Stalled: stalled}}
		})
		w.advance(time.Minute)

		w.expectEvents(api.EventProblem, "Consumer mailer is blocked by the message at offset 0 of partition 0 of topic users")
		if got := w.storedJSON(); strings.Contains(got, secret) {
			t.Errorf("got %s, want no row data", got)
		}
	})
}

func TestRecorder_KeepsHeadlineForVisitors(t *testing.T) {
	simulate(t, func(w *fixture) {
		w.failStores(&kafkasync.Fault{Kind: faultkind.KafkaUnreachable, What: "Kafka at k:9092 is away", Fix: "start it"}, "search")
		w.advance(time.Minute)
		w.setStore(api.Store{Name: "search"})
		w.advance(time.Minute)

		const want = " is waiting: Kafka is unreachable"
		got := slices.Concat(w.eventsOfKind(api.EventProblem), w.eventsOfKind(api.EventResolved))
		if len(got) != 2 || got[0].ForVisitors != want || got[1].ForVisitors != want {
			t.Errorf("got %+v, want the start and the end of %q", got, want)
		}
	})
}
