package pipeline

import (
	"context"
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// tombstoneRetention is how long a tombstone is remembered, unless maxTombstones follow it.
	tombstoneRetention = 30 * time.Second
	// maxTombstones bounds each of the two key sets (recent and older) of recentTombstones.
	maxTombstones = 50_000
)

// recentTombstones holds the keys of recently published tombstones. It prevents a race: a backfill
// reads a row, the row is deleted, and the backfill publishes the row after its tombstone. The row
// would then stay in a compacted topic forever.
//
// A backfill therefore omits rows that were deleted after it read them. It holds the lock until the
// remaining rows are durable, so that a concurrent tombstone is published after them.
type recentTombstones struct {
	// locked is a mutex with a cancelable wait: the channel holds one element while the mutex is
	// held. Only add writes the other fields, always from the same goroutine.
	locked chan struct{}

	recent, older map[tombstoneKey]*deletion // dropExpiredKeys moves recent to older
	rotatedAt     time.Time                  // when recent was created
	newest        time.Time                  // time of the last tombstone
	knownSince    time.Time                  // no later tombstone is forgotten
	topics        map[string]time.Time       // time of the last tombstone, by topic
}

type tombstoneKey struct{ topic, key string }

// deletion records the latest tombstone of a key.
type deletion struct {
	at         time.Time // when the tombstone was published
	reinserted bool      // a later change has published the row again
}

func newRecentTombstones() *recentTombstones {
	return &recentTombstones{locked: make(chan struct{}, 1), topics: map[string]time.Time{}}
}

// recordBeforePublishing records which rows the messages delete or reinsert, and must be called
// before the messages are published. If there are such rows and a backfill is publishing, it waits
// for that publish to end, so that a tombstone reaches Kafka after the backfill's copy of the row.
func (t *recentTombstones) recordBeforePublishing(ctx context.Context, messages []kafkasync.Message, now time.Time) error {
	deleted := now.Sub(t.newest) < 2*tombstoneRetention
	first := 0
	for first < len(messages) && messages[first].Value != nil && (!deleted || !t.reinsertsDeletedRow(&messages[first])) {
		first++
	}
	if first == len(messages) {
		return nil
	}

	unlock, err := wait.Acquire(ctx, t.locked, nil)
	if err != nil {
		return err
	}
	defer unlock()
	t.add(messages[first:], now)
	return nil
}

func (t *recentTombstones) add(messages []kafkasync.Message, now time.Time) {
	for i := range messages {
		m := &messages[i]
		if m.Value != nil {
			if d := t.find(m); d != nil && m.Op != kafkasync.Deleted {
				d.reinserted = true
			}
			continue
		}

		t.topics[m.Topic] = now
		t.newest = now
		t.dropExpiredKeys(now)
		t.recent[tombstoneKey{m.Topic, string(m.Key)}] = &deletion{at: now}
	}
}

// find returns the latest deletion of a message's row, or nil if the row was not deleted recently.
func (t *recentTombstones) find(m *kafkasync.Message) *deletion {
	name := tombstoneKey{m.Topic, string(m.Key)}
	if d := t.recent[name]; d != nil {
		return d
	}
	return t.older[name]
}

// reinsertsDeletedRow reports whether m's row was recently deleted, and m is the first message to
// show that the row exists again.
func (t *recentTombstones) reinsertsDeletedRow(m *kafkasync.Message) bool {
	if m.Op == kafkasync.Deleted {
		return false
	}
	d := t.find(m)
	return d != nil && !d.reinserted
}

// dropExpiredKeys rotates the two key sets once the recent one is old or full: the older set is
// dropped, and the recent set takes its place.
func (t *recentTombstones) dropExpiredKeys(now time.Time) {
	hasRoom := t.recent != nil && len(t.recent) < maxTombstones
	if hasRoom && now.Sub(t.rotatedAt) < tombstoneRetention {
		return
	}

	if t.older != nil {
		t.knownSince = t.rotatedAt
	}
	t.older = t.recent
	t.recent = map[tombstoneKey]*deletion{}
	t.rotatedAt = now
}

// dropDeletedRows removes the messages of rows that were deleted after the backfill read them. It
// filters the slice in place.
func (t *recentTombstones) dropDeletedRows(messages []kafkasync.Message) ([]kafkasync.Message, error) {
	if len(t.topics) == 0 {
		return messages, nil
	}

	kept := messages[:0]
	for rest := messages; len(rest) > 0; { // small tables are published together
		n := leadingRunLength(rest, sameTopic)
		left, err := t.dropDeletedRowsOfTopic(rest[:n])
		if err != nil {
			return nil, err
		}

		kept = append(kept, left...)
		rest = rest[n:]
	}
	return kept, nil
}

