// Package wide sends a batch for many partitions with one request per broker, using franz-go.
//
// librdkafka sends one request per partition (confluentinc/librdkafka#1700), and a broker handles
// the requests of a connection one at a time. This package can go once that issue is resolved. It
// takes librdkafka's properties and reports librdkafka's error codes.
//
// A flush holds at most one record batch per partition, and the next flush starts after all its
// acknowledgements. A broker that has forgotten the producer accepts any sequence number
// (KAFKA-15591), so with two batches in flight, it could refuse the first and accept the second.
package wide

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// Topic is the caller's state of a topic.
type Topic interface {
	Name() string
	// AdvanceEndOffset records an acknowledged offset, and fails if the log was truncated.
	AdvanceEndOffset(partition int32, offset int64) error
}

// Events holds the callbacks of a Producer. They run on other goroutines, and must not block.
type Events struct {
	Acked     func()                        // a partition has all its records
	Refused   func(topic string, err error) // a record has failed, so the Producer is unusable
	Retrying  func(err error)               // a connection has failed
	Throttled func(pause time.Duration)     // a broker enforces a quota
}

// Producer is an idempotent producer. It is not safe for concurrent use.
type Producer struct {
	cfg    *Config
	events Events
	client *kgo.Client

	partitions map[partitionID]*partition
	// The records of the next flush. They are copies, because franz-go may still use the records of
	// a flush that was canceled.
	records []record
	headers []kgo.RecordHeader
	bytes   []byte
	scratch []kafkasync.Header

	mu     sync.Mutex // held while a Topic is in use
	closed bool
}

type partitionID struct {
	topic  Topic
	number int32
}

// partition counts one partition's share of a flush.
type partition struct {
	partitionID

	records, bytes, acked int
	ackedAt               time.Time // zero before the first flush, which franz-go guards itself
	promise               func(*kgo.Record, error)
}

// mayBeForgotten reports whether the next record must be sent alone, because the producer's state
// may have expired (by default after a day). franz-go can split a flush into two record batches, if
// a goroutine of the previous flush runs late and finds only some of the records.
func (p *partition) mayBeForgotten() bool {
	return !p.ackedAt.IsZero() && time.Since(p.ackedAt) > time.Hour
}

type record struct {
	kgo.Record

	to *partition
}

// Connect returns a Producer once a broker has given it a producer ID.
func Connect(ctx context.Context, cfg *Config, events Events) (*Producer, error) {
	watch := &hooks{events: events}
	client, err := cfg.NewClient(kgo.WithHooks(watch))
	if err != nil {
		return nil, err
	}

	if _, _, err := client.ProducerID(ctx); err != nil {
		rdkafka.CloseWithTimeout(client.Close)
		return nil, fmt.Errorf("connecting with franz-go: %w", err)
	}

	watch.connected.Store(true)
	return &Producer{cfg: cfg, events: events, client: client, partitions: map[partitionID]*partition{}}, nil
}

// IsTooLarge reports whether a message is too near the size limit for a Producer.
func (c *Config) IsTooLarge(m *kafkasync.Message) bool {
	const otherHeaders = 400
	size := recordOverhead + otherHeaders + len(m.Key) + len(m.Value) + len(m.Changes) + len(m.Pipeline) + len(m.Table) + len(m.Pos) + len(m.For)
	for _, h := range m.Extra {
		size += headerOverhead + len(h.Key) + len(h.Value)
	}
	return size > c.maxBytes/2
}

// The most bytes that Kafka's format adds to a record and to a header.
const recordOverhead, headerOverhead = 36, 10

// Add copies a message, which must not be too large, into the next flush. It returns false instead
// if the partition's record batch is full.
func (p *Producer) Add(topic Topic, number int32, m *kafkasync.Message) bool {
	to := p.partition(partitionID{topic, number})

	p.scratch, p.bytes = m.AppendHeaders(p.scratch[:0], p.bytes)
	first := len(p.headers)
	size := recordOverhead + len(m.Key) + len(m.Value)
	for _, h := range p.scratch {
		if len(m.Extra) > 0 { // AppendHeaders does not copy these
			h.Value = p.clone(h.Value)
		}
		p.headers = append(p.headers, kgo.RecordHeader(h))
		size += headerOverhead + len(h.Key) + len(h.Value)
	}

	if to.records == 1 && to.mayBeForgotten() || to.records > 0 && (to.records >= p.cfg.maxRecords || to.bytes+size > p.cfg.maxBytes) {
		return false
	}

	to.records++
	to.bytes += size
	p.records = append(p.records, record{to: to, Record: kgo.Record{
		Topic:     topic.Name(),
		Partition: number,
		Key:       p.clone(m.Key),
		Value:     p.clone(m.Value),
		Headers:   p.headers[first:],
	}})
	return true
}

func (p *Producer) partition(id partitionID) *partition {
	if known := p.partitions[id]; known != nil {
		return known
	}
	added := &partition{partitionID: id}
	added.promise = func(r *kgo.Record, err error) { p.finish(added, r.Offset, err) }
	p.partitions[id] = added
	return added
}

func (p *Producer) clone(b []byte) []byte {
	if b == nil { // a tombstone
		return nil
	}
	p.bytes = append(p.bytes, b...)
	return p.bytes[len(p.bytes)-len(b):]
}

// Flush sends the added records in the background. The channel receives nil once every record is
// acknowledged or reported to Events.Refused. Until then, only Close may be called.
func (p *Producer) Flush(ctx context.Context) <-chan error {
	// franz-go must not fail records because of ctx: that would look like a broker's refusal.
	lasting := context.WithoutCancel(ctx)
	now := time.Now()
	for i := range p.records {
		r := &p.records[i]
		r.Timestamp = now
		p.client.Produce(lasting, &r.Record, r.to.promise)
	}

	p.records = p.records[:0]
	p.headers = p.headers[:0]
	p.bytes = p.bytes[:0]
	done := make(chan error, 1)
	go func() { done <- p.client.Flush(ctx) }()
	return done
}

// finish handles the outcome of one record. franz-go reports one record at a time, in order.
func (p *Producer) finish(to *partition, offset int64, err error) {
	to.acked++
	if err == nil && to.acked > 1 && to.acked < to.records {
		return // the first and the last offset are enough
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return
	}

	if err == nil {
		err = to.topic.AdvanceEndOffset(to.number, offset)
	}
	switch {
	case err != nil:
		p.events.Refused(to.topic.Name(), convertError(err))
	case to.acked == to.records:
		to.records = 0
		to.bytes = 0
		to.acked = 0
		to.ackedAt = time.Now()
		p.events.Acked()
	}
}

// Close discards the unacknowledged records. No Topic is used after it returns.
func (p *Producer) Close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	rdkafka.CloseWithTimeout(p.client.Close)
}
