package node

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

func TestTheStatusSaysWhereTheChangesOfEachTableGo(t *testing.T) {
	f := newFleet(map[string][]string{"a": {"public.products", "public.categories"}})
	f.covered["shop"] = []string{"public.products", "public.categories"}
	router, err := route.New("shop", []route.Rule{
		{Match: "public.categories", Unpublished: true, Touches: []route.Touch{{Table: "public.products", Where: "category_id = $id"}}},
		{Match: "public.*", Topic: "goods"},
	}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}
	f.nodes["a"].pipelines[0].router = router
	got := f.nodes["a"].report.Status(t.Context()).Pipelines[0]
	if !maps.Equal(got.Topics, map[string]string{"public.products": "goods"}) ||
		!maps.EqualFunc(got.TouchesOnly, map[string][]string{"public.categories": {"public.products"}}, slices.Equal) {
		t.Errorf("got the topics %v and the touches %v, want products published to goods, and touched by categories", got.Topics, got.TouchesOnly)
	}
}

func TestNoConsumersAndNoAnswerOfKafkaAreToldApart(t *testing.T) {
	r := newFleet(map[string][]string{"a": {"t"}}).nodes["a"].report
	r.consumers.topics = func() map[string]bool { return map[string]bool{"t": true} }
	for _, away := range []error{nil, errors.New("Kafka is away")} {
		r.consumers.ask = func(context.Context, map[string]bool) ([]kafka.Group, error) { return nil, away }
		if err := r.consumers.look(t.Context()); !errors.Is(err, away) {
			t.Fatalf("got %v, want %v", err, away)
		}
		if got := r.Status(t.Context()).ConsumersKnown; got != (away == nil) {
			t.Errorf("after the error %v: got consumers_known %t", away, got)
		}
	}
}
