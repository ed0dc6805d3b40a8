package record

import (
	"cmp"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// Passes tracks the reconciliation of a generation. A pass scans the table, and writes or deletes
// the documents that differ from the query. Only the live generation is reconciled, so a request
// for a generation that is still loading waits until it goes live.
type Passes struct {
	// Regular is the reason why the generation must be reconciled continuously. It is "" if the
	// generation does not need that.
	Regular string `json:"regular,omitempty"`
	// RegularOnly limits those passes to some tenants, sorted.
	RegularOnly []string `json:"regular_only,omitempty"`
	// Requested is the pending request for a pass; nil if there is none. A pass that is already
	// running does not satisfy the request.
	Requested *Request `json:"requested,omitempty"`
	// Repair is set when a restart of the embedded broker has lost unread messages. It is cleared
	// once a full comparison with the query has made up for them.
	Repair bool `json:"repair,omitempty"`

	Current *Pass `json:"current,omitempty"` // nil between passes
	Last    *Pass `json:"last,omitempty"`    // the last complete pass
	// Partial is the last pass over only some tenants, or only the missing documents. It says
	// nothing about the others.
	Partial *Pass `json:"partial,omitempty"`
	// Suspended is a background pass that has given way to other passes. Its ID means nothing.
	Suspended *Pass `json:"suspended,omitempty"`
	// Rewritten is the start time of the last completed pass that rewrote nondeterministic
	// documents, such as those that contain now(). See Pass.Rewrite.
	Rewritten time.Time   `json:"rewritten,omitzero"`
	Guard     DeleteGuard `json:"guard,omitzero"`
}

// Request is a request for a pass, with its reason.
type Request struct {
	Kind  PassKind         `json:"kind,omitempty"`
	Why   string           `json:"why"`             // only with PassForChange: see Reason
	Cause source.PassCause `json:"cause,omitempty"` // see Record.CauseOfDeletes

	// These fields identify a transaction, as in source.Commit. The pass reads nothing until that
	// transaction is visible to queries. All three may be zero.
	Pos       string    `json:"pos,omitempty"`
	Xid       uint32    `json:"xid,omitempty"`
	Committed time.Time `json:"committed,omitzero"`

	// OnlyMissing is set if the pass need only write the documents that the target lacks.
	OnlyMissing bool `json:"only_missing,omitempty"`

	source.TenantScope
}

// CommitsToAwait returns the transactions that must be visible to queries before the requested
// reconciliation reads any rows.
func (r *Request) CommitsToAwait() []source.Commit {
	if r.Pos == "" && r.Xid == 0 {
		return nil
	}
	return []source.Commit{{Pos: r.Pos, Xid: r.Xid, At: r.Committed}}
}

// Pass is one comparison of all documents with the query.
type Pass struct {
	ID int `json:"id"`
	Request
	Began time.Time `json:"began"`
	Ended time.Time `json:"ended,omitzero"`
	// Rewrite is set if this pass also writes the documents that differ on every load, such as
	// those that contain now().
	Rewrite bool `json:"rewrite,omitempty"`
	// Backfill is set only for a write-only target, such as an HTTP endpoint. Its documents cannot
	// be compared with the query, so the backfill with this ID resends all rows instead.
	Backfill uint64 `json:"backfill,omitempty"`
	PassProgress

	// Advanced is when Checked last grew, and Rate the documents per second up to then. A throttle
	// or a 'store wait' changes the pace, so an estimate cannot use the average.
	Advanced time.Time `json:"advanced,omitzero"`
	Rate     float64   `json:"rate,omitempty"`
}

// ScanPosition is where a pass or a verification resumes. Both scan the table, and then list the
// target.
type ScanPosition struct {
	Cursor string `json:"cursor,omitempty"` // see source.Documents.Keys
	Walked bool   `json:"walked,omitempty"` // the scan has reached the end of the table
	Listed string `json:"listed,omitempty"` // see target.Reader.List
}

// PassProgress is the progress of a pass, as reported by the store process that runs it.
type PassProgress struct {
	ScanPosition

	Checked int64 `json:"checked,omitempty"` // documents that the query returns
	Written int64 `json:"written,omitempty"`
	Deleted int64 `json:"deleted,omitempty"`
	Dropped int64 `json:"dropped,omitempty"` // intended deletes, which no guard counts
	Held    int64 `json:"held,omitempty"`    // deletes that the DeleteGuard has withheld
	// HeldTenants are those whose own guard has withheld some of them, sorted.
	HeldTenants []string `json:"held_tenants,omitempty"`
	// Unstable counts the documents for which two runs of the query returned different content, as
	// happens with now(). UnstableField names one of the fields that differed.
	Unstable      int64  `json:"unstable,omitempty"`
	UnstableField string `json:"unstable_field,omitempty"`
	// Work is the time that the pass has spent in the database and the target. It excludes the
	// pauses for throttling.
	Work time.Duration `json:"work,omitempty"`
}

// PassEvent tells the leader that a pass has started, made progress or ended.
type PassEvent struct {
	ID int `json:"id"`
	// Documents is the number of documents in the target when the pass starts.
	Documents int64         `json:"documents,omitempty"`
	Progress  *PassProgress `json:"progress,omitempty"` // nil starts the pass
	Ended     bool          `json:"ended,omitempty"`
	// Began is the pass's start time. The ID of an aborted pass is reused for the next one, so the
	// start time is needed to tell their events apart. Zero stands for the current pass.
	Began time.Time `json:"began,omitzero"`
	// Background is set at the start of a background pass, which may use the pause before a pass
	// over some tenants.
	Background bool `json:"background,omitempty"`
	// Aborted is set together with Ended if the pass stopped before it was complete.
	Aborted bool `json:"aborted,omitempty"`
}

const (
	// MinPassPause is the minimum pause between two passes of a store.
	MinPassPause = 5 * time.Second
	// RewriteEvery is how often periodic reconciliation rewrites the documents whose content is
	// different each time the query runs, such as those that contain now().
	RewriteEvery = time.Hour
	// DefaultReconcileShare is the default fraction of one database connection's time that
	// reconciliation may use.
	DefaultReconcileShare = 0.05
)

// RequestFullPass requests a new full comparison of the generation with the query. If commit is not
// zero, the comparison waits until queries can see that transaction. Requests that arrive before
// the comparison starts are merged into one.
func (gen *Generation) RequestFullPass(why string, commit source.Commit) {
	gen.RequestPass(why, commit, source.TenantScope{})
}

// RequestPass is like RequestFullPass, for the documents in a scope.
func (gen *Generation) RequestPass(why string, commit source.Commit, scope source.TenantScope) {
	gen.request(Request{Why: why, Pos: commit.Pos, Xid: commit.Xid, Committed: commit.At, TenantScope: scope})
}

// RequestPassFor requests a pass over all documents, for a reason that is no change in the database.
func (gen *Generation) RequestPassFor(kind PassKind) {
	r := Request{Kind: kind}
	if kind == PassForWait {
		r.Cause = source.CauseCheck
	}
	gen.request(r)
}

// RequestCheck is like RequestPass, if no change is known that the pass must make up for.
func (gen *Generation) RequestCheck(why string, scope source.TenantScope) {
	gen.request(Request{Why: why, Cause: source.CauseCheck, TenantScope: scope})
}

// RequestMissingDocuments requests the pass that repairs damage.
func (gen *Generation) RequestMissingDocuments() {
	gen.request(Request{Kind: PassForDamage, OnlyMissing: true})
}

func (gen *Generation) request(r Request) {
	if gen.Definition.Queue { // a queue holds no documents to compare
		return
	}

	p := &gen.Passes
	p.Requested = mergeRequests(p.Requested, r)
	if p.runsInBackground() && p.NextRepeatsCurrent() {
		p.AbortCurrent()
	}
}

// mergeRequests returns a request whose pass serves both. earlier may be nil.
func mergeRequests(earlier *Request, later Request) *Request {
	if earlier == nil {
		return &later
	}

	merged := later
	if len(later.CommitsToAwait()) == 0 && !earlier.OnlyMissing {
		merged = *earlier
	}
	merged.TenantScope = earlier.Union(later.TenantScope)
	merged.Cause = earlier.Cause.Merge(later.Cause)
	merged.OnlyMissing = earlier.OnlyMissing && later.OnlyMissing
	if earlier.Kind == PassForRejections || later.Kind == PassForRejections { // it decides the pace
		merged.Kind, merged.Why = PassForRejections, ""
	}
	return &merged
}

// IsRoutineDriftCheck reports whether the pass runs only as a routine check for stale documents
// (drift).
func (p *Pass) IsRoutineDriftCheck() bool { return p.Kind == PassForChange && p.Why == "" }

// AbortCurrent ends the running pass without a result. The next pass gets the same ID. If the
// aborted one had been requested, that request becomes pending again.
func (p *Passes) AbortCurrent() {
	switch aborted := p.Current.Request; {
	case p.runsInBackground():
	case p.Requested == nil:
		p.Requested = &aborted
	default:
		p.Requested = mergeRequests(&aborted, *p.Requested)
	}
	p.Current = nil
}

// ReasonForRequested returns the reason for the requested pass that is running or waiting to start;
// "" if there is none.
func (p *Passes) ReasonForRequested() string {
	switch {
	case p.Requested != nil:
		return p.Requested.Reason()
	case p.Current != nil && !p.isRegular(&p.Current.Request):
		return p.Current.Reason()
	}
	return ""
}

// isRegular reports whether a pass runs only because of Regular, or without it, in the background.
func (p *Passes) isRegular(r *Request) bool { return r.Kind == PassForChange && r.Why == p.Regular }

// IsDue reports whether a pass should start now. While the delete guard is blocking deletes,
// reconciliation repeats, because the missing rows may come back.
func (p *Passes) IsDue(now time.Time) bool {
	return p.isWanted() && p.Current == nil && p.hasPaused(now)
}

func (p *Passes) isWanted() bool {
	return p.Requested != nil || p.Regular != "" || p.DeletesAwaitingApproval() > 0
}

// hasPaused reports whether the pause after the last pass is over.
func (p *Passes) hasPaused(now time.Time) bool {
	last := p.Latest()
	if last == nil || p.Repair {
		return true
	}

	pause := MinPassPause
	if last == p.Partial && !last.OnlyMissing { // most of its work is to list the whole target, which no share limits
		pause = max(pause, min(last.Work, time.Minute))
	}
	return now.Sub(last.Ended) >= pause
}

// Latest returns the pass that has ended last, whatever its scope; nil if none has.
func (p *Passes) Latest() *Pass {
	if p.Partial != nil && (p.Last == nil || p.Partial.ID > p.Last.ID) {
		return p.Partial
	}
	return p.Last
}

// needsWholePass reports whether the next pass must compare all documents, whatever is requested.
func (p *Passes) needsWholePass() bool {
	return p.Regular != "" && p.RegularOnly == nil || p.Repair || p.DeletesAwaitingApproval() > 0
}

// NeedsOnlySomeTenants reports whether each pass that is running or due is limited to some tenants.
func (p *Passes) NeedsOnlySomeTenants() bool {
	if p.needsWholePass() || p.Requested != nil && p.Requested.Only == nil {
		return false
	}
	return p.Current == nil || p.Current.Only != nil || p.runsInBackground()
}

// CurrentOrNextID returns the ID of the running pass, or of the next one if none is running.
func (p *Passes) CurrentOrNextID() int {
	if last := p.Latest(); last != nil {
		return last.ID + 1
	}
	return 1
}

// recentPasses returns the passes whose withheld deletes still count, oldest first. Any may be nil.
func (p *Passes) recentPasses() [3]*Pass {
	return [...]*Pass{p.Latest(), p.Suspended, p.Current}
}

// DeletesAwaitingApproval returns how many documents reconciliation has not deleted, because the
// delete guard requires an operator's confirmation.
func (p *Passes) DeletesAwaitingApproval() (n int64) {
	for _, one := range p.recentPasses() {
		if one != nil {
			n = max(n, one.Held)
		}
	}
	return n
}

// TenantsAwaitingApproval returns the tenants whose own guard withholds deletes.
func (p *Passes) TenantsAwaitingApproval() (tenants []string) {
	for _, one := range p.recentPasses() {
		if one != nil && one.Held > 0 {
			tenants = slicesx.SortedSet(tenants, one.HeldTenants)
		}
	}
	return tenants
}

// MustPostponeSweep reports whether a write-only target must postpone the sweep of the
// documents that a backfill did not resend. If the table was emptied by mistake, the sweep would
// delete everything. So it waits until the backfill's row count is known, and any mass delete is
// approved.
func (p *Passes) MustPostponeSweep() bool {
	return p.Current != nil || p.DeletesAwaitingApproval() > 0
}

// Apply records that a pass has started, made progress or ended. It ignores a duplicate event, and
// an event of any reconciliation but the current or the suspended one.
func (p *Passes) Apply(e *PassEvent, now time.Time) {
	switch {
	case e.Progress != nil && p.IsSuspended(e.Began): // it ends only once it has an ID again
		p.Suspended = p.advanced(p.Suspended, e.Progress, now)
	case e.ID != p.CurrentOrNextID():
	case e.Progress == nil && p.Current == nil:
		p.startPass(e, now)
	case e.Progress == nil, p.Current == nil, !e.Began.IsZero() && !e.Began.Equal(p.Current.Began):
	case e.Aborted:
		p.AbortCurrent()
	default:
		p.Current = p.advanced(p.Current, e.Progress, now)
		if e.Ended {
			p.endPass(p.Current, now)
		}
	}
}

// advanced returns a copy of a pass with more progress, and counts its deletes for the guard.
func (p *Passes) advanced(from *Pass, to *PassProgress, now time.Time) *Pass {
	p.Guard.Deleted += max(0, to.Deleted-from.Deleted)

	pass := *from
	pass.PassProgress = *to

	checked := to.Checked - from.Checked
	took := now.Sub(cmp.Or(from.Advanced, from.Began))
	if checked > 0 && took > 0 {
		pass.Advanced = now
		pass.Rate = float64(checked) / took.Seconds()
	}
	return &pass
}

func (p *Passes) endPass(pass *Pass, now time.Time) {
	partial := pass.Only != nil || pass.OnlyMissing
	pass.Ended = now
	pass.Cursor = ""
	pass.Listed = ""
	pass.Advanced = time.Time{}
	pass.Rate = 0
	pass.TenantScope = source.TenantScope{}
	p.Current = nil

	if partial {
		p.Partial = pass
		return
	}

	p.Last = pass
	p.Suspended = nil
	p.Repair = false
	if pass.Rewrite {
		p.Rewritten = pass.Began
	}
}

func (p *Passes) startPass(e *PassEvent, now time.Time) {
	p.Guard = p.CurrentDeleteGuard(now, e.Documents)

	if !p.isWanted() || e.Background && p.NeedsOnlySomeTenants() {
		p.startBackgroundPass(e.ID, now)
		return
	}

	pass := &Pass{
		ID:      e.ID,
		Request: Request{Why: p.Regular, Cause: source.CauseCheck},
		Began:   now,
		Rewrite: now.Sub(p.Rewritten) >= RewriteEvery,
	}
	pass.Only = p.RegularOnly
	if p.Requested != nil {
		pass.Request = *p.Requested
		pass.Rewrite = true
	}
	if p.DeletesAwaitingApproval() > 0 {
		pass.Kind = PassForChange
		if pass.Why = p.CauseOfHold(); pass.Why == "" {
			pass.Kind = PassForHold
		}
		pass.Cause = source.CauseUnknown
	}

	if p.needsWholePass() {
		pass.Only = nil
		pass.OnlyMissing = false
	} else if p.RegularOnly != nil {
		pass.TenantScope = pass.Union(source.TenantScope{Only: p.RegularOnly})
	}

	if p.IsSuspended(now) { // it has done nothing, and events could not tell the two apart
		p.Suspended = nil
	}

	p.Current = pass
	p.Requested = nil
}
