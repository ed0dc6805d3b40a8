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
	Declared  bool              // a run has announced that it prepares the server
	Covered   []source.Coverage // without dropped tables
	Gaps      []source.Gap      // one without To has no end yet
	Backfills []Backfill        // not to be changed
	Paused    time.Time         // since when an operator has paused it; zero if it is not paused
}

// Pipelines returns the pipelines by name. Their gaps include those that are still open.
func (s *State) Pipelines() []Pipeline {
	var all []Pipeline
	for _, name := range slices.Sorted(maps.Keys(s.pipelines)) {
		r := s.pipelines[name]
		present := slices.DeleteFunc(slices.Clone(r.Covered), isDropped)
		all = append(all, Pipeline{
			Name: name, Holder: r.holder, Epoch: r.Epoch, Position: r.Position, Ceiling: r.Ceiling, Declared: r.Declared,
			Covered: present, Gaps: r.presentGaps(), Backfills: r.Backfills,
			Paused: Pauses().Get(s, name),
		})
	}
	return all
}
