package group

import (
	"sync/atomic"
	"time"
)

const (
	// idleWait is the fetch.wait.max.ms of an idle member. If a sudden burst fills a partition's
	// queue, librdkafka leaves that partition out of the next fetch, which may delay the rest of
	// the burst by this long. The value is low enough that delay messages are still sent
	// within a second of their due time.
	idleWait = 500 * time.Millisecond
	// idleBackoff is how often librdkafka checks whether a full partition queue has room again,
	// while the member is idle. An idle member can have full queues: a delayer, for example, leaves
	// its messages queued until they are due.
	idleBackoff = 200 * time.Millisecond
	// quietAfter is how long a member's read volume must stay low before the member counts as idle.
	quietAfter = 2 * time.Second
	// recordWeight is added to the size of each record when fetchWaitTuner counts the bytes read.
	// The tuner assumes a backlog if it has read enough to fill the smallest prefetch queue. That
	// queue is full at MinFetchBytes bytes or at 50 records, however tiny. The weight lets one test
	// cover both limits: any 50 records count as at least MinFetchBytes bytes.
	recordWeight = MinFetchBytes/50 + 1

	// Kafka 3.6 and 3.7 return no records if reading from tiered storage takes longer than
	// fetch.wait.max.ms. When that is suspected, the setting is raised to 2 seconds for the next 10
	// minutes.
	tieredStorageFetchWait = 2 * time.Second
	tieredStoragePeriod    = 10 * time.Minute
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
	bytesRead  atomic.Int64 // bytes read in this measuring period, plus recordWeight per record
	// tieredStorageUntil is the time, in Unix nanoseconds, until which reads may hit tiered
	// storage.
	tieredStorageUntil atomic.Int64

	wait        time.Duration // the current wait
	periodStart time.Time     // start of the current measuring period
}

// newFetchWaitTuner returns a tuner that starts at backlogWait. If the user configured that value
// (setByUser), the tuner does not lengthen it while the member is idle.
func newFetchWaitTuner(backlogWait time.Duration, setByUser bool) *fetchWaitTuner {
	p := &fetchWaitTuner{busy: backlogWait, idle: backlogWait, wait: backlogWait, periodStart: time.Now()}
	if !setByUser {
		p.idle = max(backlogWait, idleWait)
	}
	return p
}

// nextFetchWait returns the wait for the next fetches, and whether it has changed.
func (p *fetchWaitTuner) nextFetchWait(now time.Time) (wait time.Duration, changed bool) {
	switch {
	case now.UnixNano() < p.tieredStorageUntil.Load():
		wait = max(p.busy, tieredStorageFetchWait)
	case p.bytesRead.Load() >= MinFetchBytes:
		wait = p.busy
	case now.Sub(p.periodStart) >= quietAfter:
		wait = p.idle
	default:
		return p.wait, false
	}
	p.bytesRead.Store(0)
	changed, p.wait, p.periodStart = wait != p.wait, wait, now
	return wait, changed
}

// isIdle reports whether the longer wait of an idle member is in effect.
func (p *fetchWaitTuner) isIdle() bool { return p.wait == p.idle && p.idle != p.busy }
