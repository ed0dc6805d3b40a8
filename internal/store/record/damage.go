package record

import "time"

const (
	// damageMemory is how long damage counts as having returned, rather than as new.
	damageMemory = time.Hour
	// growthWindow is the longest time between two findings that one deletion is assumed to cause.
	growthWindow = time.Minute
)

// Finding describes sampled documents that are missing from the target, although the query returns
// them.
type Finding struct {
	Missing  int      `json:"missing,omitempty"`
	Sampled  int      `json:"sampled,omitempty"`
	Examples []string `json:"examples,omitempty"` // some IDs
}

// SpotCheck is what a process reports about its spot checks of the live generation.
type SpotCheck struct {
	Sampled int `json:"sampled"`
	// Inconclusive is set while the checks say nothing about the target: there is no sample yet, or
	// sampled documents are missing while the store lags too much to be sure.
	Inconclusive bool `json:"inconclusive,omitempty"`
	// Dropped describes the documents that were still missing right after they were written again.
	// No pass can repair those.
	Dropped      Finding   `json:"dropped,omitzero"`
	DroppedSince time.Time `json:"dropped_since,omitzero"`
}

// Damage is the state of the repair of documents that spot checks have found missing.
type Damage struct {
	Count int       `json:"count,omitempty"` // how often damage began in this generation
	Since time.Time `json:"since,omitzero"`  // zero once the damage is repaired
	Found time.Time `json:"found,omitzero"`  // the time of the last finding
	Worst Finding   `json:"worst,omitzero"`  // the largest finding that no pass has made up for
	// Growing is set if the last finding has closely followed another. The deletion may then still
	// go on behind the pass, and its last few documents would escape the sample.
	Growing bool `json:"growing,omitempty"`

	// Repairs counts the repairs that were requested without a quiet hour between them, and
	// Requested is the time of the last.
	Repairs   int       `json:"repairs,omitempty"`
	Requested time.Time `json:"requested,omitzero"`
}

// IsOpen reports whether the damage still awaits a pass: its repair, or the one that confirms it.
func (d *Damage) IsOpen() bool { return !d.Since.IsZero() }

// IsConfirming reports whether all that was found missing is back, and the damage is open only
// because it was Growing.
func (d *Damage) IsConfirming() bool { return d.IsOpen() && d.Worst.Missing == 0 }

// IsRecent reports whether damage was found within the last hour.
func (d *Damage) IsRecent(now time.Time) bool {
	return !d.Found.IsZero() && now.Sub(d.Found) < damageMemory
}

func (d *Damage) record(f *Finding, now time.Time) {
	if !d.IsOpen() {
		d.Count++
		d.Since = now
		d.Worst = Finding{}
	}

	if !d.IsRecent(now) {
		d.Repairs = 0
	}

	if f.Missing >= d.Worst.Missing {
		d.Worst = *f
	}

	d.Growing = now.Sub(d.Found) < growthWindow
	d.Found = now
}

// Need returns what the next pass for the damage must do.
func (d *Damage) Need() Need {
	if d.IsConfirming() {
		return Need{OnlyMissing: true, Since: d.settledAt()}
	}
	return Need{OnlyMissing: true, Since: d.Found}
}

// settledAt returns the time from which a pass ends the damage.
func (d *Damage) settledAt() time.Time {
	if d.Growing {
		return d.Found.Add(growthWindow)
	}
	return d.Found
}

// hasRepairedSince reports whether a pass that began at the given time or later has restored all
// that was missing. A background pass may leave the deletes of other programs alone.
func (p *Passes) hasRepairedSince(at time.Time) bool {
	if p.Partial != nil && p.Partial.OnlyMissing && !p.Partial.Began.Before(at) {
		return true
	}
	return p.Last != nil && !p.Last.IsRoutineDriftCheck() && !p.Last.Began.Before(at)
}

// NextRepairTime returns the earliest time for the next pass that repairs the generation's damage.
// Damage that returns backs off like repeated data loss. The last pass after a growing damage is
// part of the same repair.
func (gen *Generation) NextRepairTime() time.Time {
	d := &gen.Damage
	switch {
	case d.IsConfirming():
		return d.settledAt()
	case d.Repairs == 0:
		return d.Found
	}
	return d.Requested.Add(repairBackoff(d.Repairs))
}

// IsRepairingDamage reports whether the pass that RepairDamage has last asked for is running or due.
// It may be part of a pass with another reason. Passes that run while a repair backs off do not
// count, or their pace would undo the backoff.
func (gen *Generation) IsRepairingDamage() bool {
	d := &gen.Damage

	need := d.Need()
	if !d.IsConfirming() && d.Requested.Before(need.Since) {
		need.Since = d.Requested
	}
	return d.IsOpen() && !gen.Passes.hasRepairedSince(need.Since) && gen.Passes.PassFor(need) != 0
}

// RepairDamage requests the pass that the live generation's damage needs, once that is due, and
// ends the damage after the pass. An ephemeral run never waits: tests empty targets repeatedly.
func (r *Record) RepairDamage(now time.Time, ephemeral bool) {
	gen := r.Live
	if gen == nil || !gen.Damage.IsOpen() {
		return
	}

	d := &gen.Damage
	if ephemeral {
		d.Repairs = 0
		d.Growing = false
	}

	if gen.Passes.hasRepairedSince(d.Found) {
		d.Worst = Finding{} // the next pass over some tenants replaces that evidence
	}

	if gen.Passes.hasRepairedSince(d.settledAt()) || d.IsConfirming() && !d.Growing {
		d.Since = time.Time{}
		d.Growing = false
		return
	}
	if gen.IsRepairingDamage() || now.Before(gen.NextRepairTime()) {
		return
	}

	if gen.Passes.PassFor(d.Need()) == 0 {
		gen.RequestMissingDocuments()
	}
	if !d.IsConfirming() {
		d.Repairs++
		d.Requested = now
	}
}

// applySpotCheckEvent records a change of the sample, and a finding.
func (gen *Generation) applySpotCheckEvent(e *Event, now time.Time) {
	if e.Sample != nil {
		gen.Sample.Apply(e.Sample)
	}

	if e.Damage != nil {
		gen.Damage.record(e.Damage, now)
	}
}
