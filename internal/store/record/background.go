package record

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// A background pass can take days, so no other pass waits for it. A pass over all documents replaces
// it. Any other pass only suspends it, and it continues in the pauses between those passes.
// Otherwise one busy tenant would keep it from ever ending.

func (p *Passes) runsInBackground() bool {
	return p.Current != nil && p.Current.IsRoutineDriftCheck()
}

// SuspendBackgroundPassIfNeeded makes room for another pass, once that is due. hurry is the
// ID of the request ToHurry.
func (p *Passes) SuspendBackgroundPassIfNeeded(now time.Time, hurry int) {
	if !p.runsInBackground() || p.Requested == nil && p.RegularOnly == nil {
		return
	}

	if hurry >= p.Current.ID || p.hasPaused(now) {
		p.Suspended = p.Current
		p.Current = nil
	}
}

// startBackgroundPass resumes the suspended pass, if there is one. That pass keeps its start time,
// which says how old its first comparisons are.
func (p *Passes) startBackgroundPass(id int, now time.Time) {
	pass := Pass{Began: now, Rewrite: now.Sub(p.Rewritten) >= RewriteEvery}
	if p.Suspended != nil {
		pass = *p.Suspended
	}

	pass.ID = id
	p.Current = &pass
	p.Suspended = nil
}

// IsSuspended reports whether the background pass that began at a time is suspended.
func (p *Passes) IsSuspended(began time.Time) bool {
	return p.Suspended != nil && p.Suspended.Began.Equal(began)
}

// TenantsAwaitingPass returns the tenants whose documents may be stale, because they await a pass
// of their own. The list is sorted.
func (p *Passes) TenantsAwaitingPass() []string {
	if p.Requested == nil {
		return p.RegularOnly
	}
	return slicesx.SortedSet(p.RegularOnly, p.Requested.Only)
}
