package consumer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// StoredOffset is a partition's offset as the application stores it in its own database. The zero
// value means that nothing is stored. See Config.LoadOffset.
type StoredOffset struct {
	TopicID string // changes when the topic is recreated; "" if the brokers have no topic IDs
	Offset  int64  // of the next message to handle
}

// Checkpoint is the change that one batch makes to a partition's StoredOffset.
//
// The handler replaces Previous with Next in the same transaction as the batch's effects. If the
// stored offset is not Previous, the handler must roll back and return an error: the messages were
// already handled, by another process or by an earlier attempt whose COMMIT only seemed to fail.
// The partition then resumes at the stored offset.
type Checkpoint struct {
	Topic          string
	Partition      int32
	Previous, Next StoredOffset
}

type checkpointKey struct{}

// CheckpointOf returns the Checkpoint of a batch, given the context of its Handle call. ok is false
// without Config.LoadOffset.
func CheckpointOf(ctx context.Context) (c Checkpoint, ok bool) {
	c, ok = ctx.Value(checkpointKey{}).(Checkpoint)
	return c, ok
}

// loadTimeout bounds a call of Config.LoadOffset, and a check with Config.Primary.
const loadTimeout = 10 * time.Second

// errOffsetMoved means that the offset in the application's database is not the one that this
// process last read or wrote. The consumer then reopens the partition at the stored offset.
var errOffsetMoved = errors.New("the stored offset has changed")

// loadOffset calls LoadOffset with a timeout, and validates the result.
func (c Config) loadOffset(ctx context.Context, at rdkafka.PartitionKey) (StoredOffset, error) {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()

	stored, err := c.LoadOffset(ctx, at.Topic, at.Number)
	if err == nil && stored.Offset < 0 {
		err = fmt.Errorf("the offset %d is negative: if no offset is stored, return the zero value of StoredOffset", stored.Offset)
	}

	if err != nil {
		return stored, &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  fmt.Sprintf("Config.LoadOffset failed for partition %d of topic %s", at.Number, at.Topic),
			Err:   err,
		}
	}
	return stored, nil
}

// applyStoredOffset calls Config.LoadOffset to read a partition's offset from the
// application's database. If there is one, it returns a copy of the partition in which that offset
// replaces the one committed to Kafka.
func (m *groupMember) applyStoredOffset(ctx context.Context, f *group.Partition) (*group.Partition, StoredOffset, error) {
	if m.cfg.LoadOffset == nil {
		return f, StoredOffset{}, nil
	}

	stored, err := m.cfg.loadOffset(ctx, f.Key())
	if err != nil {
		m.log.WarnContext(ctx, "loading a stored offset failed; retrying", "err", err)
		return nil, stored, &group.RetryError{Err: err}
	}
	if stored == (StoredOffset{}) {
		return f, stored, nil
	}

	// The end offset in f was fetched before the stored offset was loaded, and the partition's
	// former owner may have handled newer messages in between. So fetch the end offset again.
	if stored.Offset > f.End {
		fresh, _, err := group.FetchPartitionOffsets(ctx, m.group, []rdkafka.Position{f.Key().At(0)})
		if err != nil {
			return nil, stored, fmt.Errorf("finding the start offsets: %w", m.cfg.explainKafkaError(err))
		}
		f = fresh[0]
		if f.Leaderless {
			return nil, stored, &group.RetryError{Err: fmt.Errorf("partition %d of topic %s has no leader", f.Number, f.Topic)}
		}
	}

	resumed := *f
	resumed.Committed = stored.Offset
	resumed.Note = group.Report{TopicID: stored.TopicID}.String()
	return &resumed, stored, nil
}

// storedOffsetOutOfRangeError returns the error that ends Run when the offset saved in the
// application's database no longer exists in Kafka. The error asks the user to correct that offset,
// because Kafka's tools cannot reset it.
//
// The messages may have been deleted, or the partition's log may have been truncated. Resuming at
// the oldest message after a truncation would repeat the effects of all messages.
func (c Config) storedOffsetOutOfRangeError(g *Gap) error {
	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What: fmt.Sprintf("partition %d of topic %s cannot be read at offset %d, the stored offset of consumer %s: %s",
			g.Partition, g.Topic, g.From, c.Name, g.Cause),
		Risk: "the handler may skip messages, or handle them twice",
		Fix: "correct the offset that Config.LoadOffset returns; " +
			"or, to resume at the oldest message, set Config.OnGap to a function that returns nil",
	}
}

// handleBatchWithCheckpoint calls the handler of an application that saves offsets in its own
// database (Config.LoadOffset). A batch is one transaction, so it succeeds or fails as a whole.
//
// The handler is called even if all records of the batch were skipped, so that it saves the new
// offset. Otherwise retention would later delete records beyond the saved offset, which would look
// like lost messages.
func (w *worker) handleBatchWithCheckpoint(ctx context.Context, p *partition, b *batch) error {
	// An undecodable record blocks the partition, so the stored offset must not pass it.
	next := b.next
	var broken error
	if len(b.undecodable) > 0 {
		next = b.undecodable[0].message.Offset
		broken = b.undecodable[0].err
		b.pending = slices.DeleteFunc(b.pending, func(m kafkasync.Message) bool { return m.Offset > next })
		if len(b.pending) == 0 {
			return broken
		}
	}

	c := Checkpoint{
		Topic:     p.Topic,
		Partition: p.Number,
		Previous:  p.stored,
		Next:      StoredOffset{TopicID: p.meta.TopicID, Offset: next},
	}
	err := w.handleInOrder(context.WithValue(ctx, checkpointKey{}, c), p, b)
	if errors.Is(err, group.ErrStopped) {
		return err
	}
	if err != nil {
		if stored, failed := w.cfg.loadOffset(ctx, p.PartitionKey); failed == nil && stored != p.stored {
			w.log.InfoContext(ctx, "Config.LoadOffset returned a different offset than expected: resuming at the returned offset",
				"topic", p.Topic, "partition", p.Number,
				"expected", p.stored.Offset, "stored", stored.Offset, "err", err)
			return errOffsetMoved
		}
		return err
	}

	clear(b.pending) // partition.buffer keeps the array, and would keep the messages alive
	p.stored = c.Next
	b.pending = nil
	return broken
}
