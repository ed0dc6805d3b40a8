package health

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

func idleConsumerProblems(s *api.Status) (found []Problem) {
	for i := range s.Consumers {
		c := &s.Consumers[i]
		if c.Lag == 0 || c.IdleSeconds < maxIdle {
			continue
		}

		one := Problem{
			What: fmt.Sprintf("Consumer %s has made no progress for %s in at least one partition, and is %s behind",
				c.Group, human.Seconds(c.IdleSeconds), human.Pluralize(int(c.Lag), "message")),
			Fix: "check the consumer's logs: the consumer is running but commits no offsets in the stalled partitions\n" +
				"to see the partitions: " + quote.Kafkasync("consumer lag", c.Group).String(),
		}
		if c.Running && c.Stalled != nil {
			addStalledMessage(&one, c)
		}
		if !c.Running {
			one.What = fmt.Sprintf("Consumer %s is not running, and is %s behind", c.Group, human.Pluralize(int(c.Lag), "message"))
			one.Fix = "start the consumer\nif the consumer is no longer needed, delete its consumer group, and run: " +
				api.ForgetConsumer{Group: c.Group}.CommandLine()
		}
		found = append(found, one.as("consumer", c.Group, "idle"))
	}
	return found
}

// addStalledMessage makes the problem of a running consumer name the message at which it stands.
func addStalledMessage(p *Problem, c *api.Consumer) {
	m := c.Stalled
	message := fmt.Sprintf("offset %d of partition %d of topic %s", m.Offset, m.Partition, m.Topic)

	var about string
	switch {
	case m.Table != "" && m.Key != "":
		about = fmt.Sprintf(", about the row %q of %s", m.Key, m.Table)
	case m.Table != "":
		about = ", about " + m.Table
	}
	p.Detail = "its next message is at " + message + about

	if m.Failing {
		p.What = fmt.Sprintf("Consumer %s is blocked by the message at %s", c.Group, message)
		p.Detail = fmt.Sprintf("the message%s has kept failing for %s", strings.TrimPrefix(about, ","), human.Seconds(c.IdleSeconds))
		p.Fix = "repair the row or the handler: the consumer's log has the error\n" +
			"to set such messages aside from now on, set Config.DeadLetters"
	}

	skip := quote.Kafkasync("consumer skip", c.Group).WithFlag("--topic", m.Topic).
		WithFlag("--partition", strconv.Itoa(int(m.Partition))).WithFlag("--offset", strconv.FormatInt(m.Offset, 10))
	p.Fix += "\nif the message's row may stay stale, stop the consumer, and run: " + skip.String()
}

// rebuildingConsumersText returns a clause for the verdict, or "" if no consumer is being rebuilt.
func rebuildingConsumersText(s *api.Status) string {
	var names []string
	for _, c := range s.ExpiredConsumers {
		if c.Rebuilding {
			names = append(names, c.Group)
		}
	}

	switch len(names) {
	case 0:
		return ""
	case 1:
		return "consumer " + names[0] + " lacks messages, so all its rows are being resent"
	default:
		return "consumers " + human.ListUpTo(names, 3) + " lack messages, so all their rows are being resent"
	}
}

func expiredConsumerProblems(s *api.Status) (found []Problem) {
	for _, c := range s.ExpiredConsumers {
		if c.Rebuilding {
			continue
		}

		rebuild := quote.Kafkasync("consumer rebuild", c.Group).String()
		forget := newButton("Forget", "Ends this report. No rows are resent.", "consumers/forget", api.ForgetConsumer{Group: c.Group})
		at := slices.IndexFunc(s.Consumers, func(other api.Consumer) bool { return other.Group == c.Group })

		one := describeLoss(&c, at >= 0)
		if c.RebuildFailed {
			one.Detail = "its automatic rebuild has ended early, or the consumer has lost messages again before it had read that rebuild"
		}

		if c.Returned {
			one.Risk = "its copy of the changed rows stays stale"
			one.Fix = "resend its rows: " + rebuild + "\nif the consumer needs no resend: " + forget.Command
		} else {
			one.Fix += ", and then resend its rows: " + rebuild + "\nif the consumer is no longer needed"
			if at >= 0 {
				one.Fix += " for these topics"
			}
			one.Fix += ": " + forget.Command
		}

		if at >= 0 {
			one.Buttons = ConsumerRebuildButtons(s, &s.Consumers[at])
		}
		one.Buttons = append(one.Buttons, forget)

		found = append(found, one.as("consumer", c.Group, "expired"))
	}
	return found
}

