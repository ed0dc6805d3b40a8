package record

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Need is what a pass must do to be of use to somebody. That some pass is pending says nothing: it
// may be over other tenants, or may have passed the documents in question already. The zero Need is
// a comparison of all documents.
type Need struct {
	Tenants     []string  // nil: all
	OnlyMissing bool      // it is enough to write the documents that the target lacks
	Since       time.Time // a pass that began earlier is of no use
}

// covers reports whether a pass for the request does the work of a need.
func (r *Request) covers(n Need) bool {
	switch {
	case r.OnlyMissing && !n.OnlyMissing:
		return false
	case n.Tenants == nil:
		return r.Only == nil
	}
	return slicesx.All(n.Tenants, r.Includes)
}

// PassFor returns the ID of the first running or requested pass that covers a need; 0 if none does.
// A background pass covers no need, because it leaves some differences alone.
func (p *Passes) PassFor(n Need) int {
	switch current := p.Current; {
	case current != nil && !current.IsRoutineDriftCheck() && !current.Began.Before(n.Since) && current.covers(n):
		return current.ID
	case p.Requested != nil && p.Requested.covers(n):
		return p.requestedID()
	}
	return 0
}

// requestedID returns the ID of the pass that will serve a request. A background pass gives way to
// that pass, and so frees its own ID.
func (p *Passes) requestedID() int {
	if p.Current == nil || p.runsInBackground() {
		return p.CurrentOrNextID()
	}
	return p.Current.ID + 1
}

// LastPendingID returns the ID of the pass after which all requests so far are served; 0 if there
// is no such pass.
func (p *Passes) LastPendingID() int {
	switch {
	case p.Requested != nil:
		return p.requestedID()
	case p.Current != nil && !p.runsInBackground():
		return p.Current.ID
	}
	return 0
}

// NextRepeatsCurrent reports whether the requested pass does all that the running one does.
func (p *Passes) NextRepeatsCurrent() bool {
	if p.Current == nil || p.Requested == nil {
		return false
	}
	return p.Requested.covers(Need{Tenants: p.Current.Only, OnlyMissing: p.Current.OnlyMissing})
}
