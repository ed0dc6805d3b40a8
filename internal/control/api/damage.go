package api

import "time"

// Damage describes documents that spot checks have found missing from a store's target, although
// the query returns them. Another program has usually deleted them.
type Damage struct {
	Since time.Time `json:"since"` // when the damage was found
	// Missing of the Sampled documents were missing at the last spot check that found any.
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
	// DamageFound counts how often damage was found since the initial load or the last reindex.
	DamageFound int `json:"damage_found"`
}
