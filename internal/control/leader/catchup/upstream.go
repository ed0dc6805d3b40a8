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
func (w *call) awaitUpstream(ctx context.Context, m *supervisor.Pipeline) error {
	// A drift check compares the store with the tables as they are.
	if w.request.SkipPass {
		return nil
	}

	w.upstream.stores = w.findUpstream()
	w.upstream.except = nil
	if len(w.upstream.stores) == 0 {
		return nil
	}

	for _, name := range w.upstream.stores {
		other := &call{Waiter: w.Waiter, request: w.request, name: name, state: w.shared.Of(name), called: w.called}
		other.upstream.readers = append(slices.Clone(w.upstream.readers), w.name)
		w.upstream.pending = other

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
			w.upstream.except = append(w.upstream.except, "in store "+name+", whose target the query reads: "+except)
		}
	}

	w.upstream.pending = nil
	return w.runSharedPhase(ctx, &w.state.publishPhaseBegan, time.Now(), func() error { return w.awaitChangesPublished(ctx, m) })
}

// findUpstream returns the stores that this wait must wait for.
func (w *call) findUpstream() []string {
	all := w.stores.SharedRecords()
	names := w.stores.UpstreamOf(w.name, w.stores.TableWriters(all), all)
	return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(w.upstream.readers, name) })
}
