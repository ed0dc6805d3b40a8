package write

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// Writer writes the documents of one generation.
type Writer struct {
	cfg      *Config
	loader   *Loader
	limiter  *writeLimiter
	failures failures
}

// NewWriter returns a writer for the documents of loader.
func NewWriter(cfg *Config, loader *Loader) *Writer {
	return &Writer{cfg: cfg, loader: loader, limiter: newWriteLimiter()}
}

// Write loads and writes documents, and deletes those that the query does not return. A rejected
// document is recorded in Raft, and does not block the others. See also removeOldCopies.
func (w *Writer) Write(ctx context.Context, docs []target.Document) error {
	return w.loader.Load(ctx, docs, func(loaded []target.Document, rejected map[string]error) error {
		return w.WriteLoaded(ctx, loaded, rejected)
	})
}

// WriteLoaded writes the documents that loaded successfully, and adds those that the
// target rejects to rejected.
func (w *Writer) WriteLoaded(ctx context.Context, loaded []target.Document, rejected map[string]error) error {
	return w.write(ctx, loaded, rejected, options{})
}

// WriteRepairs is like WriteLoaded, but requests no pass. The caller deals with UnremovedCopies.
func (w *Writer) WriteRepairs(ctx context.Context, loaded []target.Document, rejected map[string]error) error {
	return w.write(ctx, loaded, rejected, options{repairs: true})
}

// WriteSuspects is like WriteLoaded, for documents that have failed before. Another failure leaves
// the size of requests alone, or the search for one bad document would slow down the whole store.
func (w *Writer) WriteSuspects(ctx context.Context, loaded []target.Document, rejected map[string]error) error {
	return w.write(ctx, loaded, rejected, options{suspects: true})
}

// options tell WriteSuspects and WriteRepairs from WriteLoaded.
type options struct{ suspects, repairs bool }

func (w *Writer) write(ctx context.Context, loaded []target.Document, rejected map[string]error, o options) error {
	toWrite := loaded
	if len(rejected) > 0 {
		toWrite = slicesx.Filter(loaded, func(d target.Document) bool { return rejected[d.ID] == nil })
	}

	done := w.cfg.Meter.waitFor(record.OnTarget)
	toWrite = w.dropRedundantWrites(ctx, toWrite)
	done()

	indexOf := func(d target.Document) int { return slices.Index(target.IDs(loaded), d.ID) }
	began := time.Now().Round(0) // the wall clock, as in the loader
	for len(toWrite) > 0 {
		n, err := 0, ErrSlowTarget
		if time.Since(began) <= target.MaxLoadToWriteDelay/2 {
			n, err = w.writeRequest(ctx, toWrite, rejected, o.suspects)
		}

		if err != nil {
			unwritten := UnwrittenError{error: err, Done: indexOf(toWrite[0])}
			if n > 0 && mayBeCausedByDocument(ctx, err) {
				unwritten.Suspects = indexOf(toWrite[n-1]) + 1 - unwritten.Done
			}
			return cmp.Or(w.finish(ctx, loaded[:unwritten.Done], rejected, o), error(unwritten))
		}

		toWrite = toWrite[n:]
	}

	return w.finish(ctx, loaded, rejected, o)
}

// finish records the outcome for documents that are written or rejected.
func (w *Writer) finish(ctx context.Context, docs []target.Document, rejected map[string]error, o options) error {
	if w.cfg.OnWritten != nil {
		w.cfg.OnWritten(docs, rejected)
	}

	if err := w.reportRejections(ctx, docs, rejected); err != nil {
		return err
	}
	if err := w.removeOldCopies(ctx, docs, rejected, !o.repairs); err != nil {
		return err
	}
	return w.reportNarrowFields(ctx, docs, rejected)
}

// reportNarrowFields tells the leader of the fields that are newly too narrow. It precedes the
// commit of the message, because no comparison of documents would find a lost fraction later.
func (w *Writer) reportNarrowFields(ctx context.Context, docs []target.Document, rejected map[string]error) error {
	widener := w.cfg.Target.Widener
	known := w.cfg.state().Widening.Narrow
	if widener == nil || len(known) >= record.MaxNarrowFields {
		return nil
	}

	narrow, err := widener.FindNarrowFields(ctx, w.cfg.Generation, docs, rejected)
	if narrow = slicesx.Without(narrow, known...); err != nil || len(narrow) == 0 {
		return err
	}
	return w.cfg.Leader.Send(ctx, record.Event{Generation: w.cfg.Generation, Widening: &record.Widening{Narrow: narrow}})
}

// writeRequest writes the first n documents, and adds those that the target rejects to rejected.
func (w *Writer) writeRequest(ctx context.Context, docs []target.Document, rejected map[string]error, suspects bool) (n int, _ error) {
	n, rejectedByTarget, err := w.limiter.writeNext(ctx, docs, w.writeToTarget, suspects)
	if n == 1 && mayBeCausedByDocument(ctx, err) {
		return n, w.blame(docs[0].ID, err, rejected)
	}
	if err != nil {
		return n, err
	}

	w.failures.recordSuccess(docs[:n], rejectedByTarget)
	maps.Copy(rejected, rejectedByTarget)
	w.cfg.Written.Add(uint64(n - len(rejectedByTarget)))
	return n, nil
}

// writeToTarget sends one request. If the generation has vector fields, it embeds them first.
func (w *Writer) writeToTarget(ctx context.Context, docs []target.Document) (rejected map[string]error, err error) {
	c := w.cfg
	if len(c.Embeds) > 0 {
		ctx, done := c.Meter.embedding(ctx)
		defer done()
		return c.Target.Embedder.EmbedAndWrite(ctx, c.Leader, c.Generation, c.Embeds, docs)
	}

	defer c.Meter.waitFor(record.OnTarget)()
	return c.Target.Writer.Write(ctx, c.Generation, docs)
}

