package main

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// watchBackfillsAndLag shows the progress of a consumer's backfills until their rows are in Kafka.
// It then shows the consumer's lag until the consumer has read those rows.
func (g *consumerGroupFlags) watchBackfillsAndLag(cmd *cobra.Command, node *client.Client, name string, ids []uint64) error {
	ctx := cmd.Context()
	out := cmd.OutOrStdout()
	if err := watchBackfills(ctx, node, out, g.asJSON, ids); err != nil {
		return err
	}

	if g.asJSON {
		out = cmd.ErrOrStderr() // keep stdout for the JSON of the backfills
	}
	return watchConsumerLag(ctx, out, name, func() ([]consumer.PartitionLag, error) {
		ctx, cancel := context.WithTimeout(ctx, groupTimeout)
		defer cancel()
		_, all, err := g.fetchLag(ctx, cmd, name)
		return all, err
	})
}

// watchConsumerLag shows a consumer's lag until the lag is 0 or ctx ends. The lag is measured
// against the first end offsets seen, because under continuous writes a consumer may never reach
// the latest ones.
func watchConsumerLag(ctx context.Context, out io.Writer, name string, lag func() ([]consumer.PartitionLag, error)) error {
	type partition struct {
		topic  string
		number int32
	}

	ends := map[partition]int64{}
	printed := ""
	for running := ctx.Err() == nil; running; running = wait.For(ctx, watchInterval) {
		all, err := lag()
		var left int64
		for _, p := range all {
			key := partition{p.Topic, p.Partition}
			if _, known := ends[key]; !known && !isLeaderless(p) {
				ends[key] = p.End
			}
			p.End = min(p.End, ends[key])
			left += p.Behind()
		}

		now := fmt.Sprintf("All rows are in Kafka; consumer %s has %s left to read.", name, human.Pluralize(int(left), "message"))
		switch {
		case err != nil || slices.ContainsFunc(all, isLeaderless): // transient, so keep polling
			now = "The lag of consumer " + name + " could not be read from Kafka; retrying."
		case left == 0:
			_, err := fmt.Fprintf(out, "Consumer %s has read all resent rows.\n", name)
			return err
		}

		if now == printed || ctx.Err() != nil {
			continue
		}
		if printed != "" && isTerminal(out) {
			_, _ = io.WriteString(unescapedWriter(out), "\x1b[A\x1b[J") // the next write reports an error
		}
		if _, err := fmt.Fprintln(out, now); err != nil {
			return err
		}
		printed = now
	}
	return nil // interrupted, which ends --watch and not the rebuild
}
