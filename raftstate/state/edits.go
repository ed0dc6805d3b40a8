package state

import (
	"cmp"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// entriesPerEdit is the most list entries that are copied for each edit, on average.
const entriesPerEdit = 16

// pendingEdits holds the changes to a pipeline's backfills and gaps that are not in its lists yet.
// Readers share those lists, so changing one means copying it. With one SaveBackfill for each of
// thousands of tables, a copy for each command would take quadratic time.
//
// When edits are merged makes no difference to readers, to snapshots or to later commands.
type pendingEdits struct {
	backfills map[uint64]Backfill // by ID; without Data if deleted
	closed    map[source.Gap]bool
	count     int // of edits, including those that a later one has replaced
}

// size returns the number of edits. The receiver may be nil.
func (e *pendingEdits) size() int {
	if e == nil {
		return 0
	}
	return e.count
}

// newEdit counts an edit, which the caller adds to the result.
func (s *PipelineState) newEdit() *pendingEdits {
	if s.edits == nil {
		s.edits = &pendingEdits{backfills: map[uint64]Backfill{}, closed: map[source.Gap]bool{}}
	}

	s.edits.count++
	return s.edits
}

func (s *PipelineState) mergeEditsIfMany() {
	if s.edits.size()*entriesPerEdit >= len(s.backfills)+len(s.gaps) {
		s.mergeEdits()
	}
}

// mergeEdits replaces the lists with their current versions. It affects no other copy of s.
func (s *PipelineState) mergeEdits() {
	s.backfills = s.currentBackfills()
	s.gaps = s.currentGaps()
	s.edits = nil
}

func (s *PipelineState) findBackfill(id uint64) (_ Backfill, exists bool) {
	if s.edits != nil {
		if edited, ok := s.edits.backfills[id]; ok {
			return edited, edited.Data != ""
		}
	}

	at, exists := slices.BinarySearchFunc(s.backfills, id, func(f Backfill, id uint64) int { return cmp.Compare(f.ID, id) })
	if !exists {
		return Backfill{}, false
	}
	return s.backfills[at], true
}

func (s *PipelineState) currentBackfills() []Backfill {
	if s.edits == nil || len(s.edits.backfills) == 0 {
		return s.backfills
	}

	current := make([]Backfill, 0, len(s.backfills))
	for _, f := range s.backfills {
		if edited, ok := s.edits.backfills[f.ID]; !ok {
			current = append(current, f)
		} else if edited.Data != "" {
			current = append(current, edited)
		}
	}
	return nilIfEmpty(current)
}

func (s *PipelineState) currentGaps() []source.Gap {
	if s.edits == nil || len(s.edits.closed) == 0 {
		return s.gaps
	}
	return nilIfEmpty(slicesx.WithoutFunc(s.gaps, func(g source.Gap) bool { return s.edits.closed[g] }))
}

// nilIfEmpty returns a list as a restored snapshot has it.
func nilIfEmpty[T any](list []T) []T {
	if len(list) == 0 {
		return nil
	}
	return list
}
