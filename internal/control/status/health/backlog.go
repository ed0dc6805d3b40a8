package health

import (
	"fmt"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

const (
	// backlogFactor is above the three messages for each row that an initial snapshot, one bulk
	// update and its delay messages add up to.
	backlogFactor = 4
	// minSkippedBacklog takes about as long to read as a consumer takes to stop and start.
	minSkippedBacklog = 100_000
)

// BacklogAdvice returns a command that spares a consumer most of its messages, and the reason. Both
// are "" unless that is safe, and worth a restart. Such a backlog is no problem: it only takes long.
func BacklogAdvice(c *api.Consumer) (why, command string) {
	backlog, rows := api.BacklogAndRows(c.TopicsCheaperToRebuild())
	if backlog < max(minSkippedBacklog, backlogFactor*rows) {
		return "", ""
	}

	why = fmt.Sprintf("Consumer %s has %s messages to read for about %s.", c.Group, human.WithCommas(backlog), human.Pluralize(int(rows), "row"))
	reset := quote.Kafkasync("consumer reset", c.Group).WithFlag("--to", "latest")
	return why, reset.WithFlagIf(true, "--rebuild").WithFlagIf(true, "--yes").String()
}
