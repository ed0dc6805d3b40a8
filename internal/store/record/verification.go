package record

import "time"

// Verification compares the served fill with the query.
type Verification struct {
	ID        int       `json:"id"`
	Automatic bool      `json:"automatic"` // nobody has ordered it
	Repair    bool      `json:"repair"`    // differences are put right
	Began     time.Time `json:"began"`
	Ended     time.Time `json:"ended,omitzero"`
	Counts
}

// Counts are the result of a verification.
type Counts struct {
	Checked   int64    `json:"checked"`   // documents that the query returns
	Missing   int64    `json:"missing"`   // of those, the ones that the store lacks
	Different int64    `json:"different"` // of those, the ones that it has with another content
	Extra     int64    `json:"extra"`     // documents in the store that the query does not return
	Repaired  int64    `json:"repaired"`
	Examples  []string `json:"examples,omitempty"` // some IDs
}

// Wrong returns the number of differences.
func (c *Counts) Wrong() int64 { return c.Missing + c.Different + c.Extra }

// Runs reports whether a verification has begun and not ended.
func (v *Verification) Runs() bool { return v != nil && !v.Began.IsZero() && v.Ended.IsZero() }

// Verify begins a verification, in place of one that runs.
func (r *Record) Verify(repair bool, now time.Time) *Verification {
	next := &Verification{ID: 1, Repair: repair, Began: now}
	if r.Verification != nil {
		next.ID += r.Verification.ID
	}
	r.Verification = next
	return next
}

// verifyEvery is the time between two verifications that nobody requests.
const verifyEvery = 7 * 24 * time.Hour

// VerifyIfDue begins a verification if the served fill has had none for long. It finds what no message tells of, such as a wrong touches line.
func (r *Record) VerifyIfDue(now time.Time) {
	if r.Served == nil || r.Next != nil || r.Verification.Runs() {
		return
	}
	last := r.Served.Began()
	if v := r.Verification; v != nil && v.Ended.After(last) {
		last = v.Ended
	}
	if now.Sub(last) >= verifyEvery {
		r.Verify(true, now).Automatic = true
	}
}
