package health

import (
	"fmt"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// LetterButtons returns the commands for one open row, or none if its key does not select it.
func LetterButtons(group string, d *api.DeadLetter) []StatusPageButton {
	if d.Key == "" || d.Inexact {
		return nil
	}

	cmd := api.SettleLetters{Group: group, Topic: d.Topic, Source: d.Source, Table: d.Table, Key: d.Key}
	return settleButtons("", "The open dead letters with this id are", cmd)
}

// AllLettersButtons returns the commands for all of a consumer's open rows in a topic.
func AllLettersButtons(group, topic string) []StatusPageButton {
	subject := fmt.Sprintf("All open dead letters of %s in %s, also those that are not listed, are", group, topic)
	return settleButtons(" all", subject, api.SettleLetters{Group: group, Topic: topic, All: true})
}

func settleButtons(suffix, subject string, redrive api.SettleLetters) []StatusPageButton {
	discard := redrive
	discard.Discard = true

	return []StatusPageButton{
		newButton("Redrive"+suffix, subject+" sent again, to every consumer of their topic. Remove the cause first.",
			"consumers/redrive", redrive),
		newButton("Discard"+suffix, subject+" closed. The consumer's copy of their rows stays stale.", "consumers/discard", discard),
	}
}

// SkipButtons returns the command for the message at which a consumer stands, if it does.
func SkipButtons(c *api.Consumer) []StatusPageButton {
	m := c.Stalled
	if m == nil {
		return nil
	}

	const effect = "The consumer moves past this message. Its row stays stale, and nothing reports that. " +
		"Stop all processes of the consumer first."
	skip := api.SkipMessage{Group: c.Group, Topic: m.Topic, Partition: m.Partition, Offset: m.Offset}
	return []StatusPageButton{newButton("Skip", effect, "consumers/skip", skip)}
}
