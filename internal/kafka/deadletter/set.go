package deadletter

import (
	"hash/maphash"
	"math"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// MaxRows is the number of open rows that a Set keeps, in about 10 MB.
const MaxRows = 100_000

// Set holds the open rows of one dead-letter topic. It is safe for concurrent use.
type Set struct {
	topic    string
	consumer string // the only one whose rows are kept; "" for all
	byChange bool   // see NewSetOfChanges
	seed     maphash.Seed

	reading  wait.Mutex // guards the next three fields
	topicID  string
	read     map[int32]span // by partition
	segments map[int32][]segment

	mu   sync.RWMutex
	open map[uint64]letter // by the hash of the subject, because a key can have any size
	// queues holds the seq of each open change in ascending order, by Row.Queue.
	queues map[uint64][]int64
	// The partitions are read in any order, so a resolution may come before its letter.
	closed    map[uint64]letter // by the resolutions of the running Update
	closedAll map[string]place  // by consumer
	dropped   map[string]place  // by consumer, the last letter that did not fit

	listing wait.Mutex       // guards listed
	listed  map[place]Letter // see Oldest
}

// span holds the offsets that have been read.
type span struct{ begin, next int64 }

// place is where a record is in the dead-letter topic.
type place struct {
	partition int32
	offset    int64
	written   int64 // in Unix milliseconds
}

// justSent is the partition of a letter that this process has sent, and not read yet.
const justSent = -1

func (p place) isAfter(other place) bool {
	if p.partition == other.partition {
		return p.offset > other.offset
	}
	return p.written >= other.written
}

// letter stands for all letters of an open row. It is the one with the highest seq. That of a
// change is the first one, with the lowest seq.
type letter struct {
	place

	consumer string
	isChange bool
	queue    uint64 // the Row.Queue in which it holds up later changes; 0 if it does not
	seq      int64
	since    int64 // when the row was opened, in Unix milliseconds
}

// NewSet returns an empty set of a consumer's rows, or of all rows if consumer is "".
func NewSet(topic, consumer string) *Set {
	s := &Set{topic: topic, consumer: consumer, seed: maphash.MakeSeed()}
	s.reset()
	return s
}

func (s *Set) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.read = map[int32]span{}
	s.segments = map[int32][]segment{}
	s.open = map[uint64]letter{}
	s.queues = map[uint64][]int64{}
	s.closed = map[uint64]letter{}
	s.closedAll = map[string]place{}
	s.dropped = map[string]place{}
}

func (s *Set) rowFor(of subject, seq int64) Row {
	r := Row{ID: of.hash(s.seed), HoldsUp: of.kind == change, seq: seq}
	if of.kind == change || of.kind == delayedChange {
		of.kind = row
		of.value = nil
		r.Queue = of.hash(s.seed) | 1
	}
	return r
}

// apply adds a record of the topic.
func (s *Set) apply(decoder *group.Decoder, partition int32, r *group.Record) {
	d := decode(decoder, r)
	s.addToSegment(partition, r.Offset, r.Written, d.message.Topic == "")
	if d.message.Topic == "" || s.consumer != "" && d.consumer != s.consumer {
		return
	}

	at := place{partition: partition, offset: r.Offset, written: r.Written.UnixMilli()}
	about := s.rowFor(d.subject())

	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case !d.isResolution:
		s.add(about.ID, about.letterAt(at, d.consumer))
	case d.message.Topic == allTopics:
		s.closeAll(d.consumer, at)
	default:
		s.close(about.ID, about.repairsUpTo(), at)
	}
}

func (s *Set) add(id uint64, l letter) {
	if resolution, ok := s.closed[id]; ok && resolution.seq >= l.seq && !l.isAfter(resolution.place) {
		return
	}
	if resolution, ok := s.closedAll[l.consumer]; ok && !l.isAfter(resolution) {
		return
	}

	before, isOpen := s.open[id]
	switch {
	case !isOpen && len(s.open) >= MaxRows:
		s.dropped[l.consumer] = l.place
	case !isOpen:
		s.put(id, l)
	case l.isChange:
		before.seq = min(l.seq, before.seq)
		if before.partition == justSent {
			before.place = l.place
		}
		s.put(id, before)
	case l.seq >= before.seq:
		l.since = min(l.since, before.since)
		s.put(id, l)
	}
}

