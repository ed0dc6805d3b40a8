package main

import (
	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func newConsumerForgetCmd() *cobra.Command {
	return asAdminAPICommand(&cobra.Command{
		Use:   "forget NAME",
		Short: "Stop reporting that a consumer's offsets have expired",
		Long: `Kafka expires the offsets of a consumer group that stays idle, and the consumer may then
skip changes. 'kafkasync status' reports such a group until 'kafkasync consumer rebuild'
has resent its rows, or until you run this command.

Run it after you have stopped a consumer for good, or if the consumer needs no resend.
The command changes nothing in Kafka. A consumer that runs again is watched again.`,
		Example: "  kafkasync consumer forget indexer",
		Args:    requireArgs("NAME"),
	}, nil, func(args []string) (string, any) { return "/api/consumers/forget", api.ForgetConsumer{Group: args[0]} })
}
