package main

import (
	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/api"
)

func newAcknowledge() *cobra.Command {
	return adminCommand(&cobra.Command{
		Use:   "acknowledge",
		Short: "Acknowledge lost delay messages",
		Long: `A delay message repeats an earlier message after a delay. It is lost if Kafka deletes
the earlier message first, for example because the topic was deleted. 'kafkasync status'
reports such a loss, and this command clears the report. Run it after you have resent
the affected rows with a backfill, or if no consumer needs the lost messages. The command
sends no messages. Later losses are still reported.`,
		Example: "  kafkasync acknowledge",
		Args:    cobra.NoArgs,
	}, nil, func([]string) (string, any) { return "/api/acknowledge", api.Acknowledge{} })
}
