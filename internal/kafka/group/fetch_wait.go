package group

import (
	"sync/atomic"
	"time"
)

const (
	// idleWait is the fetch wait (fetch.wait.max.ms) of an idle member. It is short enough to
	// resend delayed messages within a second of their due time when a bulk change follows an idle
	// period.
	idleWait = 500 * time.Millisecond
	// idleBackoff is how often librdkafka checks the full queues of an idle member, such as a
	// delayer whose messages are not due.
	idleBackoff = 200 * time.Millisecond
	// quietAfter is how long a member must read little before it counts as idle.
	quietAfter = 2 * time.Second
	// recordWeight is added to each record's value size when the bytes read are counted. A member
	// is busy once the count reaches LeastFetch, and this way even the smallest full prefetch queue
	// (50 records, or LeastFetch bytes of values) reaches it.
	recordWeight = LeastFetch/50 + 1

	// Kafka 3.6 and 3.7 limit a tiered storage read to the fetch wait, and then return no records.
	remoteWait = 2 * time.Second
	remoteFor  = 10 * time.Minute
)

// fetchWaitTuner chooses how long a broker may hold an empty fetch (fetch.wait.max.ms). New records
// end the wait immediately.
//
// A backlog needs a short wait. librdkafka has one fetch in flight per broker and omits partitions
// whose queues are full, so those get nothing more while the broker holds the fetch. An idle member
// needs a long wait: every fetch costs CPU, and every request and response lists all partitions,
// which adds up to megabytes per second for a thousand partitions.
type fetchWaitTuner struct {
	busy, idle time.Duration
	taken      atomic.Int64 // weight of the records taken since began; the feeds add to it

	wait        time.Duration // the current wait
	began       time.Time
	remoteUntil time.Time // until then, records may come from tiered storage
}

// newFetchWaitTuner starts with busy, the fetch wait for a backlog. If chosen is true, the user
// configured that wait, and it also applies while the member is idle.
func newFetchWaitTuner(busy time.Duration, chosen bool) *fetchWaitTuner {
	p := &fetchWaitTuner{busy: busy, idle: busy, wait: busy, began: time.Now()}
	if !chosen {
		p.idle = max(busy, idleWait)
	}
	return p
}

// nextFetchWait returns the wait for the next fetches, and whether it has changed.
func (p *fetchWaitTuner) nextFetchWait(now time.Time) (wait time.Duration, changed bool) {
	switch {
	case now.Before(p.remoteUntil):
		wait = max(p.busy, remoteWait)
	case p.taken.Load() >= LeastFetch:
		wait = p.busy
	case now.Sub(p.began) >= quietAfter:
		wait = p.idle
	default:
		return p.wait, false
	}
	p.taken.Store(0)
	changed, p.wait, p.began = wait != p.wait, wait, now
	return wait, changed
}

// isIdle reports whether the longer wait of an idle member is in effect.
func (p *fetchWaitTuner) isIdle() bool { return p.wait == p.idle && p.idle != p.busy }
