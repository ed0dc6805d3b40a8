package handshake

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

const (
	maxRefusals = 64
	// logEvery is how often a refusal that keeps recurring is logged.
	logEvery = time.Minute
	// maxLogLines limits the lines within logEvery, however many callers there are.
	maxLogLines = 10
)

// Refusal says that a program was refused, and why.
type Refusal struct {
	Who    string
	Reason error // must be comparable
}

// Compare orders refusals by who was refused, and then by the reason.
func (r Refusal) Compare(other Refusal) int {
	return cmp.Or(cmp.Compare(r.Who, other.Who), cmp.Compare(r.Reason.Error(), other.Reason.Error()))
}

// Refusals remembers the latest refusals, for the status and the log. The zero value is empty.
type Refusals struct {
	mu      sync.Mutex
	entries []refusalEntry // the most recent last
	lines   int            // logged since period
	period  time.Time
}

type refusalEntry struct {
	Refusal

	seen, logged time.Time
}

// Record records a refusal, and reports whether to log it.
func (r *Refusals) Record(refusal Refusal) (log bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	now := time.Now()
	entry := refusalEntry{Refusal: refusal, seen: now}
	if at := slices.IndexFunc(r.entries, func(e refusalEntry) bool { return e.Refusal == refusal }); at >= 0 {
		entry.logged = r.entries[at].logged
		r.entries = slices.Delete(r.entries, at, at+1)
	}
	if len(r.entries) == maxRefusals {
		r.entries = slices.Delete(r.entries, 0, 1)
	}

	if now.Sub(r.period) >= logEvery {
		r.period = now
		r.lines = 0
	}
	log = now.Sub(entry.logged) >= logEvery && r.lines < maxLogLines
	if log {
		entry.logged = now
		r.lines++
	}

	r.entries = append(r.entries, entry)
	return log
}

// Within returns the refusals that have occurred within the given time, in no stable order.
func (r *Refusals) Within(age time.Duration) (recent []Refusal) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, e := range r.entries {
		if time.Since(e.seen) <= age {
			recent = append(recent, e.Refusal)
		}
	}
	return recent
}
