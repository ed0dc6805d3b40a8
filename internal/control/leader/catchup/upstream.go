package catchup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/supervisor"
)

// upstreamWait is the part of a 'store wait' for the stores whose targets the query reads.
type upstreamWait struct {
	readers []string // the stores that wait for this one; they end a cycle
	stores  []string // the stores that this one waits for
	pending *call    // the unfinished wait, or nil
	except  []string // see api.Result.Except
}

// awaitUpstream waits for the stores whose targets the query reads, and then until the pipeline has
// published their writes.
func (cl *call) awaitUpstream(ctx context.Context, m *supervisor.Pipeline) error {
	// A drift check compares the store with the tables as they are.
	if cl.request.SkipPass {
		return nil
	}

	cl.upstream.stores = cl.findUpstream()
	cl.upstream.except = nil
	if len(cl.upstream.stores) == 0 {
		return nil
	}

	for _, name := range cl.upstream.stores {
		other := &call{Waiter: cl.Waiter, request: cl.request, name: name, state: cl.shared.Of(name), called: cl.called}
		other.upstream.readers = append(slices.Clone(cl.upstream.readers), cl.name)
		cl.upstream.pending = other

		err := errGenerationReplaced
		for errors.Is(err, errGenerationReplaced) {
			err = other.run(ctx)
		}
		if err != nil {
			return err
		}

		result, err := other.result()
		if err != nil {
			return err
		}
		for _, except := range result.Except {
			cl.upstream.except = append(cl.upstream.except, "in store "+name+", whose target the query reads: "+except)
		}
	}

	cl.upstream.pending = nil
	return cl.runSharedPhase(ctx, &cl.state.publishPhaseBegan, time.Now(), func() error { return cl.awaitChangesPublished(ctx, m) })
}

// findUpstream returns the stores that this wait must wait for.
func (cl *call) findUpstream() []string {
	all := cl.stores.SharedRecords()
	names := cl.stores.UpstreamOf(cl.name, cl.stores.TableWriters(all), all)
	return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(cl.upstream.readers, name) })
}
