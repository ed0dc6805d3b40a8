package write

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/bisect"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// Loader loads the documents of one generation from one database server.
type Loader struct {
	cfg       *Config
	documents source.Documents
	batch     *replicaBatch // the same as documents, if they are those of a batch on the replica

	*measurements
}

// measurements are shared by the loaders of a generation.
type measurements struct {
	docsPerLoad    atomic.Int64 // estimate of how many fit into MaxBytes
	docBytes       atomic.Int64 // the average size in the last load
	loadDuration   atomic.Int64
	replicaFailure atomic.Pointer[ReplicaFailure] // nil while the replica works

	// With AllBatches:
	fallback    atomic.Pointer[ReplicaFailure] // why batches read the primary; nil if they do not
	replicaWait atomic.Int64                   // how long the last batch has waited for the replica
}

// NewLoader returns a loader that reads the primary through documents.
func NewLoader(cfg *Config, documents source.Documents) *Loader {
	l := &Loader{cfg: cfg, documents: documents, measurements: &measurements{}}
	l.docsPerLoad.Store(MaxKeys)
	return l.WithScope(source.TenantScope{})
}

// from returns a loader of the same documents from another server.
func (l *Loader) from(documents source.Documents) *Loader {
	return &Loader{cfg: l.cfg, documents: documents, measurements: l.measurements}
}

// Keys returns up to limit of the table's keys after the cursor: see source.Documents.
func (l *Loader) Keys(ctx context.Context, cursor string, limit int) (keys []string, next string, _ error) {
	return l.documents.Keys(ctx, cursor, limit)
}

// KeysWithoutRow returns the keys for which it finds no row in the table, without running the
// query. It omits those of failing tenants. Only a load proves that a key has no document.
func (l *Loader) KeysWithoutRow(ctx context.Context, keys []string) ([]string, error) {
	if len(keys) == 0 {
		return nil, nil
	}

	found := make([]bool, len(keys))
	err := l.documents.KeysOnly().Load(ctx, keys, func(i int, _ []source.Field, why error) error {
		found[i] = why == nil || tenant.IsFailure(why)
		return nil
	})
	if err != nil {
		return nil, err
	}

	var absent []string
	for i, key := range keys {
		if !found[i] {
			absent = append(absent, key)
		}
	}
	return absent, nil
}

// AwaitVisible waits until queries see the commits.
func (l *Loader) AwaitVisible(ctx context.Context, commits []source.Commit) error {
	defer l.cfg.Meter.waitFor(record.OnCommit)()
	return l.documents.AwaitVisible(ctx, commits)
}

// IfVisible saves the round trip of AwaitVisible. It or the loads of its result fail with
// source.ErrNotVisible unless the commits are visible. With AllBatches, it is like AtNextMark.
func (l *Loader) IfVisible(ctx context.Context, commits []source.Commit) (*Loader, error) {
	if from, err := l.atNextMark(ctx, commits); err != nil || from != l {
		return from, err
	}

	guarded, ok := l.documents.Guarded(commits)
	if !ok {
		return nil, source.ErrNotVisible
	}
	return l.from(guarded), nil
}

// Reconnect makes later loads use new connections.
func (l *Loader) Reconnect() { l.documents.Reconnect() }

// Work returns the time spent on loads: see record.Generation.LoadWork.
func (l *Loader) Work() time.Duration { return time.Duration(l.loadDuration.Load()) }

// DocumentCost returns the database time of one document; 0 if unknown.
func (l *Loader) DocumentCost() time.Duration { return l.documents.DocumentCost() }

// Load loads docs in parts, and calls use for each part. A body is nil if the query
// does not return the document. rejected holds the errors of documents that could not be built. The
// bodies are valid only during the call.
func (l *Loader) Load(
	ctx context.Context, docs []target.Document, use func(loaded []target.Document, rejected map[string]error) error,
) error {
	if len(docs) == 0 {
		return nil
	}

	release, err := wait.Acquire(ctx, l.cfg.Slots, nil)
	if err != nil {
		return err
	}
	defer release()

	return l.LoadInSlot(ctx, docs, use)
}

// LoadInSlot is like Load, for a caller that already holds a slot of
// the writer semaphore.
func (l *Loader) LoadInSlot(
	ctx context.Context, docs []target.Document, use func(loaded []target.Document, rejected map[string]error) error,
) error {
	if err := l.cfg.MayRun(); err != nil {
		return err
	}

	listed := l.cfg.state().Rejections()
	maxDocs := l.docsPerLoad.Load()
	for len(docs) > 0 {
		l.renewOldMark(ctx)
		part := nextChunkToLoad(docs, int(maxDocs), listed)
		done, err := l.loadPartOfAnySize(ctx, part, &maxDocs, use)
		if err != nil {
			return err
		}
		docs = docs[done:]
	}
	return nil
}

