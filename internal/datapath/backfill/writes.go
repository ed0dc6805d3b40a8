package backfill

import (
	"context"
	"sync"

	"github.com/kafkasync/kafkasync/source"
)

// A Raft write takes an fsync and a round trip, and a lost slot needs one for each of thousands of
// tables. Writes that are in flight together share both, as in a group commit.

// maxConcurrentWrites is how many backfills are stored concurrently. Raft commits concurrent
// entries together, with one write to disk and one round trip.
const maxConcurrentWrites = 64

// write holds the arguments and the results of Repository.Save.
type write struct {
	backfill Backfill
	repaired []source.Gap

	stored Backfill
	err    error
}

func deletionOf(bf Backfill) *write {
	bf.State = ""
	return &write{backfill: bf}
}

// saveAll executes independent writes, in any order.
func saveAll(ctx context.Context, repo Repository, writes []*write) {
	var saving sync.WaitGroup

	for first := range min(len(writes), maxConcurrentWrites) {
		saving.Go(func() {
			for i := first; i < len(writes); i += maxConcurrentWrites {
				w := writes[i]
				w.stored, w.err = repo.Save(ctx, w.backfill, w.repaired)
			}
		})
	}
	saving.Wait()
}

// createAll stores new backfills, and adds them to the schedule. A later poll repeats a failed one.
func (s *schedule) createAll(ctx context.Context, writes []*write) {
	saveAll(ctx, s.Repository, writes)

	for _, w := range writes {
		if w.err != nil {
			s.Logger.DebugContext(ctx, "a new backfill could not be saved", "table", w.backfill.Table, "err", w.err)
			continue
		}
		s.backfills[scheduleKey(&w.stored)] = &activeBackfill{Backfill: w.stored}
	}
}
