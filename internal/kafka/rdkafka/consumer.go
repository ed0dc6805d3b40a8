package rdkafka

// #include <stdlib.h>
// #include <string.h>
// #include "consume.h"
import "C"

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"
	"unsafe"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// Consumer is a consumer group member that reads each partition from its own queue. While the
// caller takes no records from a partition, librdkafka prefetches only what queued.min.messages and
// queued.max.messages.kbytes allow, and discards nothing. Only Interrupt, Committed, Assign,
// Unassign and FetchedEndOffset are safe for concurrent use.
type Consumer struct {
	client // its queue has rebalances, commit results, errors and logs, but no records

	events   *wakeupPipe // signals new events in client.queue, and calls of Interrupt
	arrivals *wakeupPipe // signals records; nil without WakeOnRecords

	lost        bool      // the assignment was lost, and there is no new one yet
	nextConnect time.Time // the earliest time of the next forceConnect

	pendingCommitRequests int   // unanswered requests of an asynchronous Commit
	commitErr             error // the first error in the responses to that Commit
}

// Position is a partition, an offset, and the metadata committed with the offset.
type Position struct {
	Topic     string
	Partition int32
	Offset    int64
	Metadata  string
}

// Key returns the partition's key.
func (p Position) Key() PartitionKey { return PartitionKey{p.Topic, p.Partition} }

// Assigned is the event for partitions that the group adds to this member. The caller must answer
// with Assign, giving a start offset for each.
type Assigned struct{ Places []Position }

// Revoked is the event for partitions that the group takes away. The caller must finish its work on
// them and answer with Unassign. If Lost is set, another member may already own them.
type Revoked struct {
	Places []Position
	Lost   bool
}

// Committed is the result of an asynchronous Commit.
type Committed struct{ Err error }

// NewConsumer starts librdkafka with these properties, which must choose a cooperative assignor and
// switch automatic commits off. It does not wait for a broker.
func NewConsumer(properties map[string]string) (*Consumer, error) {
	const events = C.RD_KAFKA_EVENT_REBALANCE | C.RD_KAFKA_EVENT_OFFSET_COMMIT | C.RD_KAFKA_EVENT_STATS
	handle, err := newClientHandle(C.RD_KAFKA_CONSUMER, properties, events)
	if err != nil {
		return nil, err
	}

	C.rd_kafka_poll_set_consumer(handle) // fails only if the handle is not a consumer's
	queue := C.rd_kafka_queue_get_consumer(handle)
	if queue == nil {
		C.rd_kafka_destroy(handle)
		return nil, errors.New("opening a consumer: group.id is missing")
	}

	c := &Consumer{
		client: client{handle: handle, queue: queue, brokers: properties["bootstrap.servers"], closing: make(chan struct{})},
	}
	if code := C.rd_kafka_set_log_queue(handle, queue); code != 0 {
		c.Close()
		return nil, fmt.Errorf("reading librdkafka's log: %w", errorFromCode(code))
	}

	if c.events, err = newPipe(); err != nil {
		c.Close()
		return nil, err
	}
	c.events.watch(queue)
	return c, nil
}

// Close leaves the group and frees the memory, within the time limit of CloseWithTimeout. All
// partitions must have been closed.
func (c *Consumer) Close() {
	c.shutDown()
	c.arrivals.setDeadline(time.Now()) // ends the goroutine of WakeOnRecords

	CloseWithTimeout(func() {
		// Turn logging off: nothing reads the log queue now, so log lines would go to stderr.
		C.rd_kafka_set_log_level(c.handle, 0)
		c.calls.Wait()

		// Closing waits for every commit's response, indefinitely if a commit is still unsent.
		C.rd_kafka_consumer_close(c.handle) // its error would change nothing
		C.rd_kafka_queue_destroy(c.queue)
		C.rd_kafka_destroy(c.handle)

		c.arrivals.close()
		c.events.close()
	})
}

