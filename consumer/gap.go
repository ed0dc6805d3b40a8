package consumer

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

const causeDeleted = "the messages were deleted by the topic's retention, or manually, before they were read"

// detectGap returns the range of messages that were lost between the committed offset and
// the available messages, or nil.
func detectGap(p *group.Partition) *Gap {
	g := &Gap{Topic: p.Topic, Partition: p.Number, From: p.Committed, To: p.Committed}
	switch {
	case isTopicRecreated(p):
		g.Cause = errRecreated.Error()
	case p.Committed < p.Begin:
		g.To = p.Begin
		g.Cause = causeDeleted
	case p.Committed > p.End:
		g.Cause = fmt.Sprintf("the partition ends at offset %d, "+
			"because a broker has lost the newest messages or was restored from a backup", p.End)
	default:
		return nil
	}
	return g
}

// isTopicRecreated reports whether a partition's offset belongs to an earlier topic of that name.
func isTopicRecreated(p *group.Partition) bool {
	n, _ := group.ParseReport(p.Note)
	return p.Committed >= 0 && group.TopicRecreated(n.TopicID, p.ID)
}

// triggersBackfill reports whether kafkasync automatically resends all rows of the topic's tables
// after this gap. That happens if the topic was recreated or lost acknowledged messages, but not if
// retention deleted the messages.
func (g *Gap) triggersBackfill() bool { return g.From == g.To }

// unreadMessagesDeletedError returns the error that ends Run when messages were deleted before they
// were read. The error suggests a command that resets all partitions, because usually all of them
// have lost messages. The argument found lists every partition of the topics.
func (c Config) unreadMessagesDeletedError(g *Gap, found []group.Partition) error {
	var lost int64
	var topics []string
	for i := range found {
		if one := detectGap(&found[i]); found[i].Committed >= 0 && !found[i].Leaderless && one != nil {
			lost += one.To - one.From
			topics = append(topics, quote.Flag("--topic", one.Topic))
		}
	}
	slices.Sort(topics)

	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What: fmt.Sprintf("partition %d of topic %s cannot be read at offset %d, the position of consumer %s: %s",
			g.Partition, g.Topic, g.From, c.Name, g.Cause),
		Risk: fmt.Sprintf("%d messages that this consumer has not read; its copy of the affected rows may be stale", lost),
		Fix: fmt.Sprintf("stop all of the consumer's processes and run: %s %s %s --reset-offsets --to-earliest --execute; "+
			"then start the consumer and repair its copy of the rows: %s; "+
			"or handle lost messages in Config.OnGap",
			rdkafka.CLICommandPrefix("kafka-consumer-groups.sh", c.Brokers, c.Kafka), quote.Flag("--group", c.Name),
			strings.Join(slices.Compact(topics), " "), quote.Kafkasync("consumer rebuild", c.Name)),
	}
}

// applyGapPolicy decides whether to continue after unread messages were lost. It leaves b.gap
// set if Config.OnGap must be called.
func (m *groupMember) applyGapPolicy(ctx context.Context, f *group.Partition, all []group.Partition, b *startPoint) error {
	switch {
	case b.gap == nil, m.traits.isOnChange():
	case m.cfg.OnGap != nil:
		answered, err := m.isGapAlreadyHandled(ctx, f, b.gap)
		if err != nil {
			return fmt.Errorf("finding the start offsets: %w", m.cfg.explainKafkaError(err))
		}
		if answered {
			b.gap = nil
		}
	case m.cfg.LoadOffset != nil && !isTopicRecreated(f):
		return m.cfg.storedOffsetOutOfRangeError(b.gap)
	case !b.gap.triggersBackfill() && m.expectsRebuild():
		m.log.WarnContext(ctx, "unread messages were deleted; resuming at the oldest available message, and reporting the loss to kafkasync",
			"topic", f.Topic, "partition", f.Number, "from", b.gap.From, "at", b.offset, "fix", m.rebuildAdvice())
		b.meta.LostTo = b.offset
		b.gap = nil
	case !b.gap.triggersBackfill():
		return m.cfg.unreadMessagesDeletedError(b.gap, all)
	default:
		m.log.WarnContext(ctx, "unread messages were lost, and kafkasync resends all rows automatically; "+
			"resuming at the oldest available message",
			"topic", f.Topic, "partition", f.Number, "from", b.gap.From, "at", b.offset, "cause", b.gap.Cause)
		b.gap = nil
	}
	return nil
}

// callOnGapAsync calls Config.OnGap or OnChange.Gap in a goroutine, unless another such call is
// still running. Only the partition that lost messages is paused during the call. OnGap can
// therefore do slow work, such as reloading the application's data.
func (m *groupMember) callOnGapAsync(ctx context.Context, p *partition) {
	if slices.ContainsFunc(m.assignedAndLingering(), func(p *partition) bool { return p.busy && p.gap != nil }) {
		return
	}

	onGap := func(ctx context.Context, g Gap) error { return m.reportGapToHandlers(ctx, p, g) }
	if !m.traits.isOnChange() {
		onGap = m.cfg.OnGap
		m.log.WarnContext(ctx, "unread messages were lost: calling Config.OnGap to decide whether to continue",
			"topic", p.Topic, "partition", p.Number, "from", p.gap.From, "cause", p.gap.Cause)
	}

	asking, cancel := context.WithCancelCause(ctx)
	p.busy = true
	p.cancel = cancel
	p.onGapCalledAt = time.Now()
	gap := *p.gap
	m.working.Go(func() {
		p.gapErr = onGap(asking, gap)
		m.worker.notifyExit(p)
	})
}

// handleOnGapResult resumes a partition if Config.OnGap accepted the loss of its unread
// messages, and returns OnGap's error otherwise.
func (m *groupMember) handleOnGapResult(ctx context.Context, p *partition) error {
	switch {
	case p.gapErr != nil && m.traits.isOnChange():
		return nil // startWorkers repeats the call
	case p.gapErr != nil:
		return &onGapError{p.gapErr}
	case !m.traits.isOnChange():
		m.log.WarnContext(ctx, "resuming the partition after the lost messages, because Config.OnGap returned nil",
			"topic", p.Topic, "partition", p.Number, "at", p.done.Load())
	}
	p.gap = nil

	// Commit the offset after the gap before handling any message, so that the partition's next
	// owner starts there too.
	m.CommitNow(ctx, p)
	return nil
}

// isGapAlreadyHandled reports whether the last OnGap call already covers the gap g.
// Retention keeps deleting messages while OnGap reloads the application's data. If all deleted
// messages predate the call, the reload has seen their changes. Without this check, OnGap could be
// called forever.
func (m *groupMember) isGapAlreadyHandled(ctx context.Context, f *group.Partition, g *Gap) (bool, error) {
	asked := m.lastRead[f.Key()].onGapCalledAt
	if asked.IsZero() || g.From == g.To { // From == To means that retention was not the cause.
		return false, nil
	}

	newer, err := m.group.OffsetAtTime(ctx, f.Topic, f.Number, asked.Add(-maxClockSkew))
	// If the oldest remaining message predates the last OnGap call, so do all deleted messages, and
	// that call has covered them. Otherwise OnGap must be called again.
	if err != nil || newer <= f.Begin {
		return false, err
	}

	m.log.WarnContext(ctx, "skipping unread messages that the topic's retention deleted while Config.OnGap was running",
		"topic", f.Topic, "partition", f.Number, "from", g.From, "at", g.To)
	return true, nil
}

// onGapError wraps an error from OnGap. It ends Run even if it looks transient, such as a context
// deadline.
type onGapError struct{ error }

func (e *onGapError) Unwrap() error { return e.error }
