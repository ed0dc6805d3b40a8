package record

import "github.com/kafkasync/kafkasync/internal/lib/slicesx"

// MaxCutFields bounds Fractions.Cut.
const MaxCutFields = 100

// Fractions holds the paths of the fields that have lost fractions, sorted: see
// target.FractionKeeper.
type Fractions struct {
	Cut []string `json:"cut,omitempty"` // by this generation
	// Repairable are those of Cut for which a reindex must start.
	Repairable []string `json:"repairable,omitempty"`
	// Doubles were repairable in earlier generations. This one maps them as double.
	Doubles []string `json:"doubles,omitempty"`
}

// add merges what a process has found. No field starts a second reindex.
func (f *Fractions) add(found *Fractions) {
	fresh := slicesx.Without(found.Cut, f.Cut...)
	f.Cut = slicesx.SortedSet(f.Cut, fresh[:min(len(fresh), MaxCutFields-len(f.Cut))])
	f.Repairable = slicesx.SortedSet(f.Repairable, slicesx.Without(found.Repairable, f.Doubles...))
}

// forNextGeneration returns what a reindex inherits.
func (f *Fractions) forNextGeneration() Fractions {
	return Fractions{Doubles: slicesx.SortedSet(f.Doubles, f.Repairable)}
}
