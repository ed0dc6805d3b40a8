package diagnosis

import (
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

const (
	// MaxIdle is how long a consumer may make no progress: enough for a restart and a rebalance.
	MaxIdle = 120 // seconds
	// maxUnchecked is how long the listing of consumer groups may be incomplete. A new leader needs
	// several polls for a cluster with many thousand groups.
	maxUnchecked = 10 * time.Minute
)

func idleConsumers(s *api.Status) (found []api.Condition) {
	for i := range s.Consumers {
		if c := &s.Consumers[i]; c.Lag > 0 && c.IdleSeconds >= MaxIdle {
			title, text := describeIdleness(c)
			idle := newCondition(api.PartConsumer, c.Group, condition.Idle, title, text)
			idle.Since = c.IdleSince
			found = append(found, idle)
		}
	}
	return found
}

// describeLag gives both of a consumer's lags. Only the one in messages counts delay messages, and
// the rebuilds of other groups.
func describeLag(c *api.Consumer) string {
	messages := human.Pluralize(int(c.Lag), "message")

	switch {
	case c.LagSeconds == nil:
		return messages + " behind"
	case *c.LagSeconds == 0:
		return messages + " behind (only delay messages, or rebuilds of other consumers)"
	}
	return human.Seconds(*c.LagSeconds) + " behind (" + messages + ")"
}

func describeIdleness(c *api.Consumer) (title string, text condition.Text) {
	behind := describeLag(c)
	if !c.Running {
		text.SetFix("start the consumer\nif the consumer is no longer needed, delete its consumer group, and run: " +
			step.Command(api.ForgetConsumer{Group: c.Group}.CommandLine()))
		return fmt.Sprintf("Consumer %s is not running, and is %s", c.Group, behind), text
	}

	idle := human.Seconds(c.IdleSeconds)
	title = fmt.Sprintf("Consumer %s has made no progress for %s in at least one partition, and is %s", c.Group, idle, behind)
	text.SetFix("check the consumer's logs: the consumer is running but commits no offsets in the stalled partitions\n" +
		"to see the partitions: " + step.Command(quote.Kafkasync("consumer lag", c.Group).String()))

	m := c.Stalled
	if m == nil {
		return title, text
	}

	message := fmt.Sprintf("offset %d of partition %d of topic %s", m.Offset, m.Partition, m.Topic)
	text.Detail = "its next message is at " + message
	if m.Failing {
		title = fmt.Sprintf("Consumer %s is blocked by the message at %s", c.Group, message)
		text.Detail = "the message has kept failing for " + idle
		text.Fix = "repair the row or the handler: the consumer's log has the error"
		if len(c.DeadLetters) == 0 {
			text.Fix += "\nto set such messages aside from now on, set Config.DeadLetters"
		}
	}

	switch {
	case m.Table != "" && m.Key != "":
		text.RowData = fmt.Sprintf("it is about the row %q of %s", m.Key, m.Table)
	case m.Table != "":
		text.RowData = "it is about " + m.Table
	}

	skip := api.SkipMessage{Group: c.Group, Topic: m.Topic, Partition: m.Partition, Offset: m.Offset}
	text.SetFix(text.FixSteps() + "\nif the message's row may stay stale, stop the consumer, and run: " + step.Command(skip.CommandLine()))
	return title, text
}

func expiredConsumers(s *api.Status) (found []api.Condition) {
	for _, c := range s.ExpiredConsumers {
		if c.Rebuilding {
			continue
		}

		rebuild := step.Command(quote.Kafkasync("consumer rebuild", c.Group).String())
		forget := step.Command(api.ForgetConsumer{Group: c.Group}.CommandLine())
		hasOffsets := slices.ContainsFunc(s.Consumers, func(other api.Consumer) bool { return other.Group == c.Group })

		title, text := describeLoss(&c, hasOffsets)
		if c.RebuildFailed {
			text.Detail = "its automatic rebuild has ended early, or the consumer has lost messages again before it had read that rebuild"
		}

		if c.Returned {
			text.Risk = "its copy of the changed rows stays stale"
			text.SetFix("resend its rows: " + rebuild + "\nif the consumer needs no resend: " + forget)
		} else {
			fix := text.FixSteps() + ", and then resend its rows: " + rebuild + "\nif the consumer is no longer needed"
			if hasOffsets {
				fix += " for these topics"
			}
			text.SetFix(fix + ": " + forget)
		}

		if c.Cause == api.BacklogSkipped && !c.RebuildFailed {
			text.SetFix("start the consumer, and its rows are resent automatically\nif it runs already: " + rebuild)
		}

		found = append(found, newCondition(api.PartConsumer, c.Group, condition.Expired, title, text))
	}
	return found
}

// describeLoss returns a text whose Fix is the step that lets the consumer read again.
// hasOffsets says whether the group has offsets for any topic.
func describeLoss(c *api.ExpiredConsumer, hasOffsets bool) (title string, text condition.Text) {
	topics := "its topics"
	if len(c.Topics) > 0 {
		topics = human.ListUpTo(c.Topics, 3)
	}

	missed := "Consumer " + c.Group + " may have missed changes: "
	command := quote.Kafkasync("consumer reset", c.Group).WithFlag("--to", "earliest").WithFlagIf(true, "--yes")
	reset := "stop the consumer, and run: " + step.Command(command.String()) + "\nstart it again"
	text = condition.Text{
		Detail: "they expire after offsets.retention.minutes",
		Risk:   "the consumer will start as a new one, and may skip changes",
		Fix:    "start the consumer",
	}

	switch {
	case c.Cause == api.MessagesDeleted:
		title = missed + "Kafka has deleted unread messages of " + topics
		text.Detail = "a topic keeps messages only within its retention.ms and retention.bytes"
		text.Risk = "its copy of the changed rows stays stale"
		text.SetFix(reset)
	case c.Cause == api.BeginningDeleted:
		title = "Consumer " + c.Group + " lacks old rows: it has started after Kafka had deleted the first messages of " + topics
		text.Detail = "its rows are resent automatically once it runs"
	case c.Cause == api.BacklogSkipped:
		title = "Consumer " + c.Group + " awaits its rebuild: its backlog in " + topics + " was skipped"
		text.Detail = ""
		text.Risk = "its copy of the changed rows stays stale"
	case c.Cause == api.SweepCompacted:
		title = missed + "it has not read a sweep in " + topics
		text.Detail = "compaction can remove a sweep"
		text.Risk = "it may keep rows that were deleted without a message"
	case c.Cause == api.PartitionTruncated:
		title = missed + "Kafka has lost the newest messages of " + topics
		text.Detail = "the group's offset was beyond the end of a partition"
		text.Risk = "the consumer will skip the messages that reuse those offsets"
	case c.Returned:
		title = missed + "it has started again after Kafka had lost its offsets"
	case hasOffsets:
		title = "Consumer " + c.Group + " is not reading " + topics + ", and Kafka no longer has its offsets there"
	default:
		title = "Consumer " + c.Group + " is not running, and Kafka no longer has its offsets"
	}
	return title, text
}

func uncheckedConsumers(s *api.Status, now time.Time) (found []api.Condition) {
	u := s.UncheckedConsumers
	if u == nil {
		return nil
	}

	const risk = "a consumer can fall behind or lose messages without a report"
	for _, group := range u.Denied {
		title := "Kafka no longer allows kafkasync to describe the consumer group " + group
		found = append(found, newCondition(api.PartConsumer, group, condition.Denied, title, condition.Text{
			Risk: risk,
		}.WithFix("grant kafkasync's Kafka user the operation Describe on that group\n"+
			"if the consumer needs no monitoring: "+step.Command(api.ForgetConsumer{Group: group}.CommandLine()))))
	}

	if u.Since.IsZero() || now.Sub(u.Since) < maxUnchecked {
		return found
	}

	title := "The consumer groups have not all been checked for " + human.Seconds(now.Sub(u.Since).Seconds())
	text := condition.Text{
		RowData: u.Error,
		Risk:    risk,
		Fix: "check that all brokers are up, and their load\n" +
			"on a shared cluster, let kafkasync's Kafka user describe only the groups of its topics",
	}
	if u.Error == "" {
		text.Detail = "Kafka responds too slowly for " + human.Pluralize(u.Groups, "further group")
	}
	return append(found, newCondition(api.PartConsumer, "*", condition.Unchecked, title, text))
}
