package pipeline_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// storesWithoutJoin has two stores that read only their own table. One has begun to load.
type storesWithoutJoin struct {
	dependency.Records
	dependency.DeferredStorage

	reconciled []string
}

func (*storesWithoutJoin) Changed() <-chan struct{} { return nil }
func (*storesWithoutJoin) DeferredRows() string     { return "" }

func (*storesWithoutJoin) Generations() []dependency.Generation {
	trace := &source.Trace{Key: []string{"id"}, Tables: []source.Dependency{{Table: sourcetest.Items}}}
	return []dependency.Generation{
		{Store: "loaded", Group: "a", Table: sourcetest.Items, Trace: trace, Started: true},
		{Store: "new", Group: "b", Table: sourcetest.Items, Trace: trace},
	}
}

func (s *storesWithoutJoin) RequestPass(
	_ context.Context, gen *dependency.Generation, _ string, _ source.PassCause, _ source.Commit, _ source.TenantScope,
) error {
	s.reconciled = append(s.reconciled, gen.Store)
	return nil
}

// promotedSource is a server that has taken over from another. It ends the run once it has told
// the pipeline so.
type promotedSource struct{ source.Source }

func (promotedSource) Open(
	ctx context.Context, from source.Position, state source.PipelineState,
) (source.Stream, error) {
	if err := state.SaveCapturedTables(ctx, []source.Coverage{{Table: sourcetest.Items}}, nil); err != nil {
		return nil, err
	}

	verdict := source.Verdict{Continuity: source.Continuous, Moved: true}
	if err := verdict.Apply(ctx, state, nil, from); err != nil {
		return nil, err
	}

	return nil, errDone
}

// A store loads rows from the primary, so it may hold values of commits that the failover has lost.
func TestFailover_ReconcilesStoreWithoutJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rules, err := route.New("shop", []route.Rule{{Match: sourcetest.Items}}, route.Encoding{})
		if err != nil {
			t.Fatal(err)
		}

		stores := &storesWithoutJoin{}
		tracker := dependency.New(dependency.Config{
			Router: rules, Records: stores, Deferred: stores, Logger: discardLogger(),
		})
		p, err := pipeline.New(pipeline.Config{
			Name: "shop", Source: promotedSource{sourcetest.NewMemory(1, nil)}, Dependents: tracker,
			OpenSink: sinkFunc(accept).open, Router: router{}, Carried: carried, Logger: discardLogger(),
		})
		if err != nil {
			t.Fatal(err)
		}

		if err := p.Run(t.Context(), newFakeCluster(noCrash).grant()); !errors.Is(err, errDone) {
			t.Fatalf("got the error %v, want %v", err, errDone)
		}

		if want := []string{"loaded"}; !slices.Equal(stores.reconciled, want) {
			t.Errorf("got reconciliations of the stores %q, want %q", stores.reconciled, want)
		}
	})
}