// Subscribe joins the group for these topics, which replace those of an earlier call.
func (c *Consumer) Subscribe(topics []string) error {
	positions := make([]Position, len(topics))
	for i, t := range topics {
		positions[i] = Position{Topic: t, Partition: C.RD_KAFKA_PARTITION_UA}
	}
	list := toPartitionList(positions)
	defer C.rd_kafka_topic_partition_list_destroy(list)
	return errorFromCode(C.rd_kafka_subscribe(c.handle, list))
}

// Rejoin leaves the group and joins it again, which makes it rebalance. A new client would not do
// that for a static member: the coordinator gives it the old assignment (KAFKA-12759).
func (c *Consumer) Rejoin(topics []string) error {
	if err := errorFromCode(C.rd_kafka_unsubscribe(c.handle)); err != nil {
		return err
	}
	return c.Subscribe(topics)
}

// Poll waits up to limit for the next event, or until Interrupt is called. It returns an Assigned,
// Revoked, Committed, Statistics, ck.Error or ck.LogEvent; nil if there was none.
func (c *Consumer) Poll(limit time.Duration) any {
	c.forceConnect()
	event := c.nextEvent(limit)
	if event == nil {
		return nil
	}
	defer C.rd_kafka_event_destroy(event)

	switch C.rd_kafka_event_type(event) {
	case C.RD_KAFKA_EVENT_REBALANCE:
		positions := fromPartitionList(C.rd_kafka_event_topic_partition_list(event))
		if ck.ErrorCode(C.rd_kafka_event_error(event)) == ck.ErrAssignPartitions {
			c.lost = false
			return Assigned{positions}
		}
		c.lost = C.rd_kafka_assignment_lost(c.handle) != 0
		return Revoked{positions, c.lost}
	case C.RD_KAFKA_EVENT_OFFSET_COMMIT:
		c.commitErr = cmp.Or(c.commitErr, errorFromCommitEvent(event))
		c.pendingCommitRequests--
		if c.pendingCommitRequests > 0 {
			return nil
		}
		answer := Committed{c.revealFatal(c.commitErr)}
		c.commitErr = nil
		return answer
	case C.RD_KAFKA_EVENT_STATS:
		return Statistics(C.GoString(C.rd_kafka_event_stats(event)))
	default:
		return c.convertEvent(event)
	}
}

// Statistics holds librdkafka's statistics as JSON. It is emitted every statistics.interval.ms.
type Statistics string

// Assign adds partitions, to be read from the given offsets, and returns them in the same order.
func (c *Consumer) Assign(positions []Position) ([]*Partition, error) {
	partitions := make([]*Partition, 0, len(positions))
	for _, p := range positions {
		// Open the queue before assigning, or librdkafka puts the records in the shared consumer
		// queue.
		queue := C.ks_open(c.handle, cString(p.Topic), C.int32_t(p.Partition))
		if queue == nil {
			closeAll(partitions)
			return nil, fmt.Errorf("opening the queue of partition %d of topic %s: the queue does not exist", p.Partition, p.Topic)
		}
		c.arrivals.watch(queue.queue)
		partitions = append(partitions, &Partition{queue: queue})
	}

	list := toPartitionList(positions)
	defer C.rd_kafka_topic_partition_list_destroy(list)
	if err := toGoErrorAndFree(C.rd_kafka_incremental_assign(c.handle, list)); err != nil {
		closeAll(partitions)
		return nil, fmt.Errorf("assigning partitions: %w", err)
	}
	return partitions, nil
}

// Unassign releases partitions. They must have been closed.
func (c *Consumer) Unassign(positions []Position) error {
	list := toPartitionList(positions)
	defer C.rd_kafka_topic_partition_list_destroy(list)
	if err := toGoErrorAndFree(C.rd_kafka_incremental_unassign(c.handle, list)); err != nil {
		return fmt.Errorf("unassigning partitions: %w", err)
	}
	return nil
}

// partitionsPerCommit is the number of partitions per commit request. A broker writes a request's
// offsets as one batch, and rejects a batch larger than message.max.bytes. About 7,000 partitions
// reach the default limit.
const partitionsPerCommit = 100

