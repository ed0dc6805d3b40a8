package delayer

import (
	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

const (
	// batchBytes is the maximum size of a batch. After a crash during publishing, the whole batch
	// is sent again.
	batchBytes = 4 << 20
	// headerOverheadBytes is the wire size of a message's header names and numeric header values.
	headerOverheadBytes = 120
)

// batch holds the due messages of all partitions. Each partition's messages stay in order.
type batch struct {
	messages   []kafkasync.Message
	due        []dueTimestamp // due time of each message
	partitions []*partition
	size       int
	full       bool // the next message goes into another batch

	// probe is true while the broker's clock is unknown. A message with a broker timestamp
	// (LogAppendTime) could then be sent too early, so the batch ends after the first such message.
	// Its acknowledgement reveals the broker's time, so at most that one message is early.
	probe    bool
	hasProbe bool // the batch has a message with a broker timestamp

	collapsed map[string]uint64 // number of duplicates dropped, by topic
	rows      group.MessageIndexByRow
}

func newBatch() *batch {
	return &batch{collapsed: map[string]uint64{}, rows: group.NewMessageIndexByRow()}
}

func (b *batch) reset(brokerClockUnknown bool) {
	clear(b.messages) // let the chunks that they point into be freed
	clear(b.partitions)
	b.messages = b.messages[:0]
	b.due = b.due[:0]
	b.partitions = b.partitions[:0]
	b.size = 0
	b.full = false

	b.probe = brokerClockUnknown
	b.hasProbe = false

	clear(b.collapsed)
	b.rows.Reset()
}

// addDueMessages appends the messages of a partition that are due, until the batch is full.
func (b *batch) addDueMessages(p *partition, delay int64, now clockReading) {
	first := len(b.messages)
	b.rows.IgnoreEarlierMessages() // deduplicate only within a partition

	for h, c := p.firstUnbatchedMessage(); h != nil; h, c = p.firstUnbatchedMessage() {
		if h.untilDue(c.readAt, delay, now) > 0 {
			break
		}
		if !b.add(h, h.dueTime(c.readAt, delay, now)) {
			break
		}
		p.batched++
	}

	if len(b.messages) > first {
		p.inFlight = true
		b.partitions = append(b.partitions, p)
	}
}

// add appends a message, or returns false if the batch is full. If the batch already has a message
// for the same row, the older of the two is dropped, and the rest keep their order. A message
// addressed to a single consumer (Message.For) is not deduplicated, nor is a routine one. Some
// consumers skip such a message, so it must not replace one that they need.
func (b *batch) add(msg *waitingMessage, at dueTimestamp) bool {
	size := messageWireSize(&msg.Message)
	b.full = b.full || b.hasProbe && b.probe || len(b.messages) > 0 && b.size+size > batchBytes
	if b.full {
		return false
	}

	if msg.afterTruncate {
		b.rows.IgnoreEarlierMessages()
	}
	b.size += size
	b.hasProbe = b.hasProbe || msg.isLogAppendTime

	if msg.For == "" && !msg.Routine {
		if other, ok := b.rows.Find(b.messages, &msg.Message); ok {
			b.collapsed[msg.Topic]++
			if b.messages[other].Seq > msg.Seq {
				return true
			}
			b.messages[other].Topic = "" // marks it for removal by removeMarked
		}
		b.rows.SetNewestIndex(len(b.messages))
	}

	b.messages = append(b.messages, msg.Message)
	b.due = append(b.due, at)
	return true
}

func messageWireSize(m *kafkasync.Message) int {
	size := headerOverheadBytes + len(m.Key) + len(m.Value) + len(m.Changes) + len(m.Pipeline) + len(m.Table) + len(m.Installation) + len(m.Pos)
	for i := range m.Extra {
		size += len(m.Extra[i].Key) + len(m.Extra[i].Value)
	}
	return size
}

// removeMarked removes each message whose Topic was cleared, as batch.add does for one that a newer
// message for the same row has replaced.
func (b *batch) removeMarked() {
	kept := 0
	for i := range b.messages {
		if b.messages[i].Topic == "" {
			continue
		}
		if kept != i {
			b.messages[kept] = b.messages[i]
			b.due[kept] = b.due[i]
		}
		kept++
	}

	clear(b.messages[kept:])
	b.messages = b.messages[:kept]
	b.due = b.due[:kept]
}

// removeTables removes the messages of some tables.
func (b *batch) removeTables(tables map[Table]bool) {
	if len(tables) == 0 {
		return
	}

	for i := range b.messages {
		if m := &b.messages[i]; tables[Table{m.Pipeline, m.Table}] {
			m.Topic = ""
		}
	}
	b.removeMarked()
}
