package main

import (
	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/api"
)

func newAcknowledge() *cobra.Command {
	return ordering(&cobra.Command{
		Use:   "acknowledge",
		Short: "Take the delay messages that were lost as dealt with",
		Long: `If Kafka deletes messages before their delay messages are due, as with a deleted topic,
the status reports that loss. This ends the report, once the rows have been sent again
or nobody needs them. It sends nothing, and a later loss is reported again.`,
		Example: "  kafkasync acknowledge",
		Args:    cobra.NoArgs,
	}, nil, func([]string) (string, any) { return "/api/acknowledge", api.Acknowledge{} })
}
