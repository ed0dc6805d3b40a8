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

// Consumer is a member of a consumer group that reads each partition from a queue of its
// own. While the caller takes no records of a partition, librdkafka fetches no more of it than
// queued.min.messages and queued.max.messages.kbytes allow, and discards nothing. Only Interrupt and
// Committed are safe for concurrent use.
type Consumer struct {
	client // its queue has rebalances, commit results, errors and log lines; no records

	events   *pipe // signals the entries of that queue, and Interrupt
	arrivals *pipe // signals records; nil without WakeOnRecords

	lost       bool      // the member has lost its assignment and has not got a new one yet
	nextLookup time.Time // the earliest time of the next lookupBroker

	parts   int   // of a Commit without wait that are not answered yet
	refused error // the first error among those that are
}

// Place is an offset of a partition, with the metadata that is committed with it.
type Place struct {
	Topic     string
	Partition int32
	Offset    int64
	Metadata  string
}

// Key returns the key of the place's partition.
func (p Place) Key() PartitionKey { return PartitionKey{p.Topic, p.Partition} }

// Assigned says that the group adds these partitions to this member's. The caller
// must answer with Assign, for all of them, with the offsets at which to begin.
type Assigned struct{ Places []Place }

// Revoked says that the group takes these partitions away. The caller must finish
// its work on them and answer with Unassign. If Lost is set, another member may have them already.
type Revoked struct {
	Places []Place
	Lost   bool
}

// Committed is the result of a Commit that did not wait.
type Committed struct{ Err error }

// NewConsumer starts librdkafka with these properties, which must choose a cooperative assignor and
// switch automatic commits off. It does not wait for a broker.
func NewConsumer(properties map[string]string) (*Consumer, error) {
	const events = C.RD_KAFKA_EVENT_REBALANCE | C.RD_KAFKA_EVENT_OFFSET_COMMIT | C.RD_KAFKA_EVENT_STATS
	handle, err := start(C.RD_KAFKA_CONSUMER, properties, events)
	if err != nil {
		return nil, err
	}
	C.rd_kafka_poll_set_consumer(handle) // fails only if the handle is not a consumer's
	queue := C.rd_kafka_queue_get_consumer(handle)
	if queue == nil {
		C.rd_kafka_destroy(handle)
		return nil, errors.New("opening a consumer: group.id is missing")
	}
	c := &Consumer{client: client{handle: handle, queue: queue, brokers: properties["bootstrap.servers"], closing: make(chan struct{})}}
	if code := C.rd_kafka_set_log_queue(handle, queue); code != 0 {
		c.Close()
		return nil, fmt.Errorf("reading librdkafka's log: %w", failure(code))
	}
	if c.events, err = newPipe(); err != nil {
		c.Close()
		return nil, err
	}
	c.events.watch(queue)
	return c, nil
}

// Close leaves the group and frees the memory, within the limit of Release. All partitions must have been closed.
func (c *Consumer) Close() {
	c.shutDown()
	c.arrivals.setDeadline(time.Now()) // ends the goroutine of WakeOnRecords
	Release(func() {
		C.rd_kafka_set_log_level(c.handle, 0) // the log queue is not read any more, so the lines would go to stderr
		c.calls.Wait()
		// This waits for the answer to every commit, without a limit for a commit that could not be sent yet.
		C.rd_kafka_consumer_close(c.handle) // its error would change nothing
		C.rd_kafka_queue_destroy(c.queue)
		C.rd_kafka_destroy(c.handle)
		c.arrivals.close()
		c.events.close()
	})
}

// Subscribe joins the group for these topics, which replace those of an earlier call.
func (c *Consumer) Subscribe(topics []string) error {
	places := make([]Place, len(topics))
	for i, t := range topics {
		places[i] = Place{Topic: t, Partition: C.RD_KAFKA_PARTITION_UA}
	}
	list := listOf(places)
	defer C.rd_kafka_topic_partition_list_destroy(list)
	return failure(C.rd_kafka_subscribe(c.handle, list))
}

// Poll waits for the next event, until the limit or until Interrupt is called. It
// returns an Assigned, Revoked, Committed, Statistics, ck.Error or ck.LogEvent; nil if there was none.
func (c *Consumer) Poll(limit time.Duration) any {
	c.lookupBroker()
	event := c.nextEvent(limit)
	if event == nil {
		return nil
	}
	defer C.rd_kafka_event_destroy(event)
	switch C.rd_kafka_event_type(event) {
	case C.RD_KAFKA_EVENT_REBALANCE:
		places := placesOf(C.rd_kafka_event_topic_partition_list(event))
		if ck.ErrorCode(C.rd_kafka_event_error(event)) == ck.ErrAssignPartitions {
			c.lost = false
			return Assigned{places}
		}
		c.lost = C.rd_kafka_assignment_lost(c.handle) != 0
		return Revoked{places, c.lost}
	case C.RD_KAFKA_EVENT_OFFSET_COMMIT:
		c.refused = cmp.Or(c.refused, committedError(event))
		if c.parts--; c.parts > 0 {
			return nil
		}
		answer := Committed{c.refused}
		c.refused = nil
		return answer
	case C.RD_KAFKA_EVENT_STATS:
		return Statistics(C.GoString(C.rd_kafka_event_stats(event)))
	default:
		return c.read(event)
	}
}