// Commit commits offsets and their metadata as a member of the current generation, and fails if the
// group has fenced the member. If wait is true, it returns once a broker has responded, or with an
// error after BlockingCallTimeout without any response, in which case the commit may still take
// effect. Otherwise it returns immediately, and Poll later returns a Committed. After an error,
// some offsets may be committed.
func (c *Consumer) Commit(positions []Position, wait bool) error {
	if !wait {
		parts, err := c.sendCommit(positions, c.queue)
		c.pendingCommitRequests += parts
		return err
	}

	// rd_kafka_commit has no timeout, so send the responses to a queue and poll that queue with a
	// timeout. A late response is dropped, because destroying the queue also disables it. The
	// queue's memory is freed with its last reference.
	queue := C.rd_kafka_queue_new(c.handle)
	defer C.rd_kafka_queue_destroy(queue)
	parts, err := c.sendCommit(positions, queue)

	for range parts {
		event := C.rd_kafka_queue_poll(queue, C.int(BlockingCallTimeout.Milliseconds()))
		if event == nil {
			return ck.NewError(ck.ErrTimedOut,
				fmt.Sprintf("no broker has responded to an offset commit within %s", BlockingCallTimeout), false)
		}
		err = cmp.Or(err, errorFromCommitEvent(event))
		C.rd_kafka_event_destroy(event)
	}
	return c.revealFatal(err)
}

// sendCommit returns the number of commit requests that it sent. Their responses arrive on queue.
func (c *Consumer) sendCommit(positions []Position, queue *C.rd_kafka_queue_t) (parts int, err error) {
	for part := range slices.Chunk(positions, partitionsPerCommit) {
		list := toPartitionList(part)
		err := errorFromCode(C.rd_kafka_commit_queue(c.handle, list, queue, nil, nil))
		C.rd_kafka_topic_partition_list_destroy(list)
		if err != nil {
			return parts, c.revealFatal(err)
		}
		parts++
	}
	return parts, nil
}

// FetchSettings are the properties of a consumer that can change while it runs.
type FetchSettings struct {
	Wait     time.Duration // fetch.wait.max.ms
	Backoff  time.Duration // fetch.queue.backoff.ms
	MinBytes int           // fetch.min.bytes
	Queue    int           // queued.min.messages
}

// SetFetchSettings changes the settings, starting with the next fetch. librdkafka has no API for
// this, but it rereads them for every fetch, and the write of a single int cannot be torn.
func (c *Consumer) SetFetchSettings(s FetchSettings) error {
	conf := C.rd_kafka_conf(c.handle)
	return errors.Join(
		setProperty(conf, "fetch.wait.max.ms", strconv.FormatInt(s.Wait.Milliseconds(), 10)),
		setProperty(conf, "fetch.queue.backoff.ms", strconv.FormatInt(s.Backoff.Milliseconds(), 10)),
		setProperty(conf, "fetch.min.bytes", strconv.Itoa(s.MinBytes)),
		setProperty(conf, "queued.min.messages", strconv.Itoa(s.Queue)),
	)
}

// FetchedEndOffset returns a partition's end offset as of the last fetch, or -1 if it was never
// fetched. It sends no request.
func (c *Consumer) FetchedEndOffset(topic string, partition int32) int64 {
	var low, high C.int64_t
	if C.rd_kafka_get_watermark_offsets(c.handle, cString(topic), C.int32_t(partition), &low, &high) != 0 {
		return -1
	}
	return max(-1, int64(high))
}

// MemberID returns the ID that the coordinator assigned to this member, or "" if the client is not
// currently a member.
func (c *Consumer) MemberID() string {
	id := C.rd_kafka_memberid(c.handle)
	if id == nil {
		return ""
	}
	defer C.rd_kafka_mem_free(c.handle, unsafe.Pointer(id))
	return C.GoString(id)
}

