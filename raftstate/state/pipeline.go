package state

import (
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// Pipeline is the cluster's state of a pipeline.
type Pipeline struct {
	Name      string
	Holder    string // ID of the node that the last lease was granted to
	Epoch     uint64
	Position  source.Position
	Ceiling   int64             // all sequence numbers that were used are below it
	Declared  bool              // the database setup has started
	Covered   []source.Coverage // the captured tables, except dropped ones
	Gaps      []source.Gap      // missed changes; To is empty if the end is not known yet
	Backfills []Backfill        // must not be modified
	Paused    time.Time         // when an operator paused the pipeline, or zero
	Slot      string            // the replication slot that the pipeline has claimed, or ""
}

// Pipelines returns the pipelines, sorted by name. Their gaps (ranges of missed changes) include
// those whose end is not known yet.
func (s *State) Pipelines() []Pipeline {
	var all []Pipeline
	for _, name := range slices.Sorted(maps.Keys(s.pipelines)) {
		r := s.pipelines[name]
		present := slices.DeleteFunc(slices.Clone(r.Covered), isTableDropped)
		all = append(all, Pipeline{
			Name: name, Holder: r.holder, Epoch: r.Epoch, Position: r.Position, Ceiling: r.Ceiling, Declared: r.Declared,
			Covered: present, Gaps: r.gapsOfExistingTables(), Backfills: r.Backfills,
			Paused: PauseTimesBucket().Get(s, name), Slot: SlotClaimsBucket().Get(s, name).Name,
		})
	}
	return all
}
