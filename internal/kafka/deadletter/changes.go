package deadletter

import (
	"slices"

	"github.com/kafkasync/kafkasync"
)

// A handler with effects needs every change of a row, in order. Each of its letters therefore
// stands for one change, and the open changes of a row form a queue. Their order is that of their
// lowest seq, because a replay or a failed redrive writes an early change again, after later ones.
//
// A redrive follows the topic, and a change that it sends too early needs another. So the first
// letter of a change stands for it. For the same reason, a delay message holds up nothing: its
// letter follows those of later changes.

// NewSetOfChanges is NewSet for a consumer whose letters stand for changes.
func NewSetOfChanges(topic, consumer string) *Set {
	s := NewSet(topic, consumer)
	s.byChange = true
	return s
}

// ChangeID returns the HeaderChange of the consumer's letter for m, or "" if it has none.
func (s *Set) ChangeID(m *kafkasync.Message) string {
	if !s.byChange || m.Changes == nil {
		return ""
	}
	return m.ChangeID()
}

// Rank returns the place of a change in its row's queue; the lowest comes first. isBehindLetter
// says that an open letter comes before it.
func (s *Set) Rank(r Row) (rank int64, isBehindLetter bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()

	rank = r.seq
	if l, isOpen := s.open[r.ID]; isOpen {
		rank = min(rank, l.seq)
	}
	if !r.HoldsUp { // a delay message follows its own change
		rank++
	}

	queue := s.queues[r.Queue]
	return rank, len(queue) > 0 && queue[0] < rank
}

// Len returns the number of open rows and changes.
func (s *Set) Len() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return len(s.open)
}

// put opens a letter, or replaces the open one.
func (s *Set) put(id uint64, l letter) {
	s.remove(id)
	s.open[id] = l

	if l.queue != 0 {
		at, _ := slices.BinarySearch(s.queues[l.queue], l.seq)
		s.queues[l.queue] = slices.Insert(s.queues[l.queue], at, l.seq)
	}
}

func (s *Set) remove(id uint64) {
	l := s.open[id]
	delete(s.open, id)

	queue := s.queues[l.queue]
	switch at, found := slices.BinarySearch(queue, l.seq); {
	case !found:
	case len(queue) == 1:
		delete(s.queues, l.queue)
	default:
		s.queues[l.queue] = slices.Delete(queue, at, at+1)
	}
}

func (s *Set) removeFunc(matches func(letter) bool) {
	for id, l := range s.open {
		if matches(l) {
			s.remove(id)
		}
	}
}
