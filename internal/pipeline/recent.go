package pipeline

import (
	"context"
	"hash/maphash"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
)

const (
	// rememberFor is how long a tombstone is remembered, at least.
	rememberFor = 30 * time.Second
	// maxPageAge is the age up to which a page can be checked against the tombstones. The rest of rememberFor allows
	// for a server that sends a delete to readers of its log before other sessions see it.
	maxPageAge = 15 * time.Second
	// maxTombstones bounds each of the two sets of keys.
	maxTombstones = 50_000
)

// recentTombstones holds the keys whose tombstones were published lately. If a row is read before its delete, and
// published after its tombstone, it stays in a compacted topic for ever. So the outlet leaves out rows that were deleted since they were
// read, and holds the lock until the others are durable: a tombstone that comes meanwhile waits for them.
type recentTombstones struct {
	locked chan struct{} // has one element while the lock is held; only add writes the rest, for a single goroutine

	recent, older map[tombstoneKey]*deletion // keys are added to recent; rotate makes it older
	rotatedAt     time.Time                  // when recent was created
	newest        time.Time                  // time of the last tombstone
	overflowedAt  time.Time                  // when a tombstone was last left out because recent was full
	topics        map[string]time.Time       // time of the last tombstone, by topic
}

type tombstoneKey struct{ topic, key string }

// deletion is what is known of a key with a tombstone.
type deletion struct {
	at    time.Time // when the tombstone was published
	again bool      // a change has published the row again since
}

func newRecentTombstones() *recentTombstones {
	return &recentTombstones{locked: make(chan struct{}, 1), topics: map[string]time.Time{}}
}

func (g *recentTombstones) lock(ctx context.Context) error {
	select {
	case g.locked <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (g *recentTombstones) unlock() { <-g.locked }

// remember adds the tombstones among messages that are about to be published. If there are any, or rows that come back after theirs, it
// waits for the rows that the outlet is publishing.
func (g *recentTombstones) remember(ctx context.Context, messages []kafkasync.Message, now time.Time) error {
	deleted := now.Sub(g.newest) < 2*rememberFor
	first := 0
	for first < len(messages) && messages[first].Value != nil && (!deleted || !g.comesBack(&messages[first])) {
		first++
	}
	if first == len(messages) {
		return nil
	}
	if err := g.lock(ctx); err != nil {
		return err
	}
	defer g.unlock()
	g.add(messages[first:], now)
	return nil
}

func (g *recentTombstones) add(messages []kafkasync.Message, now time.Time) {
	for i := range messages {
		m := &messages[i]
		if m.Value != nil {
			if d := g.find(m); d != nil && m.Op != kafkasync.Deleted {
				d.again = true
			}
			continue
		}
		g.topics[m.Topic], g.newest = now, now
		g.rotate(now)
		if len(g.recent) >= maxTombstones {
			g.overflowedAt = now
			continue
		}
		g.recent[tombstoneKey{m.Topic, string(m.Key)}] = &deletion{at: now}
	}
}

// find returns the last deletion of a message's row; nil if it was not deleted lately.
func (g *recentTombstones) find(m *kafkasync.Message) *deletion {
	name := tombstoneKey{m.Topic, string(m.Key)}
	if d := g.recent[name]; d != nil {
		return d
	}
	return g.older[name]
}

// comesBack reports whether a change publishes a row again that was deleted lately.
func (g *recentTombstones) comesBack(m *kafkasync.Message) bool {
	if m.Op == kafkasync.Deleted {
		return false
	}
	d := g.find(m)
	return d != nil && !d.again
}

// rotate drops the older keys once the recent ones cover rememberFor.
func (g *recentTombstones) rotate(now time.Time) {
	if g.recent == nil || now.Sub(g.rotatedAt) >= rememberFor {
		g.recent, g.older, g.rotatedAt = map[tombstoneKey]*deletion{}, g.recent, now
	}
}

// withoutDeleted returns the messages, in the same slice, without the rows that were deleted since they were read.
func (g *recentTombstones) withoutDeleted(messages []kafkasync.Message, now time.Time) ([]kafkasync.Message, error) {
	if len(messages) == 0 {
		return nil, nil
	}
	last, has := g.topics[messages[0].Topic] // rows of one table have one topic
	if !has || now.Sub(last) > 2*rememberFor {
		return messages, nil
	}
	if now.Sub(messages[0].Committed) > maxPageAge || now.Sub(g.overflowedAt) < rememberFor {
		return nil, ErrReadAgain
	}
	kept := messages[:0]
	for _, m := range messages {
		switch d := g.find(&m); {
		case d == nil || d.again:
			kept = append(kept, m)
		case m.Sweep != 0 || d.at.Before(m.Committed):
			// The row is there although its tombstone came before it was read, and no change has published it since: it may have come in
			// a way that the log does not show, such as ATTACH PARTITION, or the session that read it did not see the delete yet. It is
			// read again until the tombstone is forgotten. A sweep is about the whole table, and must not be left out.
			return nil, ErrReadAgain
		}
	}
	return kept, nil
}

// changedRows remembers the rows whose changes have a delay message that is still to come, as far as this run has published them. A consumer
// that loads from a replica may have loaded such a row too early, and the delay message repairs that. The message of a backfill has a higher number
// than that delay message, so a store with versions refuses the delay message, unless this message has one as well.
//
// It may take another row for a changed one: that costs a delay message. One goroutine calls add, others may call has.
type changedRows struct {
	seed          maphash.Seed
	recent, older atomic.Pointer[rowSet]
	rotatedAt     time.Time
	longest       time.Duration // the longest delay of a message so far
}

// rowSet holds a bit for each hash of a row.
type rowSet [1 << 16]atomic.Uint64

func newChangedRows() *changedRows {
	c := &changedRows{seed: maphash.MakeSeed()}
	c.recent.Store(new(rowSet))
	c.older.Store(new(rowSet))
	return c
}

// add remembers the rows of changes that are about to get their numbers.
func (c *changedRows) add(messages []kafkasync.Message, now time.Time) {
	for i := range messages {
		delay := messages[i].Delay
		if delay == 0 {
			continue
		}
		if c.longest = max(c.longest, delay); now.Sub(c.rotatedAt) >= c.longest {
			c.older.Store(c.recent.Load())
			c.recent.Store(new(rowSet))
			c.rotatedAt = now
		}
		word, bit := c.place(&messages[i])
		c.recent.Load()[word].Or(bit)
	}
}

// has reports whether a message is about one of the rows.
func (c *changedRows) has(m *kafkasync.Message) bool {
	word, bit := c.place(m)
	return (c.recent.Load()[word].Load()|c.older.Load()[word].Load())&bit != 0
}

func (c *changedRows) place(m *kafkasync.Message) (word int, bit uint64) {
	hash := maphash.Bytes(c.seed, m.Key) ^ 3*maphash.String(c.seed, m.Table)
	return int(hash>>6) & (len(rowSet{}) - 1), 1 << (hash & 63)
}
