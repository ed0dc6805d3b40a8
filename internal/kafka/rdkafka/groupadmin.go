package rdkafka

// #include <stdlib.h>
// #include "librdkafka.h"
import "C"

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unsafe"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// GroupAdmin lists, describes and deletes consumer groups. All methods but Close are safe for
// concurrent use, and take at most responseTimeout.
//
// It replaces the methods of confluent-kafka-go's AdminClient that make librdkafka find a group's
// coordinator: DescribeConsumerGroups, DeleteConsumerGroups, ListConsumerGroupOffsets,
// AlterConsumerGroupOffsets and DeleteConsumerGroupOffsets. If such a request times out before the
// coordinator is found and connected, rd_kafka_admin_coord_request later frees the request's state
// and returns an error, and rd_kafka_coord_req_fail passes the freed state to the response handler.
// The process aborts (confluentinc/librdkafka#4605, #5397).
//
// A request that names its broker never enters that code, so GroupAdmin names the broker of every
// request. It finds a coordinator by asking all brokers; the others answer NOT_COORDINATOR.
type GroupAdmin struct {
	// A consumer that joins no group. After NOT_COORDINATOR, rd_kafka_handle_OffsetFetch uses the
	// client's group state, which is a null pointer in a producer.
	client *Consumer

	mu           sync.Mutex
	coordinators map[string]int32 // by group, as of the last List
}

// GroupListing is a consumer group that a broker has listed.
type GroupListing struct {
	Name    string
	Running bool // it has members, or the broker does not report the state
}

// GroupDescription is the state of a consumer group.
type GroupDescription struct {
	Stable bool                    // it has members, and is not rebalancing
	Owners map[PartitionKey]string // the member ID for each assigned partition
}

// NewGroupAdmin starts librdkafka with the properties of a consumer. It does not wait for a broker,
// and does not join group.id. token may be nil.
func NewGroupAdmin(properties map[string]string, token TokenFunc) (*GroupAdmin, error) {
	properties = maps.Clone(properties)
	delete(properties, "group.instance.id")
	maps.Copy(properties, adminProperties())
	maps.Copy(properties, map[string]string{"enable.auto.commit": "false", "log_level": "0"})
	client, err := NewConsumer(properties)
	if err != nil {
		return nil, fmt.Errorf("opening a Kafka client: %w", err)
	}
	client.UseTokens(token)
	return &GroupAdmin{client: client}, nil
}

// Close returns at once. The client is freed when its outstanding requests have ended, such as
// those to a broker that is down.
func (a *GroupAdmin) Close() { go a.client.Close() }

