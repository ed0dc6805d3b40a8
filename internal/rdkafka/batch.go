package rdkafka

// #include "bulk.h"
import "C"

import (
	"encoding/binary"
	"errors"
	"time"
	"unsafe"

	"github.com/kafkasync/kafkasync"
)

// maxReused is the largest buffer that Reset keeps for reuse, in bytes.
const maxReused = 1 << 20

// PartitionByKey lets the key choose the partition, as in every Kafka client: see partition_by_key in topic.c. A record
// without a key goes to any partition.
const PartitionByKey int32 = -1

// ErrAlone is the error of Produce when a record has to wait, because the first record of its partition is not
// acknowledged yet (topic.h says why). The caller tries again after the next Report.
var ErrAlone = errors.New("waiting for Kafka to acknowledge the producer's first record for this partition")

// Batch holds records for Produce, in the layout that bulk.h describes. The zero
// value is empty. Add copies its arguments, so the caller may reuse them.
type Batch struct {
	records []C.ks_record
	bytes   []byte
	// Of the last record, for AddAlike:
	headers int // where its headers begin
	size    int // where the length of the last header's value stands
	last    int // where that value begins
}

// Add appends a record. A nil key or value means that the record has none; cost, below 2^32, comes back in the Report. The header whose
// value differs from record to record should be the last one: the others can then be reused from an acknowledged record.
func (b *Batch) Add(t *Topic, partition int32, cost int64, key, value []byte, headers []kafkasync.Header) {
	b.add(t, partition, cost, key, value, len(headers))
	b.headers = len(b.bytes)
	for i := range headers {
		h := &headers[i]
		b.bytes = binary.NativeEndian.AppendUint32(b.bytes, uint32(len(h.Key)))
		b.size = len(b.bytes)
		b.bytes = binary.NativeEndian.AppendUint32(b.bytes, uint32(len(h.Value)))
		b.bytes = append(b.bytes, h.Key...)
		b.last = len(b.bytes)
		b.bytes = append(b.bytes, h.Value...)
	}
}

// AddAlike appends a record with the headers of the one before it, but with another value of the last header. There must be one with
// headers. That takes less time than Add with the same headers.
func (b *Batch) AddAlike(t *Topic, partition int32, cost int64, key, value, last []byte) {
	b.add(t, partition, cost, key, value, int(b.records[len(b.records)-1].headers))
	further := len(b.bytes) - b.headers
	b.bytes = append(b.bytes, b.bytes[b.headers:b.last]...)
	b.headers, b.size, b.last = b.headers+further, b.size+further, b.last+further
	binary.NativeEndian.PutUint32(b.bytes[b.size:], uint32(len(last)))
	b.bytes = append(b.bytes, last...)
}

func (b *Batch) add(t *Topic, partition int32, cost int64, key, value []byte, headers int) {
	b.records = append(b.records, C.ks_record{
		topic: C.uintptr_t(uintptr(unsafe.Pointer(t.handle))), partition: C.int32_t(partition), cost: C.uint32_t(cost),
		at: C.uint64_t(len(b.bytes)), key: length(key), value: length(value), headers: C.int32_t(headers),
	})
	b.bytes = append(b.bytes, key...)
	b.bytes = append(b.bytes, value...)
}

func length(b []byte) C.int64_t {
	if b == nil {
		return -1
	}
	return C.int64_t(len(b))
}

// Len is the number of records.
func (b *Batch) Len() int { return len(b.records) }

// Size is how many bytes the records take in the batch.
func (b *Batch) Size() int { return len(b.bytes) }

// Cost is the sum of the costs from record n on.
func (b *Batch) Cost(n int) int64 {
	var sum int64
	for i := range b.records[n:] {
		sum += int64(b.records[n+i].cost)
	}
	return sum
}

// Reset empties the batch.
func (b *Batch) Reset() {
	b.records = b.records[:0]
	if b.bytes = b.bytes[:0]; cap(b.bytes) > maxReused {
		b.bytes = nil
	}
}

// Produce hands the records to librdkafka, in order, beginning with index from, until
// librdkafka refuses one or one has to wait (ErrAlone). It returns how many records
// librdkafka took, and the error of the next one. It never waits: librdkafka sends the
// records in the background, after linger.ms or a Flush.
func (p *Producer) Produce(b *Batch, from int) (int, error) {
	if from == len(b.records) {
		return 0, nil
	}
	done := C.ks_produce(C.ks_target{p.handle, p.headers}, &b.records[from], C.int(len(b.records)-from), (*C.char)(unsafe.Pointer(unsafe.SliceData(b.bytes))))
	if done.alone != 0 {
		return int(done.taken), ErrAlone
	}
	return int(done.taken), failure(done.err)
}

// Drained tells the producer that the reports of all records have been polled, so that none has to wait for another one. Without that, a
// record could wait for ever (ErrAlone). After an outage of more than metadata.max.age.ms, librdkafka does not know a topic's partitions. If
// the topic has grown meanwhile, a first record goes to another partition than expected, and its acknowledgement frees only that one.
func (p *Producer) Drained() {
	for _, t := range p.topics {
		C.ks_drained(t.handle)
	}
}

// Flush makes librdkafka send the records that it holds back for linger.ms. It returns true once Poll has taken the
// reports of all records, and false after the limit. It cannot be cancelled.
func (p *Producer) Flush(limit time.Duration) bool {
	return C.rd_kafka_flush(p.handle, C.int(limit.Milliseconds())) == 0
}
