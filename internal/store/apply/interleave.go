package apply

import (
	"cmp"
	"slices"
	"sync"
	"time"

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

func (s *strand) moveOldestTo(t *turn) {
	d := s.docs[0]
	s.docs = s.docs[1:]
	t.include(d)

	if n := len(s.pieces); n == 0 || s.pieces[n-1].in != t {
		s.pieces = append(s.pieces, piece{in: t})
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

// take returns a turn with the oldest documents, or nil if all of own are already taken.
func (i *interleaver) take(own *strand, abort func()) *turn {
	i.mu.Lock()
	defer i.mu.Unlock()

	if len(own.docs) == 0 {
		return nil
	}

	t := newSharedTurn(abort)
	for len(i.strands) > 0 && len(t.docs) < write.MaxKeys {
		s := slices.MinFunc(i.strands, func(a, b *strand) int { return cmp.Compare(a.docs[0].version, b.docs[0].version) })
		s.moveOldestTo(t)

		if len(s.docs) == 0 {
			i.removeLocked(s)
			s.wake()
		}
	}
	return t
}