// describeLoss returns a problem whose Fix is the step that lets the consumer read again.
// hasOffsets says whether the group has offsets for any topic.
func describeLoss(c *api.ExpiredConsumer, hasOffsets bool) Problem {
	topics := "its topics"
	if len(c.Topics) > 0 {
		topics = human.ListUpTo(c.Topics, 3)
	}

	missed := "Consumer " + c.Group + " may have missed changes: "
	command := quote.Kafkasync("consumer reset", c.Group).WithFlag("--to", "earliest").WithFlagIf(true, "--yes")
	reset := "stop the consumer, and run: " + command.String() + "\nstart it again"
	one := Problem{
		Detail: "they expire after offsets.retention.minutes",
		Risk:   "the consumer will start as a new one, and may skip changes",
		Fix:    "start the consumer",
	}

	switch {
	case c.Cause == api.MessagesDeleted:
		one.What = missed + "Kafka has deleted unread messages of " + topics
		one.Detail = "a topic keeps messages only within its retention.ms and retention.bytes"
		one.Risk = "its copy of the changed rows stays stale"
		one.Fix = reset
	case c.Cause == api.BeginningDeleted:
		one.What = "Consumer " + c.Group + " lacks old rows: it has started after Kafka had deleted the first messages of " + topics
		one.Detail = "its rows are resent automatically once it runs"
	case c.Cause == api.PartitionTruncated:
		one.What = missed + "Kafka has lost the newest messages of " + topics
		one.Detail = "the group's offset was beyond the end of a partition"
		one.Risk = "the consumer will skip the messages that reuse those offsets"
	case c.Returned:
		one.What = missed + "it has started again after Kafka had lost its offsets"
	case hasOffsets:
		one.What = "Consumer " + c.Group + " is not reading " + topics + ", and Kafka no longer has its offsets there"
	default:
		one.What = "Consumer " + c.Group + " is not running, and Kafka no longer has its offsets"
	}
	return one
}

// maxUnchecked is how long the listing of consumer groups may be incomplete. A new leader needs
// several polls for a cluster with many thousand groups.
const maxUnchecked = 10 * time.Minute

func uncheckedConsumerProblems(s *api.Status, now time.Time) (found []Problem) {
	u := s.UncheckedConsumers
	if u == nil {
		return nil
	}

	const risk = "a consumer can fall behind or lose messages without a report"
	for _, group := range u.Denied {
		found = append(found, Problem{
			What: "Kafka no longer allows kafkasync to describe the consumer group " + group,
			Risk: risk,
			Fix: "grant kafkasync's Kafka user the operation Describe on that group\n" +
				"if the consumer needs no monitoring: " + api.ForgetConsumer{Group: group}.CommandLine(),
		}.as("consumer", group, "denied"))
	}

	if !u.Since.IsZero() && now.Sub(u.Since) >= maxUnchecked {
		found = append(found, Problem{
			What:   "The consumer groups have not all been checked for " + human.Seconds(now.Sub(u.Since).Seconds()),
			Detail: cmp.Or(u.Error, "Kafka responds too slowly for "+human.Pluralize(u.Groups, "further group")),
			Risk:   risk,
			Fix: "check that all brokers are up, and their load\n" +
				"on a shared cluster, let kafkasync's Kafka user describe only the groups of its topics",
		}.as("consumer", "*", "unchecked"))
	}
	return found
}

// ConsumerLagTime formats the age of a consumer's oldest unhandled change.
func ConsumerLagTime(c *api.Consumer) string {
	if c.LagSeconds == nil {
		return "not known"
	}
	return human.Seconds(*c.LagSeconds)
}

// ConsumerListingNote says what the list of consumers lacks. It returns "" if that is nothing.
func ConsumerListingNote(s *api.Status) string {
	u := cmp.Or(s.UncheckedConsumers, &api.UncheckedConsumers{})
	switch {
	case !s.ConsumersKnown:
		return ""
	case u.Groups > 0:
		return "the list may be incomplete: " + human.Pluralize(u.Groups, "consumer group") + " of the Kafka cluster could not be checked yet"
	case u.Error != "":
		return "the list may be incomplete: " + u.Error
	case u.Unremembered > 0:
		return "too many groups or topics to remember, so losses of " + human.Pluralize(u.Unremembered, "consumer group") + " may go unreported"
	case slices.ContainsFunc(s.Consumers, func(c api.Consumer) bool { return c.LagDenied }):
		return "to see the lag as a time, grant kafkasync's Kafka user the operation Read on the consumers' topics"
	default:
		return ""
	}
}
