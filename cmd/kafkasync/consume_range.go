package main

import (
	"cmp"
	"time"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
)

// selectionFlags holds the flags of consume that select some of a topic's messages.
type selectionFlags struct{ key, since, until string }

func (f *selectionFlags) addFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.key, "key", "", "print only the messages with this `KEY`, such as 42 or '[\"acme\",7]'")
	flags.StringVar(&f.since, "since", "", "start at the first message published at `TIME`: "+timeFlagExamples)
	flags.StringVar(&f.until, "until", "", "exit at `TIME`, written as for --since, or at the topic's present end with \"now\"")
}

func (f *selectionFlags) apply(cmd *cobra.Command, options *tail.Options) (err error) {
	hasKey := cmd.Flags().Changed("key")
	switch {
	case options.Group != "" && (hasKey || f.since != "" || f.until != ""):
		return usageErrorf("--group cannot be combined with --key, --since or --until, because the group would skip messages")
	case options.FromBeginning && f.since != "":
		return usageErrorf("--from-beginning cannot be combined with --since")
	}

	if hasKey {
		options.Wants = func(m *kafkasync.Message) bool { return m.Key != nil && string(m.Key) == f.key }
	}

	var sinceErr, untilErr error
	options.Since, sinceErr = parsePastTime("--since", f.since)
	if f.until != "now" {
		options.Until, untilErr = parsePastTime("--until", f.until)
	}
	if !options.Until.IsZero() && options.Until.Before(options.Since) {
		return usageErrorf("--until is earlier than --since")
	}

	options.ToEnd = f.until != ""
	options.FromBeginning = options.FromBeginning || options.ToEnd // Since overrides this
	return cmp.Or(sinceErr, untilErr)
}

const timeFlagExamples = "a time such as 2026-11-30T08:00:00Z, or an age such as 90m"

// parsePastTime parses a time or an age. It returns the zero time for "".
func parsePastTime(flag, text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}

	at, err := time.Parse(time.RFC3339, text)
	if age, ageErr := time.ParseDuration(text); ageErr == nil {
		at, err = time.Now().Add(-age), nil
	}

	switch {
	case err != nil:
		return time.Time{}, usageErrorf("%s must be %s, not %q", flag, timeFlagExamples, text)
	case at.After(time.Now()):
		return time.Time{}, usageErrorf("%s cannot be %s, which is in the future", flag, text)
	}
	return at, nil
}