// List returns the groups that this client may describe, sorted by name. A broker that answers with
// an error does not hide the groups of the other brokers.
func (a *GroupAdmin) List(ctx context.Context) (_ []GroupListing, err error) {
	ctx, end := withResponseTimeout(ctx, &err)
	defer end()
	brokers, err := a.brokers(ctx)
	if err != nil {
		return nil, err
	}
	request := adminRequest[[]GroupListing]{
		send: func(options *C.rd_kafka_AdminOptions_t, queue *C.rd_kafka_queue_t) {
			C.rd_kafka_ListConsumerGroups(a.client.handle, options, queue)
		},
		parse: parseListing,
	}
	var groups []GroupListing
	var errs []error
	coordinators := map[string]int32{}
	for _, broker := range brokers {
		listed, err := request.ask(ctx, a.client, []int32{broker})
		if err != nil && ctx.Err() != nil {
			return nil, err
		}
		errs = append(errs, err)
		for _, g := range listed {
			// Two brokers list a group while it moves between them.
			if _, seen := coordinators[g.Name]; !seen {
				groups, coordinators[g.Name] = append(groups, g), broker
			}
		}
	}
	if len(groups) == 0 {
		return nil, errors.Join(errs...)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.coordinators = coordinators
	slices.SortFunc(groups, func(a, b GroupListing) int { return strings.Compare(a.Name, b.Name) })
	return groups, nil
}

func parseListing(result *C.rd_kafka_event_t) ([]GroupListing, error) {
	var count C.size_t
	if errs := C.rd_kafka_ListConsumerGroups_result_errors(result, &count); count > 0 {
		return nil, errorOf(*errs)
	}
	valid := C.rd_kafka_ListConsumerGroups_result_valid(result, &count)
	groups := make([]GroupListing, count)
	for i, g := range unsafe.Slice(valid, count) {
		state := C.rd_kafka_ConsumerGroupListing_state(g)
		groups[i] = GroupListing{
			Name:    C.GoString(C.rd_kafka_ConsumerGroupListing_group_id(g)),
			Running: state != C.RD_KAFKA_CONSUMER_GROUP_STATE_EMPTY && state != C.RD_KAFKA_CONSUMER_GROUP_STATE_DEAD,
		}
	}
	return groups, nil
}

// Committed returns all offsets that a group has committed.
func (a *GroupAdmin) Committed(ctx context.Context, group string) (map[PartitionKey]int64, error) {
	return askCoordinator(ctx, a, group, adminRequest[map[PartitionKey]int64]{
		send: func(options *C.rd_kafka_AdminOptions_t, queue *C.rd_kafka_queue_t) {
			name := C.CString(group)
			defer C.free(unsafe.Pointer(name))
			request := C.rd_kafka_ListConsumerGroupOffsets_new(name, nil)
			defer C.rd_kafka_ListConsumerGroupOffsets_destroy(request)
			C.rd_kafka_ListConsumerGroupOffsets(a.client.handle, &request, 1, options, queue)
		},
		parse: parseCommitted,
	})
}

func parseCommitted(result *C.rd_kafka_event_t) (map[PartitionKey]int64, error) {
	var count C.size_t
	groups := C.rd_kafka_ListConsumerGroupOffsets_result_groups(result, &count)
	committed := map[PartitionKey]int64{}
	for _, g := range unsafe.Slice(groups, count) {
		if err := errorOf(C.rd_kafka_group_result_error(g)); err != nil {
			return nil, err
		}
		list := C.rd_kafka_group_result_partitions(g)
		for i, p := range positionsOf(list) {
			if elements(list)[i].err == 0 && p.Offset >= 0 {
				committed[p.Key()] = p.Offset
			}
		}
	}
	return committed, nil
}

// Describe returns the state and the assignment of a group.
func (a *GroupAdmin) Describe(ctx context.Context, group string) (GroupDescription, error) {
	return askCoordinator(ctx, a, group, adminRequest[GroupDescription]{
		send: func(options *C.rd_kafka_AdminOptions_t, queue *C.rd_kafka_queue_t) {
			name := C.CString(group)
			defer C.free(unsafe.Pointer(name))
			C.rd_kafka_DescribeConsumerGroups(a.client.handle, &name, 1, options, queue)
		},
		parse: parseDescription,
	})
}

func parseDescription(result *C.rd_kafka_event_t) (GroupDescription, error) {
	var count C.size_t
	groups := C.rd_kafka_DescribeConsumerGroups_result_groups(result, &count)
	described := GroupDescription{Owners: map[PartitionKey]string{}}
	for _, g := range unsafe.Slice(groups, count) {
		if err := errorOf(C.rd_kafka_ConsumerGroupDescription_error(g)); err != nil {
			return GroupDescription{}, err
		}
		described.Stable = C.rd_kafka_ConsumerGroupDescription_state(g) == C.RD_KAFKA_CONSUMER_GROUP_STATE_STABLE
		for i := range C.rd_kafka_ConsumerGroupDescription_member_count(g) {
			member := C.rd_kafka_ConsumerGroupDescription_member(g, i)
			id := C.GoString(C.rd_kafka_MemberDescription_consumer_id(member))
			for _, p := range positionsOf(C.rd_kafka_MemberAssignment_partitions(C.rd_kafka_MemberDescription_assignment(member))) {
				described.Owners[p.Key()] = id
			}
		}
	}
	return described, nil
}

// Delete deletes a group with its offsets.
func (a *GroupAdmin) Delete(ctx context.Context, group string) error {
	_, err := askCoordinator(ctx, a, group, adminRequest[struct{}]{
		send: func(options *C.rd_kafka_AdminOptions_t, queue *C.rd_kafka_queue_t) {
			name := C.CString(group)
			defer C.free(unsafe.Pointer(name))
			request := C.rd_kafka_DeleteGroup_new(name)
			defer C.rd_kafka_DeleteGroup_destroy(request)
			C.rd_kafka_DeleteGroups(a.client.handle, &request, 1, options, queue)
		},
		parse: func(result *C.rd_kafka_event_t) (_ struct{}, err error) {
			var count C.size_t
			if groups := C.rd_kafka_DeleteGroups_result_groups(result, &count); count > 0 {
				err = errorOf(C.rd_kafka_group_result_error(*groups))
			}
			return struct{}{}, err
		},
	})
	return err
}

// brokers returns the IDs of the cluster's brokers.
func (a *GroupAdmin) brokers(ctx context.Context) ([]int32, error) {
	if err := context.Cause(ctx); err != nil {
		return nil, err
	}
	a.discardEvents()
	answered := make(chan adminResult[[]int32], 1)
	a.client.calls.Go(func() { // in a goroutine, because the call cannot be cancelled
		var metadata *C.struct_rd_kafka_metadata
		var r adminResult[[]int32]
		if r.err = failure(C.rd_kafka_metadata(a.client.handle, 0, nil, &metadata, C.int(remaining(ctx).Milliseconds()))); r.err == nil {
			for _, b := range unsafe.Slice(metadata.brokers, metadata.broker_cnt) {
				r.value = append(r.value, int32(b.id))
			}
			C.rd_kafka_metadata_destroy(metadata)
			if len(r.value) == 0 { // from a broker that has just started
				r.err = ck.NewError(ck.ErrBrokerNotAvailable, "the cluster lists no brokers", false)
			}
		}
		answered <- r
	})
	select {
	case r := <-answered:
		return r.value, r.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// discardEvents empties the client's queue, which would grow with every connection error.
func (a *GroupAdmin) discardEvents() {
	for {
		event := C.rd_kafka_queue_poll(a.client.queue, 0)
		if event == nil {
			return
		}
		a.client.read(event) // adds the bootstrap brokers again if all brokers are down
		C.rd_kafka_event_destroy(event)
	}
}

// askCoordinator returns the response of a group's coordinator. It tries the broker that listed the
// group, and then all brokers, retrying while the group has no coordinator.
func askCoordinator[T any](ctx context.Context, a *GroupAdmin, group string, request adminRequest[T]) (value T, err error) {
	ctx, end := withResponseTimeout(ctx, &err)
	defer end()
	a.mu.Lock()
	coordinator, listed := a.coordinators[group]
	a.mu.Unlock()
	if listed {
		if value, err = request.ask(ctx, a.client, []int32{coordinator}); isConclusive(err) {
			return value, err
		}
	}
	for pause := 50 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		var brokers []int32
		if brokers, err = a.brokers(ctx); err == nil {
			value, err = request.ask(ctx, a.client, brokers)
		}
		if isConclusive(err) {
			return value, err
		}
		select {
		case <-ctx.Done():
			return value, err
		case <-time.After(pause):
		}
	}
}

// isConclusive reports whether err is a broker's answer that neither another broker nor a retry
// would change.
func isConclusive(err error) bool {
	var e ck.Error
	// librdkafka's own codes are negative.
	return err == nil || errors.As(err, &e) && e.Code() > 0 && !IsTransient(err)
}

// adminRequest is a request of librdkafka's admin API.
type adminRequest[T any] struct {
	send  func(*C.rd_kafka_AdminOptions_t, *C.rd_kafka_queue_t)
	parse func(result *C.rd_kafka_event_t) (T, error)
}

type adminResult[T any] struct {
	value T
	err   error
}

// ask sends the request to each of the brokers. It returns the first conclusive response, or else
// the last error.
func (r adminRequest[T]) ask(ctx context.Context, c *Consumer, brokers []int32) (value T, err error) {
	if err := context.Cause(ctx); err != nil {
		return value, err
	}
	results := make(chan adminResult[T], len(brokers))
	c.calls.Go(func() { r.run(c, brokers, remaining(ctx), results) })
	for range brokers {
		select {
		case result := <-results:
			if err = result.err; isConclusive(err) {
				return result.value, err
			}
		case <-ctx.Done():
			return value, errors.Join(context.Cause(ctx), err)
		}
	}
	return value, err
}

// run sends one result per broker. It outlives ask, so that Close does not destroy a client with
// outstanding requests.
func (r adminRequest[T]) run(c *Consumer, brokers []int32, timeout time.Duration, results chan<- adminResult[T]) {
	queue := C.rd_kafka_queue_new(c.handle)
	defer C.rd_kafka_queue_destroy(queue)
	options := C.rd_kafka_AdminOptions_new(c.handle, C.RD_KAFKA_ADMIN_OP_ANY)
	defer C.rd_kafka_AdminOptions_destroy(options)
	// Fails only for more than an hour.
	C.rd_kafka_AdminOptions_set_request_timeout(options, C.int(timeout.Milliseconds()), nil, 0)
	sent := 0
	for _, broker := range brokers {
		if err := failure(C.rd_kafka_AdminOptions_set_broker(options, C.int32_t(broker), nil, 0)); err != nil {
			results <- adminResult[T]{err: fmt.Errorf("directing an admin request to broker %d: %w", broker, err)}
			continue
		}
		r.send(options, queue) // copies the options
		sent++
	}
	for range sent {
		// librdkafka answers every request by its timeout. DescribeConsumerGroups may be two
		// requests, one after the other.
		result := adminResult[T]{err: ck.NewError(ck.ErrTimedOut, "", false)}
		if event := C.rd_kafka_queue_poll(queue, C.int((2*timeout + Patience).Milliseconds())); event != nil {
			if result.err = failure(C.rd_kafka_event_error(event)); result.err == nil {
				result.value, result.err = r.parse(event)
			}
			C.rd_kafka_event_destroy(event)
		}
		results <- result
	}
}