// dropDeletedRowsOfTopic is dropDeletedRows for the messages of one topic, the oldest first.
func (t *recentTombstones) dropDeletedRowsOfTopic(messages []kafkasync.Message) ([]kafkasync.Message, error) {
	read := messages[0].Committed
	last, has := t.topics[messages[0].Topic]
	if !has || read.Sub(last) > 2*tombstoneRetention {
		return messages, nil
	}

	// A tombstone can precede the read, because the database streams a delete just before other
	// sessions see it. The read has awaited those deletes that wait for a standby.
	if read.Add(-wait.MaxStall).Before(t.knownSince) {
		return nil, ErrReadAgain
	}

	kept := messages[:0]
	for _, m := range messages {
		switch d := t.find(&m); {
		case d == nil || d.reinserted:
			kept = append(kept, m)
		case m.Sweep != 0 || d.at.Before(m.Committed):
			// The backfill read this row after its tombstone was published, and no insert has been
			// streamed since. Either the row came back without a change event, as with ATTACH
			// PARTITION, or the backfill's session could not see the delete yet. The two cases look
			// the same, so the backfill must reread the row until the tombstone is forgotten.
			//
			// This case also handles m.Sweep != 0, which marks the last message of a backfill. That
			// message tells consumers to remove the table's stale rows. It must not be omitted just
			// because its key is that of a deleted row, so the backfill has to retry.
			return nil, ErrReadAgain
		}
	}
	return kept, nil
}

// recentlyChangedRows is the set of rows whose latest change still awaits its delay message.
// When a backfill publishes such a row, it must request a delay message too. Otherwise the row
// could stay stale:
//  1. A consumer gets the change and then the backfill's message. Both times, it loads the old row
//     from a lagging replica.
//  2. The change is resent, which should correct the row.
//  3. The change has a lower sequence number than the backfill's message. A consumer that uses
//     sequence numbers as versions therefore rejects the correction.
//
// A false positive only costs an extra delay message. It is safe for concurrent use.
type recentlyChangedRows struct {
	seed          maphash.Seed
	recent, older atomic.Pointer[rowSet]

	adding    sync.Mutex
	rotatedAt time.Time
	longest   time.Duration // the longest delay of a message so far
}

// rowSet is a bit set indexed by the hash of a row.
type rowSet [1 << 16]atomic.Uint64

func newRecentlyChangedRows() *recentlyChangedRows {
	c := &recentlyChangedRows{seed: maphash.MakeSeed()}
	c.recent.Store(new(rowSet))
	c.older.Store(new(rowSet))
	return c
}

// add puts the row of each message into the set, if the message will be resent after a delay.
func (c *recentlyChangedRows) add(messages []kafkasync.Message, now time.Time) {
	c.adding.Lock()
	defer c.adding.Unlock()

	table := ""
	for i := range messages {
		delay := messages[i].Delay
		if delay == 0 {
			continue
		}

		c.longest = max(c.longest, delay)
		if now.Sub(c.rotatedAt) >= c.longest {
			c.older.Store(c.recent.Load())
			c.recent.Store(new(rowSet))
			c.rotatedAt = now
		}

		word, bit := c.bitForRow(&messages[i])
		c.recent.Load()[word].Or(bit)

		// A message without a key stands for its table.
		if messages[i].Table != table {
			table = messages[i].Table
			word, bit = c.bitForRow(&kafkasync.Message{Table: table})
			c.recent.Load()[word].Or(bit)
		}
	}
}

// mayContain reports whether m's row is in the set. Hash collisions can cause false positives.
func (c *recentlyChangedRows) mayContain(m *kafkasync.Message) bool {
	word, bit := c.bitForRow(m)
	return (c.recent.Load()[word].Load()|c.older.Load()[word].Load())&bit != 0
}

func (c *recentlyChangedRows) bitForRow(m *kafkasync.Message) (word int, bit uint64) {
	hash := maphash.Bytes(c.seed, m.Key) ^ 3*maphash.String(c.seed, m.Table)
	return int(hash>>6) & (len(rowSet{}) - 1), 1 << (hash & 63)
}
