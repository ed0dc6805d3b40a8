package diagnosis

import (
	"fmt"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

func delayTrouble(s *api.Status) (found []api.Condition) {
	for _, d := range api.SummarizeDelayMessagesByDelay(s.Delays) {
		delay := human.Duration(d.DelayMS)
		due := "(due " + delay + " after each change)"

		for _, e := range d.Errors {
			which := due
			if len(e.Topics) < len(d.Topics) {
				which = "of " + human.ListUpTo(e.Topics, 3) + " " + which
			}

			c := newCondition(api.PartDelay, delay, condition.Fails, "The delay messages "+which+" are blocked", e.Text())
			c.Affects = "the delay messages " + which
			found = append(found, c)
		}

		if d.LateSeconds >= maxLag && len(d.Errors) == 0 {
			title := fmt.Sprintf("The delay messages %s are being sent %s late", due, human.Seconds(d.LateSeconds))
			found = append(found, newCondition(api.PartDelay, delay, condition.Lag, title, condition.Text{
				Fix: "if the lag persists, check the node logs and the load on Kafka",
			}))
		}

		if d.Lost > 0 {
			title := human.Pluralize(int(d.Lost), "delay message") + " " + due + " could not be sent, " +
				"because Kafka had already deleted the original messages"
			found = append(found, newCondition(api.PartDelay, delay, condition.LostDelays, title, condition.Text{
				Detail: "affected topics: " + human.ListUpTo(d.TopicsWithLosses(), 3),
			}.WithFix("resend the rows with 'kafkasync backfill start', unless they were already resent or no consumer needs them\n"+
				"then clear this warning: "+step.Command(api.Acknowledge{}.CommandLine()))))
		}
	}
	return found
}

// unusedTopics reports the topics that no table is routed to any more. A topic is reported only
// while its last messages await their delay. The topic of a dropped table stays in the status, and
// would otherwise be reported forever.
func unusedTopics(s *api.Status) []api.Condition {
	var topics []string
	for _, d := range s.Delays {
		if d.Deserted && d.Waiting > 0 {
			topics = slicesx.AppendNew(topics, d.Topic)
		}
	}
	if len(topics) == 0 {
		return nil
	}

	which := "topic " + topics[0]
	if len(topics) > 1 {
		which = "the topics " + human.ListUpTo(topics, 3)
	}

	text := condition.Text{
		Detail: "the table was renamed, dropped or routed to a different topic, or its pipeline was dropped",
		Fix: "if the table was renamed, switch the consumers to the table's new topic, " +
			"or set 'topic: " + topics[0] + "' in the table's rule\nif the table was dropped, no action is needed",
	}
	return []api.Condition{newCondition(api.PartCluster, "all", condition.UnusedTopics, "Consumers of "+which+" get no new messages", text)}
}
