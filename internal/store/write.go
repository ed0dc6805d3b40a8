package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// maxKeys and maxBytes bound the documents that are loaded and written at once. A single
	// document may exceed maxBytes.
	maxKeys  = 1000
	maxBytes = 4 << 20
	// maxLoadToWriteDelay is the longest allowed time between loading and writing a document. A
	// target keeps the version of a deleted document only for a while, so a process that was frozen
	// for longer could resurrect the document.
	maxLoadToWriteDelay = time.Minute
	// maxReasonBytes limits the length of a stored rejection reason, in bytes.
	maxReasonBytes = 300
)

// Handle implements consumer.Handler. The row's current state, not the message's operation, decides
// whether a document is written or deleted.
func (gen *generation) Handle(ctx context.Context, batch []kafkasync.Message) error {
	partition := batch[0].Partition
	gen.inFlight.Store(partition, batch[0].Committed.Add(batch[0].Delayed))
	if err := gen.applyBatch(ctx, batch); err != nil {
		return cmp.Or(gen.reindexOnDataLoss(ctx, err), err) // the batch is retried either way
	}
	gen.inFlight.Delete(partition)
	return nil
}

// batchWork is the work that a batch of messages requires.
type batchWork struct {
	docs            []Document      // deduplicated, and not loaded yet
	commits         []source.Commit // the transactions that must be visible before loading
	truncate        int64           // the version of the last truncate; 0 if there is none
	sweep           int64           // the highest sweep (Message.Sweep); 0 if none
	reconcileReason string          // why a reconciliation is needed; "" if none is
}

func (gen *generation) planWritesForMessages(batch []kafkasync.Message) batchWork {
	w, at := batchWork{docs: make([]Document, 0, len(batch))}, make(map[string]int, len(batch))
	for i := range batch {
		m := &batch[i]
		// Several tables may share the topic.
		if m.Table != gen.def.Table || m.Pipeline != gen.def.Pipeline {
			continue
		}
		version := consumer.Version(m)
		if m.Op == kafkasync.Truncated {
			if w.truncate = max(w.truncate, version); gen.cachedRaftState().QueryReadsChildTables() {
				w.reconcileReason = m.Table + " was truncated, and its inheriting tables may still have rows"
			}
			continue
		}
		// A backfill's last message requests a sweep of the documents that were not resent.
		// Reconcile instead if that sweep would delete too much: a backfill for all consumers does
		// not resend the rows of child tables (INHERITS), and a write-only target sweeps without
		// checking the database.
		if m.Sweep > 0 && m.For == "" && gen.target.Reader == nil && gen.cachedRaftState().QueryReadsChildTables() {
			w.reconcileReason = m.Table + " was backfilled without its inheriting tables"
		} else {
			w.sweep = max(w.sweep, m.Sweep)
		}
		commit := source.Commit{Pos: m.Pos, Xid: m.Xid, At: m.Committed}
		if m.Pos != "" && (len(w.commits) == 0 || w.commits[len(w.commits)-1] != commit) {
			w.commits = append(w.commits, commit)
		}
		// A batch can have several messages for one row, because the consumer merges them only if
		// their payloads are equal. Load the row once, with the highest version.
		if n, known := at[string(m.Key)]; known {
			w.docs[n].Version = max(w.docs[n].Version, version)
			continue
		}
		id := string(m.Key)
		at[id], w.docs = len(w.docs), append(w.docs, Document{ID: id, Version: version})
	}
	return w
}

