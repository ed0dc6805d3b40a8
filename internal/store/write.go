package store

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// maxReasonBytes limits the length of a stored rejection reason, in bytes.
const maxReasonBytes = 300

func newDocumentsWithVersion(ids []string, version int64) []target.Document {
	docs := make([]target.Document, len(ids))
	for i, id := range ids {
		docs[i] = target.Document{ID: id, Version: version}
	}
	return docs
}

// write loads and writes documents, and deletes those that the query does not return. A rejected
// document is recorded in Raft, and does not block the others.
func (gen *generation) write(ctx context.Context, docs []target.Document) error {
	return gen.loader.loadDocumentsFromDB(ctx, docs, func(loaded []target.Document, rejected map[string]error) error {
		return gen.writeLoadedDocuments(ctx, loaded, rejected)
	})
}

// writeLoadedDocuments writes the documents that loaded successfully, and adds those that the
// target rejects to rejected.
func (gen *generation) writeLoadedDocuments(ctx context.Context, loaded []target.Document, rejected map[string]error) error {
	toWrite := loaded
	if len(rejected) > 0 {
		toWrite = slices.DeleteFunc(slices.Clone(loaded), func(d target.Document) bool { return rejected[d.ID] != nil })
	}
	done := gen.store.meter.waitFor(record.OnTarget)
	toWrite = gen.reader.dropRedundantWrites(ctx, toWrite)
	done()
	indexOf := func(d target.Document) int { return slices.Index(idsOf(loaded), d.ID) }
	for began := time.Now().Round(0); len(toWrite) > 0; { // the wall clock, as in the loader
		n, err := 0, errSlowTarget
		if time.Since(began) <= maxLoadToWriteDelay/2 {
			n, err = gen.writeRequest(ctx, toWrite, rejected)
		}
		if err != nil {
			unwritten := unwrittenError{error: err, done: indexOf(toWrite[0])}
			if n > 0 && mayBeCausedByDocument(ctx, err) {
				unwritten.suspects = indexOf(toWrite[n-1]) + 1 - unwritten.done
			}
			return cmp.Or(gen.reportRejections(ctx, loaded[:unwritten.done], rejected), error(unwritten))
		}
		toWrite = toWrite[n:]
	}
	return gen.reportRejections(ctx, loaded, rejected)
}

// writeRequest writes the first n documents, and adds those that the target rejects to rejected.
func (gen *generation) writeRequest(ctx context.Context, docs []target.Document, rejected map[string]error) (n int, _ error) {
	n, rejectedByTarget, err := gen.limiter.writeNext(ctx, docs, gen.writeToTarget)
	if n == 1 && mayBeCausedByDocument(ctx, err) {
		return n, gen.blame(docs[0].ID, err, rejected)
	}
	if err == nil {
		gen.failures.recordSuccess(docs[:n], rejectedByTarget)
		maps.Copy(rejected, rejectedByTarget)
		gen.store.written.Add(uint64(n - len(rejectedByTarget)))
	}
	return n, err
}

// writeToTarget writes loaded documents to the target. If the generation has vector fields, it
// computes the embeddings first.
func (gen *generation) writeToTarget(ctx context.Context, docs []target.Document) (refused map[string]error, err error) {
	if embeds := gen.vectors.embeddingSettings(); len(embeds) > 0 {
		ctx, done := gen.store.meter.embedding(ctx)
		defer done()
		return gen.target.Embedder.EmbedAndWrite(ctx, storeLeader{gen.store}, gen.name, embeds, docs)
	}
	defer gen.store.meter.waitFor(record.OnTarget)()
	return gen.target.Writer.Write(ctx, gen.name, docs)
}

// unwrittenError says how far a failed write of loaded documents has come.
type unwrittenError struct {
	error

	done     int // so many of the first documents are written or rejected
	suspects int // so many of the next may have caused the error
}

func (e unwrittenError) Unwrap() error { return e.error }

// errSlowTarget means that writing the first documents took so long that the others may be stale.
var errSlowTarget = errors.New("the target is slow, so the remaining documents are loaded again")

// reportRejections tells the leader which documents are newly rejected, and which are no longer
// rejected.
func (gen *generation) reportRejections(ctx context.Context, docs []target.Document, rejected map[string]error) error {
	known := gen.cachedRaftState()
	if len(rejected) == 0 && len(known.Refused) == 0 {
		return nil
	}
	before := rejectionReasons(known)
	e, room := record.Event{Generation: gen.name}, record.MaxListedRejections-len(known.Refused)
	for i := range docs {
		id := docs[i].ID
		was, listed := before[id]
		if rejected[id] == nil {
			if listed {
				e.Accepted = append(e.Accepted, id)
			}
			continue
		}
		switch why := truncateText(rejected[id].Error(), maxReasonBytes); {
		case listed && why == was:
		case listed, len(e.Refused) < room:
			e.Refused = append(e.Refused, record.Rejection{ID: id, Why: why})
		default:
			e.MoreRefused = !known.MoreRefused
		}
	}
	if len(e.Refused) == 0 && len(e.Accepted) == 0 && !e.MoreRefused {
		return nil
	}
	if len(e.Refused) > 0 {
		gen.store.cfg.Logger.WarnContext(ctx, "documents "+
			"were rejected", "fill", gen.name, "count", len(rejected), "id", e.Refused[0].ID, "why", e.Refused[0].Why)
	}
	return gen.store.commitEventViaLeader(ctx, e)
}

// truncateText cuts text to at most maxLength bytes of valid UTF-8.
func truncateText(text string, maxLength int) string {
	if len(text) > maxLength {
		text = text[:maxLength-len("...")] + "..."
	}
	return strings.ToValidUTF8(text, "")
}
