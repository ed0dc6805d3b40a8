package rdkafka

// #include "bulk.h"
import "C"

import (
	"errors"
	"fmt"
	"math"
	"time"
	"unsafe"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// Producer is a librdkafka producer. One goroutine may call Poll while another one calls the other
// methods.
type Producer struct {
	client // its queue has delivery reports, errors and log lines

	topics  []*Topic
	headers *C.ks_headers // headers of acknowledged records, for reuse
}

// Topic is librdkafka's handle of a topic. It is valid until its producer is closed.
type Topic struct {
	name   string
	handle *C.ks_topic
}

// NewProducer starts librdkafka with these properties. It does not wait for a broker.
func NewProducer(properties map[string]string) (*Producer, error) {
	handle, err := newClientHandle(C.RD_KAFKA_PRODUCER, properties, C.RD_KAFKA_EVENT_DR)
	if err != nil {
		return nil, err
	}

	headers := C.ks_headers_new()
	if headers == nil {
		C.rd_kafka_destroy(handle)
		return nil, errors.New("out of memory for record headers")
	}

	p := &Producer{
		client: client{
			handle:  handle,
			queue:   C.rd_kafka_queue_get_main(handle),
			brokers: properties["bootstrap.servers"],
			closing: make(chan struct{}),
		},
		headers: headers,
	}

	if code := C.rd_kafka_set_log_queue(handle, p.queue); code != 0 {
		p.Close()
		return nil, fmt.Errorf("reading librdkafka's log: %w", errorFromCode(code))
	}
	return p, nil
}

// Close discards unacknowledged records and frees the producer, within the time limit of
// CloseWithTimeout. No other call may run concurrently or afterwards.
func (p *Producer) Close() {
	p.shutDown()
	CloseWithTimeout(func() {
		p.calls.Wait()
		// Without a purge, librdkafka would first try to deliver the records. With these flags the
		// purge cannot fail.
		C.rd_kafka_purge(p.handle, C.RD_KAFKA_PURGE_F_QUEUE|C.RD_KAFKA_PURGE_F_INFLIGHT|C.RD_KAFKA_PURGE_F_NON_BLOCKING)

		for _, t := range p.topics {
			C.ks_topic_destroy(t.handle)
		}
		C.rd_kafka_queue_destroy(p.queue)
		C.rd_kafka_destroy(p.handle)
		C.ks_headers_destroy(p.headers)
	})
}

// Topic returns a topic handle for Batch.Add. It sends no request, so call FetchPartitionCount
// before producing the first record.
func (p *Producer) Topic(name string) (*Topic, error) {
	for _, t := range p.topics {
		if t.name == name {
			return t, nil
		}
	}

	handle := C.ks_topic_new(p.handle, cString(name))
	if handle == nil { // librdkafka checks only the name
		return nil, ck.NewError(ck.ErrInvalidArg, fmt.Sprintf("%q is not a valid topic name", name), false)
	}

	t := &Topic{name: name, handle: handle}
	p.topics = append(p.topics, t)
	return t, nil
}

// PartitionForKey returns the partition of a key, or -1 if the partitions are not known yet. It
// must not run concurrently with Produce.
func (t *Topic) PartitionForKey(key []byte) int32 {
	return int32(C.ks_place(t.handle, unsafe.Pointer(unsafe.SliceData(key)), C.size_t(len(key))))
}

// SetEndOffsets sets the partitions' end offsets to those that an earlier producer saw. It must not
// run concurrently with Produce.
func (t *Topic) SetEndOffsets(ends []int64) {
	for i, end := range ends {
		if end > 0 {
			// ks_recall stores the end offset. Its only error, out of memory, is ignored, because
			// the next Produce would then fail too.
			C.ks_recall(t.handle, C.int32_t(i), C.int64_t(end))
		}
	}
}

// AckedEndOffsets returns each partition's end offset: the offset after its last acknowledged
// record, or 0 if there is none. If Kafka acknowledges a record below that end, the log was
// truncated. From then on the partition's entry is negative: the bitwise complement (^end) of the
// end offset before the truncation. AckedEndOffsets may run concurrently with all methods but
// Close.
func (t *Topic) AckedEndOffsets() (ends []int64) {
	for {
		end := int64(C.ks_end(t.handle, C.int32_t(len(ends))))
		if end == math.MinInt64 {
			return ends
		}
		ends = append(ends, end)
	}
}

// AdvanceEndOffset records the offset of a record that another producer has written; -1 means
// unknown. It returns ErrOffsetOutOfRange if the log was truncated (see AckedEndOffsets). It may
// run concurrently with all methods but Close.
func (t *Topic) AdvanceEndOffset(partition int32, offset int64) error {
	return errorFromCode(C.ks_advance(t.handle, C.int32_t(partition), C.int64_t(offset)))
}

// Partitions returns the partition count that PartitionForKey uses, or 0 if it is not known yet. It
// must not run concurrently with Produce.
func (t *Topic) Partitions() int { return int(t.handle.count) }

// Name is the topic's name.
func (t *Topic) Name() string { return t.name }

// FetchPartitionCount fetches a topic's partition count, which also updates librdkafka's metadata.
// It cannot be canceled.
func (p *Producer) FetchPartitionCount(t *Topic, limit time.Duration) (int32, error) {
	found := C.ks_ask(p.handle, t.handle, C.int(limit.Milliseconds()))
	return int32(found.count), errorFromCode(found.err)
}

// FetchPartitionCounts updates the partition counts of all the producer's topics, in one request.
// It skips the topics for which the broker reports an error.
func (p *Producer) FetchPartitionCounts(limit time.Duration) error {
	var metadata *C.struct_rd_kafka_metadata
	if err := errorFromCode(C.rd_kafka_metadata(p.handle, 0, nil, &metadata, C.int(limit.Milliseconds()))); err != nil {
		return err
	}
	defer C.rd_kafka_metadata_destroy(metadata)

	counts := map[string]int32{}
	for _, t := range unsafe.Slice(metadata.topics, metadata.topic_cnt) {
		if t.err == 0 {
			counts[C.GoString(t.topic)] = int32(t.partition_cnt)
		}
	}

	for _, t := range p.topics {
		if count, ok := counts[t.name]; ok {
			C.ks_set_count(t.handle, C.int32_t(count))
		}
	}
	return nil
}
