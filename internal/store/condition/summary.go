package condition

import (
	"slices"

	"github.com/kafkasync/kafkasync"
)

// A store's status sums up its conditions in one error and a list of warnings. A new kind needs no
// entry in this file: its effect decides.

// Stops reports whether the condition can be the store's error, which makes its state "waiting".
func (c *Condition) Stops() bool {
	return c.Kind == Mismatch || !c.hasOwnField() && (c.Effect == Blocks || c.Effect == NeedsApproval)
}

// hasOwnField reports whether the status has another field for the condition than its error and its
// warnings.
func (c *Condition) hasOwnField() bool {
	return slices.Contains([]Kind{HeldDeletes, Rejected, Damage, Lag, Throttled, Differs, Drift, Unstable}, c.Kind)
}

// Stopper returns the condition that is the store's error, or nil.
func (s Set) Stopper() *Condition { return s.First((*Condition).Stops) }

// Warnings returns the store's list of warnings.
func (s Set) Warnings() (all []kafkasync.Fault) {
	for i := range s {
		if c := &s[i]; !c.Stops() && !c.hasOwnField() {
			all = append(all, *c.Fault())
		}
	}
	return all
}
