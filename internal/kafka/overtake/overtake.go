// Package overtake lets small transactions, which are likely users' edits, pass a backlog. While a
// consumer lags, a second Kafka client reads the end of the topic and queues them. They are handled
// early, beside the batches of the backlog, and again when the consumer reaches them.
package overtake

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// Few is how many messages may overtake although they are probably no edits.
	Few = pace.Small / 10
	// MinBacklog is the number of waiting messages from which a partition has a backlog.
	MinBacklog = 500
	// MaxRewind is how many messages of a new backlog, in all partitions, are searched for edits.
	MaxRewind = 30000
	// MaxWait is how long edits wait for something that may be stuck: an invisible commit, a fetch,
	// or the batch before them.
	MaxWait = time.Second
	// TailDuration is how long after the last lag the topic is tailed.
	TailDuration = 10 * time.Second
	// txnGap is the silence after which a tailed transaction counts as complete.
	txnGap = 50 * time.Millisecond
)

// IsBacklog reports whether a partition with so many waiting messages has a backlog.
func IsBacklog(messages int64) bool { return messages >= MinBacklog }

// TailFunc is tail.Run, or its replacement in a test.
type TailFunc func(context.Context, tail.Options, func(kafkasync.Message) error) error

// Follow queues the topic's newest changes for as long as the consumer lags. keep may reject a
// message, or remove parts of it. After an error, the caller should pause for TailDuration.
func (q *Queues) Follow(ctx context.Context, read TailFunc, o tail.Options, keep func(*kafkasync.Message) bool) error {
	if !q.IsLagging() {
		return nil
	}

	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watcher.Go(func() {
		for wait.For(ctx, time.Second) && q.IsLagging() {
		}
		cancel()
	})

	// By default, librdkafka would prefetch 100,000 messages for each lagging topic.
	properties := map[string]string{
		"queued.min.messages":        "2000",
		"queued.max.messages.kbytes": "1024",
		"fetch.message.max.bytes":    "65536",
		"fetch.queue.backoff.ms":     "5",
		"fetch.wait.max.ms":          "100",
	}
	maps.Copy(properties, o.Properties)
	o.Properties = properties
	o.Start = q.tailStart

	q.startTail()
	err := read(ctx, o, func(m kafkasync.Message) error {
		isChange := m.Op == kafkasync.Created || m.Op == kafkasync.Updated || m.Op == kafkasync.Deleted
		if isChange && m.Delayed == 0 && keep(&m) {
			q.Add(&m)
		}
		return nil
	})
	if ctx.Err() == nil {
		return err
	}
	return nil
}

// tailStart goes back into the backlog. Tailing begins only once the consumer has noticed its lag,
// and by then thousands of messages of a bulk change may have followed an edit.
func (q *Queues) tailStart(partition int32, partitions int, end int64) int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	start := end - pace.Combined
	if l := q.queueFor(partition); l.batchAt >= 0 {
		start = min(start, max(l.batchAt, end-int64(MaxRewind/partitions)))
	}
	return start
}

// Batch describes the messages that a partition's handler is working on.
type Batch struct {
	Partition int32
	Offset    int64 // of the first message
	Lag       int64 // the messages from Offset to the end of the partition
	Began     time.Time
	Busy      []string              // the keys of the rows that are being written
	Held      func(key string) bool // whether another row must not overtake now

	// OnLag is called when the consumer begins to lag. It must cause a call of Follow.
	OnLag func()
	// Handle waits for its turn, but no longer than waiting lasts, and then handles the messages
	// that take returns. They are not offered again.
	Handle func(waiting context.Context, take func() []kafkasync.Message) error
}

// Start handles the partition's queued messages ahead of b. It begins at once behind a backlog, and
// otherwise when b turns out to be slow. stop ends that, and waits for the last call of b.Handle.
//
// Only the partition's handler may call Start, and it must call stop before it moves on, so that a
// row never has two writers. Otherwise an early call could load a row, stall while the handler
// applies a truncate, and then write the deleted row back.
func (q *Queues) Start(ctx context.Context, b *Batch) (stop func()) {
	q.mu.Lock()
	q.queueFor(b.Partition).batchAt = b.Offset
	q.mu.Unlock()

	lagsAt := b.Began.Add(MaxWait)
	if IsBacklog(b.Lag) {
		lagsAt = b.Began
	}

	delay := time.Until(lagsAt)
	// The end of a bulk change competes with other partitions' backlogs for its turn.
	if b.Lag > pace.Small && q.IsLagging() {
		delay = 0
	}

	running, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	timer := time.AfterFunc(delay, func() {
		defer close(ended)
		q.overtake(running, b, lagsAt)
	})

	return func() {
		cancel()
		if !timer.Stop() {
			<-ended
		}
	}
}

// overtake handles queued messages until ctx ends. From lagsAt on, it keeps the topic tailed.
func (q *Queues) overtake(ctx context.Context, b *Batch, lagsAt time.Time) {
	busy := slicesx.Set(b.Busy)

	ready := func(m *kafkasync.Message) bool {
		return m.Offset >= b.Offset && !busy[string(m.Key)] && !b.Held(string(m.Key))
	}
	take := func() []kafkasync.Message { return q.take(b.Partition, ready) }

	for ctx.Err() == nil {
		if !time.Now().Before(lagsAt) && q.MarkLagging() {
			b.OnLag()
		}

		if found, arrived := q.has(b.Partition, ready); !found {
			select {
			case <-arrived:
			case <-time.After(txnGap):
			case <-ctx.Done():
			}
		} else if b.Handle(ctx, take) != nil {
			wait.For(ctx, MaxWait)
		}
	}
}
