package health

import (
	"fmt"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

func deadLetterProblems(s *api.Status) (found []Problem) {
	for i := range s.Consumers {
		c := &s.Consumers[i]
		for j := range c.DeadLetters {
			letters := &c.DeadLetters[j]
			if letters.HasOpenRows() {
				found = append(found, describeOpenRows(c.Group, letters).as("consumer", c.Group, "dead-letters:"+letters.Topic))
			}
			if letters.Error != "" {
				found = append(found, describeUnreadLetters(c.Group, letters).as("consumer", c.Group, "letters-unread:"+letters.Topic))
			}
		}
	}
	return found
}

func describeOpenRows(group string, letters *api.DeadLetters) Problem {
	command := func(name string) quote.Command {
		return quote.Kafkasync(name, letters.Topic).WithFlag("--consumer", group)
	}
	redrive := command("dlq redrive").WithFlagIf(letters.More, "--all").WithFlagIf(true, "--yes").String()
	discard := command("dlq discard").WithFlagIf(true, "--yes").String()

	rows := human.Pluralize(letters.Open, "row")
	ending := "if the rows may stay stale: " + discard
	if letters.More {
		rows = "more than " + rows
		ending = "there were too many to track, so end this report yourself: " + discard
	}

	p := Problem{
		What:  fmt.Sprintf("Consumer %s has open dead letters for %s", group, rows),
		Risk:  "its copy of these rows is stale",
		Since: letters.Since,
		Fix: "to see the rows and their errors: " + command("dlq list").String() + "\n" +
			"remove the cause, and then send them again: " + redrive + "\n" + ending,
	}
	if letters.ConsumerDenied {
		p.Fix += "\ngrant the consumer's Kafka user the operation Read on the topic " + letters.Topic + ", or it cannot close a row that succeeds"
	}
	return p
}

func describeUnreadLetters(group string, letters *api.DeadLetters) Problem {
	p := Problem{
		What:   fmt.Sprintf("The dead letters of consumer %s cannot be read", group),
		Detail: letters.Error,
		Risk:   "its copy of a row can be stale without a report",
		Fix:    "check the brokers of the topic " + letters.Topic,
	}
	if letters.NodesDenied {
		p.Fix = "grant kafkasync's Kafka user the operation Read on the topic " + letters.Topic
	}
	return p
}
