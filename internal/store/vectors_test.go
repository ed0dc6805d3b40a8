package store

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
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

func (p pendingVectors) EmbedAndWrite(
	ctx context.Context, _ target.Leader, generation string, _ []record.Embed, docs []target.Document,
) (map[string]error, error) {
	return p.Write(ctx, generation, docs)
}

func (p pendingVectors) ListDocsAwaitingEmbedding(
	_ context.Context, _ string, limit int,
) (ids []string, total int64, _ error) {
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

		waits := 0
		s := r.generation.store
		dest := pendingVectors{fixture: r}
		r.barrier = func() {
			waits++
			if waits == 1 { // a change after the reservation
				r.Docs[memtest.Key(4999)] = target.Document{Version: 2*r.Seq + 1, VectorState: target.VectorsPending}
			}
		}

		s.cfg.Target.Reader = dest
		s.cfg.Target.Embedder = dest
		s.cfg.Definition.Embeds = []record.Embed{{}}
		gen := newGeneration(s, r.Record.Live, func() {})
		gen.vectors.pendingVectors.Store(5000)

		err := gen.vectors.embedPendingDocuments(t.Context(), nil, &record.Generation{Stage: record.Sent})
		if err != nil || waits != 2 || r.CountDifferences() > 0 {
			t.Errorf("got %v, %d waits and %d pending documents, want all done after 2",
				err, waits, r.CountDifferences())
		}
	})
}

// pendingIDs is a target that always lists its pending documents in the same order.
type pendingIDs struct {
	pendingVectors

	ids []string
}

func (p pendingIDs) ListDocsAwaitingEmbedding(_ context.Context, _ string, limit int) ([]string, int64, error) {
	return slices.Clone(p.ids[:min(len(p.ids), limit)]), int64(len(p.ids)), nil
}

func TestPendingVectors_OfFailingTenantHoldUpNoOthers(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, r *fixture) {
		r.Record.Live.Tenants.Failing = []string{"a"}
		r.nextReport()

		dest := &pendingIDs{pendingVectors: pendingVectors{fixture: r}}
		for i := range 2000 {
			dest.ids = append(dest.ids, fmt.Sprintf(`["a",%d]`, i))
		}
		dest.ids = append(dest.ids, `["b",1]`)

		s := r.generation.store
		s.cfg.Target.Reader = dest
		s.cfg.Target.Embedder = dest
		s.cfg.Definition.Embeds = []record.Embed{{}}
		v := newGeneration(s, r.Record.Live, func() {}).vectors

		ids, err := v.listDocsAwaitingEmbedding(t.Context(), 1000)
		if err != nil || !slices.Equal(ids, dest.ids[2000:]) || v.pendingVectors.Load() != 1 {
			t.Errorf("got %d IDs of %d, and %v, want only that of the tenant b", len(ids), v.pendingVectors.Load(), err)
		}

		dest.ids = dest.ids[:2000]
		if err := v.recountDocsAwaitingEmbedding(t.Context()); err != nil {
			t.Fatal(err)
		}
		if waiting, err := v.hasDocsAwaitingEmbedding(t.Context()); waiting || err != nil {
			t.Errorf("got %t and %v, want the index to go live", waiting, err)
		}
	})
}

// pendingIndex is a search index with pendingVectors. It records when it is counted and goes live.
type pendingIndex struct {
	pendingVectors
	target.Switcher

	counts int
	live   time.Time
}

func (p *pendingIndex) Count(ctx context.Context, generation string) (int64, error) {
	p.counts++
	return p.pendingVectors.Count(ctx, generation)
}

func (p *pendingIndex) MakeLive(context.Context, string, bool) error {
	p.live = time.Now()
	return nil
}

func TestMakeLive_SparesTargetWhileVectorsArePending(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, r *fixture) {
		s := r.generation.store
		x := &pendingIndex{pendingVectors: pendingVectors{fixture: r}}
		s.cfg.Target.Reader, s.cfg.Target.Embedder, s.cfg.Target.Switch = x, x, x
		s.cfg.Definition.Hash = "new"
		s.cfg.Definition.Embeds = []record.Embed{{}}
		r.Record.StartReindexIfNeeded(s.cfg.Definition, time.Now())
		r.Record.Next.Stage = record.Sent
		gen := newGeneration(s, r.Record.Next, func() {})
		gen.vectors.pendingVectors.Store(1)
		r.nextReport()

		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() {
			s.repeatTask(ctx, taskKey{name: "load"}, afterReport, func(ctx context.Context) error {
				if answer := s.leader.CachedState(); answer.Record.Next != nil {
					return (&filler{gen: gen}).makeLive(ctx, answer)
				}
				return nil
			})
		})

		const outage = time.Minute + checkInterval/2
		done := time.Now().Add(outage)
		for time.Now().Before(done.Add(checkInterval)) {
			wait.For(ctx, loadReportInterval)
			if time.Now().After(done) {
				gen.vectors.pendingVectors.Store(0)
			}
			s.leader.wakeTasks.Broadcast()
		}
		cancel()
		running.Wait()

		if most := 2 * int(outage/checkInterval+2); x.counts > most { // each attempt counts both indexes
			t.Errorf("got %d counts, want at most %d", x.counts, most)
		}
		if late := x.live.Sub(done); late < 0 || late > 2*loadReportInterval {
			t.Errorf("got the index live %s after its last vector, want at most two reports later", late)
		}
	})
}
