package main

import (
	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func newAcknowledgeLostMessagesCmd() *cobra.Command {
	return asAdminAPICommand(&cobra.Command{
		Use:   "acknowledge",
		Short: "Acknowledge lost delay messages",
		Long: `Clears the report of lost delay messages from 'kafkasync status'. Later losses are
still reported. The command sends no messages.

A delay message is a second copy of a message, sent after a delay. The copy is lost if
Kafka deletes the original first, for example because the topic was deleted. Run this
command after you have resent the affected rows with a backfill, or if no consumer
needs the lost messages.`,
		Example: "  kafkasync acknowledge",
		Args:    cobra.NoArgs,
	}, nil, func([]string) (string, any) { return "/api/acknowledge", api.Acknowledge{} })
}
