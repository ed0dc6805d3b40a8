package group

import (
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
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
	// A store's client that has read nothing for dormantAfter waits for dormantWait, because a
	// process may have hundreds of them. A longer wait would hold up a newly assigned partition.
	dormantAfter = 30 * time.Second
	dormantWait  = 2 * time.Second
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

	// With FetchCollected, a broker holds a fetch for at least collectWait, unless it has
	// collectBytes to return.
	collectWait  = 250 * time.Millisecond
	collectBytes = 1 << 20

	// maxLentRecords bounds what each partition can fetch if many get a backlog between two polls.
	maxLentRecords = 1000
)

// FetchMode says how soon a member needs the records that it has not fetched yet.
type FetchMode int

const (
	// FetchAdaptive fetches a record as soon as it is written, and expects a backlog only while
	// the member reads a lot. It is the default.
	FetchAdaptive FetchMode = iota
	// FetchCollected lets the brokers collect records, so that one response carries many. It omits
	// the partitions whose fetched records the member has not read yet.
	FetchCollected
	// FetchUrgent expects a backlog, even if the member has read little so far. Partitions with a
	// backlog may use the room in the other partitions' queues.
	FetchUrgent
	// FetchPrompt omits the same partitions as FetchCollected, but fetches the others at once.
	FetchPrompt
)

// fetchWaitTuner chooses how long a broker may hold an empty fetch (fetch.wait.max.ms). New records
// end the wait immediately.
//
// A backlog needs a short wait. librdkafka has one fetch in flight per broker and omits partitions
// whose queues are full, so those get nothing more while the broker holds the fetch. An idle member
// needs a long wait: every fetch costs CPU, and every request and response lists all partitions,
// which adds up to megabytes per second for a thousand partitions.
type fetchWaitTuner struct {
	busy, idle rdkafka.FetchSettings
	bytesRead  atomic.Int64 // bytes read in this measuring period, plus recordWeight per record
	// tieredStorageUntil is the time, in Unix nanoseconds, until which reads may hit tiered
	// storage.
	tieredStorageUntil atomic.Int64

	mode        FetchMode
	isIdle      bool
	periodStart time.Time // start of the current measuring period

	mayBeDormant bool
	isDormant    atomic.Bool
	lastRead     time.Time
}

// newFetchWaitTuner returns a tuner that starts with the settings for a backlog. If the user
// configured their wait (setByUser), the tuner does not lengthen it while the member is idle.
func newFetchWaitTuner(backlog rdkafka.FetchSettings, setByUser bool) *fetchWaitTuner {
	now := time.Now()
	p := &fetchWaitTuner{busy: backlog, idle: backlog, periodStart: now, lastRead: now}
	if !setByUser && backlog.Wait < idleWait {
		p.idle.Wait = idleWait
		p.idle.Backoff = max(backlog.Backoff, idleBackoff)
	}
	return p
}

// recordRead counts records that the member has read. It reports whether the settings should be
// renewed at once.
func (t *fetchWaitTuner) recordRead(bytes, records int) (wasDormant bool) {
	t.bytesRead.Add(int64(bytes + records*recordWeight))
	return records > 0 && t.isDormant.Swap(false)
}

// observe decides from the bytes read since the last decision whether the member is idle.
func (t *fetchWaitTuner) observe(now time.Time) {
	if t.bytesRead.Load() > 0 {
		t.lastRead = now
	}
	t.isDormant.Store(t.mayBeDormant && now.Sub(t.lastRead) >= dormantAfter)

	switch {
	case t.bytesRead.Load() >= MinFetchBytes:
		t.isIdle = false
	case now.Sub(t.periodStart) >= quietAfter:
		t.isIdle = true
	default:
		return
	}

	t.bytesRead.Store(0)
	t.periodStart = now
}

// settings returns the settings for the next fetches.
func (t *fetchWaitTuner) settings(now time.Time) rdkafka.FetchSettings {
	s := t.busy
	if now.UnixNano() < t.tieredStorageUntil.Load() {
		s.Wait = max(s.Wait, tieredStorageFetchWait)
		return s
	}

	if t.isIdle && t.mode != FetchUrgent && t.mode != FetchPrompt {
		s = t.idle
	}
	if t.isDormant.Load() {
		s.Wait = max(s.Wait, dormantWait)
	}
	if t.mode == FetchPrompt {
		s.Queue = 1
	}
	if t.mode == FetchCollected {
		s.Wait = max(s.Wait, collectWait)
		s.MinBytes = collectBytes
		// Whenever one partition of a held fetch grows, the broker checks all of them again
		// (DelayedFetch.tryComplete), so its work grows with the square of their number.
		s.Queue = 1
	}
	return s
}

// lendQueueRoom returns a queue limit that shares the unused room of all partitions among those
// that have a backlog. limit is the room of one partition.
//
// With hundreds of partitions, one fetch overfills a partition's own room. librdkafka would then
// leave the partition out of every other fetch, and read only about 2,000 of its records a second.
func lendQueueRoom(limit, partitions int, lengths []int) int {
	unused := limit * partitions
	backlogs := 0
	for _, n := range lengths {
		unused -= n
		if n >= limit {
			backlogs++
		}
	}

	lent := max(0, unused) / max(1, backlogs)
	return limit + min(lent, maxLentRecords)
}
