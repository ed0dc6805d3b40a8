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
	"unsafe"
)

// GroupAdmin lists, describes and deletes consumer groups, and reads and sets their offsets. All
// methods but Close are safe for concurrent use. Each request takes at most responseTimeout.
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
	// client is a consumer that joins no group. A producer would crash: after NOT_COORDINATOR,
	// rd_kafka_handle_OffsetFetch uses the client's group state, which is null in a producer.
	client *Consumer

	mu           sync.Mutex
	coordinators map[string]int32 // by group, as of its last response or the last List
	lastBrokers  []int32          // broker IDs, as last fetched by the brokers method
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

	Rebalancing bool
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
	return &GroupAdmin{client: client, coordinators: map[string]int32{}}, nil
}

// Close returns at once. The client is freed when its outstanding requests have ended, such as
// those to a broker that is down.
func (a *GroupAdmin) Close() { go a.client.Close() }

// List returns the groups that this client may describe, sorted by name. If a broker answers with
// an error, List returns that error together with the groups of the other brokers.
func (a *GroupAdmin) List(ctx context.Context) (_ []GroupListing, err error) {
	ctx, end := withResponseTimeout(ctx, &err)
	defer end()

	brokers, err := a.fetchBrokerIDs(ctx)
	if err != nil {
		return nil, err
	}

	request := adminRequest[[]GroupListing]{
		send: func(options *C.rd_kafka_AdminOptions_t, queue *C.rd_kafka_queue_t) {
			C.rd_kafka_ListConsumerGroups(a.client.handle, options, queue)
		},
		parse: parseGroupListings,
	}

	var groups []GroupListing
	var errs []error
	coordinators := map[string]int32{}
	for _, broker := range brokers {
		listed, _, err := request.sendToBrokers(ctx, a.client, []int32{broker})
		if err != nil && ctx.Err() != nil {
			return nil, err
		}
		errs = append(errs, err)

		for _, g := range listed {
			// While a group moves to another coordinator, both brokers list it.
			if _, seen := coordinators[g.Name]; !seen {
				groups = append(groups, g)
				coordinators[g.Name] = broker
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
	return groups, errors.Join(errs...)
}

func parseGroupListings(result *C.rd_kafka_event_t) ([]GroupListing, error) {
	var count C.size_t
	if errs := C.rd_kafka_ListConsumerGroups_result_errors(result, &count); count > 0 {
		return nil, toGoError(*errs)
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

// CommittedWithMetadata returns all offsets that a group has committed, with their metadata.
func (a *GroupAdmin) CommittedWithMetadata(ctx context.Context, group string) (map[PartitionKey]Position, error) {
	return askCoordinator(ctx, a, group, adminRequest[map[PartitionKey]Position]{
		send: func(options *C.rd_kafka_AdminOptions_t, queue *C.rd_kafka_queue_t) {
			request := C.rd_kafka_ListConsumerGroupOffsets_new(cString(group), nil)
			defer C.rd_kafka_ListConsumerGroupOffsets_destroy(request)
			C.rd_kafka_ListConsumerGroupOffsets(a.client.handle, &request, 1, options, queue)
		},
		parse: parseCommittedOffsets,
	})
}

func parseCommittedOffsets(result *C.rd_kafka_event_t) (map[PartitionKey]Position, error) {
	var count C.size_t
	groups := C.rd_kafka_ListConsumerGroupOffsets_result_groups(result, &count)

	committed := map[PartitionKey]Position{}
	for _, g := range unsafe.Slice(groups, count) {
		if err := toGoError(C.rd_kafka_group_result_error(g)); err != nil {
			return nil, err
		}

		list := C.rd_kafka_group_result_partitions(g)
		for i, p := range fromPartitionList(list) {
			// Fail on a transient error: omitting the partition would look like a lost offset.
			if err := errorFromCode(partitionListElements(list)[i].err); IsTransient(err) && !IsTopicMissing(err) {
				return nil, err
			}
			if partitionListElements(list)[i].err == 0 && p.Offset >= 0 {
				committed[p.Key()] = p
			}
		}
	}
	return committed, nil
}

// Commit commits offsets and their metadata for a group. If the group has members, the error
// satisfies IsFenced. After an error, some offsets may be committed.
func (a *GroupAdmin) Commit(ctx context.Context, group string, positions []Position) error {
	for part := range slices.Chunk(positions, partitionsPerCommit) {
		_, err := askCoordinator(ctx, a, group, adminRequest[struct{}]{
			send: func(options *C.rd_kafka_AdminOptions_t, queue *C.rd_kafka_queue_t) {
				list := toPartitionList(part)
				defer C.rd_kafka_topic_partition_list_destroy(list)
				request := C.rd_kafka_AlterConsumerGroupOffsets_new(cString(group), list)
				defer C.rd_kafka_AlterConsumerGroupOffsets_destroy(request)
				C.rd_kafka_AlterConsumerGroupOffsets(a.client.handle, &request, 1, options, queue)
			},
			parse: parseCommitResult,
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func parseCommitResult(result *C.rd_kafka_event_t) (struct{}, error) {
	var count C.size_t
	groups := C.rd_kafka_AlterConsumerGroupOffsets_result_groups(result, &count)
	for _, g := range unsafe.Slice(groups, count) {
		if err := toGoError(C.rd_kafka_group_result_error(g)); err != nil {
			return struct{}{}, err
		}
		if _, err := committedPositions(C.rd_kafka_group_result_partitions(g)); err != nil {
			return struct{}{}, err
		}
	}
	return struct{}{}, nil
}

// Describe returns the state and the assignment of a group.
func (a *GroupAdmin) Describe(ctx context.Context, group string) (GroupDescription, error) {
	return askCoordinator(ctx, a, group, adminRequest[GroupDescription]{
		send: func(options *C.rd_kafka_AdminOptions_t, queue *C.rd_kafka_queue_t) {
			name := C.CString(group) // C cannot be given the address of a Go pointer
			defer C.free(unsafe.Pointer(name))
			C.rd_kafka_DescribeConsumerGroups(a.client.handle, &name, 1, options, queue)
		},
		parse: parseGroupDescription,
	})
}

func parseGroupDescription(result *C.rd_kafka_event_t) (GroupDescription, error) {
	var count C.size_t
	groups := C.rd_kafka_DescribeConsumerGroups_result_groups(result, &count)

	described := GroupDescription{Owners: map[PartitionKey]string{}}
	for _, g := range unsafe.Slice(groups, count) {
		if err := toGoError(C.rd_kafka_ConsumerGroupDescription_error(g)); err != nil {
			return GroupDescription{}, err
		}

		state := C.rd_kafka_ConsumerGroupDescription_state(g)
		described.Stable = state == C.RD_KAFKA_CONSUMER_GROUP_STATE_STABLE
		described.Rebalancing = !described.Stable &&
			state != C.RD_KAFKA_CONSUMER_GROUP_STATE_EMPTY && state != C.RD_KAFKA_CONSUMER_GROUP_STATE_DEAD

		for i := range C.rd_kafka_ConsumerGroupDescription_member_count(g) {
			member := C.rd_kafka_ConsumerGroupDescription_member(g, i)
			id := C.GoString(C.rd_kafka_MemberDescription_consumer_id(member))
			for _, p := range fromPartitionList(C.rd_kafka_MemberAssignment_partitions(C.rd_kafka_MemberDescription_assignment(member))) {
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
			request := C.rd_kafka_DeleteGroup_new(cString(group))
			defer C.rd_kafka_DeleteGroup_destroy(request)
			C.rd_kafka_DeleteGroups(a.client.handle, &request, 1, options, queue)
		},
		parse: func(result *C.rd_kafka_event_t) (_ struct{}, err error) {
			var count C.size_t
			if groups := C.rd_kafka_DeleteGroups_result_groups(result, &count); count > 0 {
				err = toGoError(C.rd_kafka_group_result_error(*groups))
			}
			return struct{}{}, err
		},
	})
	return err
}
