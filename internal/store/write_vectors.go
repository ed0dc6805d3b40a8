package store

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Vector is one embedding of a document.
type Vector struct {
	Field  string
	Values []byte // a JSON array of numbers; nil if the document has no vector in this field
	Source string // a hash, in hex, of the model and the text that Values was computed from
}

// Dimensions returns the length of a vector that has Values.
func (v Vector) Dimensions() int { return bytes.Count(v.Values, []byte(",")) + 1 }

// VectorState says whether the vectors of a document were computed from its current texts.
type VectorState uint8

// The states of a document's vectors.
const (
	VectorsCurrent VectorState = iota
	VectorsPending             // a vector is missing or outdated until the provider is available
	VectorsRefused             // the provider has refused a text, so its vector is missing
)

// StoredHash returns the hash that a target keeps for the document. It excludes the vectors, so
// that comparisons need no embedding provider. A document whose text the provider has rejected
// always differs from its row, like any other rejected document.
func (d *Document) StoredHash() uint64 {
	if d.VectorState == VectorsRefused {
		return Hash(d.Body) ^ 2
	}
	return Hash(d.Body)
}

// AppendVectors appends `"field":[...],` for each vector that the document has.
func (d *Document) AppendVectors(dst []byte) []byte {
	for _, v := range d.Vectors {
		if v.Values != nil {
			dst = append(append(append(append(append(dst, '"'), v.Field...), `":`...), v.Values...), ',')
		}
	}
	return dst
}

// AppendVectorSources appends a JSON object with the Source hash of each vector that the document
// has.
func (d *Document) AppendVectorSources(dst []byte) []byte {
	dst = append(dst, '{')
	separator := ""
	for _, v := range d.Vectors {
		if v.Values != nil {
			dst, separator = fmt.Appendf(dst, `%s"%s":"%s"`, separator, v.Field, v.Source), ","
		}
	}
	return append(dst, '}')
}

// VectorReader is a Reader whose Writer stores Document.Vectors and Document.VectorState.
type VectorReader interface {
	// Vectors returns, by ID, the vectors that documents have in the given fields. It sees every
	// acknowledged write.
	Vectors(ctx context.Context, generation string, ids, fields []string) (map[string][]Vector, error)
	// ListPending returns up to limit IDs of documents with VectorsPending, and their total number,
	// as of the last refresh. It may include deleted documents, until they are deleted again.
	ListPending(ctx context.Context, generation string, limit int) (ids []string, total int64, err error)
}

// Leader gives an Embedder access to the store's replicated state.
type Leader interface {
	// Answer returns the leader's latest answer, which is read-only.
	Answer() *record.Answer
	// Send returns once the event is stored, and Answer includes it.
	Send(ctx context.Context, e record.Event) error
}

// Embedder is the step between loading and writing that adds vectors to documents.
type Embedder interface {
	// Write adds vectors to documents, and passes them to the target's Writer. A failure of the
	// provider is no error: the documents are written with VectorsPending.
	Write(ctx context.Context, leader Leader, generation string, embeds []record.Embed, docs []Document) (refused map[string]error, err error)
	// Maintain is called every few seconds. It reports spent tokens and retries a failed provider.
	// It returns why a provider is unavailable, or nil.
	Maintain(ctx context.Context, leader Leader) error
	// Available reports whether Write can compute all of these vectors now.
	Available(leader Leader, embeds []record.Embed) bool
	// Counts returns the counters since the Embedder was built.
	Counts() record.EmbedCounts
}

// storeLeader implements Leader.
type storeLeader struct{ *Store }

func (s storeLeader) Answer() *record.Answer { return s.answer.Load() }

func (s storeLeader) Send(ctx context.Context, e record.Event) error { return s.sendEvent(ctx, e) }

// embedSettings returns the vectors that this process writes to the generation.
func (f *generation) embedSettings() []record.Embed {
	switch own := &f.store.cfg.Definition; {
	case f.target.Embedder == nil:
		return nil
	case f.def.Hash == own.Hash: // a leader of an earlier release drops Embeds from the record
		return own.Embeds
	}
	return f.def.Embeds
}

// writeToTarget writes loaded documents, with vectors if the generation has any.
func (f *generation) writeToTarget(ctx context.Context, docs []Document) (refused map[string]error, err error) {
	if embeds := f.embedSettings(); len(embeds) > 0 {
		return f.target.Embedder.Write(ctx, storeLeader{f.store}, f.name, embeds, docs)
	}
	return f.target.Writer.Write(ctx, f.name, docs)
}

