package main

import (
	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func newConsumerForgetCmd() *cobra.Command {
	return asAdminAPICommand(&cobra.Command{
		Use:   "forget NAME",
		Short: "Stop reporting that a consumer has lost offsets or unread messages",
		Long: `Kafka expires the offsets of a consumer group that stays idle, and deletes old messages even
if they are unread. The consumer may then skip changes. 'kafkasync status' reports such a
group until its rows have been resent, which starts automatically once the consumer runs.
This command ends the report, and declines or cancels that rebuild.

Run it after you have stopped a consumer for good, if it has dropped a topic on purpose,
or if it needs no resend.
The command changes nothing in Kafka. A consumer that runs again is watched again.`,
		Example: "  kafkasync consumer forget indexer",
		Args:    requireArgs("NAME"),
	}, nil, func(args []string) (string, any) { return "/api/consumers/forget", api.ForgetConsumer{Group: args[0]} })
}
