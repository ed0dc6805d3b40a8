package main

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/api/client"
	"github.com/kafkasync/kafkasync/internal/human"
	"github.com/kafkasync/kafkasync/internal/wait"
)

// followRebuild shows the backfills of a consumer until Kafka has their rows, and then the consumer until it has them.
func (g *group) followRebuild(cmd *cobra.Command, node *client.Client, name string, ids []uint64) error {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	if err := followBackfills(ctx, node, out, g.asJSON, ids); err != nil {
		return err
	}
	if g.asJSON {
		out = cmd.ErrOrStderr() // the output has only backfills
	}
	return followConsumer(ctx, out, name, func() ([]consumer.PartitionLag, error) {
		ctx, cancel := context.WithTimeout(ctx, groupTimeout)
		defer cancel()
		_, all, err := g.lag(ctx, cmd, name)
		return all, err
	})
}

// followConsumer shows what a consumer has left of the messages that its topics hold now, until that is nothing or ctx ends. Later messages do not
// count: while changes keep coming, a consumer may never be at the end.
func followConsumer(ctx context.Context, out io.Writer, name string, lag func() ([]consumer.PartitionLag, error)) error {
	type partition struct {
		topic  string
		number int32
	}
	ends, told := map[partition]int64{}, ""
	for goesOn := ctx.Err() == nil; goesOn; goesOn = wait.For(ctx, redraw) {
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
		now := fmt.Sprintf("All rows are in Kafka; consumer %s has %s left to read.", name, human.Count(int(left), "message"))
		switch {
		case err != nil || slices.ContainsFunc(all, isLeaderless): // the consumer outlives that
			now = "The lag of consumer " + name + " could not be read from Kafka; retrying."
		case left == 0:
			_, err := fmt.Fprintf(out, "Consumer %s has read all resent rows.\n", name)
			return err
		}
		if now == told || ctx.Err() != nil {
			continue
		}
		if told != "" && isTerminal(out) {
			_, _ = io.WriteString(unescaped(out), "\x1b[A\x1b[J") // the next write reports an error
		}
		if _, err := fmt.Fprintln(out, now); err != nil {
			return err
		}
		told = now
	}
	return nil // interrupted, which ends --watch and not the rebuild
}
