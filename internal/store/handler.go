package store

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// handler consumes the table's topic for one generation.
type handler struct {
	gen      *generation
	group    consumer.Config
	consumer atomic.Pointer[consumer.Consumer] // nil while not consuming
	// inFlight maps each partition to its oldest unfinished message.
	inFlight sync.Map
	// truncating lets only one TRUNCATE message be applied at a time. Every partition delivers a
	// copy of the message, and only the first copy has many documents to delete.
	truncating sync.Mutex
	smallTxns  smallTxnQueues
	recent     recentDocuments
	repeats    atomic.Pointer[pace.Account] // holds the debt of collectRepeats
}

// unfinished is a message that is being handled. A delay message counts from when it was due.
type unfinished struct {
	since time.Time
	seq   int64
}

// Handle implements consumer.Handler. The row's current state, not the message's operation, decides
// whether a document is written or deleted.
func (h *handler) Handle(ctx context.Context, batch []kafkasync.Message) error {
	partition := batch[0].Partition
	h.inFlight.Store(partition, unfinished{batch[0].Committed.Add(batch[0].Delayed), batch[0].Seq + batch[0].Delayed.Microseconds()})
	if err := h.applyBatch(ctx, batch); err != nil {
		return cmp.Or(h.gen.reindexOnDataLoss(ctx, err), err) // the batch is retried either way
	}
	h.inFlight.Delete(partition)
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

func (h *handler) planWritesForMessages(batch []kafkasync.Message) batchWork {
	w, at := batchWork{docs: make([]Document, 0, len(batch))}, make(map[string]int, len(batch))
	for i := range batch {
		m := &batch[i]
		// Several tables may share the topic.
		if m.Table != h.gen.def.Table || m.Pipeline != h.gen.def.Pipeline {
			continue
		}
		version := consumer.Version(m)
		if m.Op == kafkasync.Truncated {
			if w.truncate = max(w.truncate, version); h.gen.cachedRaftState().QueryReadsChildTables() {
				w.reconcileReason = m.Table + " was truncated, and its inheriting tables may still have rows"
			}
			continue
		}
		// A backfill's last message requests a sweep of the documents that were not resent.
		// Reconcile instead if that sweep would delete too much: a backfill for all consumers does
		// not resend the rows of child tables (INHERITS), and a write-only target sweeps without
		// checking the database.
		if m.Sweep > 0 && m.For == "" && h.gen.target.Reader == nil && h.gen.cachedRaftState().QueryReadsChildTables() {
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

func (h *handler) applyBatch(ctx context.Context, batch []kafkasync.Message) error {
	if h.gen.target.Queue != nil {
		return h.forwardMessagesToQueueTarget(ctx, batch)
	}
	w := h.planWritesForMessages(batch)
	// A transaction can reach Kafka before queries see it, so wait until the batch's transactions
	// are visible.
	//
	// Also wait for the transaction that has triggered the reconciliation of a write-only target.
	// Such a reconciliation is a backfill, and its messages do not name that transaction.
	if pass := h.gen.cachedRaftState().Passes.Current; pass != nil && h.gen.target.Reader == nil {
		w.commits = append(w.commits, pass.CommitsToAwait()...)
	}
	if err := h.gen.loader.awaitVisible(ctx, w.commits); err != nil {
		return err
	}
	if err := h.loadAndWriteBatch(ctx, batch, w.docs); err != nil {
		return err
	}
	if w.truncate > 0 { // the documents of later messages have higher versions, and survive
		h.truncating.Lock()
		err := h.gen.target.Writer.DeleteBelowVersion(ctx, h.gen.name, w.truncate)
		h.truncating.Unlock()
		if err != nil {
			return fmt.Errorf("deleting the documents of the truncated table %s: %w", h.gen.def.Table, err)
		}
	}
	if w.sweep > h.gen.cachedRaftState().Sweep || w.reconcileReason != "" {
		return h.gen.store.commitEventViaLeader(ctx, record.Event{Generation: h.gen.name, Sweep: w.sweep, RequestPass: w.reconcileReason})
	}
	return nil
}

// loadAndWriteBatch loads docs, the documents that the batch's messages refer to, and writes them
// to the target.
//
// A large batch spends most of its time waiting for the writer semaphore. During that wait, newer
// small transactions may be written ahead of the batch. Once the batch holds the semaphore, they
// may still write documents that are not in the batch.
func (h *handler) loadAndWriteBatch(ctx context.Context, batch []kafkasync.Message, docs []Document) error {
	if len(docs) == 0 {
		return nil
	}
	charge := h.collectRepeats(ctx, batch, docs)
	var express chan struct{}
	// A reindex or other partitions' backlog can occupy all writer slots, so a small batch may also
	// use the slot reserved for small transactions.
	if len(docs) <= smallTxnMessages && h.gen.isReadByApplications() {
		express = h.gen.store.smallTxnWriter
	}
	stop := h.startPrioritizingSmallTxns(ctx, batch, nil)
	release, err := acquireEitherSemaphore(ctx, h.gen.store.writers, express)
	if stop(); err != nil {
		return err
	}
	defer h.startPrioritizingSmallTxns(ctx, batch, docs)()
	defer release()
	from := h.gen.loaderFor(ctx, len(docs))
	defer h.gen.loader.learnFrom(from)
	began := time.Now()
	return from.loadHoldingSemaphore(ctx, docs, func(loaded []Document, rejected map[string]error) error {
		charge(time.Since(began))
		defer func() { began = time.Now() }()
		return h.gen.writeLoadedDocuments(ctx, loaded, rejected)
	})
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
