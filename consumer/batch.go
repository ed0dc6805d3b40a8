package consumer

import (
	"errors"
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

// batch holds the messages from one read of a partition that have not been handled successfully
// yet.
type batch struct {
	handler     Handler
	pending     []kafkasync.Message // deduplicated by row, in order
	mergedFrom  map[int64]int64     // by offset, the oldest offset that a message has replaced
	undecodable []undecodable

	// failuresByOffset holds the per-message errors that the handler returned, by oldestOffset.
	failuresByOffset map[int64]messageFailure
	verdict          verdict // of the last attempt

	commits *commits // to wait for; nil if there are none
	next    int64    // offset after the last record and any transaction markers that follow it
}

// messageFailure records how often the handler has reported a message as failed (see Failed), and
// the last error.
type messageFailure struct {
	times    int
	err      error
	rejected bool // see Rejected
}

// undecodable is a record that cannot be decoded. The handler never sees it, but it blocks its
// partition until it is in the dead-letter topic.
type undecodable struct {
	message kafkasync.Message
	headers []kafkasync.Header // unchanged, for the dead letter
	err     error
}

// add decodes a record into the batch. It drops a message that is not meant for this consumer.
// Otherwise deduplication could keep that message and discard one that this consumer needs.
func (b *batch) add(d *decoder, r *group.Record) {
	b.next = r.Offset + 1
	m, err := d.decodeMessage(r)

	switch {
	case m.For != "" && m.For != d.consumer:
	case m.Routine && d.skipRoutine:
	case d.skipForeign && errors.Is(err, group.ErrForeign):
	case err != nil:
		err = fmt.Errorf("reading the record at offset %d of partition %d of topic %s: %w", r.Offset, d.partition, d.topic, err)
		b.undecodable = append(b.undecodable, undecodable{m, d.copyHeaders(r), err})
	case d.onlyChanges && m.Changes == nil && m.Op != kafkasync.Truncated && m.Sweep == 0:
	case d.skipDelayed && m.Delayed > 0:
	default:
		b.pending = append(b.pending, m)
	}
}

// firstUnfinishedOffset returns the offset before which all messages are done.
func (b *batch) firstUnfinishedOffset() int64 {
	done := b.next
	for i := range b.pending {
		done = min(done, b.oldestOffset(&b.pending[i]))
	}
	if len(b.undecodable) > 0 {
		done = min(done, b.undecodable[0].message.Offset)
	}
	return done
}

// hasFailedAlone reports whether the message at an offset has failed by itself, rather than with
// its whole batch.
func (b *batch) hasFailedAlone(offset int64) bool {
	if len(b.undecodable) > 0 && b.undecodable[0].message.Offset == offset {
		return true
	}
	return b.verdict != batchFailed && b.failuresByOffset[offset].err != nil
}

// oldestOffset returns the lowest offset that is not done until m is.
func (b *batch) oldestOffset(m *kafkasync.Message) int64 {
	if from, merged := b.mergedFrom[m.Offset]; merged {
		return from
	}
	return m.Offset
}

// Version returns the version number to save with the row that m is about, so that an old write
// cannot replace a newer one. The version increases with every change of the row. The
// delay message has a higher version than the original. A merged message has the highest version of
// those that it replaces.
//
// The application's data store must reject a version strictly lower than the saved one, and must
// keep a deleted row's version for longer than a process can be paused. Versions are comparable
// only within one pipeline.
func Version(m *kafkasync.Message) int64 {
	if m.Delayed > 0 || m.MergedDelay {
		return 2*m.Seq + 1
	}
	return 2 * m.Seq
}

// decoder turns a partition's records into messages that do not alias the records' memory.
type decoder struct {
	group.Decoder

	topic       string
	partition   int32
	consumer    string // Config.Name
	skipForeign bool   // Config.SkipForeign
	skipRoutine bool   // see Config.WithoutRoutineRepairs
	skipChanges bool   // a Sync has no use for them, and they would keep its messages from merging
	onlyChanges bool   // and truncates and sweeps; no other message should wait for a failed change
	skipDelayed bool   // see OnChange.Delayed
	arena       []byte // unused remainder of the block that copy allocates from
}

// decodeMessage decodes a record. On error, the message holds what could be decoded.
func (d *decoder) decodeMessage(r *group.Record) (kafkasync.Message, error) {
	m := kafkasync.Message{
		Topic:     d.topic,
		Partition: d.partition,
		Offset:    r.Offset,
		Key:       d.copy(r.Key),
		Value:     d.copy(r.Value),
	}

	err := d.DecodeHeaders(&m, r.Headers, func(name string, value []byte) {
		m.Extra = append(m.Extra, kafkasync.Header{Key: name, Value: d.copy(value)})
	})

	if d.skipChanges {
		m.Changes = nil
		m.Ordinal = 0
	}
	return m, err
}

// copyHeaders returns a copy of a record's headers.
func (d *decoder) copyHeaders(r *group.Record) []kafkasync.Header {
	var all []kafkasync.Header
	for _, h := range r.Headers {
		all = append(all, kafkasync.Header{Key: string(h.Name), Value: d.copy(h.Value)})
	}
	return all
}

// arenaBytes is the size of the blocks that small keys and values share.
const arenaBytes = 8 << 10

// copy returns a copy of b. Small copies come from an arena, to save allocations.
func (d *decoder) copy(b []byte) []byte {
	switch {
	case b == nil:
		return nil
	// A large value gets its own allocation, because an arena block is not freed while any value in
	// it is in use.
	case len(b) > arenaBytes/8:
		return append([]byte{}, b...)
	case len(b) > len(d.arena), d.arena == nil: // an empty key or value must not become null
		d.arena = make([]byte, arenaBytes)
	}

	// Limit the capacity, so that appending to c cannot overwrite the next value.
	c := d.arena[:len(b):len(b)]
	d.arena = d.arena[len(b):]
	copy(c, b)
	return c
}
