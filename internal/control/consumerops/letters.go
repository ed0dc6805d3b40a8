package consumerops

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
)

// Letters selects dead letters of a topic. A filter that is zero selects all.
type Letters struct {
	Topic string // the dead-letter topic

	Source, Consumer, Table, Key string
	Since                        time.Time
	Limit                        int
	All                          bool // also the closed ones, and all of a row

	// TooMany is set by the methods if the topic has had too many open rows to find them all.
	TooMany bool
}

// TableOf returns the table of a letter's message, or "".
func TableOf(d *consumer.DeadLetter) string {
	for _, h := range d.Headers {
		if h.Key == "table" {
			return string(h.Value)
		}
	}
	return ""
}

// ForEach calls do for each selected letter. It returns the number of records that it skipped
// because they are not dead letters.
func (l *Letters) ForEach(ctx context.Context, c consumer.Config, do func(*consumer.DeadLetter) error) (skipped int, err error) {
	read := consumer.OpenDeadLetters
	if l.All {
		read = consumer.DeadLetters
	}

	seen := 0
	skipped, err = read(ctx, c, l.Topic, func(d *consumer.DeadLetter) error {
		if !l.matches(d) || d.At.Before(l.Since) || l.Limit > 0 && seen == l.Limit {
			return nil
		}
		seen++
		return do(d)
	})

	if errors.Is(err, consumer.ErrTooManyOpen) {
		l.TooMany = true
		return skipped, nil
	}
	return skipped, err
}

func (l *Letters) matches(d *consumer.DeadLetter) bool {
	isSelected := func(filter, value string) bool { return filter == "" || filter == value }
	return isSelected(l.Source, d.Topic) && isSelected(l.Consumer, d.Consumer) &&
		isSelected(l.Table, TableOf(d)) && isSelected(l.Key, string(d.Key))
}

// Redrive sends the selected letters back to their topics, and returns how many it has sent.
func (l *Letters) Redrive(ctx context.Context, c consumer.Config) (sent int, err error) {
	return l.sendInChunks(ctx, c, func(chunk []consumer.DeadLetter) error { return consumer.Redrive(ctx, c, chunk) })
}

// Discard closes the rows of the selected letters, and returns their number.
func (l *Letters) Discard(ctx context.Context, c consumer.Config) (discarded int, err error) {
	isWholeConsumer := l.Consumer != "" && l.Source+l.Table+l.Key == "" && l.Since.IsZero() && l.Limit == 0
	if !isWholeConsumer {
		return l.sendInChunks(ctx, c, func(chunk []consumer.DeadLetter) error { return consumer.Discard(ctx, c, l.Topic, chunk) })
	}

	_, err = l.ForEach(ctx, c, func(*consumer.DeadLetter) error {
		discarded++
		return nil
	})
	if err != nil {
		return 0, err
	}

	// This also closes the rows that were too many to list.
	c.Name = l.Consumer
	return discarded, consumer.DiscardAll(ctx, c, l.Topic)
}

// sendInChunks passes the selected letters to send, and returns how many it has accepted.
func (l *Letters) sendInChunks(ctx context.Context, c consumer.Config, send func([]consumer.DeadLetter) error) (sent int, err error) {
	const chunkSize = 1000

	var chunk []consumer.DeadLetter
	flush := func() error {
		if err := send(chunk); err != nil {
			return fmt.Errorf("the command stopped after %d messages: %w", sent, err)
		}
		sent += len(chunk)
		chunk = chunk[:0]
		return nil
	}

	_, err = l.ForEach(ctx, c, func(d *consumer.DeadLetter) error {
		chunk = append(chunk, *d)
		if len(chunk) < chunkSize {
			return nil
		}
		return flush()
	})
	if err == nil {
		err = flush()
	}
	return sent, err
}
