package grouptest

import (
	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// Feed simulates the queue of fetched records of one partition that is assigned to a Member.
type Feed struct {
	// A test may set these inside Member.WithLock.
	Offset  int64 // offset after the last record taken
	Stuck   bool  // fetching has stalled
	Refusal error // the broker's fetch error

	x        *Member
	at       rdkafka.PartitionKey
	ended    bool // has returned a final error
	closed   bool
	reported bool // Refusal is an authorization error, and was already returned once
}

// Close implements group.PartitionReader.
func (f *Feed) Close() {
	f.x.k.mu.Lock()
	defer f.x.k.mu.Unlock()
	f.closed = true
}

// TakeFetchedRecords implements group.PartitionReader. Like the real reader, it overwrites the
// buffer.
func (f *Feed) TakeFetchedRecords(buffer *rdkafka.Records, maxRecords, size int, each func(*group.Record)) error {
	if err := f.x.faultHook("Take, before"); err != nil {
		return err
	}

	records, err := f.readNextRecords(buffer, maxRecords, size)
	if err != nil {
		return err
	}

	for i := range records {
		each(&records[i])
	}
	return f.x.faultHook("Take, after")
}

// readNextRecords copies the next records that fit into buffer, and advances past them.
func (f *Feed) readNextRecords(buffer *rdkafka.Records, maxRecords, size int) ([]group.Record, error) {
	k := f.x.k
	k.mu.Lock()
	defer k.mu.Unlock()

	f.x.heartbeat()
	t := k.topics[f.at.Topic]
	switch {
	case f.closed:
		k.violations = append(k.violations, "records were read from a partition after it was closed")
		return nil, nil
	case f.ended, f.Stuck, f.reported && f.Refusal != nil:
		return nil, nil
	case f.Refusal != nil:
		f.reported = rdkafka.IsCode(f.Refusal, ck.ErrTopicAuthorizationFailed)
		return nil, f.Refusal
	case t == nil:
		return nil, ck.NewError(ck.ErrUnknownTopicOrPart, "", false)
	}

	p := t.Partitions[f.at.Number]
	if p.Led != nil {
		return nil, nil
	}
	if f.Offset < p.Begin || f.Offset > p.End() {
		f.ended = true
		return nil, ck.NewError(ck.ErrAutoOffsetReset, "", false)
	}

	for f.Offset < p.End() && p.Records[f.Offset-p.Begin].Compacted {
		f.Offset++
	}

	n := 0
	sum := 0
	for left := p.Records[f.Offset-p.Begin:]; n < min(maxRecords, len(left)) && (k.AtOnce == 0 || n < k.AtOnce); n++ {
		sum += left[n].size()
		if n > 0 && sum > size {
			break
		}
	}
	if n == 0 {
		return nil, nil
	}

	first := f.Offset - p.Begin
	f.Offset += int64(n)
	return f.x.copyRecordsToBuffer(buffer, withoutCompacted(p.Records[first:first+int64(n)]), size), nil
}

// copyRecordsToBuffer copies records into buffer's memory, and returns the copies. It first
// overwrites the buffer's previous contents with garbage. k.mu is held.
func (m *Member) copyRecordsToBuffer(buffer *rdkafka.Records, records []Record, size int) []group.Record {
	b := m.buffers[buffer]
	for i := range b {
		b[i] = 0xff
	}

	size = max(size, records[0].size())
	if cap(b) < size {
		m.held += size - cap(b)
		m.maxHeld = max(m.maxHeld, m.held)
		b = make([]byte, 0, size)
	}
	b = b[:0]

	own := func(bytes []byte) []byte {
		if bytes == nil {
			return nil
		}
		at := len(b)
		b = append(b, bytes...)
		return b[at:len(b):len(b)]
	}

	copies := make([]group.Record, len(records))
	for i := range records {
		r := &records[i]
		copies[i] = group.Record{
			Offset:   r.Offset,
			Written:  r.Written,
			Appended: r.Appended,
			Key:      own(r.Key),
			Value:    own(r.Value),
		}
		for _, h := range r.Headers {
			copies[i].Headers = append(copies[i].Headers, group.Header{Name: own([]byte(h.Key)), Value: own(h.Value)})
		}
	}

	m.buffers[buffer] = b
	return copies
}
