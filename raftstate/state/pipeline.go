package state

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// Pipeline is the cluster's state of a pipeline. Its lists are shared, and must not be modified.
type Pipeline struct {
	Name   string
	Holder string // ID of the node that the last lease was granted to
	Epoch  uint64

	Position source.Position
	Ceiling  int64 // all sequence numbers that were used are below it
	Declared bool  // the database setup has started

	Covered   []source.Coverage // the captured tables, except dropped ones
	Dropped   []source.Coverage // the dropped tables that await their truncate
	Settled   []source.Coverage // the other dropped tables
	Gaps      []source.Gap      // missed changes; To is empty if the end is not known yet
	Backfills []Backfill

	Paused time.Time // when an operator paused the pipeline, or zero
	Slot   string    // the replication slot that the pipeline has claimed, or ""
}

// Lister lists the pipelines of a State. It returns the same slices for as long as their contents
// are unchanged, so that a call costs the same however many tables there are. The zero Lister is
// ready to use, and its methods may be called concurrently.
type Lister struct {
	mu     sync.Mutex
	byName map[string]lists
}

// Pipelines returns the pipelines, sorted by name. Their gaps (ranges of missed changes) include
// those whose end is not known yet.
func (l *Lister) Pipelines(s *State) []Pipeline {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.byName == nil {
		l.byName = map[string]lists{}
	}

	var all []Pipeline
	for _, name := range slices.Sorted(maps.Keys(s.pipelines)) {
		r := s.pipelines[name]
		current := l.byName[name].updatedFrom(&r)
		l.byName[name] = current

		all = append(all, Pipeline{
			Name:      name,
			Holder:    r.holder,
			Epoch:     r.Epoch,
			Position:  r.Position,
			Ceiling:   r.Ceiling,
			Declared:  r.Declared,
			Covered:   current.covered,
			Dropped:   current.dropped,
			Settled:   current.settled,
			Gaps:      current.gaps,
			Backfills: current.backfills,
			Paused:    PauseTimesBucket().Get(s, name),
			Slot:      SlotClaimsBucket().Get(s, name).Name,
		})
	}
	return all
}

// lists holds the lists of a Pipeline, and the state that they were derived from.
type lists struct {
	from  PipelineState
	edits int // from.edits is changed in place, so its size is noted here

	covered   []source.Coverage
	dropped   []source.Coverage
	settled   []source.Coverage
	gaps      []source.Gap
	backfills []Backfill
}

func (l lists) updatedFrom(r *PipelineState) lists {
	sameTables := slicesx.Identical(r.Covered, l.from.Covered)
	sameEdits := r.edits == l.from.edits && r.edits.size() == l.edits

	if !sameTables {
		l.covered = slices.Clip(source.PublishedTables(r.Covered))
		l.dropped = nilIfEmpty(slicesx.Filter(r.Covered, source.Coverage.AwaitsTruncate))
		l.settled = nilIfEmpty(slicesx.Filter(r.Covered, func(c source.Coverage) bool { return c.IsGone() && !c.AwaitsTruncate() }))
	}
	if !sameTables || !sameEdits || !slicesx.Identical(r.gaps, l.from.gaps) || r.skipped != l.from.skipped {
		l.gaps = slices.Clip(nilIfEmpty(r.gapsOfExistingTables()))
	}
	if !sameEdits || !slicesx.Identical(r.backfills, l.from.backfills) {
		l.backfills = slices.Clip(r.currentBackfills())
	}

	l.from = *r
	l.edits = r.edits.size()
	return l
}
