package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/consumerops"
)

func newConsumerSkipCmd() *cobra.Command {
	var g consumerGroupFlags
	var topic string
	var partition int32
	var offset int64

	cmd := &cobra.Command{
		Use:   "skip NAME",
		Short: "Move a consumer past the message that blocks it",
		Long: `Commits the offset after one message, which must be the consumer's next one in its partition.
'kafkasync status' prints this command for a blocked consumer. Stop all processes of the
consumer first.

The message's row stays stale in the consumer's destination until it is sent again, and
nothing reports that. A later message of the row, such as its delay message, can block the
consumer again. A dead-letter topic has neither drawback.`,
		Example:           "  kafkasync consumer skip indexer --topic products --partition 3 --offset 1234",
		Args:              requireArgs("NAME"),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if topic == "" || partition < 0 || offset < 0 {
				return usageErrorf("name the message with --topic, --partition and --offset")
			}

			c, err := g.consumerConfig(cmd, args[0])
			if err != nil {
				return err
			}

			ctx, cancel := context.WithTimeout(cmd.Context(), groupTimeout)
			defer cancel()
			skip := api.SkipMessage{Group: args[0], Topic: topic, Partition: partition, Offset: offset}
			result, err := (&consumerops.Commands{Kafka: c}).Skip(ctx, skip)
			if err != nil {
				return err
			}

			_, err = fmt.Fprintln(cmd.OutOrStdout(), result.Text)
			return err
		},
	}

	g.addKafkaFlags(cmd)
	cmd.Flags().StringVar(&topic, "topic", "", "the message's `TOPIC`")
	cmd.Flags().Int32Var(&partition, "partition", -1, "the `NUMBER` of the message's partition")
	cmd.Flags().Int64Var(&offset, "offset", -1, "the message's `OFFSET`")
	return cmd
}
