package main

import (
	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/api"
)

func newAcknowledge() *cobra.Command {
	return adminCommand(&cobra.Command{
		Use:   "acknowledge",
		Short: "Acknowledge lost delay messages",
		Long: `If Kafka deletes messages before their delay messages are due, for example with a
deleted topic, the status reports the loss. This command clears the report. Run it after
resending the rows, or if no consumer needs them. It sends nothing, and a later loss is
reported again.`,
		Example: "  kafkasync acknowledge",
		Args:    cobra.NoArgs,
	}, nil, func([]string) (string, any) { return "/api/acknowledge", api.Acknowledge{} })
}
