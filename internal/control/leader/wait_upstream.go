package leader

import (
	"context"
	"errors"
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
	// A drift check compares the store with the tables as they are.
	if w.request.SkipPass {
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

// findUpstream returns the stores that this wait must wait for.
func (w *catchUpWaiter) findUpstream() []string {
	all := w.decoded.decodeAll(w.records.Stores())
	names := w.upstreamOf(w.name, w.tableWriters(all), all)
	return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(w.upstream.readers, name) })
}

// tableWriters returns the sorted names of the stores in use whose targets are tables.
func (s *Leader) tableWriters(all map[string]*record.Record) (names []string) {
	for name, known := range all {
		gen := known.NewestGeneration()
		if gen == nil {
			continue
		}
		if _, ok := targetTable(gen); !ok {
			continue
		}
		if _, live := s.storeStateAndLiveReports(name, nil); len(live) > 0 || s.inConfig(name) {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return names
}

// upstreamOf returns the writers whose targets a store's query reads. It compares table names and
// not URLs, because a store may reach the captured database through a pooler.
func (s *Leader) upstreamOf(reader string, writers []string, all map[string]*record.Record) (names []string) {
	if all[reader] == nil || all[reader].Served == nil {
		return nil
	}

	own := all[reader].Served
	if m := s.pipelines.Find(own.Definition.Pipeline); m != nil && m.Slotless { // MySQL holds no targets
		return nil
	}

	for _, name := range writers {
		gen := all[name].NewestGeneration()
		table, _ := targetTable(gen)

		// A store that also reads a table of that name copies the table to another database.
		copies := gen.Definition.Pipeline == own.Definition.Pipeline && readsTable(gen, table)
		if name != reader && !copies && readsTarget(own, table, gen.Definition.Embeds) {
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
