package status

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/delays"
	"github.com/kafkasync/kafkasync/internal/control/raftstore"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
)

func TestStatus_ListsDestinationOfEachTable(t *testing.T) {
	r, _ := newLeader("public.products", "public.categories")
	router, err := route.New("shop", []route.Rule{
		{
			Match:       "public.categories",
			Unpublished: true,
			Touches:     []route.TouchRule{{Table: "public.products", Where: "category_id = $id"}},
		},
		{Match: "public.*", Topic: "goods"},
	}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}
	r.Pipelines[0].Router = router

	got := r.Status(t.Context()).Pipelines[0]
	if !maps.Equal(got.Topics, map[string]string{"public.products": "goods"}) ||
		!maps.EqualFunc(got.TouchesOnly, map[string][]string{"public.categories": {"public.products"}}, slices.Equal) {
		t.Errorf("got the topics %v and the touches %v, want products published to goods, and touched by categories",
			got.Topics, got.TouchesOnly)
	}
}

func TestStatus_ReportsTopicThatMixesPipelines(t *testing.T) {
	for _, tt := range []struct{ shared, embedded, want bool }{{want: true}, {shared: true}, {embedded: true}} {
		r, _ := newLeader("public.products")
		r.Embedded = tt.embedded
		r.Pipelines = append(r.Pipelines, r.Pipelines[0])
		r.Pipelines[1].Name = "outlet"
		r.Pipelines[1].Status = pipeline.NewStatus("outlet")
		for i := range r.Pipelines {
			router, err := route.New(r.Pipelines[i].Name,
				[]route.Rule{{Match: "public.products", Topic: "goods", Shared: tt.shared}}, route.Encoding{})
			if err != nil {
				t.Fatal(err)
			}
			r.Pipelines[i].Router = router
		}

		problems := health.Evaluate(new(r.Status(t.Context())), time.Now()).Problems
		got := slices.ContainsFunc(problems, func(p health.Problem) bool {
			return strings.HasSuffix(p.What, "pipelines shop and outlet share 1 topic: goods")
		})
		if got != tt.want {
			t.Errorf("%+v: got the problems %+v, want the shared topic among them: %t", tt, problems, tt.want)
		}
	}
}

func TestStatus_SaysWhetherConsumerListIsKnown(t *testing.T) {
	r, _ := newLeader("t")
	r.consumers.topics = func() map[string]bool { return map[string]bool{"t": true} }
	for _, away := range []error{nil, errors.New("Kafka is away")} {
		r.consumers.ask = func(context.Context, kafka.GroupQuery) (kafka.GroupListing, error) {
			return kafka.GroupListing{}, away
		}
		if err := r.consumers.pollOnce(t.Context()); !errors.Is(err, away) {
			t.Fatalf("got %v, want %v", err, away)
		}
		if got := r.Status(t.Context()).ConsumersKnown; got != (away == nil) {
			t.Errorf("after the error %v: got consumers_known %t, want %t", away, got, away == nil)
		}
	}
}

// singleNode is a cluster of one node, whose pipeline shop covers some tables. It has no stores and
// no delays.
type singleNode struct {
	cluster.Peers
	source.Server

	covered []string
	shadows []string
	log     bytes.Buffer
}

func (*singleNode) ConfirmLeadership(context.Context) error { return nil }

func (n *singleNode) Status() raftstate.Status {
	shop := raftstate.Pipeline{Name: "shop"}
	for _, table := range n.shadows {
		shop.Settled = append(shop.Settled, source.Coverage{Table: table}.WithTableDropped(time.Now(), "1").WithDropState(source.DropShadow))
	}
	for _, table := range n.covered {
		shop.Covered = append(shop.Covered, source.Coverage{Table: table})
	}
	return raftstate.Status{ID: "a", Leader: "a", Role: "leader", Pipelines: []raftstate.Pipeline{shop}}
}

func (*singleNode) CaptureProblems() map[string]error { return nil }
func (*singleNode) AddStoresToStatus(*api.Status)     {}

func newLeader(covered ...string) (*Collector, *singleNode) {
	a := &singleNode{covered: covered}
	shop := supervisor.Pipeline{
		Name: "shop", Status: pipeline.NewStatus("shop"), Source: a,
		Router: &route.Router{}, Backfills: &raftstore.Repository{},
		Unmentioned: func([]string) []string { return nil },
	}
	return New(Config{
		Peers: a, Pipelines: supervisor.Pipelines{shop}, Stores: a,
		Delays: &delays.Runner{}, Logger: slog.New(slog.NewTextHandler(&a.log, nil)),
	}), a
}

func lastError(what, risk, fix string) api.LastError {
	return api.LastErrorOf(&kafkasync.Fault{What: what, Risk: risk, Fix: fix})
}

func (*singleNode) ChartSamples(time.Time) map[string]pipeline.MetricsSample { return nil }
