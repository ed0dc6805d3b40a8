package diagnosis

import (
	"fmt"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

func deadLetters(s *api.Status) (found []api.Condition) {
	for i := range s.Consumers {
		c := &s.Consumers[i]
		for j := range c.DeadLetters {
			letters := &c.DeadLetters[j]
			if letters.HasOpenRows() {
				found = append(found, describeOpenRows(c.Group, letters))
			}
			if letters.Error != "" {
				found = append(found, describeUnreadLetters(c.Group, letters))
			}
		}
	}
	return found
}

func describeOpenRows(group string, letters *api.DeadLetters) api.Condition {
	command := func(name string) quote.Command {
		return quote.Kafkasync(name, letters.Topic).WithFlag("--consumer", group)
	}
	redrive := step.Command(command("dlq redrive").WithFlagIf(letters.More, "--all").WithFlagIf(true, "--yes").String())
	discard := step.Command(command("dlq discard").WithFlagIf(true, "--yes").String())

	rows := human.Pluralize(letters.Open, "row")
	ending := "if the rows may stay stale: " + discard
	if letters.More {
		rows = "more than " + rows
		ending = "there were too many to track, so end this report yourself: " + discard
	}

	text := condition.Text{
		Risk: "its copy of these rows is stale",
	}.WithFix("to see the rows and their errors: " + step.Command(command("dlq list").String()) + "\n" +
		"remove the cause, and then send them again: " + redrive + "\n" + ending)
	if letters.ConsumerDenied {
		text.SetFix(text.FixSteps() + step.Prose("\ngrant the consumer's Kafka user the operation Read on the topic "+letters.Topic+", or it cannot close a row that succeeds"))
	}

	c := newCondition(api.PartConsumer, group, condition.DeadLetters, fmt.Sprintf("Consumer %s has open dead letters for %s", group, rows), text)
	c.Subject = letters.Topic
	c.Since = letters.Since
	return c
}

func describeUnreadLetters(group string, letters *api.DeadLetters) api.Condition {
	text := condition.Text{
		RowData: letters.Error,
		Risk:    "its copy of a row can be stale without a report",
		Fix:     "check the brokers of the topic " + letters.Topic,
	}
	if letters.NodesDenied {
		text.Fix = "grant kafkasync's Kafka user the operation Read on the topic " + letters.Topic
	}

	c := newCondition(api.PartConsumer, group, condition.LettersUnread, "The dead letters of consumer "+group+" cannot be read", text)
	c.Subject = letters.Topic
	return c
}