// Append sends the first n entries to a target.Queue in one request. It keeps their order.
func (w *Writer) Append(ctx context.Context, entries []target.Document) (n int, _ error) {
	n, _, err := w.limiter.writeNext(ctx, entries, w.writeToTarget, false)
	if err != nil {
		return 0, err
	}

	w.cfg.Written.Add(uint64(n))
	return n, nil
}

// Truncate deletes all documents with a lower version.
func (w *Writer) Truncate(ctx context.Context, version int64) error {
	return w.cfg.Target.Writer.DeleteBelowVersion(ctx, w.cfg.Generation, version)
}

// LongPause returns the cause of a pause that a write would not wait for, or nil.
func (w *Writer) LongPause() error {
	if resumeAt, overload := w.limiter.pause(); time.Until(resumeAt) > overloadWindow {
		return overload
	}
	return nil
}

// UnwrittenError says how far a failed write of loaded documents has come.
type UnwrittenError struct {
	error

	Done     int // so many of the first documents are written or rejected
	Suspects int // so many of the next may have caused the error
}

func (e UnwrittenError) Unwrap() error { return e.error }

// ErrSlowTarget means that writing the first documents took so long that the others may be stale.
var ErrSlowTarget = errors.New("the target is slow, so the remaining documents are loaded again")

// reportRejections tells the leader which documents are newly rejected, and which are no longer
// rejected.
func (w *Writer) reportRejections(ctx context.Context, docs []target.Document, rejected map[string]error) error {
	known := w.cfg.state()
	if len(rejected) == 0 && len(known.Rejected) == 0 {
		return nil
	}

	before := known.Rejections()
	room := record.MaxListedRejections - len(known.Rejected)
	e := record.Event{Generation: w.cfg.Generation}
	for i := range docs {
		id := docs[i].ID
		was, listed := before[id]

		if tenant.IsFailure(rejected[id]) { // the loader has reported the tenant
			continue
		}
		if rejected[id] == nil {
			if listed {
				e.Accepted = append(e.Accepted, id)
			}
			continue
		}

		switch why := record.Truncate(rejected[id].Error(), record.MaxReasonBytes); {
		case listed && why == was:
		case listed, len(e.Rejected) < room:
			_, failing := errors.AsType[failingError](rejected[id])
			e.Rejected = append(e.Rejected, record.Rejection{ID: id, Why: why, Failing: failing})
		case w.cfg.isLoading() && w.cfg.Target.Switch != nil && known.CountsRejections():
			e.MoreRejected = true
			e.Unlisted++
		default:
			e.MoreRejected = !known.MoreRejected
		}
	}

	if len(e.Rejected) == 0 && len(e.Accepted) == 0 && !e.MoreRejected {
		return nil
	}
	if len(e.Rejected) > 0 {
		w.cfg.Logger.WarnContext(ctx, "documents were rejected",
			"fill", w.cfg.Generation, "count", len(rejected), "id", e.Rejected[0].ID, "why", e.Rejected[0].Why)
	}
	return w.cfg.Leader.Send(ctx, e)
}

// hasDelayMessage reports whether d's version comes from a delay message: the second copy
// of a change, sent minutes later. Such versions are odd (see consumer.Version).
func hasDelayMessage(d *target.Document) bool { return d.Version%2 == 1 }

// isRedundantWrite reports whether the write for a delay message (the second copy of a
// message, sent minutes later) can be skipped. The target must have the same content, and at least
// the version of the first copy, which is d.Version-1.
//
// Equal content alone is not enough. If a row changes from A to B and back to A, a slow process may
// still be about to write B. The target ignores that write only if it has stored a higher version.
func isRedundantWrite(d *target.Document, stored target.Stored) bool {
	return stored.Version >= d.Version-1 && stored.Hash == target.Hash(d.Body)
}

// dropRedundantWrites removes from docs the delay messages that would change nothing in the
// target. Deletes are always kept, because the target must record their version.
//
// It looks the documents up with a cheap search first, and then fetches the remaining ones by ID.
// The search sees the target as of its last index refresh, so it can miss another process's recent
// write. That adds no risk: the same write could also arrive right after the check.
//
// A lookup only saves writes, so the documents are written if it fails, as while a shard is down.
func (w *Writer) dropRedundantWrites(ctx context.Context, docs []target.Document) []target.Document {
	reader, ok := w.cfg.Target.Reader.(target.VersionReader)
	if !ok {
		return docs
	}

	candidates := map[string]uint64{}
	for i := range docs {
		if d := &docs[i]; hasDelayMessage(d) && d.Body != nil {
			candidates[d.ID] = target.Hash(d.Body)
		}
	}
	if len(candidates) == 0 {
		return docs
	}

	var stored map[string]target.Stored
	if !w.cfg.isLoading() { // a search would make the engine refresh an index that nobody reads yet
		var err error
		if stored, err = target.NewView(w.cfg.Target.Reader, w.cfg.Generation).MatchHashes(ctx, candidates); err != nil {
			return docs
		}
	}
	docs = slicesx.WithoutFunc(docs, func(d target.Document) bool { return isRedundantWrite(&d, stored[d.ID]) })

	var unrefreshed []string
	for i := range docs {
		if _, candidate := candidates[docs[i].ID]; candidate {
			unrefreshed = append(unrefreshed, docs[i].ID)
		}
	}
	stored, _ = reader.DocumentVersions(ctx, w.cfg.Generation, unrefreshed)
	return slices.DeleteFunc(docs, func(d target.Document) bool { return isRedundantWrite(&d, stored[d.ID]) })
}
