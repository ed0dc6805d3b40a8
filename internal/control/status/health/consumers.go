package health

import (
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

func idleConsumerProblems(s *api.Status) (found []Problem) {
	for i := range s.Consumers {
		c := &s.Consumers[i]
		if c.Behind == 0 || c.IdleSeconds < maxIdle {
			continue
		}

		one := Problem{
			What: fmt.Sprintf("Consumer %s has made no progress for %s in at least one partition, and is %s behind",
				c.Group, human.Seconds(c.IdleSeconds), human.Pluralize(int(c.Behind), "message")),
			Fix: "check the consumer's logs: the consumer is running but commits no offsets in the stalled partitions\n" +
				"to see the partitions: " + api.CommandLine{"consumer", "lag", c.Group}.String(),
		}
		if !c.Running {
			one.What = fmt.Sprintf("Consumer %s is not running, and is %s behind", c.Group, human.Pluralize(int(c.Behind), "message"))
			one.Fix = "start the consumer\nif the consumer is no longer needed, delete its consumer group, and run: " +
				api.ForgetConsumer{Group: c.Group}.CommandLine()
		}
		found = append(found, one.as("consumer", c.Group, "idle"))
	}
	return found
}

func expiredConsumerProblems(s *api.Status) (found []Problem) {
	for _, c := range s.ExpiredConsumers {
		rebuild := api.CommandLine{"consumer", "rebuild", c.Group}.String()
		forget := newButton("Forget", "Ends this report. No rows are resent.", "consumers/forget", api.ForgetConsumer{Group: c.Group})

		one := Problem{
			What:   "Consumer " + c.Group + " is not running, and Kafka no longer has its offsets",
			Detail: "they expire after offsets.retention.minutes",
			Risk:   "the consumer will start as a new one, and may skip changes",
			Fix:    "start the consumer, and then resend its rows: " + rebuild + "\nif the consumer is no longer needed: " + forget.Command,
		}
		if c.Returned {
			one.What = "Consumer " + c.Group + " may have missed changes: it has started again after Kafka had lost its offsets"
			one.Risk = "its copy of the changed rows stays stale"
			one.Fix = "resend its rows: " + rebuild + "\nif the consumer needs no resend: " + forget.Command
		}

		if at := slices.IndexFunc(s.Consumers, func(other api.Consumer) bool { return other.Group == c.Group }); at >= 0 {
			one.Buttons = ConsumerRebuildButtons(s, &s.Consumers[at])
		}
		one.Buttons = append(one.Buttons, forget)

		found = append(found, one.as("consumer", c.Group, "expired"))
	}
	return found
}
