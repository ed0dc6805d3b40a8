package consumer

import (
	"cmp"
	"context"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/overtake"
	"github.com/kafkasync/kafkasync/internal/lib/visibility"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// maxEarlyBytes is the size of the largest key, value and changes that overtake. It bounds the
// queues.
const maxEarlyBytes = 1 << 10

// topicEnd holds the small transactions from the end of one topic. See Config.Overtake.
type topicEnd struct {
	overtake.Queues

	lagging wait.Signal
}

// followTopicEnd tails a topic whenever one of its partitions lags, until ctx ends.
func (c *Consumer) followTopicEnd(ctx context.Context, topic string, end *topicEnd) {
	o := c.tailOptions(topic)
	keep := func(m *kafkasync.Message) bool {
		return (m.For == "" || m.For == c.cfg.Name) && m.Table != "" && m.Seq > 0 && len(m.Key)+len(m.Value)+len(m.Changes) <= maxEarlyBytes
	}

	for ctx.Err() == nil {
		lags := end.lagging.Next()
		if !end.IsLagging() {
			select {
			case <-lags:
			case <-ctx.Done():
			}
		} else if err := end.Follow(ctx, c.broker.Tail, o, keep); err != nil {
			c.log.WarnContext(ctx, "reading the end of a topic failed, so small transactions temporarily wait behind its backlog",
				"topic", topic, "err", err)
			wait.For(ctx, overtake.TailDuration)
		}
	}
}

// startOvertaking makes early calls for p, for rows other than those of busy, until stop is called.
// It makes none beside a truncate.
func (w *worker) startOvertaking(ctx context.Context, p *partition, b overtake.Batch, busy []kafkasync.Message) (stop func()) {
	end := w.ends[p.Topic]
	if end == nil {
		return func() {}
	}

	for i := range busy {
		if busy[i].Op == kafkasync.Truncated {
			return func() {}
		}
		b.Busy = append(b.Busy, string(busy[i].Key))
	}

	b.Held = func(string) bool { return wait.IsClosed(p.stop) }
	b.OnLag = end.lagging.Broadcast
	b.Handle = func(waiting context.Context, take func() []kafkasync.Message) error {
		release, err := wait.Acquire(waiting, w.gate.early, nil)
		if err != nil {
			return err
		}
		defer release()

		if err = w.handleEarly(ctx, p, take()); err != nil {
			w.log.DebugContext(ctx, "messages could not be handled ahead of the backlog; they are handled in order instead",
				"topic", p.Topic, "partition", p.Number, "err", err)
		}
		return err
	}

	return end.Start(ctx, &b)
}

// handleEarly makes one early call. The caller holds the slot for it.
func (w *worker) handleEarly(ctx context.Context, p *partition, messages []kafkasync.Message) error {
	if len(messages) == 0 {
		return nil
	}

	slices.SortFunc(messages, func(a, b kafkasync.Message) int { return cmp.Compare(a.Offset, b.Offset) })
	// Each start of tailing reads some messages again.
	messages = slices.CompactFunc(messages, func(a, b kafkasync.Message) bool { return a.Offset == b.Offset })

	if c := commitsOf(messages); c != nil && w.cfg.Primary != nil {
		soon, cancel := context.WithTimeout(ctx, overtake.MaxWait)
		defer cancel()
		err := w.gate.waiter.Await(soon, func(ctx context.Context) (visibility.State, error) {
			return c.check(ctx, w.gate.primary)
		})
		if err != nil {
			return err
		}
	}

	early := &batch{handler: w.handler, pending: messages}
	early.deduplicateByRow(new(group.NewMessageIndexByRow()))
	return w.callHandler(ctx, p, &p.earlyStartedAt, early)
}
