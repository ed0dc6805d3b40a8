package kafka

import (
	"strconv"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/rdkafka"
)

const (
	// batchRecords is how many records go to librdkafka in one call: enough to make
	// the call cheap, few enough to check the context often.
	batchRecords = 512
	batchBytes   = 256 << 10
)

// batch holds the records of the next call to librdkafka.
type batch struct {
	records  rdkafka.Batch
	messages []*kafkasync.Message // the message of each record
	cost     int64                // of the records that librdkafka has not taken yet

	headers []kafkasync.Header // reused
	values  []byte             // reused
}

func (b *batch) add(topic *rdkafka.Topic, partition int32, m *kafkasync.Message, cost int64) {
	if n := len(b.messages); n > 0 && alike(m, b.messages[n-1]) {
		b.values = strconv.AppendInt(b.values[:0], m.Seq, 10)
		b.records.AddAlike(topic, partition, cost, m.Key, m.Value, b.values)
	} else {
		b.headers, b.values = m.AppendHeaders(b.headers[:0], b.values[:0])
		b.records.Add(topic, partition, cost, m.Key, m.Value, b.headers)
	}
	b.messages = append(b.messages, m)
	b.cost += cost
}

// alike reports whether the headers of two messages differ only in the last one, Seq, as those of a transaction's rows do.
func alike(m, before *kafkasync.Message) bool {
	return m.Op == before.Op && m.Table == before.Table && m.Pos == before.Pos && m.Xid == before.Xid && m.Committed.Equal(before.Committed) &&
		m.Delay == before.Delay && m.Delayed == before.Delayed && m.Sweep == before.Sweep && m.For == before.For &&
		m.Pipeline == before.Pipeline && len(m.Extra)+len(before.Extra) == 0
}

func (b *batch) full() bool {
	return b.records.Len() >= batchRecords || b.records.Size() >= batchBytes
}

func (b *batch) reset() {
	b.records.Reset()
	clear(b.messages) // the messages belong to the caller of Publish
	b.messages, b.cost = b.messages[:0], 0
}
