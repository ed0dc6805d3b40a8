package state

import (
	"cmp"
	"slices"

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
func (r *PipelineState) newEdit() *pendingEdits {
	if r.edits == nil {
		r.edits = &pendingEdits{backfills: map[uint64]Backfill{}, closed: map[source.Gap]bool{}}
	}

	r.edits.count++
	return r.edits
}

func (r *PipelineState) mergeEditsIfMany() {
	if r.edits.size()*entriesPerEdit >= len(r.backfills)+len(r.gaps) {
		r.mergeEdits()
	}
}

// mergeEdits replaces the lists with their current versions. It affects no other copy of r.
func (r *PipelineState) mergeEdits() {
	r.backfills = r.currentBackfills()
	r.gaps = r.currentGaps()
	r.edits = nil
}

func (r *PipelineState) findBackfill(id uint64) (_ Backfill, exists bool) {
	if r.edits != nil {
		if edited, ok := r.edits.backfills[id]; ok {
			return edited, edited.Data != ""
		}
	}

	at, exists := slices.BinarySearchFunc(r.backfills, id, func(f Backfill, id uint64) int { return cmp.Compare(f.ID, id) })
	if !exists {
		return Backfill{}, false
	}
	return r.backfills[at], true
}

func (r *PipelineState) currentBackfills() []Backfill {
	if r.edits == nil || len(r.edits.backfills) == 0 {
		return r.backfills
	}

	current := make([]Backfill, 0, len(r.backfills))
	for _, f := range r.backfills {
		if edited, ok := r.edits.backfills[f.ID]; !ok {
			current = append(current, f)
		} else if edited.Data != "" {
			current = append(current, edited)
		}
	}
	return nilIfEmpty(current)
}

func (r *PipelineState) currentGaps() []source.Gap {
	if r.edits == nil || len(r.edits.closed) == 0 {
		return r.gaps
	}
	return nilIfEmpty(slices.DeleteFunc(slices.Clone(r.gaps), func(g source.Gap) bool { return r.edits.closed[g] }))
}

// nilIfEmpty returns a list as a restored snapshot has it.
func nilIfEmpty[T any](list []T) []T {
	if len(list) == 0 {
		return nil
	}
	return list
}
