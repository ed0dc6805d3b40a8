package store

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// vectorizer counts and completes the documents of a generation that wait for a vector.
type vectorizer struct {
	gen            *generation
	pendingVectors atomic.Int64 // the last count
	// countingVectors serializes the updates of pendingVectors, so that a slow count cannot
	// overwrite the result of a count that began later.
	countingVectors wait.Mutex
	announced       atomic.Pointer[[]kafkasync.Fault] // see announceCost
}

// embeddingSettings returns the settings of each vector field that this process computes for the
// generation, or nil if there are none.
func (v *vectorizer) embeddingSettings() []record.Embed {
	switch own := &v.gen.store.cfg.Definition; {
	case v.gen.target.Embedder == nil:
		return nil
	case v.gen.def.Hash == own.Hash: // a stored record may lack Embeds
		return own.Embeds
	}
	return v.gen.def.Embeds
}

// embeddingTasks returns the background tasks for vector embeddings, or nil if the store has none.
func (v *vectorizer) embeddingTasks() []task {
	if v.gen.target.Embedder == nil {
		return nil
	}
	return []task{
		{"embed", checkInterval, true, []step{v.checkEmbeddingProviders}},
		{"count vectors", checkInterval, false, []step{v.updatePendingVectorCount}},
		{"finish vectors", afterReport, false, []step{v.gen.charged(write.Changes, v.embedPendingDocuments)}},
	}
}

func (v *vectorizer) checkEmbeddingProviders(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if known != answer.Record.NewestGeneration() {
		return nil
	}

	err := v.gen.target.Embedder.CheckProvidersAndSaveUsage(ctx, v.gen.leader)
	return condition.Mark(condition.EmbeddingFails, condition.Blocks, err)
}

// maxListedVectors is the most documents that a search index lists in one response.
const maxListedVectors = 10_000

// listDocsAwaitingEmbedding returns the IDs of up to limit documents whose embeddings are not
// computed yet. It stores the total number of such documents in v.pendingVectors.
//
// The documents of failing tenants do not count. They cannot be loaded, and a target may list them
// first every time.
func (v *vectorizer) listDocsAwaitingEmbedding(ctx context.Context, limit int) ([]string, error) {
	reader, ok := v.gen.target.Reader.(target.VectorReader)
	if !ok || len(v.embeddingSettings()) == 0 {
		return nil, nil
	}

	tenants := &v.gen.cachedRaftState().Tenants
	asked := limit
	if len(tenants.Failing) > 0 {
		asked = maxListedVectors
	}

	v.countingVectors.Lock()
	defer v.countingVectors.Unlock()
	ids, total, err := reader.ListDocsAwaitingEmbedding(ctx, v.gen.name, asked)
	if err != nil {
		return nil, fmt.Errorf("listing the documents that wait for a vector: %w", err)
	}

	listed := len(ids)
	ids = slices.DeleteFunc(ids, func(id string) bool { return tenants.IsFailing(tenant.Of(id)) })
	v.pendingVectors.Store(total - int64(listed-len(ids)))
	return ids[:min(len(ids), limit)], nil
}

func (v *vectorizer) updatePendingVectorCount(ctx context.Context, _ *record.Answer, known *record.Generation) error {
	if known.Stage == record.Planned {
		return nil
	}
	_, err := v.listDocsAwaitingEmbedding(ctx, 0)
	return err
}

// recountDocsAwaitingEmbedding counts the documents whose embeddings are not computed yet. It
// refreshes the index first, so that the count includes every acknowledged write.
func (v *vectorizer) recountDocsAwaitingEmbedding(ctx context.Context) error {
	if err := v.gen.view().Refresh(ctx); err != nil {
		return err
	}
	_, err := v.listDocsAwaitingEmbedding(ctx, 0)
	return err
}

// hasDocsAwaitingEmbedding reports whether any document still lacks a current embedding. Rejected
// documents do not count.
//
// It is called several times a second, so it first checks the cached count of pending documents. If
// that count exceeds the number of rejected documents, it returns true without asking the target.
// The cached count may be too high.
func (v *vectorizer) hasDocsAwaitingEmbedding(ctx context.Context) (bool, error) {
	known := v.gen.cachedRaftState()
	if len(v.embeddingSettings()) == 0 {
		return false, nil
	}
	if v.pendingVectors.Load() > int64(len(known.Rejected)) {
		return true, nil
	}

	if err := v.gen.view().Refresh(ctx); err != nil {
		return false, err
	}
	ids, err := v.listDocsAwaitingEmbedding(ctx, record.MaxListedRejections+1)
	rejected := known.Rejections()
	return slices.ContainsFunc(ids, func(id string) bool { return rejected[id] == "" }), err
}

