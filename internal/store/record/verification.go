package record

import (
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Verification is the state of one comparison of the live generation with the query.
type Verification struct {
	ID        int       `json:"id"`
	Automatic bool      `json:"automatic"` // started by the weekly schedule
	Repair    bool      `json:"repair"`    // differences are repaired
	Began     time.Time `json:"began"`
	Ended     time.Time `json:"ended,omitzero"`
	// Superseded is set once a later pass has left no differences, apart from rejected documents.
	Superseded bool `json:"superseded,omitempty"`
	// Omitted lists the tenants that were left out, because their query failed at some time.
	Omitted []string `json:"omitted,omitempty"`
	// Earlier is the result of the last verification while this one runs, if that left differences.
	Earlier *Counts `json:"earlier,omitempty"`
	// MaxDeletes is how many deletes an operator has approved; 0: no limit. Further ones are left to
	// a pass, and so to the delete guard.
	MaxDeletes int64 `json:"max_deletes,omitempty"`
	Counts
}

// VerificationProgress is where a running verification resumes after a restart.
type VerificationProgress struct {
	ID int `json:"id"`
	ScanPosition
	Counts
	// Deleted counts the deletes that the DeleteGuard has allowed. Documents is what the target would
	// have without them.
	Deleted   int64 `json:"deleted,omitempty"`
	Documents int64 `json:"documents,omitempty"`
	// Withheld is set if extra documents were kept, and are left to a pass.
	Withheld bool `json:"withheld,omitempty"`
}

// Counts are the result of a verification.
type Counts struct {
	Checked   int64    `json:"checked"`   // documents that the query returns
	Missing   int64    `json:"missing"`   // of those, the ones missing from the store
	Different int64    `json:"different"` // of those, the ones whose content differs
	Extra     int64    `json:"extra"`     // documents in the store that the query does not return
	Repaired  int64    `json:"repaired"`
	Examples  []string `json:"examples,omitempty"` // some IDs
}

// Differences returns the number of missing, different and extra documents.
func (c *Counts) Differences() int64 { return c.Missing + c.Different + c.Extra }

// Remaining returns the number of differences that were not repaired. c may be nil.
func (c *Counts) Remaining() int64 {
	if c == nil {
		return 0
	}
	return c.Differences() - c.Repaired
}

// Summary formats the counts, without the examples.
func (c *Counts) Summary() string {
	text := fmt.Sprintf("%s checked: %s missing, %s different, %s extra",
		human.Pluralize(int(c.Checked), "document"), human.WithCommas(c.Missing), human.WithCommas(c.Different), human.WithCommas(c.Extra))

	if c.Repaired > 0 {
		text += ", " + human.WithCommas(c.Repaired) + " repaired"
	}
	return text
}

// Unrepaired returns how many of the differences may still exist. v may be nil.
func (v *Verification) Unrepaired() int64 {
	if v == nil || v.Superseded {
		return 0
	}
	return v.Remaining()
}

// Outstanding returns the latest result if it has differences that may still exist, or else nil. v
// may be nil.
func (v *Verification) Outstanding() *Counts {
	switch {
	case v.IsRunning():
		return v.Earlier
	case v.Unrepaired() > 0:
		return &v.Counts
	}
	return nil
}

// IsRunning reports whether a verification is in progress.
func (v *Verification) IsRunning() bool { return v != nil && !v.Began.IsZero() && v.Ended.IsZero() }

// StartVerification starts a verification, replacing any that is in progress.
func (r *Record) StartVerification(repair bool, now time.Time) *Verification {
	next := &Verification{ID: 1, Repair: repair, Began: now, Earlier: r.Verification.Outstanding()}
	if r.Verification != nil {
		next.ID += r.Verification.ID
	}
	r.Verification = next
	r.noteOmittedTenants()
	return next
}

// noteOmittedTenants adds the failing tenants to a running verification. One that recovers stays
// omitted, because the scan may have passed it.
func (r *Record) noteOmittedTenants() {
	if v := r.Verification; v.IsRunning() && r.Live != nil && len(r.Live.Tenants.Failing) > 0 {
		v.Omitted = slicesx.SortedSet(v.Omitted, r.Live.Tenants.Failing)
	}
}

func (r *Record) updateVerification(gen *Generation, e *Event, now time.Time) {
	r.noteOmittedTenants()

	v := r.Verification
	if v.IsRunning() && e.Verifying != nil && e.Verifying.ID == v.ID {
		gen.advanceVerification(e.Verifying, now)
	}

	switch {
	case v.IsRunning() && e.Verified != nil && e.Verified.ID == v.ID:
		v.Counts = e.Verified.Counts
		v.Earlier = nil
		v.Ended = now
		gen.Verifying = nil
		if v.Policy().Approved {
			gen.Passes.resetDeleteGuard(now)
		}
	case v.Unrepaired() > 0 && e.Supersedes == v.ID:
		v.Superseded = true
	}
}

// ProgressOf returns where a verification resumes.
func (gen *Generation) ProgressOf(verification int) VerificationProgress {
	if saved := gen.Verifying; saved != nil && saved.ID == verification {
		return *saved
	}
	return VerificationProgress{ID: verification}
}

// advanceVerification saves a verification's progress, and counts its deletes for the guard.
func (gen *Generation) advanceVerification(to *VerificationProgress, now time.Time) {
	if deleted := to.Deleted - gen.ProgressOf(to.ID).Deleted; deleted > 0 {
		p := &gen.Passes
		p.Guard = p.CurrentDeleteGuard(now, to.Documents)
		p.Guard.Deleted += deleted
	}
	gen.Verifying = to
}

// verifyInterval is the time between two automatic verifications.
const verifyInterval = 7 * 24 * time.Hour

// StartVerificationIfDue starts a verification (a comparison of the live generation with the query)
// if verifyInterval has passed since the last one. A verification finds changes for which no
// message was published, for example because the `touches` setting is wrong.
func (r *Record) StartVerificationIfDue(now time.Time) {
	if r.Live == nil || r.Next != nil || r.Verification.IsRunning() {
		return
	}

	last := r.Live.LoadStartTime()
	if v := r.Verification; v != nil && v.Ended.After(last) {
		last = v.Ended
	}

	if now.Sub(last) >= verifyInterval {
		r.StartVerification(true, now).Automatic = true
	}
}
