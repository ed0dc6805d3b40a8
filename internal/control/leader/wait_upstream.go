package leader

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// upstreamWait is the part of a 'store wait' for the stores whose targets the query reads.
type upstreamWait struct {
	readers []string       // the stores that wait for this one; they end a cycle
	stores  []string       // the stores that this one waits for
	pending *catchUpWaiter // the unfinished wait, or nil
	except  []string       // see api.Result.Except
}

// awaitUpstream waits for the stores whose targets the query reads, and then until the pipeline has
// published their writes.
func (w *catchUpWaiter) awaitUpstream(ctx context.Context, m *supervisor.Pipeline) error {
	// A drift check compares the store with the tables as they are, and MySQL holds no targets.
	if w.request.SkipPass || m.Slotless {
		return nil
	}
	w.upstream.stores, w.upstream.except = w.findUpstream(), nil
	if len(w.upstream.stores) == 0 {
		return nil
	}
	for _, name := range w.upstream.stores {
		h, _ := w.storeStateAndLiveReports(name, nil)
		other := &catchUpWaiter{Leader: w.Leader, request: w.request, name: name, state: &h.waits, called: w.called}
		other.upstream.readers, w.upstream.pending = append(slices.Clone(w.upstream.readers), w.name), other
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

// findUpstream returns the stores in use whose targets the query reads. It compares table names and
// not URLs, because a store may reach the captured database through a pooler.
func (w *catchUpWaiter) findUpstream() (names []string) {
	all := w.records.Stores()
	own, _ := decodeStoreRaftState(all[w.name]) // pollUntil reports a corrupt record
	for _, name := range slices.Sorted(maps.Keys(all)) {
		known, _ := decodeStoreRaftState(all[name])
		gen := known.NewestGeneration()
		if gen == nil || own.Served == nil || name == w.name || slices.Contains(w.upstream.readers, name) {
			continue
		}
		// A store that also reads a table of that name copies the table to another database.
		table, ok := targetTable(gen)
		if !ok || !readsTarget(own.Served, table, gen.Definition.Embeds) || gen.Definition.Pipeline == own.Served.Definition.Pipeline && readsTable(gen, table) {
			continue
		}
		if _, live := w.storeStateAndLiveReports(name, nil); len(live) > 0 || w.inConfig(name) {
			names = append(names, name)
		}
	}
	return names
}

// readsTarget reports whether a generation reads a target table, or one of its chunk tables.
func readsTarget(gen *record.Generation, table string, embeds []record.Embed) bool {
	schema, name, _ := source.ParseName(table)
	return readsTable(gen, table) || slices.ContainsFunc(embeds, func(e record.Embed) bool {
		return e.Chunk.Size > 0 && readsTable(gen, source.FullName(schema, name+"_"+e.To))
	})
}

func readsTable(gen *record.Generation, table string) bool {
	return gen.Definition.Table == table ||
		gen.Trace != nil && slices.ContainsFunc(gen.Trace.Tables, func(d source.Dependency) bool { return d.Table == table })
}
