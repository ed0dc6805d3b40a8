package pipeline

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

// Drops sends the truncates of dropped tables. *drop.Truncater implements it.
type Drops interface {
	// Review returns the list of captured tables to store, when a source replaces stored with next.
	Review(stored, next []source.Coverage) []source.Coverage
	// Run blocks until ctx is canceled.
	Run(ctx context.Context, run *DropRun) error
}

// DropRun is the part of a run that Drops use. Its methods must not be called concurrently.
type DropRun struct {
	lease  *runLease
	topics *topicMonitor
	out    *BackfillPublisher
	status *Status
}

// CapturedTables returns the list of captured tables, with the dropped ones.
func (r *DropRun) CapturedTables() []source.Coverage { return r.lease.CapturedTables() }

// ReplaceEntries stores new values for entries of that list. It ignores those that have changed.
func (r *DropRun) ReplaceEntries(ctx context.Context, replacements map[source.Coverage]source.Coverage) error {
	if len(replacements) == 0 {
		return nil
	}
	if err := r.topics.saveAckedOffsets(ctx); err != nil {
		return err
	}

	r.lease.mu.Lock()
	defer r.lease.mu.Unlock()

	covered := slicesx.Map(r.lease.CapturedTables(), func(c source.Coverage) source.Coverage {
		if replacement, ok := replacements[c]; ok {
			return replacement
		}
		return c
	})
	return r.lease.saveTablesAndGaps(ctx, covered, nil)
}

// HasPublishedUpTo reports whether Kafka has the messages of all commits up to a time.
func (r *DropRun) HasPublishedUpTo(at time.Time) bool {
	return r.status.OldestUnpublished(time.Now()).After(at)
}

// ExistingTopics returns those of the topics that exist. Its errors are those of Sink.FetchTopics.
func (r *DropRun) ExistingTopics(ctx context.Context, names []string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()

	found, err := r.topics.sink.FetchTopics(ctx, names)
	return slicesx.Map(found, func(t sink.Topic) string { return t.Name }), err
}

// FindOtherWriters is that of Owner.
func (r *DropRun) FindOtherWriters(ctx context.Context, tables []string) (map[string]OtherWriters, error) {
	return r.topics.gate.owner.FindOtherWriters(ctx, tables)
}

// ReserveSequenceNumbers reserves n sequence numbers, and returns the first.
func (r *DropRun) ReserveSequenceNumbers(ctx context.Context, n int64) (int64, error) {
	return r.out.ReserveSequenceNumbers(ctx, n)
}

// Publish returns once a numbered message is durable. A refusal does not end the run.
func (r *DropRun) Publish(ctx context.Context, m kafkasync.Message) error {
	return r.out.publishAndHandleError(ctx, []kafkasync.Message{m}, neverSkip)
}

// CloseProducer frees the producer that Publish has opened, if any.
func (r *DropRun) CloseProducer() error {
	err := r.out.Close()
	r.out.sink = nil
	return err
}

// noDrops is the Drops of a pipeline without consumers.
type noDrops struct{}

func (noDrops) Review(_, next []source.Coverage) []source.Coverage {
	return slicesx.Map(next, func(c source.Coverage) source.Coverage {
		if c.AwaitsTruncate() {
			return c.WithDropState(source.DropSettled)
		}
		return c
	})
}

func (noDrops) Run(context.Context, *DropRun) error { return nil }