// Statistics holds librdkafka's statistics as JSON. They come every statistics.interval.ms.
type Statistics string

// Assign adds partitions, to be read from the offsets in places on. It returns them in the order of places.
func (c *Consumer) Assign(places []Place) ([]*Partition, error) {
	partitions := make([]*Partition, 0, len(places))
	for _, p := range places {
		name := C.CString(p.Topic)
		// The queue must be opened before the assignment, or librdkafka puts the records into the queue of all partitions.
		queue := C.ks_open(c.handle, name, C.int32_t(p.Partition))
		C.free(unsafe.Pointer(name))
		if queue == nil {
			closeAll(partitions)
			return nil, fmt.Errorf("opening the queue of partition %d of topic %s: the queue does not exist", p.Partition, p.Topic)
		}
		c.arrivals.watch(queue.queue)
		partitions = append(partitions, &Partition{queue: queue})
	}
	list := listOf(places)
	defer C.rd_kafka_topic_partition_list_destroy(list)
	if err := takeError(C.rd_kafka_incremental_assign(c.handle, list)); err != nil {
		closeAll(partitions)
		return nil, fmt.Errorf("assigning partitions: %w", err)
	}
	return partitions, nil
}

// Unassign gives partitions back. They must have been closed.
func (c *Consumer) Unassign(places []Place) error {
	list := listOf(places)
	defer C.rd_kafka_topic_partition_list_destroy(list)
	if err := takeError(C.rd_kafka_incremental_unassign(c.handle, list)); err != nil {
		return fmt.Errorf("unassigning partitions: %w", err)
	}
	return nil
}

// commitPart is how many partitions one request commits. A broker writes the offsets of a request as one batch, and refuses it if that
// is larger than message.max.bytes: with the default, at some 7,000 partitions.
const commitPart = 100

// Commit commits offsets and their metadata for the group, as this member of this
// generation: it fails if the group has a newer generation without the member. With
// wait, it returns once a broker has answered, or with an error after Patience: then the
// commit may still take effect later. Without wait it returns at once, and Poll returns a
// Committed later. After an error, some of the offsets may be committed.
func (c *Consumer) Commit(places []Place, wait bool) error {
	if !wait {
		parts, err := c.sendCommit(places, c.queue)
		c.parts += parts
		return err
	}
	// rd_kafka_commit would wait without a limit, so the answers go to a queue that is polled with one. To destroy the
	// queue also disables it: a later answer is dropped, and the memory is freed with the last reference.
	queue := C.rd_kafka_queue_new(c.handle)
	defer C.rd_kafka_queue_destroy(queue)
	parts, err := c.sendCommit(places, queue)
	for range parts {
		event := C.rd_kafka_queue_poll(queue, C.int(Patience.Milliseconds()))
		if event == nil {
			return ck.NewError(ck.ErrTimedOut, fmt.Sprintf("no broker has responded to an offset commit within %s", Patience), false)
		}
		err = cmp.Or(err, committedError(event))
		C.rd_kafka_event_destroy(event)
	}
	return err
}

// sendCommit sends the requests of a commit, and returns how many answers queue will get.
func (c *Consumer) sendCommit(places []Place, queue *C.rd_kafka_queue_t) (parts int, err error) {
	for part := range slices.Chunk(places, commitPart) {
		list := listOf(part)
		err := failure(C.rd_kafka_commit_queue(c.handle, list, queue, nil, nil))
		C.rd_kafka_topic_partition_list_destroy(list)
		if err != nil {
			return parts, err
		}
		parts++
	}
	return parts, nil
}

// SetFetchPace changes fetch.wait.max.ms and fetch.queue.backoff.ms, from the next fetch on. librdkafka has no call for that, but it reads
// the numbers from the client's settings for each fetch, and a write of one int cannot be seen in part.
func (c *Consumer) SetFetchPace(wait, backoff time.Duration) error {
	conf := C.rd_kafka_conf(c.handle)
	return errors.Join(set(conf, "fetch.wait.max.ms", strconv.FormatInt(wait.Milliseconds(), 10)),
		set(conf, "fetch.queue.backoff.ms", strconv.FormatInt(backoff.Milliseconds(), 10)))
}

// Fetched returns where a partition ended when librdkafka last fetched from it, or -1 if it never has. It asks no broker.
func (c *Consumer) Fetched(topic string, partition int32) int64 {
	name := C.CString(topic)
	defer C.free(unsafe.Pointer(name))
	var low, high C.int64_t
	if C.rd_kafka_get_watermark_offsets(c.handle, name, C.int32_t(partition), &low, &high) != 0 {
		return -1
	}
	return max(-1, int64(high))
}