// awaitProgress sleeps until the count of pending documents changes, for at most checkInterval. A
// reindex may wait hours for its vectors, and each attempt to go live counts the live index too.
func (v *vectorizer) awaitProgress(ctx context.Context, pending int64) {
	ctx, cancel := context.WithTimeout(ctx, checkInterval)
	defer cancel()
	_ = v.gen.leader.Await(ctx, func(*record.Answer) bool { return v.pendingVectors.Load() != pending }) // or the time is up
}

func (v *vectorizer) isEmbeddingAPIAvailable() bool {
	embeds := v.embeddingSettings()
	return len(embeds) > 0 && v.gen.target.Embedder.CanEmbedNow(v.gen.leader, embeds)
}

// embedPendingDocuments rewrites the documents whose embeddings are not computed yet. They are
// marked as pending in the target itself, so the backlog has no size limit and survives any crash.
func (v *vectorizer) embedPendingDocuments(ctx context.Context, _ *record.Answer, known *record.Generation) error {
	// Reserving a version waits for the store's backlog, so a version serves while it is of use.
	var version int64
	for known.Stage == record.Sent && v.pendingVectors.Load() > 0 && v.isEmbeddingAPIAvailable() && v.gen.leader.CachedState().InCharge {
		if version == 0 {
			var err error
			if version, err = v.gen.ReserveVersion(ctx); err != nil {
				return err
			}
		}

		ids, err := v.listDocsAwaitingEmbedding(ctx, write.MaxKeys)
		if err != nil {
			return err
		}
		before := v.pendingVectors.Load()

		// A document that the target has rejected keeps its outdated vectors, and is left to
		// the retrier.
		rejected := v.gen.cachedRaftState().Rejections()
		ids = slices.DeleteFunc(ids, func(id string) bool { return rejected[id] != "" })
		if err := v.gen.writer.Write(ctx, target.NewDocuments(ids, version)); err != nil {
			return err
		}
		if err := v.recountDocsAwaitingEmbedding(ctx); err != nil {
			return err
		}

		// The target ignores the write of a document that has changed since the reservation.
		if 10*(before-v.pendingVectors.Load()) <= 9*int64(len(ids)) {
			version = 0
		}
		if v.pendingVectors.Load() >= before && !wait.For(ctx, checkInterval) {
			return context.Cause(ctx)
		}
	}
	return nil
}

// checkEmbeddingModelChange returns an error if the configured embedding model would
// overwrite another model's vectors while applications search them.
func (s *Store) checkEmbeddingModelChange(known *record.Record) error {
	field := known.VectorFieldWithChangedModel(&s.cfg.Definition)
	if field == "" || s.isEphemeral() {
		return nil
	}

	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  fmt.Sprintf("the new embedding model is not used, because the field %s holds the vectors of the previous model", field),
		Risk:  "changed texts get no new vectors",
		Fix: "restore the previous entry under embed, and add an entry for the new model with another field in to; " +
			"remove the previous entry once the application searches the new field",
	}
}

// costSampleRows is from how many rows the cost of a reindex is estimated.
const costSampleRows = 100

// announceCost warns if rewriting all documents will embed most texts again. It looks for the
// vectors of a sample, so it needs no list of the causes.
func (v *vectorizer) announceCost(ctx context.Context, known *record.Record) error {
	embeds := v.embeddingSettings()
	gen := v.gen
	if len(embeds) == 0 || known.Live == nil && len(known.Embedding.Probes) == 0 {
		return nil
	}

	const doing = "estimating the tokens for the embeddings: %w"
	keys, next, err := gen.loader.Keys(ctx, "", costSampleRows)
	if err != nil {
		return fmt.Errorf(doing, err)
	}

	rows := known.Rows
	if next == "" {
		rows = int64(len(keys))
	}

	var warnings []kafkasync.Fault
	for _, e := range embeds {
		var cost target.EmbedCost
		err := gen.loader.Load(ctx, target.NewDocuments(keys, 0), func(docs []target.Document, _ map[string]error) error {
			return gen.target.Embedder.AddCost(ctx, &cost, known, gen.name, e, docs)
		})
		if err != nil {
			return fmt.Errorf(doing, err)
		}

		if w := cost.Warning(e.To, len(keys), rows); w != nil {
			gen.log.WarnContext(ctx, "most texts will be sent to the embedding provider", "fill", gen.name, "why", w.What)
			warnings = append(warnings, *w)
		}
	}

	v.announced.Store(&warnings)
	return nil
}

// costWarnings returns the warnings of announceCost while the generation is being loaded.
func (v *vectorizer) costWarnings() []kafkasync.Fault {
	next := v.gen.leader.CachedState().Record.Next
	if all := v.announced.Load(); all != nil && next != nil && next.Name == v.gen.name {
		return *all
	}
	return nil
}
