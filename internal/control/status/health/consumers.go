package health

import (
	"cmp"
	"fmt"
	"slices"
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
		if !c.Running {
			one.What = fmt.Sprintf("Consumer %s is not running, and is %s behind", c.Group, human.Pluralize(int(c.Lag), "message"))
			one.Fix = "start the consumer\nif the consumer is no longer needed, delete its consumer group, and run: " +
				api.ForgetConsumer{Group: c.Group}.CommandLine()
		}
		found = append(found, one.as("consumer", c.Group, "idle"))
	}
	return found
}

func expiredConsumerProblems(s *api.Status) (found []Problem) {
	for _, c := range s.ExpiredConsumers {
		rebuild := quote.Kafkasync("consumer rebuild", c.Group).String()
		forget := newButton("Forget", "Ends this report. No rows are resent.", "consumers/forget", api.ForgetConsumer{Group: c.Group})
		at := slices.IndexFunc(s.Consumers, func(other api.Consumer) bool { return other.Group == c.Group })

		one := describeLoss(&c, at >= 0)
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

// ConsumerListingNote says what the list of consumers lacks. It returns "" if that is nothing.
func ConsumerListingNote(s *api.Status) string {
	u := s.UncheckedConsumers
	switch {
	case u == nil || !s.ConsumersKnown:
		return ""
	case u.Groups > 0:
		return "the list may be incomplete: " + human.Pluralize(u.Groups, "consumer group") + " of the Kafka cluster could not be checked yet"
	case u.Error != "":
		return "the list may be incomplete: " + u.Error
	case u.Unremembered > 0:
		return "too many groups or topics to remember, so losses of " + human.Pluralize(u.Unremembered, "consumer group") + " may go unreported"
	default:
		return ""
	}
}
