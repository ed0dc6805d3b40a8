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

// maxReusedBytes is the largest buffer that Reset keeps for reuse, in bytes.
const maxReusedBytes = 1 << 20

// PartitionByKey lets the key choose the partition, as in every Kafka client: see partition_by_key
// in topic.c. A record without a key goes to any partition.
const PartitionByKey int32 = -1

// ErrFirstRecordPending is the error of Produce when a record must wait because its partition's
// first record is not acknowledged yet (topic.h explains why). The caller retries after the next
// Report.
var ErrFirstRecordPending = errors.New("waiting for Kafka to acknowledge the producer's first record for this partition")

// Batch holds records for Produce, in the layout that bulk.h describes. The zero
// value is empty. Add copies its arguments, so the caller may reuse them.
type Batch struct {
	records []C.ks_record
	bytes   []byte
	// Byte positions within the last record, for AddReusingPreviousHeaders:
	headers int // start of its headers
	size    int // the length field of its last header's value
	last    int // start of that value
}

// Add appends a record. A nil key or value means that the record has none. memoryBytes is the
// memory that the caller accounts to the record; it must be below 2^32, and is returned in the
// delivery Report.
//
// If a header's value varies between records, make it the last header. To save allocations, the
// producer recycles the header lists of acknowledged records, and replaces only the last header.
func (b *Batch) Add(t *Topic, partition int32, memoryBytes int64, key, value []byte, headers []kafkasync.Header) {
	b.add(t, partition, memoryBytes, key, value, len(headers))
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

// AddReusingPreviousHeaders appends a record with the previous record's headers, except for the
// value of the last header. The previous record must have headers. AddReusingPreviousHeaders is
// faster than Add.
func (b *Batch) AddReusingPreviousHeaders(t *Topic, partition int32, memoryBytes int64, key, value, lastHeaderValue []byte) {
	b.add(t, partition, memoryBytes, key, value, int(b.records[len(b.records)-1].headers))

	shift := len(b.bytes) - b.headers
	b.bytes = append(b.bytes, b.bytes[b.headers:b.last]...)
	b.headers += shift
	b.size += shift
	b.last += shift

	binary.NativeEndian.PutUint32(b.bytes[b.size:], uint32(len(lastHeaderValue)))
	b.bytes = append(b.bytes, lastHeaderValue...)
}

func (b *Batch) add(t *Topic, partition int32, cost int64, key, value []byte, headers int) {
	b.records = append(b.records, C.ks_record{
		topic:     C.uintptr_t(uintptr(unsafe.Pointer(t.handle))),
		partition: C.int32_t(partition),
		cost:      C.uint32_t(cost),
		at:        C.uint64_t(len(b.bytes)),
		key:       nullableLength(key),
		value:     nullableLength(value),
		headers:   C.int32_t(headers),
	})

	b.bytes = append(b.bytes, key...)
	b.bytes = append(b.bytes, value...)
}

func nullableLength(b []byte) C.int64_t {
	if b == nil {
		return -1
	}
	return C.int64_t(len(b))
}

// Len is the number of records.
func (b *Batch) Len() int { return len(b.records) }

// Size is how many bytes the records take in the batch.
func (b *Batch) Size() int { return len(b.bytes) }

// MemoryBytesFrom returns the total memoryBytes (see Add) of the records from firstIndex
// onward.
func (b *Batch) MemoryBytesFrom(firstIndex int) int64 {
	var sum int64
	for i := range b.records[firstIndex:] {
		sum += int64(b.records[firstIndex+i].cost)
	}
	return sum
}

// Reset empties the batch.
func (b *Batch) Reset() {
	b.records = b.records[:0]
	b.bytes = b.bytes[:0]
	if cap(b.bytes) > maxReusedBytes {
		b.bytes = nil
	}
}

// Produce hands records to librdkafka in order, starting at index from, until one is rejected or
// must wait (ErrFirstRecordPending). It returns how many records librdkafka took, and the next
// record's error. It never blocks: librdkafka sends the records in the background, after linger.ms
// or a Flush.
func (p *Producer) Produce(b *Batch, from int) (int, error) {
	if from == len(b.records) {
		return 0, nil
	}

	bytes := (*C.char)(unsafe.Pointer(unsafe.SliceData(b.bytes)))
	done := C.ks_produce(C.ks_target{p.handle, p.headers}, &b.records[from], C.int(len(b.records)-from), bytes)
	if done.alone != 0 {
		return int(done.taken), ErrFirstRecordPending
	}
	return int(done.taken), errorFromCode(done.err)
}

// UnblockAllPartitions tells the producer that no record is in flight, which unblocks all
// partitions.
//
// Produce predicts each record's partition. It sends the first record for a partition alone, and
// blocks the partition until Kafka acknowledges that record (topic.h explains why). If the
// prediction was wrong, the acknowledgement names another partition, and the predicted one would
// stay blocked forever. A prediction can be wrong if partitions were added during an outage longer
// than metadata.max.age.ms, after which librdkafka forgets a topic's partitions.
func (p *Producer) UnblockAllPartitions() {
	for _, t := range p.topics {
		C.ks_drained(t.handle)
	}
}

// Flush sends buffered records without waiting for linger.ms. It returns true once Poll has
// consumed all their delivery reports, and false on timeout. It cannot be canceled.
func (p *Producer) Flush(limit time.Duration) bool {
	return C.rd_kafka_flush(p.handle, C.int(limit.Milliseconds())) == 0
}