// Committed returns the group's committed offsets and metadata for the given partitions, in order.
// The offset is -1 for a partition without a commit. It returns when ctx ends or after limit at the
// latest, and is safe for concurrent use.
func (c *Consumer) Committed(ctx context.Context, positions []Position, limit time.Duration) ([]Position, error) {
	list := toPartitionList(positions)
	return callAsync(ctx, c, func() ([]Position, error) {
		defer C.rd_kafka_topic_partition_list_destroy(list)
		err := errorFromCode(C.rd_kafka_committed(c.handle, list, C.int(limit.Milliseconds())))
		if err != nil {
			return CommittedAmong(positions, nil, err)
		}
		return committedPositions(list)
	})
}

// reconnectInterval is how often forceConnect requests metadata.
const reconnectInterval = time.Second

// forceConnect makes librdkafka connect to a broker if this member has lost its assignment.
// Otherwise the member could hang forever after a Kafka outage. Before rejoining, librdkafka waits
// for its last commit, and that commit needs a connection to find the coordinator. But with no
// partitions to fetch, librdkafka never connects by itself.
func (c *Consumer) forceConnect() {
	now := time.Now()
	if !c.lost || now.Before(c.nextConnect) {
		return
	}
	c.nextConnect = now.Add(reconnectInterval)
	c.calls.Go(func() { _, _ = c.brokerIDs(reconnectInterval) }) // in a goroutine, because it blocks
}

// committedPositions returns the committed offsets in a list, or the first partition error.
func committedPositions(list *C.rd_kafka_topic_partition_list_t) ([]Position, error) {
	found := fromPartitionList(list)
	for i := range found {
		if err := errorFromCode(partitionListElements(list)[i].err); err != nil {
			return nil, err
		}
		found[i].Offset = max(found[i].Offset, -1)
	}
	return found, nil
}

// errorFromCommitEvent returns the error of a whole commit, or else its first partition error.
func errorFromCommitEvent(event *C.rd_kafka_event_t) error {
	code := C.rd_kafka_event_error(event)
	list := C.rd_kafka_event_topic_partition_list(event)
	if ck.ErrorCode(code) == ck.ErrNoOffset {
		return nil // there was nothing to commit
	}
	if code != 0 || list == nil {
		return errorFromCode(code)
	}

	_, err := committedPositions(list)
	return err
}

// toPartitionList converts positions to a librdkafka list, which the caller must destroy.
func toPartitionList(positions []Position) *C.rd_kafka_topic_partition_list_t {
	list := C.rd_kafka_topic_partition_list_new(C.int(len(positions)))
	for _, p := range positions {
		element := C.rd_kafka_topic_partition_list_add(list, cString(p.Topic), C.int32_t(p.Partition))
		element.offset = C.int64_t(p.Offset)
		if p.Metadata != "" {
			element.metadata = C.CBytes([]byte(p.Metadata)) // destroying the list frees it
			element.metadata_size = C.size_t(len(p.Metadata))
		}
	}
	return list
}

func fromPartitionList(list *C.rd_kafka_topic_partition_list_t) []Position {
	if list == nil {
		return nil
	}

	positions := make([]Position, 0, int(list.cnt))
	for _, e := range partitionListElements(list) {
		position := Position{Topic: C.GoString(e.topic), Partition: int32(e.partition), Offset: int64(e.offset)}
		if e.metadata != nil {
			position.Metadata = string(C.GoBytes(e.metadata, C.int(e.metadata_size)))
		}
		positions = append(positions, position)
	}
	return positions
}

func partitionListElements(list *C.rd_kafka_topic_partition_list_t) []C.rd_kafka_topic_partition_t {
	return unsafe.Slice(list.elems, int(list.cnt))
}

// toGoErrorAndFree converts a librdkafka error object and destroys it.
func toGoErrorAndFree(e *C.rd_kafka_error_t) error {
	if e == nil {
		return nil
	}
	defer C.rd_kafka_error_destroy(e)
	return toGoError(e)
}

// toGoError converts a librdkafka error object, which may be nil.
func toGoError(e *C.rd_kafka_error_t) error {
	if e == nil {
		return nil
	}
	return ck.NewError(ck.ErrorCode(C.rd_kafka_error_code(e)), C.GoString(C.rd_kafka_error_string(e)), C.rd_kafka_error_is_fatal(e) != 0)
}
