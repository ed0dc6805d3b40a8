package store

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// VectorState says whether the vectors of a document were computed from its current texts.
type VectorState uint8

// The states of a document's vectors.
const (
	VectorsCurrent VectorState = iota
	VectorsPending             // a vector is missing or outdated until the provider is available
	VectorsRefused             // the provider has refused a text, so its vector is missing
)

// ContentHashForTarget returns the hash that a target stores for the document. The hash excludes
// the vectors, so that comparisons need no embedding provider.
//
// If the provider has rejected the document's text, the result is deliberately a different hash.
// The document then never matches the query, just like any other rejected document.
func (d *Document) ContentHashForTarget() uint64 {
	if d.VectorState == VectorsRefused {
		return Hash(d.Body) ^ 2
	}
	return Hash(d.Body)
}

// VectorReader is a Reader whose Writer stores Document.Vectors and Document.VectorState.
type VectorReader interface {
	// Vectors returns the stored vectors of the listed documents in the given fields, by document
	// ID. It sees every acknowledged write, even before an index refresh. It omits invalid and edited
	// vectors, and returns those of chunks one by one, in order.
	Vectors(ctx context.Context, generation string, ids, fields []string) (map[string][]Vector, error)
	// ListDocsAwaitingEmbedding returns up to limit IDs of documents whose vectors are missing or
	// outdated (VectorsPending), and their total number. It may miss writes since the last index
	// refresh. It may also list a document that no longer exists, until the store writes a delete
	// for that ID.
	ListDocsAwaitingEmbedding(ctx context.Context, generation string, limit int) (ids []string, total int64, err error)
}

// Leader lets an Embedder read and change the store's Raft state, through the cluster's leader.
type Leader interface {
	// CachedState returns the store's state as last received from the leader. The caller must not
	// modify it.
	CachedState() *record.Answer
	// Send applies a change to the store's Raft state. When it returns, the change is committed,
	// and the locally cached state includes the change.
	Send(ctx context.Context, e record.Event) error
}

// Embedder is the step between loading and writing that adds vectors to documents.
type Embedder interface {
	// EmbedAndWrite adds vectors to documents, and passes the documents to the target's Writer. If
	// the embedding provider fails, it returns no error, and writes the documents with the state
	// VectorsPending.
	EmbedAndWrite(ctx context.Context, leader Leader, generation string, embeds []record.Embed, docs []Document) (refused map[string]error, err error)
	// AddCost adds to cost what EmbedAndWrite would send to the provider for one field.
	AddCost(ctx context.Context, cost *EmbedCost, known *record.Record, generation string, e record.Embed, docs []Document) error
	// CheckProvidersAndSaveUsage is called every few seconds. It records in Raft how many model
	// tokens were used, and tests whether an embedding API that has failed works again. It returns
	// why an API is unavailable, or nil.
	CheckProvidersAndSaveUsage(ctx context.Context, leader Leader) error
	// CanEmbedNow reports whether an embedding provider is available right now for each of the
	// given vector fields.
	CanEmbedNow(leader Leader, embeds []record.Embed) bool
	// Counts returns usage totals since the Embedder was created, such as the number of tokens
	// spent and of texts embedded.
	Counts() record.EmbedCounts
}

// storeLeader gives an Embedder access to the store's Raft state, through the Store's connection to
// the cluster's leader.
type storeLeader struct{ *Store }

func (s storeLeader) CachedState() *record.Answer { return s.answer.Load() }

func (s storeLeader) Send(ctx context.Context, e record.Event) error {
	return s.commitEventViaLeader(ctx, e)
}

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
	case v.gen.def.Hash == own.Hash: // a leader of an earlier release drops Embeds from the record
		return own.Embeds
	}
	return v.gen.def.Embeds
}

// embeddingTasks returns the background tasks for vector embeddings, or nil if the store has none.
func (v *vectorizer) embeddingTasks() []task {
	if v.gen.target.Embedder == nil {
		return nil
	}
	m := &v.gen.store.meter
	return []task{
		{"embed", checkInterval, true, []step{v.checkEmbeddingProviders}},
		{"count vectors", checkInterval, false, []step{v.updatePendingVectorCount}},
		{"finish vectors", afterReport, false, []step{m.charged(&m.cost.Changes, v.embedPendingDocuments)}},
	}
}

func (v *vectorizer) checkEmbeddingProviders(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if known != answer.Record.NewestGeneration() {
		return nil
	}
	return v.gen.target.Embedder.CheckProvidersAndSaveUsage(ctx, storeLeader{v.gen.store})
}

// listDocsAwaitingEmbedding returns the IDs of up to limit documents whose embeddings are not
// computed yet. It stores the total number of such documents in v.pendingVectors.
func (v *vectorizer) listDocsAwaitingEmbedding(ctx context.Context, limit int) ([]string, error) {
	reader, ok := v.gen.target.Reader.(VectorReader)
	if !ok || len(v.embeddingSettings()) == 0 {
		return nil, nil
	}
	v.countingVectors.Lock()
	defer v.countingVectors.Unlock()
	ids, total, err := reader.ListDocsAwaitingEmbedding(ctx, v.gen.name, limit)
	if err != nil {
		return nil, fmt.Errorf("listing the documents that wait for a vector: %w", err)
	}
	v.pendingVectors.Store(total)
	return ids, nil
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
	if err := v.gen.reader.makeWritesSearchable(ctx); err != nil {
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
	if v.pendingVectors.Load() > int64(len(known.Refused)) {
		return true, nil
	}
	if err := v.gen.reader.makeWritesSearchable(ctx); err != nil {
		return false, err
	}
	ids, err := v.listDocsAwaitingEmbedding(ctx, record.MaxListedRejections+1)
	rejected := rejectionReasons(known)
	return slices.ContainsFunc(ids, func(id string) bool { return rejected[id] == "" }), err
}

func (v *vectorizer) isEmbeddingAPIAvailable() bool {
	embeds := v.embeddingSettings()
	return len(embeds) > 0 && v.gen.target.Embedder.CanEmbedNow(storeLeader{v.gen.store}, embeds)
}

// embedPendingDocuments rewrites the documents whose embeddings are not computed yet. They are
// marked as pending in the target itself, so the backlog has no size limit and survives any crash.
func (v *vectorizer) embedPendingDocuments(ctx context.Context, _ *record.Answer, known *record.Generation) error {
	// Reserving a version waits for the store's backlog, so a version serves while it is of use.
	var version int64
	for known.Stage == record.Sent && v.pendingVectors.Load() > 0 && v.isEmbeddingAPIAvailable() && v.gen.store.answer.Load().InCharge {
		if version == 0 {
			var err error
			if version, err = v.gen.reserveDocumentVersion(ctx); err != nil {
				return err
			}
		}
		ids, err := v.listDocsAwaitingEmbedding(ctx, maxKeys)
		if err != nil {
			return err
		}
		before := v.pendingVectors.Load()
		// A document that the target has rejected keeps its outdated vectors, and is left to
		// retryRejectedDocuments.
		rejected := rejectionReasons(v.gen.cachedRaftState())
		ids = slices.DeleteFunc(ids, func(id string) bool { return rejected[id] != "" })
		if err := v.gen.write(ctx, newDocumentsWithVersion(ids, version)); err != nil {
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
