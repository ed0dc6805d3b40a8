package health_test

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/source/faults"
)

func TestVerdict_HangingDatabaseHasOneHeadline(t *testing.T) {
	const want = "Pipeline shop is waiting: the database server does not respond"
	hangs := api.LastErrorOf(faults.NoResponseFault(kafkasync.Wait, "source.postgres.url", nil))

	for _, state := range []string{"waiting", "starting"} {
		s := diagnosistest.Status(api.Status{
			Pipelines: []api.Pipeline{{Name: "shop", State: state, LastError: hangs}},
			Stores:    []api.Store{{Name: "search", Pipeline: "shop"}},
		})

		if got := health.Evaluate(s, time.Now()); got.Text != want || len(got.Problems) != 1 {
			t.Errorf("%s: got %+v, want only %q", state, got, want)
		}
		if got := s.Stores[0].Conditions[0].What; got != "pipeline shop is waiting, so no changes reach the store" {
			t.Errorf("%s: got %q for the store, want a pipeline that is waiting", state, got)
		}
	}
}

func TestVerdict_GivesBothLagsOfStoppedConsumer(t *testing.T) {
	for want, lag := range map[string]*float64{
		"2,992 messages behind":           nil,
		"4.8 min behind (2,992 messages)": new(288.0),
		"2,992 messages behind (only delay messages, or rebuilds of other consumers)": new(0.0),
	} {
		stopped := api.Consumer{Group: "indexer", Lag: 2992, LagSeconds: lag, IdleSeconds: 288, IdleSince: time.Unix(1, 0)}
		got := health.Evaluate(diagnosistest.Status(api.Status{Consumers: []api.Consumer{stopped}}), time.Now())

		if got.Text != "Consumer indexer is not running, and is "+want || !got.Problems[0].Since.Equal(stopped.IdleSince) {
			t.Errorf("got %+v, want it %s, since it stopped", got, want)
		}
	}
}
