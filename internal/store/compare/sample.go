package compare

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// A change of up to maxSmallChange IDs is sent smallChangePause after the last, at the earliest.
const (
	maxSmallChange   = 8
	smallChangePause = time.Minute
)

// Sample is this process's copy of a generation's record.Sample. Writes and passes renew it. The
// leader merges the copies of all processes and stores the result, so a start needs no query, and
// does not depend on what is left in the target.
type Sample struct {
	generation string
	leader     target.Leader

	saving    wait.Mutex    // guards the three fields below
	saved     record.Sample // the leader's state at the last merge
	sentAt    time.Time     // when a change was last sent
	justDrawn bool          // the leader has yet to hear of a complete draw

	mu      sync.Mutex
	current record.Sample
	drawing *record.Sample  // what the unfinished draw has found, or nil
	watched map[string]bool // see watch
}

// NewSample returns the sample of a generation, as the leader has stored it.
func NewSample(known *record.Generation, leader target.Leader) *Sample {
	return &Sample{generation: known.Name, leader: leader, saved: known.Sample.Clone(), current: known.Sample.Clone()}
}

// RecordWrites renews the sample with documents that were written, deleted or rejected.
func (s *Sample) RecordWrites(docs []target.Document, rejected map[string]error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for i := range docs {
		id := docs[i].ID
		s.setLocked(id, docs[i].Body != nil && rejected[id] == nil)
		delete(s.watched, id)
	}
}

// recordComparisons renews the sample with the documents that a pass has seen in the target.
func (s *Sample) recordComparisons(pairs map[string]comparison) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for id, pair := range pairs {
		if pair.want.isDocument() && pair.got.exists {
			s.setLocked(id, true)
		}
	}
}

func (s *Sample) set(id string, exists bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setLocked(id, exists)
}

func (s *Sample) setLocked(id string, exists bool) {
	for _, sample := range [...]*record.Sample{&s.current, s.drawing} {
		switch {
		case sample == nil:
		case exists:
			sample.Add(id)
		default:
			sample.Remove(id)
		}
	}
}

func (s *Sample) snapshot() record.Sample {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current.Clone()
}

// watch returns the sampled IDs, and starts to note which of them this process writes.
func (s *Sample) watch() []string {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.watched = make(map[string]bool, len(s.current.IDs))
	for _, id := range s.current.IDs {
		s.watched[id] = true
	}
	return slices.Clone(s.current.IDs)
}

// keepUnwritten removes the IDs that this process has written since the last call of watch.
func (s *Sample) keepUnwritten(ids []string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(ids, func(id string) bool { return !s.watched[id] })
}

// candidates returns the keys that the draw would take if they had documents, the best first. It
// starts a draw if none is unfinished.
func (s *Sample) candidates(keys []string) []string {
	s.mu.Lock()
	if s.drawing == nil {
		s.drawing = &record.Sample{}
	}
	drawing := record.Sample{Limit: s.drawing.Limit}
	s.mu.Unlock()

	keys = slices.DeleteFunc(keys, func(id string) bool { return !drawing.Admits(id) })
	slices.SortFunc(keys, record.CompareRanks)
	return keys
}

// MarkDrawn records that every document has been offered to the sample: by the draw that has just
// ended, or else by this process's writes.
func (s *Sample) MarkDrawn() {
	s.saving.Lock()
	defer s.saving.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.drawing != nil {
		s.current.Apply(&record.SampleChange{Added: s.drawing.IDs, Limit: s.drawing.Limit, Drawn: true})
	}

	s.drawing = nil
	s.current.Drawn = true
	s.justDrawn = true
}

// Save sends this process's changes to the leader, and takes over those of the other processes.
func (s *Sample) Save(ctx context.Context) error { return s.save(ctx, 0) }

// Merge is like Save, but postpones a small change. The sample of a small table changes with most
// inserts and deletes, and each change that is sent is a Raft write.
func (s *Sample) Merge(ctx context.Context) error { return s.save(ctx, smallChangePause) }

func (s *Sample) save(ctx context.Context, pause time.Duration) error {
	s.saving.Lock()
	defer s.saving.Unlock()

	sent := s.snapshot()
	change := sent.ChangesSince(&s.saved)
	if s.justDrawn {
		change.Added = sent.IDs
		change.Limit = sent.Limit
		change.Drawn = true
	}

	isSmall := len(change.Added)+len(change.Removed) <= maxSmallChange && !s.justDrawn
	switch {
	case change.IsEmpty():
	case isSmall && time.Since(s.sentAt) < pause:
		sent = s.saved
	default:
		if err := s.leader.Send(ctx, record.Event{Generation: s.generation, Sample: &change}); err != nil {
			return err
		}
		s.sentAt = time.Now()
	}

	s.saved = s.leader.CachedState().StateOf(s.generation).Sample
	s.justDrawn = false

	s.mu.Lock()
	defer s.mu.Unlock()

	meanwhile := s.current.ChangesSince(&sent)
	s.current = s.saved.Clone()
	s.current.Apply(&meanwhile)
	return nil
}
