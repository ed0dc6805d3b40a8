package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/lib/human"
)

func newDLQDiscardCmd() *cobra.Command {
	var l dlqFlags
	var yes bool

	cmd := &cobra.Command{
		Use:   "discard TOPIC",
		Short: "Close dead letters without repairing their rows",
		Long: `Closes the rows that 'dlq list' shows, so that 'kafkasync status' no longer reports them. They
stay stale in the consumer's destination. The letters stay in the topic, where --all finds
them. Without --yes, the command only lists the messages.`,
		Example: `  kafkasync dlq discard products-dead --consumer indexer --key 42 --yes
  kafkasync dlq discard products-dead --consumer indexer`,
		Args:              requireArgs("TOPIC"),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			letters, c, err := l.selectLetters(cmd, args[0])
			if err != nil {
				return err
			}
			if !yes {
				return l.preview(cmd, c, "Nothing was changed. Repeat the command with --yes to discard %s.")
			}

			discarded, err := letters.Discard(cmd.Context(), c)
			l.warnIfTooMany(cmd)
			if err != nil {
				return err
			}

			_, err = fmt.Fprintf(cmd.OutOrStdout(), "Discarded %s.\n", human.PluralizeWithoutCommas(discarded, "message"))
			return err
		},
	}

	l.addFlags(cmd)
	cmd.Flags().BoolVar(&yes, "yes", false, yesFlagUsage)
	return cmd
}
