package main

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/consumerops"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

func newConsumerExplainCmd() *cobra.Command {
	var g consumerGroupFlags
	var since string

	cmd := &cobra.Command{
		Use:   "explain NAME TABLE ID",
		Short: "Show why a consumer's copy of a row may be stale",
		Long: `Prints the newest messages about one row, including the truncates of its table, and says
for each whether the consumer has passed it. Then it prints the row's open dead letters,
and the command that resends the row. ID is the row's message key.

The command reads all messages of the consumer's topics from --since on.`,
		Example: `  kafkasync consumer explain indexer public.products 42
  kafkasync consumer explain indexer public.order_lines '["acme",7]' --since 168h --topic order_lines`,
		Args:              requireArgs("NAME", "TABLE", "ID"),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			story := &consumerops.Story{Consumer: args[0], Table: args[1], Key: args[2]}
			if story.Since, err = parsePastTime("--since", since); err != nil {
				return err
			}

			if err := g.readStory(cmd, story); err != nil {
				return err
			}
			if g.asJSON {
				return writeJSON(cmd.OutOrStdout(), newRowStoryJSON(story))
			}
			return writeStory(cmd.OutOrStdout(), story)
		},
	}

	g.addKafkaFlags(cmd)
	flags := cmd.Flags()
	flags.StringSliceVar(&g.topics, "topic", nil, "read only `TOPIC,...` (default: all topics that the consumer has started to read)")
	flags.StringVar(&since, "since", "24h", "read the messages published from `TIME` on: "+timeFlagExamples)
	flags.BoolVar(&g.asJSON, "json", false, "print a JSON object")
	return cmd
}

// readStory reads what Kafka knows about the story's row.
func (g *consumerGroupFlags) readStory(cmd *cobra.Command, story *consumerops.Story) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), groupTimeout)
	defer cancel()
	c, partitions, err := g.fetchLag(ctx, cmd, story.Consumer)
	if err != nil {
		return err
	}

	err = story.Read(cmd.Context(), c, partitions, explainReadError)
	if story.MoreLetters {
		cmd.PrintErrln("The consumer has had too many open dead letters to track them all, so this row may have another.")
	}
	return err
}

func writeStory(w io.Writer, s *consumerops.Story) error {
	var text strings.Builder
	for i := range s.Messages {
		state := "pending  "
		if s.IsPassed(&s.Messages[i]) {
			state = "passed   "
		}
		text.WriteString(state)
		_ = writeMessage(&text, s.Messages[i]) // a Builder never fails
	}

	for i := range s.Letters {
		text.WriteString("dead     ")
		_ = new(dlqFlags).writeDeadLetter(&text, &s.Letters[i])
	}
	if text.Len() > 0 {
		text.WriteByte('\n')
	}

	_, err := fmt.Fprintf(w, "%s%s\nTo resend the row: %s\n", &text, s.Verdict(), s.ResendCommand())
	return err
}

// rowStoryJSON is the --json form of a consumerops.Story.
type rowStoryJSON struct {
	Messages    []explainedMessageJSON `json:"messages"`
	DeadLetters []deadLetterJSON       `json:"dead_letters"`
	Verdict     string                 `json:"verdict"`
	Resend      string                 `json:"resend"`
}

type explainedMessageJSON struct {
	jsonMessage

	Passed bool `json:"passed"`
}

func newRowStoryJSON(s *consumerops.Story) rowStoryJSON {
	messages := slicesx.Map(s.Messages, func(m kafkasync.Message) explainedMessageJSON {
		return explainedMessageJSON{newJSONMessage(&m), s.IsPassed(&m)}
	})
	letters := slicesx.Map(s.Letters, func(d consumer.DeadLetter) deadLetterJSON { return newDeadLetterJSON(&d) })
	return rowStoryJSON{api.EmptyIfNil(messages), api.EmptyIfNil(letters), s.Verdict(), s.ResendCommand()}
}
