package record

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// invariants maps what must be true of every stored record to whether it is.
type invariants map[string]bool

func (i invariants) check(subject string) error {
	var broken []error
	for _, text := range slices.Sorted(maps.Keys(i)) {
		if !i[text] {
			broken = append(broken, fmt.Errorf("%s: it is not true that %s", subject, text))
		}
	}
	return errors.Join(broken...)
}

func implies(premise, conclusion bool) bool { return !premise || conclusion }

// Validate returns an error for each invariant that the record breaks, which is a bug.
func (r *Record) Validate() error {
	var errs []error
	for _, gen := range r.ActiveGenerations() {
		errs = append(errs,
			r.roleInvariants(gen).check(gen.Name),
			gen.loadInvariants().check(gen.Name),
			gen.passInvariants().check(gen.Name),
			gen.damageInvariants().check(gen.Name),
			gen.tenantInvariants().check(gen.Name),
		)
	}
	return errors.Join(errs...)
}

// roleInvariants say which fields belong only to the live generation, or only to the next.
func (r *Record) roleInvariants(gen *Generation) invariants {
	live := gen == r.Live
	replaces := !live && r.Live != nil

	return invariants{
		"an active generation is not retired":                      !slices.Contains(r.Retired, gen.Name),
		"the next generation sorts after the live one":             !replaces || gen.Name > r.Live.Name,
		"a reindex in place leaves no live generation":             implies(replaces, !gen.Definition.InPlace),
		"the live generation has all rows, unless it is resending": implies(live, gen.Stage == Sent || gen.Resending),
		"only the live generation has been loaded":                 implies(!gen.Loaded.IsZero() || gen.LoadWork > 0, live),
		"only the live generation outlasts an embedded broker":     implies(gen.Resending || gen.CleanStop != nil || gen.Passes.Repair, live),
		"only the live generation is checked":                      implies(gen.Damage.Count > 0 || gen.Verifying != nil, live),
	}
}

func (gen *Generation) loadInvariants() invariants {
	return invariants{
		"the stage is known":                          slices.Contains([]Stage{Planned, Created, Backfilling, Sent}, gen.Stage),
		"a backfill starts after the offsets are set": implies(gen.Stage == Planned, gen.Backfill == 0),
		"resuming is the first step of a recovery":    implies(gen.Resuming, gen.Resending && gen.Stage == Created),
		"a sweep is read before it is complete":       gen.Swept <= gen.Sweep,
		"an address alternates only after a survey":   implies(!gen.Alternated.IsZero(), gen.Presence != ""),
		"the list of rejections is bounded":           len(gen.Rejected) <= MaxListedRejections,
		"unlisted rejections set MoreRefused":         implies(gen.Unlisted > 0, gen.MoreRejected),
		"only an analyzed query is tracked":           implies(gen.Followed != "", gen.Trace != nil),
	}
}

func (gen *Generation) passInvariants() invariants {
	p := &gen.Passes
	hasEnded := func(pass *Pass) bool { return pass != nil && !pass.Ended.IsZero() }

	return invariants{
		"a queue has no pass":                implies(gen.Definition.Queue, p.Requested == nil && p.Current == nil),
		"regular passes have a reason":       implies(p.RegularOnly != nil, p.Regular != ""),
		"a request has a reason":             p.Requested == nil || p.Requested.Reason() != "",
		"a request has a valid scope":        p.Requested == nil || p.Requested.hasValidScope(),
		"the running pass has a valid scope": p.Current == nil || p.Current.hasValidScope(),
		"the running pass has the next ID":   p.Current == nil || p.Current.ID == p.CurrentOrNextID(),
		"no two ended passes share an ID":    p.Last == nil || p.Partial == nil || p.Last.ID != p.Partial.ID,

		"exactly Last and Partial have ended": hasEnded(p.Last) == (p.Last != nil) && hasEnded(p.Partial) == (p.Partial != nil) &&
			!hasEnded(p.Current) && !hasEnded(p.Suspended),

		"lost messages have a pass over all documents": implies(p.Repair, p.Requested != nil || p.PassFor(Need{}) != 0),

		"only a background pass is suspended":          p.Suspended == nil || p.Suspended.IsRoutineDriftCheck(),
		"there is at most one background pass":         implies(p.runsInBackground(), p.Suspended == nil),
		"a background pass covers all documents":       !p.runsInBackground() || p.Current.covers(Need{}),
		"no whole pass waits behind a background pass": implies(p.runsInBackground(), p.PassFor(Need{}) == 0),
	}
}

// hasValidScope reports whether the request's tenants are sorted, and include those that were
// emptied. Damage is never limited to some tenants.
func (r *Request) hasValidScope() bool {
	isSorted := slices.IsSorted(r.Only) && slices.IsSorted(r.Emptied)
	return isSorted && slicesx.All(r.Emptied, r.Includes) && implies(r.OnlyMissing, r.Only == nil)
}

func (gen *Generation) damageInvariants() invariants {
	d := &gen.Damage
	isGranted := d.IsOpen() && !d.IsConfirming() && !d.Requested.Before(d.Found)
	isCovered := gen.Passes.PassFor(d.Need()) != 0 || gen.Passes.hasRepairedSince(d.Found)

	return invariants{
		"open damage was found":                        implies(d.IsOpen(), d.Count > 0 && !d.Found.IsZero()),
		"only open damage has a finding, or grows":     implies(d.Worst.Missing > 0 || d.Growing, d.IsOpen()),
		"a requested repair has a pass that covers it": implies(isGranted, isCovered),
	}
}

func (gen *Generation) tenantInvariants() invariants {
	t := &gen.Tenants
	isKnown := func(name string) bool {
		_, known := t.Known[name]
		return known
	}

	return invariants{
		"only a store with tenants knows any":  implies(len(t.Known) > 0, gen.Definition.Tenants != nil),
		"failing tenants are known and sorted": slices.IsSorted(t.Failing) && slicesx.All(t.Failing, isKnown),
		"only a failing tenant has a fault":    slicesx.All(slices.Collect(maps.Keys(t.Faults)), t.IsFailing),
		"the list of faults is bounded":        len(t.Faults) <= MaxTenantFaults,
	}
}