func (gen *generation) applyBatch(ctx context.Context, batch []kafkasync.Message) error {
	if gen.target.Queue != nil {
		return gen.forwardMessagesToQueueTarget(ctx, batch)
	}
	w := gen.planWritesForMessages(batch)
	// A transaction can reach Kafka before queries see it, so wait until the batch's transactions
	// are visible.
	//
	// Also wait for the transaction that has triggered the reconciliation of a write-only target.
	// Such a reconciliation is a backfill, and its messages do not name that transaction.
	if pass := gen.cachedRaftState().Passes.Current; pass != nil && gen.target.Reader == nil {
		w.commits = append(w.commits, pass.CommitsToAwait()...)
	}
	if err := gen.documents.AwaitVisible(ctx, w.commits); err != nil {
		return err
	}
	if err := gen.loadAndWriteBatch(ctx, batch, w.docs); err != nil {
		return err
	}
	if w.truncate > 0 { // the documents of later messages have higher versions, and survive
		gen.truncating.Lock()
		err := gen.target.Writer.DeleteBelowVersion(ctx, gen.name, w.truncate)
		gen.truncating.Unlock()
		if err != nil {
			return fmt.Errorf("deleting the documents of the truncated table %s: %w", gen.def.Table, err)
		}
	}
	if w.sweep > gen.cachedRaftState().Sweep || w.reconcileReason != "" {
		return gen.store.commitEventViaLeader(ctx, record.Event{Generation: gen.name, Sweep: w.sweep, RequestPass: w.reconcileReason})
	}
	return nil
}

// loadAndWriteBatch loads docs, the documents that the batch's messages refer to, and writes them
// to the target.
//
// A large batch spends most of its time waiting for the writer semaphore. During that wait, newer
// small transactions may be written ahead of the batch. Once the batch holds the semaphore, they
// may still write documents that are not in the batch.
func (gen *generation) loadAndWriteBatch(ctx context.Context, batch []kafkasync.Message, docs []Document) error {
	if len(docs) == 0 {
		return nil
	}
	var express chan struct{}
	// A reindex or other partitions' backlog can occupy all writer slots, so a small batch may also
	// use the slot reserved for small transactions.
	if len(docs) <= smallTxnMessages && gen.isReadByApplications() {
		express = gen.store.smallTxnWriter
	}
	stop := gen.startPrioritizingSmallTxns(ctx, batch, nil)
	release, err := acquireEitherSemaphore(ctx, gen.store.writers, express)
	if stop(); err != nil {
		return err
	}
	defer gen.startPrioritizingSmallTxns(ctx, batch, docs)()
	defer release()
	return gen.writeHoldingSemaphore(ctx, docs)
}