func (s *Set) close(id uint64, seq int64, resolution place) {
	if l, isOpen := s.open[id]; isOpen && seq >= l.seq && resolution.isAfter(l.place) {
		s.remove(id)
	}
	if len(s.closed) < MaxRows {
		s.closed[id] = letter{place: resolution, seq: seq}
	}
}

func (s *Set) closeAll(consumer string, resolution place) {
	s.removeFunc(func(l letter) bool { return l.consumer == consumer && resolution.isAfter(l.place) })
	if resolution.isAfter(s.dropped[consumer]) {
		delete(s.dropped, consumer)
	}
	if before, ok := s.closedAll[consumer]; !ok || resolution.isAfter(before) {
		s.closedAll[consumer] = resolution
	}
}

// IsEmpty reports whether no row is open.
func (s *Set) IsEmpty() bool { return s.Len() == 0 }

// Row is a message as a Set knows it.
type Row struct {
	ID uint64 // what the message is about, for as long as the set exists
	// Queue is the same for the changes of one database row. It is 0 unless ID stands for a change.
	Queue uint64
	// HoldsUp is set for a change that the later ones must wait for. A delay message only waits.
	HoldsUp bool

	seq int64
}

func (r Row) letterAt(at place, consumer string) letter {
	l := letter{place: at, consumer: consumer, isChange: r.Queue != 0, seq: r.seq, since: at.written}
	if r.HoldsUp {
		l.queue = r.Queue
	}
	return l
}

// repairsUpTo returns the highest seq of a letter that the success of r closes. Any copy of a
// change is as good as another.
func (r Row) repairsUpTo() int64 {
	if r.Queue != 0 {
		return math.MaxInt64
	}
	return r.seq
}

// RowOf returns the row of a message of the set's consumer.
func (s *Set) RowOf(m *kafkasync.Message) Row {
	return s.rowFor(subjectOf(s.consumer, m, s.ChangeID(m)))
}

// IsOpen reports whether the set's consumer has an open letter about the row.
func (s *Set) IsOpen(r Row) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()

	_, isOpen := s.open[r.ID]
	return isOpen
}

// IsRepairedBy reports whether the success of r closes a letter of the set's consumer.
func (s *Set) IsRepairedBy(r Row) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()

	l, isOpen := s.open[r.ID]
	return isOpen && r.repairsUpTo() >= l.seq
}

// NoteLetter opens the row of a letter that the set's consumer has just sent for r.
func (s *Set) NoteLetter(r Row) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.add(r.ID, r.letterAt(place{partition: justSent, written: time.Now().UnixMilli()}, s.consumer))
}

// NoteResolution closes the row of a resolution that the set's consumer has just sent for m.
func (s *Set) NoteResolution(m *kafkasync.Message) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.remove(s.RowOf(m).ID)
}

// Summary describes the open rows of one consumer.
type Summary struct {
	Rows  int
	More  bool      // further rows did not fit into the set; they may be open
	Since time.Time // when the oldest row was opened
}

// Summaries returns the summary of each consumer that has open rows.
func (s *Set) Summaries() map[string]Summary {
	s.mu.RLock()
	defer s.mu.RUnlock()

	all := map[string]Summary{}
	for consumer, last := range s.dropped {
		all[consumer] = Summary{More: true, Since: time.UnixMilli(last.written)}
	}

	for _, l := range s.open {
		one := all[l.consumer]
		one.Rows++
		one.Since = timex.EarlierKnown(one.Since, time.UnixMilli(l.since))
		all[l.consumer] = one
	}
	return all
}

// OpenOffsets returns, by partition, the offset of one letter for each open row.
func (s *Set) OpenOffsets() map[int32]map[int64]bool {
	s.mu.RLock()
	defer s.mu.RUnlock()

	offsets := map[int32]map[int64]bool{}
	for _, l := range s.open {
		if offsets[l.partition] == nil {
			offsets[l.partition] = map[int64]bool{}
		}
		offsets[l.partition][l.offset] = true
	}
	return offsets
}
