package record

import (
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// Passes is the reconciliation state of an index generation. A pass scans the table, and
// writes or deletes the documents that differ from the query. Only the live index is reconciled, so
// a request for an index that is still loading waits until it goes live.
type Passes struct {
	// Regular is why the index needs continuous reconciliation passes; "" if it needs only
	// requested passes.
	Regular string `json:"regular,omitempty"`
	// Requested is the request for one more pass; nil if there is none. A pass that is already
	// running does not satisfy it.
	Requested *Request `json:"requested,omitempty"`
	// Repair is set until a complete reconciliation pass has made up for the lost messages of the
	// embedded broker.
	Repair bool `json:"repair,omitempty"`

	Current *Pass `json:"current,omitempty"` // nil between passes
	Last    *Pass `json:"last,omitempty"`    // the last complete pass
	// Rewritten is the start of the last complete pass that also rewrote the nondeterministic
	// documents (Pass.Rewrite).
	Rewritten time.Time   `json:"rewritten,omitzero"`
	Guard     DeleteGuard `json:"guard,omitzero"`
}

// Request is a request for a reconciliation pass, with its reason.
type Request struct {
	Why string `json:"why"`
	// The transaction that has to be visible before the pass reads, as in source.Commit. All three
	// may be zero.
	Pos       string    `json:"pos,omitempty"`
	Xid       uint32    `json:"xid,omitempty"`
	Committed time.Time `json:"committed,omitzero"`
}

// CommitsToAwait returns the transactions that a pass waits for.
func (r *Request) CommitsToAwait() []source.Commit {
	if r.Pos == "" && r.Xid == 0 {
		return nil
	}
	return []source.Commit{{Pos: r.Pos, Xid: r.Xid, At: r.Committed}}
}

// Pass is one reconciliation pass: a comparison of all documents with the query. A background pass
// has no Why.
type Pass struct {
	ID int `json:"id"`
	Request
	Began time.Time `json:"began"`
	Ended time.Time `json:"ended,omitzero"`
	// Rewrite is set if the pass also writes the nondeterministic (unstable) documents, which
	// differ on every load.
	Rewrite bool `json:"rewrite,omitempty"`
	// Backfill is the ID of the backfill that replaces the table scan for a target that cannot be
	// read back.
	Backfill uint64 `json:"backfill,omitempty"`
	PassProgress
}

// PassProgress is the progress of a reconciliation pass, as reported by the process that runs it.
type PassProgress struct {
	Cursor string `json:"cursor,omitempty"` // where the walk resumes: see source.Documents.Keys
	Walked bool   `json:"walked,omitempty"` // the walk has reached the end of the table

	Checked int64 `json:"checked,omitempty"` // documents that the query returns
	Written int64 `json:"written,omitempty"`
	Deleted int64 `json:"deleted,omitempty"`
	Held    int64 `json:"held,omitempty"` // deletes that the DeleteGuard has withheld
	// Unstable counts the documents that differ on every load, and UnstableField names one such
	// field.
	Unstable      int64  `json:"unstable,omitempty"`
	UnstableField string `json:"unstable_field,omitempty"`
	// Work is the time that the pass has spent in the database and the target, without its pauses.
	Work time.Duration `json:"work,omitempty"`
}

// PassEvent starts, advances or ends the pass with an ID.
type PassEvent struct {
	ID int `json:"id"`
	// Documents is the number of documents in the target at the start of the pass.
	Documents int64         `json:"documents,omitempty"`
	Progress  *PassProgress `json:"progress,omitempty"` // nil starts the pass
	Ended     bool          `json:"ended,omitempty"`
	// Began distinguishes the pass from an aborted pass with the same ID. Earlier releases leave it
	// zero.
	Began time.Time `json:"began,omitzero"`
	// Aborted is set with Ended if the pass is incomplete.
	Aborted bool `json:"aborted,omitempty"`
}

const (
	// PassGap is the minimum time between two passes.
	PassGap = 5 * time.Second
	// RewriteEvery is how often periodic passes rewrite the documents that differ on every load.
	RewriteEvery = time.Hour
	// DefaultShare is the default share of one connection's time that passes take.
	DefaultShare = 0.05
)

// RequestPass asks for a pass that starts after this call, and after the commit is visible. The
// commit may be zero. Requests merge until the pass starts.
func (f *Generation) RequestPass(why string, commit source.Commit) {
	if f.Definition.Queue { // its consumers load the rows
		return
	}
	if current := f.Passes.Current; current != nil && current.IsBackground() { // it could take hours
		f.Passes.Abort()
	}
	if f.Passes.Requested != nil && commit.Pos == "" && commit.Xid == 0 {
		return
	}
	f.Passes.Requested = &Request{Why: why, Pos: commit.Pos, Xid: commit.Xid, Committed: commit.At}
}

// IsBackground reports whether the pass runs only as a routine check for stale documents (drift).
func (p *Pass) IsBackground() bool { return p.Why == "" }

// Abort ends the current pass without a result. The next pass inherits its ID and its request.
func (p *Passes) Abort() {
	if p.Requested == nil && !p.Current.IsBackground() {
		p.Requested = &p.Current.Request
	}
	p.Current = nil
}

// ReasonForPendingPass returns why a requested pass is running or due; "" if none is.
func (p *Passes) ReasonForPendingPass() string {
	switch {
	case p.Requested != nil:
		return p.Requested.Why
	case p.Current != nil && p.Current.Why != p.Regular:
		return p.Current.Why
	}
	return ""
}

// Due reports whether a pass should start now. Passes repeat while deletes are held, because the
// rows may come back.
func (p *Passes) Due(now time.Time) bool {
	wanted := p.Requested != nil || p.Regular != "" || p.WithheldDeletes() > 0
	return wanted && p.Current == nil && (p.Last == nil || p.Repair || now.Sub(p.Last.Ended) >= PassGap)
}

// NextID returns the ID of the pass that starts next.
func (p *Passes) NextID() int {
	if p.Last == nil {
		return 1
	}
	return p.Last.ID + 1
}

// WithheldDeletes returns how many deletes wait for an operator.
func (p *Passes) WithheldDeletes() (n int64) {
	for _, one := range []*Pass{p.Last, p.Current} {
		if one != nil {
			n = max(n, one.Held)
		}
	}
	return n
}

// BlocksStaleDocumentPurge reports whether the purge of stale documents (sweep) in a target that
// cannot be read back has to wait: the table may have been emptied by mistake, and that is known
// only when the pass's backfill has ended.
func (p *Passes) BlocksStaleDocumentPurge() bool { return p.Current != nil || p.WithheldDeletes() > 0 }

// Apply updates the passes with an event. A duplicate event, or an event of another pass, has no
// effect.
func (p *Passes) Apply(e *PassEvent, now time.Time) {
	switch {
	case e.ID != p.NextID():
	case e.Progress == nil && p.Current == nil:
		p.start(e, now)
	case e.Progress == nil, p.Current == nil, !e.Began.IsZero() && !e.Began.Equal(p.Current.Began):
	case e.Aborted:
		p.Abort()
	default:
		p.Guard.Deleted += max(0, e.Progress.Deleted-p.Current.Deleted)
		pass := *p.Current
		pass.PassProgress = *e.Progress
		if p.Current = &pass; !e.Ended {
			return
		}
		pass.Ended, pass.Cursor, p.Repair = now, "", false
		if p.Current, p.Last = nil, &pass; pass.Rewrite {
			p.Rewritten = pass.Began
		}
	}
}

func (p *Passes) start(e *PassEvent, now time.Time) {
	pass := &Pass{ID: e.ID, Request: Request{Why: p.Regular}, Began: now, Rewrite: now.Sub(p.Rewritten) >= RewriteEvery}
	if p.Requested != nil {
		pass.Request, pass.Rewrite = *p.Requested, true
	} else if p.Regular == "" && p.WithheldDeletes() > 0 {
		pass.Why = "the delete guard is withholding deletes"
	}
	p.Current, p.Requested, p.Guard = pass, nil, p.DeleteGuardBaselineAt(now, e.Documents)
}
