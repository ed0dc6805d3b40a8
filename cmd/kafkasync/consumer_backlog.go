package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// appendBacklogAdvice prints the command for each consumer that a rebuild would spare most messages.
func appendBacklogAdvice(text *strings.Builder, s *api.Status) {
	listed, _ := s.MostLaggingConsumers()
	for i := range listed {
		if why, command := health.BacklogAdvice(&listed[i]); command != "" {
			text.WriteString("\n" + why + "\nTo have it read only the rows, stop it, run this, and start it again:\n  " + command + "\n")
		}
	}
}

// skipBacklog implements 'consumer reset --rebuild'. The leader says which topics it would rebuild.
func (g *consumerGroupFlags) skipBacklog(ctx context.Context, cmd *cobra.Command, name, address string, apply bool) error {
	node, err := newNodeClient(cmd, g.file, address)
	if err != nil {
		return err
	}
	status, err := node.LeaderStatus(ctx)
	if err != nil {
		return err
	}

	topics, err := chooseTopicsToSkip(&status, name, g.topics)
	if err != nil {
		return err
	}
	names := slicesx.Map(topics, func(t api.ConsumerTopic) string { return t.Topic })
	backlog, rows := api.BacklogAndRows(topics)
	exchange := fmt.Sprintf("about %s of %s, and get about %s instead",
		human.Pluralize(int(backlog), "message"), human.ListUpTo(names, 5), human.Pluralize(int(rows), "row"))

	if !apply {
		cmd.PrintErrf("Consumer %s would skip %s.\nNothing was changed. Repeat the command with --yes to apply it.\n", name, exchange)
		return errReported
	}

	c, err := g.consumerConfig(cmd, name)
	if err != nil {
		return err
	}
	if err := kafka.SkipBacklog(ctx, kafka.Config{Brokers: c.Brokers, Properties: c.Kafka, Token: c.Token}, name, names); err != nil {
		return err
	}
	cmd.PrintErrf("Consumer %s will skip %s. Start it now.\n\n", name, exchange)

	_, all, err := g.fetchLag(ctx, cmd, name)
	if err != nil {
		return err
	}
	return g.printLag(cmd, all)
}

// chooseTopicsToSkip returns the named topics, or else those that are cheaper to rebuild. It fails
// unless the nodes would rebuild all of them.
func chooseTopicsToSkip(status *api.Status, name string, named []string) ([]api.ConsumerTopic, error) {
	c := status.Consumer(name)
	if c == nil {
		return nil, &kafkasync.Fault{
			What: "the leader knows no consumer " + name,
			Fix:  "let a new consumer run until 'kafkasync status' lists it",
		}
	}

	topics := c.TopicsCheaperToRebuild()
	if len(named) > 0 {
		topics = slicesx.Filter(c.Topics, func(t api.ConsumerTopic) bool { return t.RebuildRows != nil && slices.Contains(named, t.Topic) })
	}

	if len(topics) == 0 || len(topics) < len(slicesx.Distinct(named)) {
		return nil, &kafkasync.Fault{
			What: "consumer " + name + " has no backlog that a rebuild could replace, so nothing was changed",
			Fix: "let it read its messages; --rebuild needs a Sync with Stale, backfill: all, " +
				"and a topic that is neither shared nor compacted, and whose tables have had a backfill",
		}
	}
	return topics, nil
}
