package staleness

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// usualBound is the staleness that a store may have while no work is postponed on purpose.
const usualBound = api.UsualStaleBoundSeconds * time.Second

// waiting is the oldest unfinished work of a stage, or of a whole store. Its JSON is in Raft.
type waiting struct {
	Stage api.StaleStage `json:"stage,omitempty"` // "": nothing waits
	Since time.Time      `json:"since"`           // the documents lack no earlier commit
	Due   time.Time      `json:"due"`             // when the work should be done
}

func waitingSince(stage api.StaleStage, since time.Time, postponed time.Duration) waiting {
	return waiting{Stage: stage, Since: since, Due: since.Add(usualBound + postponed)}
}

// oldestOf returns the oldest work, and the first among equals. If any work is overdue, the result
// has its stage and deadline, so that the long bound of a pass hides no other stage's trouble.
func oldestOf(now time.Time, all ...waiting) waiting {
	oldest := waitingSince("", now, 0)
	for _, w := range all {
		if w.Since.Before(oldest.Since) {
			oldest = w
		}
	}

	for _, w := range all {
		if w.Due.Before(now) && !oldest.Due.Before(now) {
			oldest.Stage, oldest.Due = w.Stage, w.Due
		}
	}
	return oldest
}

// maxHandOffs limits the memory of a relay whose reader is stuck.
const maxHandOffs = 128

// relay keeps the age of commits while they move from a writer to a reader. A message cannot do
// that, because those of backfills and deferred rows have the time at which they were sent.
//
// The relay notes the writer's oldest unfinished work together with the offsets that the writer has
// reached. Once the reader has passed those offsets, the reader lacks nothing older than that work.
type relay struct {
	arrived waiting   // the writer's work at the newest hand-off that the reader has passed
	pending []handOff // the later ones, oldest first
}

type handOff struct {
	at   time.Time
	work waiting
	ends []int64 // by partition
}

func (r *relay) handOff(now time.Time, work waiting, ends []int64) {
	if n := len(r.pending); n > 0 && slices.Equal(r.pending[n-1].ends, ends) {
		r.pending[n-1].work = work
		return
	}

	if len(r.pending) == maxHandOffs { // fewer hand-offs can only make the staleness too high
		for i := range maxHandOffs / 2 {
			r.pending[i] = r.pending[2*i]
		}
		r.pending = r.pending[:maxHandOffs/2]
	}
	r.pending = append(r.pending, handOff{at: now, work: work, ends: ends})
}

// receive records the reader's offsets. It starts at the newest hand-off, because the offsets of
// older ones are out of reach after a topic was recreated.
func (r *relay) receive(done map[int32]int64) {
	for i, h := range slices.Backward(r.pending) {
		if hasReached(done, h.ends) {
			r.arrived = h.work
			r.pending = slices.Delete(r.pending, 0, i+1)
			return
		}
	}
}

func hasReached(done map[int32]int64, ends []int64) bool {
	for partition, end := range ends {
		if done[int32(partition)] < end {
			return false
		}
	}
	return true
}