// acquireEitherSemaphore takes a token from whichever semaphore has one first. others may be nil.
func acquireEitherSemaphore(ctx context.Context, tokens, others chan struct{}) (release func(), err error) {
	select {
	case others <- struct{}{}:
		return func() { <-others }, nil
	case tokens <- struct{}{}:
		return func() { <-tokens }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func newDocumentsWithVersion(ids []string, version int64) []Document {
	docs := make([]Document, len(ids))
	for i, id := range ids {
		docs[i] = Document{ID: id, Version: version}
	}
	return docs
}

// write loads and writes documents, and deletes those that the query does not return. A rejected
// document is recorded in Raft, and does not block the others.
func (gen *generation) write(ctx context.Context, docs []Document) error {
	return gen.loadDocumentsFromDB(ctx, docs, func(loaded []Document, rejected map[string]error) error {
		return gen.writeLoadedDocuments(ctx, loaded, rejected)
	})
}

// writeHoldingSemaphore is like write, for a caller that already holds a slot of the writer
// semaphore.
func (gen *generation) writeHoldingSemaphore(ctx context.Context, docs []Document) error {
	return gen.loadHoldingSemaphore(ctx, docs, func(loaded []Document, rejected map[string]error) error {
		return gen.writeLoadedDocuments(ctx, loaded, rejected)
	})
}

// writeLoadedDocuments writes the documents that loaded successfully, and adds those that the
// target rejects to rejected.
func (gen *generation) writeLoadedDocuments(ctx context.Context, loaded []Document, rejected map[string]error) error {
	toWrite := loaded
	if len(rejected) > 0 {
		toWrite = slices.DeleteFunc(slices.Clone(loaded), func(d Document) bool { return rejected[d.ID] != nil })
	}
	toWrite, err := gen.dropRedundantWrites(ctx, toWrite)
	if err != nil {
		return err
	}
	if len(toWrite) > 0 {
		rejectedByTarget, err := gen.writeToTarget(ctx, toWrite)
		if err != nil {
			return err
		}
		maps.Copy(rejected, rejectedByTarget)
		gen.store.written.Add(uint64(len(toWrite) - len(rejectedByTarget)))
	}
	return gen.reportRejections(ctx, loaded, rejected)
}

// loadDocumentsFromDB loads docs in parts, and calls use for each part. A body is nil if the query
// does not return the document. rejected holds the errors of documents that could not be built. The
// bodies are valid only during the call.
func (gen *generation) loadDocumentsFromDB(ctx context.Context, docs []Document, use func(loaded []Document, rejected map[string]error) error) error {
	if len(docs) == 0 {
		return nil
	}
	release, err := acquireEitherSemaphore(ctx, gen.store.writers, nil)
	if err != nil {
		return err
	}
	defer release()
	return gen.loadHoldingSemaphore(ctx, docs, use)
}

// loadHoldingSemaphore is like loadDocumentsFromDB, for a caller that already holds a slot of
// the writer semaphore.
func (gen *generation) loadHoldingSemaphore(ctx context.Context, docs []Document, use func(loaded []Document, rejected map[string]error) error) error {
	if err := gen.store.whyQueryMustNotRun(gen.def.Query); err != nil {
		return err
	}
	listed := rejectionReasons(gen.cachedRaftState())
	for maxDocs := gen.docsPerLoad.Load(); len(docs) > 0; {
		part, began := nextChunkToLoad(docs, int(maxDocs), listed), time.Now()
		rejected, size, err := gen.loadDocumentBodies(ctx, part)
		// Use the wall clock: the monotonic clock stops while the machine is suspended.
		age := time.Now().Round(0).Sub(began)
		gen.loadDuration.Add(int64(min(age, maxCountedQueryTime)))
		switch {
		case errors.Is(err, errBatchTooLarge), err == nil && age > maxLoadToWriteDelay && len(part) > 1:
			// The chunk was too large for memory, or took so long to load that its documents may be
			// stale. Retry with half as many documents.
			maxDocs = int64(len(part) / 2)
			gen.docsPerLoad.Store(maxDocs)
			continue
		case err != nil:
			return err
		case age > maxLoadToWriteDelay:
			return fmt.Errorf("a document was read from the database %s ago and may be stale, so it will be reloaded before it is written",
				age.Round(time.Second))
		case len(part) == int(maxDocs) && size < maxBytes/4:
			maxDocs = min(maxKeys, 2*maxDocs)
			gen.docsPerLoad.Store(maxDocs)
		}
		if err := use(part, rejected); err != nil {
			return err
		}
		docs = docs[len(part):]
	}
	return nil
}

// nextChunkToLoad returns a copy of the documents to load with the next SQL statement. A previously
// rejected document is loaded alone, because its query may time out again. In a shared statement,
// that would fail the other documents too, and repeated timeouts would be blamed on the whole
// query.
func nextChunkToLoad(docs []Document, maxDocs int, rejectedBefore map[string]string) []Document {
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
func (gen *generation) loadDocumentBodies(ctx context.Context, docs []Document) (rejected map[string]error, size int, err error) {
	rejected = map[string]error{}
	// Recover from a panic. It would crash this process, and then every process that receives the
	// same messages. Return errBatchTooLarge instead, so that the caller retries with half of the
	// documents. The document that causes the panic is eventually loaded alone, and is rejected.
	defer func() {
		switch cause := recover(); {
		case cause == nil:
		case len(docs) > 1:
			err = errBatchTooLarge
		default:
			rejected[docs[0].ID], err = fmt.Errorf("kafkasync cannot process the document because of a bug: %v", cause), nil
		}
	}()
	keys := idsOf(docs)
	var scratch []byte
	err = gen.documents.Load(ctx, keys, func(i int, fields []source.Field, why error) error {
		if why == nil {
			scratch, why = route.AppendDocument(scratch[:0], fields, gen.store.cfg.Encoding, gen.def.Booleans)
		}
		if why != nil {
			rejected[keys[i]] = why
			return nil //nolint:nilerr // a rejected document does not block the others
		}
		if size += len(scratch); size > maxBytes && len(docs) > 1 {
			return errBatchTooLarge
		}
		docs[i].Body = slices.Clone(scratch)
		delete(rejected, keys[i])
		return nil
	})
	return rejected, size, err
}

// reportRejections tells the leader which documents are newly rejected, and which are no longer
// rejected.
func (gen *generation) reportRejections(ctx context.Context, docs []Document, rejected map[string]error) error {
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
