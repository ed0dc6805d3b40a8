package api

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Damage describes documents that spot checks have found missing from a store's target, although
// the query returns them. Another program has usually deleted them.
type Damage struct {
	Since time.Time `json:"since"` // when the damage was found
	// Missing of the Sampled documents were missing at the worst spot check since then.
	Missing int `json:"missing"`
	Sampled int `json:"sampled"`

	State DamageState `json:"state"`
	// RepairAt is when the repair starts; absent unless State is DamageWaiting.
	RepairAt *time.Time `json:"repair_at,omitempty"`
	Examples []string   `json:"examples"` // the ids of some missing documents
}

// DamageState says what a store does about its damage.
type DamageState string

// The values of DamageState.
const (
	DamageRepairing    DamageState = "repairing"    // a pass is due or running
	DamageWaiting      DamageState = "waiting"      // the damage has returned, so the repair backs off
	DamageUnrepairable DamageState = "unrepairable" // the target does not keep the rewritten documents
)

// SpotChecks is the status of the checks that read a random sample of documents from the target.
type SpotChecks struct {
	AgeSeconds float64 `json:"age_seconds"` // since the last spot check; -1 before the first
	Sampled    int     `json:"sampled"`     // the size of the sample
	// Inconclusive is set while there is no sample yet, missing documents are not confirmed yet, or
	// the repair of a deletion that went on for a while is not confirmed yet.
	Inconclusive bool `json:"inconclusive,omitempty"`
	// DamageFound counts how often damage was found since the initial load or the last reindex.
	DamageFound int `json:"damage_found"`
}

// NewDamageStatus returns the Damage of a live index, or nil if it has none. check is the report of
// the process in charge, and may be nil.
func NewDamageStatus(gen *record.Generation, check *record.SpotCheck, now time.Time) *Damage {
	describe := func(f *record.Finding, since time.Time, state DamageState) *Damage {
		return &Damage{Since: since, Missing: f.Missing, Sampled: f.Sampled, State: state, Examples: EmptyIfNil(f.Examples)}
	}

	switch {
	case gen.Damage.IsOpen() && !gen.Damage.IsConfirming():
		isPending := gen.IsRepairingDamage() || gen.Passes.PassFor(gen.Damage.Need()) != 0

		d := describe(&gen.Damage.Worst, gen.Damage.Since, DamageRepairing)
		if next := gen.NextRepairTime(); !isPending && next.After(now) {
			d.State = DamageWaiting
			d.RepairAt = &next
		}
		return d
	case check != nil && check.Dropped.Missing > 0:
		return describe(&check.Dropped, check.DroppedSince, DamageUnrepairable)
	}
	return nil
}

// NewSpotCheckStatus returns the SpotChecks of a live index, from the report of the process in
// charge. It returns nil if that process runs no spot checks.
func NewSpotCheckStatus(gen *record.Generation, r *record.Report, now time.Time) *SpotChecks {
	if r.SpotCheck == nil {
		return nil
	}

	checks := &SpotChecks{
		AgeSeconds:   -1,
		Sampled:      r.SpotCheck.Sampled,
		Inconclusive: r.SpotCheck.Inconclusive || gen.Damage.IsConfirming(),
		DamageFound:  gen.Damage.Count,
	}
	if !r.SpotChecked.IsZero() {
		checks.AgeSeconds = max(0, now.Sub(r.SpotChecked).Seconds())
	}
	return checks
}

// MayBeDamaged reports whether the store's spot checks are inconclusive.
func (s *Store) MayBeDamaged() bool { return s.SpotChecks != nil && s.SpotChecks.Inconclusive }
