package consumer

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
)

// Messages outlive a dropped table, and no row can be loaded for them. A Sync passes them if its
// Load says so. Otherwise it fails until the table's truncate is in Kafka, and then finds that
// behind them.

// TableGone returns the error with which Sync.Load says that its table does not exist. Sync then
// passes the messages, and deletes nothing: the table's truncate follows, or else the rows of a
// table that has taken its name. err is the database's error.
func TableGone(err error) error { return &tableGoneError{err} }

type tableGoneError struct{ err error }

func (e *tableGoneError) Error() string {
	if e.err == nil {
		return "the table does not exist"
	}
	return "the table does not exist: " + e.err.Error()
}

func (e *tableGoneError) Unwrap() error { return e.err }

func isTableGone(err error) bool { return errors.As(err, new(*tableGoneError)) }

// dropSearch is what a partition's worker knows about the dropped tables ahead of it.
type dropSearch struct {
	truncates map[[2]string]int64 // by pipeline and table, the seq
	next      int64               // the offset at which the search continues
}

// maxSearchTime limits one search, which delays the next retry.
const maxSearchTime = 10 * time.Second

func (s *dropSearch) note(m *kafkasync.Message, consumer string) {
	if m.Op != kafkasync.Truncated || !m.Dropped || m.For != "" && m.For != consumer {
		return
	}

	if s.truncates == nil {
		s.truncates = map[[2]string]int64{}
	}
	table := [2]string{m.Pipeline, m.Table}
	s.truncates[table] = max(s.truncates[table], m.Seq)
}

// forgetBefore frees the truncates, once a partition has passed all that were found.
func (s *dropSearch) forgetBefore(offset int64) {
	if offset >= s.next {
		s.truncates = nil
	}
}

// discardRowsOfDroppedTables takes the messages out of a Sync's batch whose rows a later truncate
// deletes anyway.
func (w *worker) discardRowsOfDroppedTables(p *partition, b *batch) {
	if !w.traits.isSync || w.cfg.LoadOffset != nil {
		return
	}

	for i := range b.pending {
		p.drops.note(&b.pending[i], w.cfg.Name)
	}

	if len(p.drops.truncates) > 0 {
		b.pending = slices.DeleteFunc(b.pending, func(m kafkasync.Message) bool {
			return m.Op != kafkasync.Truncated && m.Seq < p.drops.truncates[[2]string{m.Pipeline, m.Table}]
		})
	}
}

// searchForDrops reads ahead of a batch that keeps failing. An outage fails all partitions, so the
// process searches in one at a time, and reads each message once.
func (w *worker) searchForDrops(ctx context.Context, p *partition, b *batch) (searched bool) {
	if !w.traits.isSync || w.cfg.LoadOffset != nil || !w.searching.TryLock() {
		return false
	}
	defer w.searching.Unlock()

	ctx, cancel := context.WithTimeout(ctx, maxSearchTime)
	defer cancel()

	from := max(p.drops.next, b.next)
	o := w.tailOptions(p.Topic)
	o.ToEnd = true
	o.Start = func(partition int32, _ int, end int64) int64 {
		if partition == p.Number {
			return from
		}
		return end
	}

	err := w.broker.Tail(ctx, o, func(m kafkasync.Message) error {
		if m.Partition == p.Number {
			p.drops.note(&m, w.cfg.Name)
			p.drops.next = m.Offset + 1
		}
		return nil
	})
	if err != nil {
		w.log.DebugContext(ctx, "the search for the truncates of dropped tables has ended early", "topic", p.Topic, "err", err)
	}
	return true
}

// tailOptions returns the options for reading a topic beside the group.
func (c *Consumer) tailOptions(topic string) tail.Options {
	// The client joins no group, but a broker checks the ACLs of the group that it names.
	o := tail.Options{
		Brokers:    c.cfg.Brokers,
		Properties: map[string]string{"group.id": c.cfg.Name},
		Token:      c.cfg.Token,
		Topic:      topic,
	}
	maps.Copy(o.Properties, c.cfg.Kafka)
	return o
}
