package apply

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// strandDocs is how much of its backlog a partition puts into a strand. Between two strands it
// misses a few writes, and its rows of their tenants need extra queries, so strands must be long.
const strandDocs = 3 * write.MaxKeys

// strandLinger is how long a new strand waits for the other partitions to read their parts of the
// same tenants. Meanwhile, their writes can already take its documents.
const strandLinger = 50 * time.Millisecond

// interleaver puts the partitions' parts of a backfill back into the order in which they were read.
// Kafka spreads a tenant's rows over all partitions, and a load needs one query for each of its
// tenants. In their original order, a small tenant's rows cost one query, not one per partition.
//
// Each partition adds a strand. Until all of its strand is taken, its goroutine writes the oldest
// documents of all strands. It then waits for the writes that have taken its own.
type interleaver struct {
	mu      sync.Mutex
	strands []*strand
}

// strand holds one partition's documents. interleaver.mu guards its fields until it is removed.
type strand struct {
	docs   []*pendingDoc // not taken yet, oldest first
	pieces []piece       // the others
	wake   func()        // is called when all are taken
}

// piece is a strand's part of one write.
type piece struct {
	in   *combinedWrite
	docs []*pendingDoc
}

func (s *strand) moveOldestTo(c *combinedWrite) {
	d := s.docs[0]
	s.docs = s.docs[1:]
	c.include(d)

	if n := len(s.pieces); n == 0 || s.pieces[n-1].in != c {
		s.pieces = append(s.pieces, piece{in: c})
	}
	last := &s.pieces[len(s.pieces)-1]
	last.docs = append(last.docs, d)
}

// isStrand reports whether docs are from a backfill of several tenants, and may be interleaved.
//
// Until a strand is done, it reports no progress, and no edit overtakes its documents. That rules
// out a long merged backlog, and a loaded target that applications read.
func (h *Handler) isStrand(docs []*pendingDoc) bool {
	if h.cfg.Definition.Tenants == nil || len(docs) == 0 || len(docs) > strandDocs+write.MaxKeys {
		return false
	}
	if h.cfg.Leader.CachedState().Record.Live != nil && h.isReadByApplications() {
		return false
	}

	first, last := docs[0], docs[len(docs)-1]
	return first.backfilled > 0 && last.backfilled > 0 && tenant.Of(first.id) != tenant.Of(last.id)
}

// writeInterleaved writes documents of w together with their neighbors in other partitions. If ctx
// ends, it aborts the writes that have any of them, as writeCombined does.
func (h *Handler) writeInterleaved(ctx context.Context, w *work, docs []*pendingDoc) error {
	if err := h.cfg.Loader.AwaitVisible(ctx, w.commitsToAwait()); err != nil {
		return err
	}

	waiting, wake := context.WithCancel(ctx)
	defer wake()

	own := &strand{docs: docs, wake: wake}
	h.interleaver.add(own)

	wait.For(waiting, strandLinger)
	for more := true; more && waiting.Err() == nil && !w.isStopping(); {
		release, err := wait.Acquire(waiting, h.cfg.Slots, nil)
		if err != nil {
			break
		}
		more = h.writeOldest(ctx, own)
		release()
	}

	h.interleaver.remove(own)
	return w.finishStrand(ctx, own)
}

// finishStrand waits for the writes of a removed strand, and records their results.
func (w *work) finishStrand(ctx context.Context, s *strand) (failure error) {
	isComplete := len(s.docs) == 0
	for _, p := range s.pieces {
		err := w.finishShared(p.docs, p.in.await(ctx))
		isComplete = isComplete && err == nil
		if !errors.Is(err, errWriteAlone) {
			failure = cmp.Or(failure, err)
		}
	}

	switch {
	case isComplete || failure != nil:
		return failure
	case w.isStopping():
		return group.ErrStopped
	}
	return cmp.Or(context.Cause(ctx), errWriteAlone)
}

// writeOldest writes the oldest documents of all strands. It returns false if that fails, or if
// all of own are already taken. The caller holds a writer slot.
func (h *Handler) writeOldest(ctx context.Context, own *strand) bool {
	ctx, abort := context.WithCancel(ctx)
	defer abort()

	c := h.interleaver.take(own, abort)
	if c == nil {
		return false
	}

	from := h.cfg.Loader.ForBatch(ctx, len(c.docs))
	_, c.err = h.loadAndWrite(ctx, from, h.cfg.Writer.WriteLoaded, c.docs)
	if c.err != nil && ctx.Err() != nil {
		c.err = errWriteAlone
	}

	close(c.done)
	return c.err == nil
}

func (i *interleaver) add(s *strand) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.strands = append(i.strands, s)
}

func (i *interleaver) remove(s *strand) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.removeLocked(s)
}

func (i *interleaver) removeLocked(s *strand) {
	i.strands = slices.DeleteFunc(i.strands, func(other *strand) bool { return other == s })
}

// take returns a write of the oldest documents, or nil if all of own are already taken.
func (i *interleaver) take(own *strand, abort func()) *combinedWrite {
	i.mu.Lock()
	defer i.mu.Unlock()

	if len(own.docs) == 0 {
		return nil
	}

	c := &combinedWrite{abort: abort, done: make(chan struct{})}
	for len(i.strands) > 0 && len(c.docs) < write.MaxKeys {
		s := slices.MinFunc(i.strands, func(a, b *strand) int { return cmp.Compare(a.docs[0].version, b.docs[0].version) })
		s.moveOldestTo(c)

		if len(s.docs) == 0 {
			i.removeLocked(s)
			s.wake()
		}
	}
	return c
}