// loadPart loads and uses the first documents of part, as many as the process has memory for. It
// returns how many are done, and adapts maxDocs.
func (l *Loader) loadPart(
	ctx context.Context, part []target.Document, maxDocs *int64, use func([]target.Document, map[string]error) error,
) (done int, _ error) {
	memory := l.cfg.Memory
	limit := memory.Take()
	began := time.Now()

	docBytes := max(1, int(l.docBytes.Load()))
	fitting := max(1, limit*3/4/docBytes)
	part = part[:min(len(part), fitting)]

	rejected, size, err := l.LoadBodies(ctx, part, limit)
	memory.Release(limit - size)
	defer memory.Release(size)
	l.docBytes.Store(int64(size / len(part)))

	// Use the wall clock: the monotonic clock stops while the machine is suspended.
	age := time.Now().Round(0).Sub(began)
	l.loadDuration.Add(int64(min(age, MaxCountedQueryTime)))
	if l.batch != nil { // the replica may have stopped at the mark
		age = l.batch.age()
	}

	isTooLarge := errors.Is(err, errBatchTooLarge) || errors.Is(err, source.ErrLargeRow)
	isTooOld := err == nil && age > target.MaxLoadToWriteDelay

	switch {
	case (isTooLarge || isTooOld) && len(part) > 1:
		// The part was too large for memory, or took so long to load that its documents may be
		// stale. Retry with half as many documents.
		*maxDocs = int64(len(part) / 2)
		l.docsPerLoad.Store(*maxDocs)
		return 0, nil
	case err != nil:
		return 0, err
	case isTooOld:
		return 0, fmt.Errorf("a document was read from the database %s ago and may be stale, so it will be reloaded before it is written",
			age.Round(time.Second))
	case len(part) == int(*maxDocs) && size < limit/4:
		*maxDocs = min(MaxKeys, 2**maxDocs)
		l.docsPerLoad.Store(*maxDocs)
	}

	err = use(part, rejected)
	if unwritten, ok := errors.AsType[UnwrittenError](err); ok && errors.Is(err, ErrSlowTarget) {
		return unwritten.Done, nil
	}
	return len(part), err
}

// nextChunkToLoad returns a copy of the documents to load with the next SQL statement. A previously
// rejected document is loaded alone, because its query may time out again. In a shared statement,
// that would fail the other documents too, and repeated timeouts would be blamed on the whole
// query.
func nextChunkToLoad(docs []target.Document, maxDocs int, rejectedBefore map[string]string) []target.Document {
	docs = docs[:min(len(docs), maxDocs)]
	for i := range docs {
		if _, rejected := rejectedBefore[docs[i].ID]; rejected {
			return slices.Clone(docs[:max(i, 1)])
		}
	}
	return slices.Clone(docs)
}

// IsRefusal reports whether the database has rejected a statement, and would do so again.
func IsRefusal(err error) bool {
	return errors.As(err, new(*source.QueryError)) || errors.As(err, new(*source.DeniedError))
}

// errBatchTooLarge means that documents must be loaded in smaller parts.
var errBatchTooLarge = errors.New("the batch of documents is too large to load in one query")

// LoadBodies sets the bodies of docs, and returns their size.
func (l *Loader) LoadBodies(ctx context.Context, docs []target.Document, limit int) (rejected map[string]error, size int, err error) {
	rejected = map[string]error{}
	defer l.cfg.Meter.waitFor(record.OnDatabase)()

	rowLimit := source.RowLimitOf(ctx)
	var scratch []byte
	set := func(d *target.Document, fields []source.Field, why error) error {
		estimate := estimateLargeDocument(fields)
		if estimate > rowLimit.Bytes {
			why = rowLimit.Exceeded
		}

		switch {
		case errors.Is(why, source.ErrLargeRow):
			return why
		case errors.Is(why, source.ErrRowTooLarge):
			why = target.ContentError{Err: source.ErrRowTooLarge}
		case why == nil:
			scratch, why = l.encode(slices.Grow(scratch[:0], estimate), fields)
		}
		if why != nil {
			rejected[d.ID] = why
			return nil //nolint:nilerr // a rejected document does not block the others
		}

		size += len(scratch)
		if size > limit && len(docs) > 1 {
			return errBatchTooLarge
		}

		if estimate > 0 { // a copy would be large
			d.Body, scratch = scratch, nil
		} else {
			d.Body = slices.Clone(scratch)
		}
		delete(rejected, d.ID)
		return nil
	}

	load := func(part []target.Document) error {
		return l.documents.Load(ctx, target.IDs(part), func(i int, fields []source.Field, why error) error {
			return set(&part[i], fields, why)
		})
	}
	reject := func(d target.Document, err error) {
		bug, _ := errors.AsType[*bisect.PanicError](err)
		rejected[d.ID] = fmt.Errorf("kafkasync cannot process the document because of a bug: %v", bug.Value)
	}

	// A panic would crash this process, and then every process that receives the same messages.
	err = bisect.Run(docs, load, bisect.IsPanic, reject)
	return rejected, size, err
}

// encode appends the document of a row. Its error is a target.ContentError.
func (l *Loader) encode(dst []byte, fields []source.Field) ([]byte, error) {
	if leavesOut := l.cfg.LeavesOut; leavesOut != nil && slices.ContainsFunc(fields, leavesOut) {
		fields = slices.DeleteFunc(slices.Clone(fields), leavesOut)
	}

	fields, err := route.DocumentFields(fields, l.cfg.Definition.Document)
	if err == nil {
		dst, err = route.AppendDocument(dst, fields, l.cfg.Encoding, l.cfg.Definition.Booleans)
	}
	if err != nil {
		return dst, target.ContentError{Err: err}
	}
	return dst, nil
}
