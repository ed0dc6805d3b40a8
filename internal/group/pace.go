package group

import (
	"sync/atomic"
	"time"
)

const (
	// idleWait keeps delay messages within a second of being due when a bulk change ends a quiet time.
	idleWait = 500 * time.Millisecond
	// idleBackoff is how often librdkafka checks the full queues of an idle member, such as a delayer whose messages are not due.
	idleBackoff = 200 * time.Millisecond
	// quietAfter is how long a member must have taken little to count as idle.
	quietAfter = 2 * time.Second
	// recordWeight is what a record counts beside its value. With it, the least that is fetched ahead of a partition, 50 records or
	// LeastFetch bytes of values, weighs LeastFetch.
	recordWeight = LeastFetch/50 + 1

	// Kafka 3.6 and 3.7 give a read from tiered storage only as long as the fetch waits, and then answer with nothing.
	remoteWait = 2 * time.Second
	remoteFor  = 10 * time.Minute
)

// pace chooses how long a broker may hold a fetch that finds no records (fetch.wait.max.ms). New records end the wait at once.
//
// A backlog needs a short wait. librdkafka has one fetch at a time under way to a broker, and leaves out the partitions that have enough
// fetched ahead. While the broker holds it, those get nothing more. An idle member needs a long wait: each fetch costs CPU time, and each
// fetch and each answer lists all partitions, which makes megabytes a second for a thousand of them.
type pace struct {
	busy, idle time.Duration
	taken      atomic.Int64 // the weight of the records that were taken since began; the feeds add to it

	wait        time.Duration // the present one
	began       time.Time
	remoteUntil time.Time // until when records may have to come from tiered storage
}

// newPace returns the pace of a member that begins with the wait busy. If the user has chosen that, it stays also while the member is idle.
func newPace(busy time.Duration, chosen bool) *pace {
	p := &pace{busy: busy, idle: busy, wait: busy, began: time.Now()}
	if !chosen {
		p.idle = max(busy, idleWait)
	}
	return p
}

// next returns the wait for the next fetches, and whether it is another one than before.
func (p *pace) next(now time.Time) (wait time.Duration, changed bool) {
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

// isIdle reports whether the present wait is the longer one of an idle member.
func (p *pace) isIdle() bool { return p.wait == p.idle && p.idle != p.busy }
