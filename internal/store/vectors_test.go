package store

import (
	"context"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// pendingVectors is a target and Embedder in which a document is pending until it is rewritten.
type pendingVectors struct {
	*fixture
	target.Embedder
	target.VectorReader
}

func (pendingVectors) Counts() record.EmbedCounts { return record.EmbedCounts{} }

func (pendingVectors) CanEmbedNow(target.Leader, []record.Embed) bool { return true }

func (p pendingVectors) EmbedAndWrite(ctx context.Context, _ target.Leader, generation string, _ []record.Embed, docs []target.Document) (map[string]error, error) {
	return p.Write(ctx, generation, docs)
}

func (p pendingVectors) ListDocsAwaitingEmbedding(_ context.Context, _ string, limit int) (ids []string, total int64, _ error) {
	for i := range len(p.Docs) {
		if p.Docs[memtest.Key(i)].VectorState == target.VectorsPending {
			ids = append(ids, memtest.Key(i))
		}
	}
	return ids[:min(len(ids), limit)], int64(len(ids)), nil
}

func TestPendingVectors_AwaitBacklogOnlyForNewVersion(t *testing.T) {
	withFixture(t, 5000, func(t *testing.T, r *fixture) {
		r.nextReport()
		for id := range r.Docs {
			r.Docs[id] = target.Document{ID: id, Version: 2, VectorState: target.VectorsPending}
		}
		waits, s, dest := 0, r.generation.store, pendingVectors{fixture: r}
		r.barrier = func() {
			if waits++; waits == 1 { // a change after the reservation
				r.Docs[memtest.Key(4999)] = target.Document{Version: 2*r.Seq + 1, VectorState: target.VectorsPending}
			}
		}
		s.cfg.Target.Reader, s.cfg.Target.Embedder, s.cfg.Definition.Embeds = dest, dest, []record.Embed{{}}
		gen := newGeneration(s, r.Record.Served, func() {})
		gen.vectors.pendingVectors.Store(5000)
		if err := gen.vectors.embedPendingDocuments(t.Context(), nil, &record.Generation{Stage: record.Sent}); err != nil || waits != 2 || r.CountDifferences() > 0 {
			t.Errorf("got %v, %d waits and %d pending documents, want all done after 2", err, waits, r.CountDifferences())
		}
	})
}