// MemberID returns the ID that the group's coordinator has given to this member, or "" if this client is no member now.
func (c *Consumer) MemberID() string {
	id := C.rd_kafka_memberid(c.handle)
	if id == nil {
		return ""
	}
	defer C.rd_kafka_mem_free(c.handle, unsafe.Pointer(id))
	return C.GoString(id)
}

// Committed returns the offsets and metadata that the group has committed, in the order of places, with
// the offset -1 for a partition without a commit. It ends with ctx, or after limit. It is safe for concurrent use.
func (c *Consumer) Committed(ctx context.Context, places []Place, limit time.Duration) ([]Place, error) {
	list := listOf(places)
	var found []Place
	answered := make(chan error, 1)
	c.calls.Go(func() { // in a goroutine, because the call cannot be cancelled
		defer C.rd_kafka_topic_partition_list_destroy(list)
		code := C.rd_kafka_committed(c.handle, list, C.int(limit.Milliseconds()))
		err := failure(code)
		switch {
		case err == nil:
			found, err = committedPlaces(list)
		case ck.ErrorCode(code) == ck.ErrGroupIDNotFound: // some brokers answer this for a group without commits
			found, err = slices.Clone(places), nil
			for i := range found {
				found[i].Offset, found[i].Metadata = -1, ""
			}
		}
		answered <- err
	})
	select {
	case err := <-answered:
		return found, err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// lookupInterval is how often lookupBroker asks for metadata.
const lookupInterval = time.Second

// lookupBroker makes librdkafka connect to a broker, if this member has lost its assignment. Without it, a member could wait for ever after an
// outage of Kafka: it fetches nothing, so it has no other reason to connect; without a connection it does not ask for its coordinator; and without
// a coordinator its last commit does not end, for which it waits before it joins the group again.
func (c *Consumer) lookupBroker() {
	now := time.Now()
	if !c.lost || now.Before(c.nextLookup) {
		return
	}
	c.nextLookup = now.Add(lookupInterval)
	c.calls.Go(func() { // in a goroutine, because the call blocks
		var found *C.struct_rd_kafka_metadata
		if C.rd_kafka_metadata(c.handle, 0, nil, &found, C.int(lookupInterval.Milliseconds())) == 0 {
			C.rd_kafka_metadata_destroy(found)
		}
	})
}

// committedPlaces returns the committed offsets in a list, or the first error of a partition.
func committedPlaces(list *C.rd_kafka_topic_partition_list_t) ([]Place, error) {
	found := placesOf(list)
	for i := range found {
		if err := failure(elements(list)[i].err); err != nil {
			return nil, err
		}
		found[i].Offset = max(found[i].Offset, -1)
	}
	return found, nil
}

// committedError returns the error of a whole commit, else that of its first partition that failed.
func committedError(event *C.rd_kafka_event_t) error {
	code, list := C.rd_kafka_event_error(event), C.rd_kafka_event_topic_partition_list(event)
	if ck.ErrorCode(code) == ck.ErrNoOffset {
		return nil // there was nothing to commit
	}
	if code != 0 || list == nil {
		return failure(code)
	}
	for i := range elements(list) {
		if err := failure(elements(list)[i].err); err != nil {
			return err
		}
	}
	return nil
}

// listOf returns places as a list of librdkafka, which the caller must destroy.
func listOf(places []Place) *C.rd_kafka_topic_partition_list_t {
	list := C.rd_kafka_topic_partition_list_new(C.int(len(places)))
	for _, p := range places {
		name := C.CString(p.Topic)
		element := C.rd_kafka_topic_partition_list_add(list, name, C.int32_t(p.Partition))
		C.free(unsafe.Pointer(name))
		element.offset = C.int64_t(p.Offset)
		if p.Metadata != "" {
			element.metadata = C.CBytes([]byte(p.Metadata)) // destroying the list frees it
			element.metadata_size = C.size_t(len(p.Metadata))
		}
	}
	return list
}

func placesOf(list *C.rd_kafka_topic_partition_list_t) []Place {
	if list == nil {
		return nil
	}
	places := make([]Place, 0, int(list.cnt))
	for _, e := range elements(list) {
		place := Place{Topic: C.GoString(e.topic), Partition: int32(e.partition), Offset: int64(e.offset)}
		if e.metadata != nil {
			place.Metadata = string(C.GoBytes(e.metadata, C.int(e.metadata_size)))
		}
		places = append(places, place)
	}
	return places
}

func elements(list *C.rd_kafka_topic_partition_list_t) []C.rd_kafka_topic_partition_t {
	return unsafe.Slice(list.elems, int(list.cnt))
}

// takeError converts an error object of librdkafka and destroys it.
func takeError(e *C.rd_kafka_error_t) error {
	if e == nil {
		return nil
	}
	defer C.rd_kafka_error_destroy(e)
	return errorOf(e)
}

// errorOf converts an error object of librdkafka, which may be nil.
func errorOf(e *C.rd_kafka_error_t) error {
	if e == nil {
		return nil
	}
	return ck.NewError(ck.ErrorCode(C.rd_kafka_error_code(e)), C.GoString(C.rd_kafka_error_string(e)), C.rd_kafka_error_is_fatal(e) != 0)
}
