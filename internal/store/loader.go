package store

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
)

// maxLoadToWriteDelay is the longest allowed time between loading and writing a document. A target
// keeps the version of a deleted document only for a while, so a process that was frozen for longer
// could resurrect the document.
const maxLoadToWriteDelay = time.Minute

// loader loads the documents of one generation from one database server.
type loader struct {
	store     *Store
	name      string // of the generation
	def       record.Definition
	documents source.Documents

	docsPerLoad  atomic.Int64  // estimate of how many fit into maxBytes
	docBytes     *atomic.Int64 // the average size in the last load
	loadDuration atomic.Int64  // see record.Generation.LoadWork
}

func newLoader(s *Store, known *record.Generation) *loader {
	d := known.Definition
	if d.Hash == s.cfg.Definition.Hash { // a leader of an earlier release drops the field
		d.Document = s.cfg.Definition.Document
	}
	l := &loader{store: s, name: known.Name, def: d, docBytes: new(atomic.Int64), documents: s.cfg.Documents(source.Query{Table: d.Table, SQL: d.Query})}
	l.docsPerLoad.Store(maxKeys)
	return l
}

// from returns a loader of the same documents from another server.
func (l *loader) from(documents source.Documents) *loader {
	other := &loader{store: l.store, name: l.name, def: l.def, docBytes: l.docBytes, documents: documents}
	other.docsPerLoad.Store(l.docsPerLoad.Load())
	return other
}

// loadDocumentsFromDB loads docs in parts, and calls use for each part. A body is nil if the query
// does not return the document. rejected holds the errors of documents that could not be built. The
// bodies are valid only during the call.
func (l *loader) loadDocumentsFromDB(ctx context.Context, docs []target.Document, use func(loaded []target.Document, rejected map[string]error) error) error {
	if len(docs) == 0 {
		return nil
	}
	release, err := wait.Acquire(ctx, l.store.writers, nil)
	if err != nil {
		return err
	}
	defer release()
	return l.loadHoldingSemaphore(ctx, docs, use)
}

// loadHoldingSemaphore is like loadDocumentsFromDB, for a caller that already holds a slot of
// the writer semaphore.
func (l *loader) loadHoldingSemaphore(ctx context.Context, docs []target.Document, use func(loaded []target.Document, rejected map[string]error) error) error {
	if err := l.store.whyQueryMustNotRun(l.def.Query); err != nil {
		return err
	}
	listed := rejectionReasons(l.store.cachedRaftState(l.name))
	for maxDocs := l.docsPerLoad.Load(); len(docs) > 0; {
		done, err := l.loadPart(ctx, nextChunkToLoad(docs, int(maxDocs), listed), &maxDocs, use)
		if err != nil {
			return err
		}
		docs = docs[done:]
	}
	return nil
}

// loadPart loads and uses the first documents of part, as many as the process has memory for. It
// returns how many are done, and adapts maxDocs.
func (l *loader) loadPart(ctx context.Context, part []target.Document, maxDocs *int64, use func([]target.Document, map[string]error) error) (done int, _ error) {
	memory := &l.store.cfg.Memory.documents
	limit, began := memory.take(), time.Now()
	part = part[:min(len(part), max(1, limit*3/4/max(1, int(l.docBytes.Load()))))]
	rejected, size, err := l.loadDocumentBodies(ctx, part, limit)
	memory.release(limit - size)
	defer memory.release(size)
	l.docBytes.Store(int64(size / len(part)))
	// Use the wall clock: the monotonic clock stops while the machine is suspended.
	age := time.Now().Round(0).Sub(began)
	l.loadDuration.Add(int64(min(age, maxCountedQueryTime)))
	switch {
	case errors.Is(err, errBatchTooLarge), err == nil && age > maxLoadToWriteDelay && len(part) > 1:
		// The part was too large for memory, or took so long to load that its documents may be
		// stale. Retry with half as many documents.
		*maxDocs = int64(len(part) / 2)
		l.docsPerLoad.Store(*maxDocs)
		return 0, nil
	case err != nil:
		return 0, err
	case age > maxLoadToWriteDelay:
		return 0, fmt.Errorf("a document was read from the database %s ago and may be stale, so it will be reloaded before it is written",
			age.Round(time.Second))
	case len(part) == int(*maxDocs) && size < limit/4:
		*maxDocs = min(maxKeys, 2**maxDocs)
		l.docsPerLoad.Store(*maxDocs)
	}
	err = use(part, rejected)
	if unwritten, ok := errors.AsType[unwrittenError](err); ok && errors.Is(err, errSlowTarget) {
		return unwritten.done, nil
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

// rejectionReasons returns, by document ID, why each of the generation's rejected documents could
// not be built or written.
func rejectionReasons(known *record.Generation) map[string]string {
	reasons := make(map[string]string, len(known.Refused))
	for _, r := range known.Refused {
		reasons[r.ID] = r.Why
	}
	return reasons
}

// errBatchTooLarge means that documents must be loaded in smaller parts.
var errBatchTooLarge = errors.New("the batch of documents is too large to load in one query")

// loadDocumentBodies sets the bodies of docs, and returns their size.
func (l *loader) loadDocumentBodies(ctx context.Context, docs []target.Document, limit int) (rejected map[string]error, size int, err error) {
	rejected = map[string]error{}
	defer l.store.meter.waitFor(record.OnDatabase)()
	var scratch []byte
	set := func(d *target.Document, fields []source.Field, why error) error {
		if why == nil {
			fields, why = route.DocumentFields(fields, l.def.Document)
		}
		if why == nil {
			scratch, why = route.AppendDocument(scratch[:0], fields, l.store.cfg.Encoding, l.def.Booleans)
		}
		if why != nil {
			rejected[d.ID] = why
			return nil //nolint:nilerr // a rejected document does not block the others
		}
		if size += len(scratch); size > limit && len(docs) > 1 {
			return errBatchTooLarge
		}
		d.Body = slices.Clone(scratch)
		delete(rejected, d.ID)
		return nil
	}
	// A panic would crash this process, and then every process that receives the same messages.
	err = bisect.Run(docs, func(part []target.Document) error {
		return l.documents.Load(ctx, idsOf(part), func(i int, fields []source.Field, why error) error { return set(&part[i], fields, why) })
	}, bisect.IsPanic, func(d target.Document, err error) {
		bug, _ := errors.AsType[*bisect.PanicError](err)
		rejected[d.ID] = fmt.Errorf("kafkasync cannot process the document because of a bug: %v", bug.Value)
	})
	return rejected, size, err
}