// vectorTasks returns the tasks that only a generation with vectors needs.
func (f *generation) vectorTasks() []task {
	if f.target.Embedder == nil {
		return nil
	}
	return []task{
		{"embed", checkInterval, true, []step{f.maintainEmbedder}},
		{"count vectors", checkInterval, false, []step{f.countPendingVectors}},
		{"finish vectors", afterReport, false, []step{f.embedPendingDocuments}},
	}
}

func (f *generation) maintainEmbedder(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if known != answer.Record.NewestGeneration() {
		return nil
	}
	return f.target.Embedder.Maintain(ctx, storeLeader{f.store})
}

// listPendingVectors returns up to limit documents whose embeddings are not computed yet, and
// counts them all.
func (f *generation) listPendingVectors(ctx context.Context, limit int) ([]string, error) {
	reader, ok := f.target.Reader.(VectorReader)
	if !ok || len(f.embedSettings()) == 0 {
		return nil, nil
	}
	f.countingVectors.Lock()
	defer f.countingVectors.Unlock()
	ids, total, err := reader.ListPending(ctx, f.name, limit)
	if err != nil {
		return nil, fmt.Errorf("listing the documents that wait for a vector: %w", err)
	}
	f.pendingVectors.Store(total)
	return ids, nil
}

func (f *generation) countPendingVectors(ctx context.Context, _ *record.Answer, known *record.Generation) error {
	if known.Stage == record.Planned {
		return nil
	}
	_, err := f.listPendingVectors(ctx, 0)
	return err
}

// recountPendingVectors updates the count, so that it includes every acknowledged write.
func (f *generation) recountPendingVectors(ctx context.Context) error {
	if err := f.refreshTarget(ctx); err != nil {
		return err
	}
	_, err := f.listPendingVectors(ctx, 0)
	return err
}

// hasPendingVectors reports whether a document that is not rejected still lacks an up-to-date
// embedding. Its callers run several times a second, so it does not recount while the last count,
// which may be too high, says yes.
func (f *generation) hasPendingVectors(ctx context.Context) (bool, error) {
	known := f.stateFromLeader()
	if len(f.embedSettings()) == 0 {
		return false, nil
	}
	if f.pendingVectors.Load() > int64(len(known.Refused)) {
		return true, nil
	}
	if err := f.refreshTarget(ctx); err != nil {
		return false, err
	}
	ids, err := f.listPendingVectors(ctx, record.MaxRefused+1)
	rejected := rejectionReasons(known)
	return slices.ContainsFunc(ids, func(id string) bool { return rejected[id] == "" }), err
}

func (f *generation) canEmbed() bool {
	embeds := f.embedSettings()
	return len(embeds) > 0 && f.target.Embedder.Available(storeLeader{f.store}, embeds)
}

// embedPendingDocuments rewrites the documents whose embeddings are not computed yet. The target is
// the only record of them, so the backlog has no size limit and survives any crash.
func (f *generation) embedPendingDocuments(ctx context.Context, _ *record.Answer, known *record.Generation) error {
	for known.Stage == record.Sent && f.pendingVectors.Load() > 0 && f.canEmbed() && f.store.answer.Load().InCharge {
		version, err := f.reserveVersion(ctx)
		if err != nil {
			return err
		}
		if err := f.awaitMessagesHandled(ctx); err != nil { // see repairMismatches
			return err
		}
		ids, err := f.listPendingVectors(ctx, maxKeys)
		if err != nil {
			return err
		}
		before := f.pendingVectors.Load()
		// A document that the target has rejected keeps its outdated vectors, and is left to
		// retryRejected.
		rejected := rejectionReasons(f.stateFromLeader())
		ids = slices.DeleteFunc(ids, func(id string) bool { return rejected[id] != "" })
		if err := f.write(ctx, documentsAtVersion(ids, version)); err != nil {
			return err
		}
		if err := f.recountPendingVectors(ctx); err != nil {
			return err
		}
		if f.pendingVectors.Load() >= before && !wait.For(ctx, checkInterval) {
			return context.Cause(ctx)
		}
	}
	return nil
}

// checkModelChange returns an error if the configured embedding model would overwrite another
// model's vectors while applications search them.
func (s *Store) checkModelChange(known *record.Record) error {
	field := known.FieldWithChangedModel(&s.cfg.Definition)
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
