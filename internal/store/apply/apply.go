// Package apply turns the messages of a table's topic into writes. It merges a backlog, lets edits
// overtake it, combines small batches, and slows down the documents that keep changing.
//
// Handler.applyBatch shows the stages of a batch, and each has a file: merge.go, wait.go, load.go,
// write.go and record.go.
//
// A transaction or batch is small, and likely a user's edit, if it has at most pace.Small documents
// in a partition. It is combined with others, overtakes, and uses the primary unless the pipeline
// has "loads: replica".
package apply

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// Config holds what the Handler of one generation needs.
type Config struct {
	Generation string
	Definition record.Definition
	Queue      bool // the target takes messages: see target.Queue
	WriteOnly  bool // the target has no Reader
	Loader     *write.Loader
	Writer     *write.Writer
	Leader     target.Leader

	// TableKeys returns a reader of the table's keys on the primary, which needs no valid query.
	TableKeys func() source.Documents
	// Count returns about how many documents the target has.
	Count func(context.Context) (int64, error)

	Installation string // see kafkasync.Message

	Slots     write.Slots // those of Loader
	SmallSlot write.Slots // one more, reserved for small transactions
	Memory    *write.Pool // for the IDs of merged backlogs
	Meter     *write.Meter
	Repeats   *pace.Budget  // nil if repeats are not limited
	Clock     *source.Clock // the leader's
	OnLag     func()        // is called when Tail has work
	Logger    *slog.Logger
}

func (c *Config) state() *record.Generation { return c.Leader.CachedState().StateOf(c.Generation) }

// isOwnPipeline reports whether a message is from the store's pipeline. Another installation may
// have a pipeline of that name, and publishes for a moment before this one learns of its adoption.
func (c *Config) isOwnPipeline(m *kafkasync.Message) bool {
	return m.Pipeline == c.Definition.Pipeline && (m.Installation == c.Installation || m.Installation == "")
}

// New returns a handler; it starts nothing.
func New(cfg Config) *Handler { return &Handler{cfg: cfg} }

// Progress returns the lag of the given partitions, and forgets that of all others.
func (h *Handler) Progress(assigned []consumer.PartitionStatus) (p record.Progress) {
	h.inFlight.Range(func(partition, message any) bool {
		// A process may lose a partition while a batch fails, and get it back between two calls,
		// after another process has finished the batch. No new message need come to replace the
		// entry.
		m := message.(unfinished)
		isPending := func(one consumer.PartitionStatus) bool { return one.Partition == partition && one.Done <= m.offset }

		if slices.ContainsFunc(assigned, isPending) {
			p.Lag = max(p.Lag, time.Since(m.since))
			p.Unfinished = min(cmp.Or(p.Unfinished, m.seq), m.seq)
		} else {
			h.inFlight.CompareAndDelete(partition, message)
		}
		return true
	})

	if p.Lag > 0 {
		p.Bottleneck = h.cfg.Meter.Bottleneck()
	}
	return p
}

// ForgetProgress is for a new consumer: another process may have finished the old one's messages.
func (h *Handler) ForgetProgress() { h.inFlight.Clear() }

// Backfilled returns how many messages of backfills the handler has applied.
func (h *Handler) Backfilled() int64 { return h.backfilled.Load() }

// committedAt returns a message's commit time by this process's clock. A message from the WAL or
// binlog has the database's time; a message from a backfill or a lookup has the leader's.
func (h *Handler) committedAt(m *kafkasync.Message) time.Time {
	offset := h.cfg.Clock.Offset()
	if m.Pos != "" {
		offset += h.cfg.Leader.CachedState().ClockOffset
	}
	return m.Committed.Add(-offset)
}

// maxTurn is the longest that the delayer holds a due message for its topic's turn.
const maxTurn = 5 * time.Second

// dueAt returns the time from which a message counts as lag, by this process's clock. A delay
// message that has only waited for its turn must not make the store look stalled.
func (h *Handler) dueAt(m *kafkasync.Message) time.Time {
	return h.committedAt(m).Add(m.Delayed + min(m.Delayed/100, maxTurn))
}
