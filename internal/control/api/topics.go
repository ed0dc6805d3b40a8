package api

import (
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// MixedTopicsWarning returns the warning that consumers could confuse the messages of pipelines
// that publish to the same topics.
func MixedTopicsWarning(pipelines, topics []string) *kafkasync.Fault {
	const maxListed = 8

	return &kafkasync.Fault{
		What: fmt.Sprintf("pipelines %s share %s: %s",
			human.ListUpTo(pipelines, maxListed), human.Pluralize(len(topics), "topic"), human.AbridgedList(topics, maxListed)),
		Risk: "unless a consumer keeps the pipelines apart, rows with the same key overwrite each other, " +
			"and a sweep deletes the rows that the consumer cannot load; a TRUNCATE is sent as such a sweep",
		Fix: `in the table rules, set topic: "{pipeline}.{table}", and switch the consumers to the new topics` + "\n" +
			"or make every consumer use the header pipeline, as consumer.Pipelines does, and then set shared: true in each pipeline's rule",
	}
}
