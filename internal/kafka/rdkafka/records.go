package rdkafka

// #include "consume.h"
import "C"

import (
	"encoding/binary"
	"iter"
	"time"
	"unsafe"
)

// Partition is the queue of one assigned partition.
type Partition struct{ queue *C.ks_partition }

// Close discards the records that were fetched and not taken. It must be called before Unassign.
func (p *Partition) Close() { C.ks_close(p.queue) }

// Queued returns how many fetched records wait in librdkafka's queue.
func (p *Partition) Queued() int { return int(C.rd_kafka_queue_length(p.queue.queue)) }

func closeAll(partitions []*Partition) {
	for _, p := range partitions {
		p.Close()
	}
}

// Records holds the records of one ReadFetchedRecords call, in order. The slices that its methods
// return are valid until the next read into it. The zero value is empty.
type Records struct {
	taken []C.ks_taken
	bytes []byte
	count int

	end   int64
	ended bool
}

// ReadFetchedRecords replaces the contents of dst with the records already fetched, without
// waiting. It takes at most maxRecords records and maxBytes bytes, but always takes the first
// record, however large. An error is a ck.Error that librdkafka queued in place of a record;
// earlier calls have returned all records before it.
func (p *Partition) ReadFetchedRecords(dst *Records, maxRecords, maxBytes int) error {
	// The buffers grow on demand, because a process may have thousands of nearly idle partitions.
	if dst.bytes == nil {
		dst.taken = make([]C.ks_taken, 1)
		dst.bytes = make([]byte, 1)
	}

	done := C.ks_take_result{end: -1}
	for {
		done = C.ks_take(p.queue, done, &dst.taken[0], C.int(min(len(dst.taken), maxRecords)),
			(*C.char)(unsafe.Pointer(&dst.bytes[0])), C.uint64_t(min(len(dst.bytes), maxBytes)))

		count := int(done.records)
		neededBytes := int(done.bytes + done.need)
		switch {
		case done.need > 0 && (neededBytes <= maxBytes || count == 0):
			maxBytes = max(maxBytes, neededBytes)
			dst.bytes = grow(dst.bytes, neededBytes, maxBytes)
		case count == len(dst.taken) && count < maxRecords:
			dst.taken = grow(dst.taken, count+1, maxRecords)
		default:
			dst.count = count
			dst.end = int64(done.end)
			dst.ended = done.end >= 0
			return errorFromCode(done.err)
		}
	}
}

// grow returns a copy of s whose length is four times minLen, but at most maxLen.
func grow[T any](s []T, minLen, maxLen int) []T {
	grown := make([]T, min(4*minLen, maxLen))
	copy(grown, s)
	return grown
}

// Len is the number of records.
func (r *Records) Len() int { return r.count }

// PartitionEndOffset returns the partition's end offset, if the last read has taken all records up
// to that end. The end may be well above the last record's offset, because transaction markers also
// occupy offsets. The consumer must have `enable.partition.eof` set.
func (r *Records) PartitionEndOffset() (offset int64, reached bool) { return r.end, r.ended }

// Size returns the size of r's byte buffer.
func (r *Records) Size() int { return len(r.bytes) }

// Offset is a record's offset.
func (r *Records) Offset(i int) int64 { return int64(r.taken[i].offset) }

// Timestamp returns a record's timestamp, or zero if it has none, and whether the broker set it
// (LogAppendTime).
func (r *Records) Timestamp(i int) (at time.Time, appended bool) {
	t := &r.taken[i]
	if t.timestamp < 0 {
		return time.Time{}, false
	}
	return time.UnixMilli(int64(t.timestamp)), t.appended != 0
}

// Key is a record's key; nil if it has none.
func (r *Records) Key(i int) []byte {
	return subsliceOrNil(r.bytes, uint64(r.taken[i].at), int64(r.taken[i].key))
}

// Value is a record's value; nil if it has none.
func (r *Records) Value(i int) []byte {
	t := &r.taken[i]
	return subsliceOrNil(r.bytes, uint64(t.at)+uint64(max(t.key, 0)), int64(t.value))
}

// subsliceOrNil returns b[at:at+length], or nil if length is negative. The result has no spare
// capacity, so that an append cannot overwrite the bytes that follow.
func subsliceOrNil(b []byte, at uint64, length int64) []byte {
	if length < 0 {
		return nil
	}
	end := at + uint64(length)
	return b[at:end:end]
}

// Headers returns the names and values of a record's headers, in order.
func (r *Records) Headers(i int) iter.Seq2[[]byte, []byte] {
	t := &r.taken[i]
	return func(yield func(name, value []byte) bool) {
		rest := r.bytes[uint64(t.at)+uint64(max(t.key, 0))+uint64(max(t.value, 0)):]
		for range int(t.headers) {
			name, value := binary.NativeEndian.Uint32(rest), binary.NativeEndian.Uint32(rest[4:])
			end := 8 + name + value
			if !yield(rest[8:8+name:8+name], rest[8+name:end:end]) {
				return
			}
			rest = rest[end:]
		}
	}
}
