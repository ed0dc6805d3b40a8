package record

import (
	"cmp"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

const (
	// MaxNarrowFields bounds Widening.Narrow.
	MaxNarrowFields = 100
	// maxWidenedFields is the search engine's default limit on all fields of an index.
	maxWidenedFields = 1000
)

// Widening holds the paths of the fields whose type was guessed too narrow, sorted: see
// target.Widener.
type Widening struct {
	Narrow []string `json:"cut,omitempty"` // in this generation
	// Repairable are the fields for which a reindex must start.
	Repairable []string `json:"repairable,omitempty"`
	// Widened were repairable in earlier generations. This one gives them a wider type.
	Widened []string `json:"doubles,omitempty"`
	// Reindexes counts those that repairable fields have started in a row, up to this generation.
	Reindexes int `json:"reindexes,omitempty"`
}

// add merges what a process has found. No field starts a second reindex.
func (w *Widening) add(found *Widening) {
	w.Narrow = addUpTo(w.Narrow, found.Narrow, MaxNarrowFields)
	w.Repairable = addUpTo(w.Repairable, slicesx.Without(found.Repairable, w.Widened...), maxWidenedFields-len(w.Widened))
}

func addUpTo(paths, more []string, limit int) []string {
	fresh := slicesx.Without(more, paths...)
	return slicesx.SortedSet(paths, fresh[:min(len(fresh), max(0, limit-len(paths)))])
}

// EarliestWidening returns when a reindex may start for the repairable fields. The pause doubles
// with each such reindex. Whoever can add a key to a JSON column would otherwise decide how often
// the whole table is read.
func (gen *Generation) EarliestWidening() time.Time {
	return gen.idleSince().Add(repairBackoff(gen.Widening.Reindexes))
}

func (gen *Generation) idleSince() time.Time { return cmp.Or(gen.Loaded, gen.Began) }

// isWideningDue reports whether a reindex must start for the repairable fields.
func (gen *Generation) isWideningDue(now time.Time) bool {
	return len(gen.Widening.Repairable) > 0 && !gen.HasLostData() && !now.Before(gen.EarliestWidening())
}

// nextWidening returns what a reindex inherits.
func (gen *Generation) nextWidening(now time.Time) Widening {
	w := &gen.Widening
	next := Widening{Widened: slicesx.SortedSet(w.Widened, w.Repairable)}

	if now.Sub(gen.idleSince()) < time.Hour {
		next.Reindexes = w.Reindexes
	}
	if len(w.Repairable) > 0 {
		next.Reindexes++
	}
	return next
}
