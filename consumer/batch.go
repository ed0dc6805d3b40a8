package consumer

import (
	"errors"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/group"
)

// batch holds the messages of one take from a partition that are not done yet.
type batch struct {
	todo   []kafkasync.Message // each row once, in order
	broken []broken
	marks  map[int64]mark // by offset: messages that the handler marked with Failed
	next   int64          // the offset after the last record, and after the markers of transactions that follow it
}

// mark says how often a message was marked with Failed, and the error of the last time.
type mark struct {
	times int
	err   error
}

// broken is a record that cannot be decoded. The handler does not get it, but its partition waits until the dead-letter topic
// has it.
type broken struct {
	message kafkasync.Message
	headers []kafkasync.Header // unchanged, for the dead letter
	err     error
}

// add decodes a record into the batch. It skips a message that is for another consumer already here, because fold could
// keep that one instead of a message that is for everybody.
func (b *batch) add(d *decoder, r *group.Record) {
	b.next = r.Offset + 1
	m, err := d.message(r)
	switch {
	case m.For != "" && m.For != d.consumer:
	case d.skipForeign && errors.Is(err, group.ErrForeign):
	case err != nil:
		err = fmt.Errorf("reading the record at offset %d of partition %d of topic %s: %w", r.Offset, d.partition, d.topic, err)
		b.broken = append(b.broken, broken{m, d.headers(r), err})
	default:
		b.todo = append(b.todo, m)
	}
}

// done is the offset before which nothing is left to do.
func (b *batch) done() int64 {
	done := b.next
	if len(b.todo) > 0 {
		done = b.todo[0].Offset
	}
	if len(b.broken) > 0 {
		done = min(done, b.broken[0].message.Offset)
	}
	return done
}

// Version returns the version of a message, for a store that stores it with the row. The version increases with every change of the
// row, and a delay message has a higher version than the message that it repeats. The store must reject a version that is strictly
// lower than the stored one, and keep the version of a deleted row for longer than a process may be frozen. Versions can be compared only within one pipeline.
func Version(m *kafkasync.Message) int64 {
	if m.Delayed > 0 {
		return 2*m.Seq + 1
	}
	return 2 * m.Seq
}

// fold reduces messages to one for each row: the one with the highest version stays, in its place, and takes over the
// Sweep of the others. Tombstones and truncates stay as they are, and nothing collapses across a truncate. The result shares the
// array of messages.
func fold(rows *group.Rows, messages []kafkasync.Message) []kafkasync.Message {
	rows.Reset()
	folded := false
	for i := range messages {
		newer := &messages[i]
		if newer.Op == kafkasync.Truncated {
			rows.Forget()
			continue
		}
		at, found := rows.Find(messages, newer)
		if !found {
			rows.Put(i)
			continue
		}
		older := &messages[at]
		if Version(older) > Version(newer) {
			older, newer = newer, older
		} else {
			rows.Put(i)
		}
		newer.Sweep = max(newer.Sweep, older.Sweep)
		older.Topic, folded = "", true // marks it for removal below
	}
	if !folded {
		return messages
	}
	return slices.DeleteFunc(messages, func(m kafkasync.Message) bool { return m.Topic == "" })
}

// decoder turns the records of a partition into messages, which hold no memory of the records.
type decoder struct {
	group.Decoder

	topic       string
	partition   int32
	consumer    string // Config.Name
	skipForeign bool   // Config.SkipForeign
	arena       []byte // the unused rest of the memory for copy
}

// message decodes a record. With an error, the message holds what could be decoded.
func (d *decoder) message(r *group.Record) (kafkasync.Message, error) {
	m := kafkasync.Message{Topic: d.topic, Partition: d.partition, Offset: r.Offset, Key: d.copy(r.Key), Value: d.copy(r.Value)}
	err := d.Read(&m, r.Headers, func(name string, value []byte) {
		m.Extra = append(m.Extra, kafkasync.Header{Key: name, Value: d.copy(value)})
	})
	return m, err
}

// headers returns a copy of a record's headers.
func (d *decoder) headers(r *group.Record) []kafkasync.Header {
	var all []kafkasync.Header
	for _, h := range r.Headers {
		all = append(all, kafkasync.Header{Key: string(h.Name), Value: d.copy(h.Value)})
	}
	return all
}

// arenaBytes is how much is allocated at once for the bytes of several messages.
const arenaBytes = 8 << 10

// copy returns a copy of b. Small ones are cut from an arena, which saves allocations.
func (d *decoder) copy(b []byte) []byte {
	switch {
	case b == nil:
		return nil
	case len(b) > arenaBytes/8: // in the arena, a small value that is kept would keep this one as well
		return append([]byte{}, b...)
	case len(b) > len(d.arena):
		d.arena = make([]byte, arenaBytes)
	}
	// The capacity is cut, so that an append to c does not overwrite the next value.
	c := d.arena[:len(b):len(b)]
	d.arena = d.arena[len(b):]
	copy(c, b)
	return c
}
