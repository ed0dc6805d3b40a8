package rdkafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// responseTimeout limits each call of Offsets and GroupAdmin.
const responseTimeout = 10 * time.Second

// minListTimeout is the shortest request timeout passed to ListOffsets. The call's context may
// still end the wait earlier. The minimum avoids a race in librdkafka:
// rd_kafka_topic_partition_list_query_leaders_async starts the request's timer, and then works on
// the request in the calling thread. If the timer fires before that thread is done, librdkafka's
// main thread frees the request, and the process crashes.
const minListTimeout = 5 * time.Second

// PartitionOffsets holds a partition's start and end offsets, and the group's committed offset.
type PartitionOffsets struct {
	Topic     string
	ID        string // topic ID, as in kafkasync.Pair; "" if the brokers have no topic IDs
	Number    int32
	Begin     int64  // the oldest offset that still exists
	End       int64  // the offset of the next record to be written
	Committed int64  // the group's offset; -1 if none
	Note      string // the metadata committed with the offset

	Leaderless bool // all replicas are down; Begin and End are unknown
}

// TopicError says which topic of a request has failed. It has the text of Err.
type TopicError struct {
	Topic string
	Err   error
}

func (e *TopicError) Error() string { return e.Err.Error() }
func (e *TopicError) Unwrap() error { return e.Err }

// TopicAdmin is the part of an admin client that Offsets uses.
type TopicAdmin interface {
	DescribeTopics(context.Context, ck.TopicCollection, ...ck.DescribeTopicsAdminOption) (ck.DescribeTopicsResult, error)
	ListOffsets(context.Context, map[ck.TopicPartition]ck.OffsetSpec, ...ck.ListOffsetsAdminOption) (ck.ListOffsetsResult, error)
}

// EndOffsetsReader is an optional interface of a TopicAdmin that can fetch end offsets more
// cheaply. Its result equals that of Offsets.FetchEndOffsets with KeepLeaderless set.
type EndOffsetsReader interface {
	EndOffsets(ctx context.Context, topics []string) ([]PartitionOffsets, error)
}

// CommittedOffsetsReader fetches the committed offsets of a group, as Consumer.Committed does.
type CommittedOffsetsReader interface {
	Committed(ctx context.Context, positions []Position, limit time.Duration) ([]Position, error)
}

// CommittedAmong picks positions from a group's offsets, or from the error of the request for them.
// The offset is -1 for a partition without a commit.
func CommittedAmong(positions []Position, committed map[PartitionKey]Position, err error) ([]Position, error) {
	// Some brokers return ErrGroupIDNotFound for a group without commits.
	if err != nil && !IsCode(err, ck.ErrGroupIDNotFound) {
		return nil, err
	}
	found := make([]Position, len(positions))
	for i, p := range positions {
		found[i] = cmp.Or(committed[p.Key()], Position{Topic: p.Topic, Partition: p.Partition, Offset: -1})
	}
	return found, nil
}

// Offsets fetches partitions and their offsets from the brokers. Each call takes at most
// responseTimeout. It is safe for concurrent use.
type Offsets struct {
	Admin    TopicAdmin
	Consumer CommittedOffsetsReader // only FetchOffsets and FetchCommittedOffsets need it
	// KeepLeaderless makes FetchOffsets return leaderless partitions instead of failing.
	KeepLeaderless bool
}

// Config returns the settings of a confluent-kafka-go client. The user's properties override
// DefaultProperties, and a few mandatory settings override both.
func Config(clientID string, brokers []string, properties map[string]string) ck.ConfigMap {
	m := ck.ConfigMap{}
	for _, more := range []map[string]string{DefaultProperties(clientID), properties} {
		for name, value := range more {
			m[name] = value
		}
	}

	m["bootstrap.servers"] = strings.Join(brokers, ",")
	m["allow.auto.create.topics"] = "false"
	m["log_level"] = "0" // relevant errors are also reported by calls and events
	return m
}

// AdminConfig returns the settings of an admin client.
func AdminConfig(clientID string, brokers []string, properties map[string]string) *ck.ConfigMap {
	m := Config(clientID, brokers, properties)
	for name, value := range adminProperties() {
		m[name] = value
	}
	return &m
}

// adminProperties returns the properties that every client for admin requests needs.
func adminProperties() map[string]string {
	return map[string]string{
		// Nothing reads the client's events, so statistics would pile up in memory.
		"statistics.interval.ms": "0",
		// Connect to all brokers eagerly. With sparse connections, while a request waits for an
		// unreachable broker, librdkafka reconnects without backoff, 16,000 times a second:
		// rd_kafka_broker_get_async asks for a connection whenever a broker's state changes, and a
		// failed connection is such a change.
		"enable.sparse.connections": "false",
	}
}

// PartitionKey identifies a partition in a map. confluent-kafka-go's TopicPartition is unsuitable
// as a map key, because it holds a pointer.
type PartitionKey struct {
	Topic  string
	Number int32
}

// KeyOf returns the key of a partition.
func KeyOf(topic string, number int32) PartitionKey { return PartitionKey{topic, number} }

// At returns the position of an offset in the partition.
func (k PartitionKey) At(offset int64) Position {
	return Position{Topic: k.Topic, Partition: k.Number, Offset: offset}
}

// Key returns the partition's key.
func (o *PartitionOffsets) Key() PartitionKey { return PartitionKey{o.Topic, o.Number} }

// withResponseTimeout returns a context that ends after responseTimeout. Call end when the request
// is done. If the timeout has expired, end adds ErrTimedOut to *err.
func withResponseTimeout(ctx context.Context, err *error) (limited context.Context, end func()) {
	limited, cancel := context.WithTimeout(ctx, responseTimeout)
	return limited, func() {
		if *err != nil && limited.Err() != nil && ctx.Err() == nil {
			*err = fmt.Errorf("%w: %w", *err, ck.NewError(ck.ErrTimedOut, fmt.Sprintf("no broker has responded for %s", responseTimeout), false))
		}
		cancel()
	}
}

// FetchOffsets returns the start, end and committed offsets of the topics' partitions, in any
// order. It skips topics that do not exist. It reads the end offsets first, so they exclude records
// that are written during the rest of the call.
func (o *Offsets) FetchOffsets(ctx context.Context, topics []string) (_ []PartitionOffsets, err error) {
	ctx, end := withResponseTimeout(ctx, &err)
	defer end()

	fetch := o.FetchEndOffsets
	if reader, ok := o.Admin.(EndOffsetsReader); ok && o.KeepLeaderless {
		fetch = reader.EndOffsets
	}

	partitions, err := fetch(ctx, topics)
	if err != nil || len(partitions) == 0 {
		return nil, err
	}
	return partitions, o.FetchCommittedOffsets(ctx, partitions)
}

// FetchEndOffsets is FetchOffsets without the committed offsets.
func (o *Offsets) FetchEndOffsets(ctx context.Context, topics []string) (_ []PartitionOffsets, err error) {
	ctx, end := withResponseTimeout(ctx, &err)
	defer end()

	partitions, err := o.ListPartitions(ctx, topics)
	if err != nil || len(partitions) == 0 {
		return nil, err
	}
	if err := o.FetchStartAndEndOffsets(ctx, partitions); err != nil {
		return nil, partitionLeaderError{err}
	}
	return partitions, nil
}

// FetchStartAndEndOffsets sets the Begin and End fields of each partition. The partitions must be
// distinct. The end offsets are read first.
func (o *Offsets) FetchStartAndEndOffsets(ctx context.Context, partitions []PartitionOffsets) error {
	ends, err := o.List(ctx, partitions, ck.LatestOffsetSpec)
	if err != nil {
		return fmt.Errorf("fetching the end offsets of partitions: %w", err)
	}

	begins, err := o.List(ctx, partitions, ck.EarliestOffsetSpec)
	if err != nil {
		return fmt.Errorf("fetching the start offsets of partitions: %w", err)
	}

	for i := range partitions {
		partitions[i].Begin = begins[i]
		partitions[i].End = ends[i]
	}
	return nil
}

// ErrFetchCommitted means that the request for a consumer group's committed offsets failed.
// FetchCommittedOffsets and FetchOffsets wrap it. That request goes through Offsets.Consumer,
// whereas the requests for start and end offsets go through Offsets.Admin.
var ErrFetchCommitted = errors.New("fetching the consumer group's committed offsets")

// FetchCommittedOffsets updates the committed offsets and metadata of partitions.
func (o *Offsets) FetchCommittedOffsets(ctx context.Context, partitions []PartitionOffsets) (err error) {
	ctx, end := withResponseTimeout(ctx, &err)
	defer end()

	positions := make([]Position, len(partitions))
	for i := range partitions {
		positions[i] = partitions[i].Key().At(0)
	}

	committed, err := o.Consumer.Committed(ctx, positions, timeUntilDeadline(ctx))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrFetchCommitted, err)
	}

	for i := range committed {
		partitions[i].Committed = committed[i].Offset
		partitions[i].Note = committed[i].Metadata
	}
	return nil
}

// ListPartitions returns the partitions of those topics that exist, without their offsets.
func (o *Offsets) ListPartitions(ctx context.Context, topics []string) (_ []PartitionOffsets, err error) {
	ctx, end := withResponseTimeout(ctx, &err)
	defer end()
	if len(topics) == 0 {
		return nil, nil
	}

	described, err := o.Admin.DescribeTopics(ctx, ck.NewTopicCollectionOfTopicNames(topics), TimeoutOption(ctx))
	if err != nil {
		return nil, fmt.Errorf("fetching topic metadata: %w", err)
	}

	var found []PartitionOffsets
	for _, t := range described.TopicDescriptions {
		switch t.Error.Code() {
		case ck.ErrNoError:
		case ck.ErrUnknownTopicOrPart, ck.ErrUnknownTopic:
			continue
		default:
			return nil, fmt.Errorf("fetching the metadata of topic %s: %w", t.Name, &TopicError{t.Name, t.Error})
		}

		id := ""
		if t.TopicID.GetMostSignificantBits() != 0 || t.TopicID.GetLeastSignificantBits() != 0 {
			// Brokers before 2.8 have no topic IDs and report the zero UUID. id is then left empty.
			id = t.TopicID.String()
		}
		for _, p := range t.Partitions {
			found = append(found, PartitionOffsets{Topic: t.Name, ID: id, Number: int32(p.Partition), Leaderless: p.Leader == nil})
		}
	}
	return found, nil
}

// List returns the offset that spec selects for each partition, in order. The partitions must be
// distinct. With KeepLeaderless, it returns 0 for leaderless partitions.
//
// List retries briefly after errors such as NOT_LEADER_FOR_PARTITION, because a newly elected
// leader may be the last broker to learn of its election. That happens with new topics, for
// example. Without the retry, a consumer that has just been assigned the partition would fail and
// leave its group.
func (o *Offsets) List(ctx context.Context, partitions []PartitionOffsets, spec ck.OffsetSpec) ([]int64, error) {
	return o.listEach(ctx, partitions, slices.Repeat([]ck.OffsetSpec{spec}, len(partitions)))
}

// listEach is List with one spec for each partition.
func (o *Offsets) listEach(ctx context.Context, partitions []PartitionOffsets, specs []ck.OffsetSpec) ([]int64, error) {
	for pause := 50 * time.Millisecond; ; pause *= 2 {
		found, err := o.listWithoutRetry(ctx, partitions, specs)
		changing := IsCode(err, ck.ErrNotLeaderForPartition, ck.ErrUnknownLeaderEpoch, ck.ErrFencedLeaderEpoch, ck.ErrOffsetNotAvailable)
		if !changing || pause > time.Second || !wait.For(ctx, pause) {
			return found, err
		}
	}
}

func (o *Offsets) listWithoutRetry(ctx context.Context, partitions []PartitionOffsets, specs []ck.OffsetSpec) ([]int64, error) {
	asked := make(map[ck.TopicPartition]ck.OffsetSpec, len(partitions))
	index := make(map[PartitionKey]int, len(partitions))
	for i := range partitions {
		if p := &partitions[i]; !p.Leaderless || !o.KeepLeaderless {
			asked[ck.TopicPartition{Topic: &p.Topic, Partition: p.Number}] = specs[i]
			index[p.Key()] = i
		}
	}

	found := make([]int64, len(partitions))
	answered := 0
	if len(asked) == 0 {
		return found, nil
	}

	// Read uncommitted, so that the end includes records of other producers' open transactions.
	isolation := ck.SetAdminIsolationLevel(ck.IsolationLevelReadUncommitted)
	timeout := max(timeUntilDeadline(ctx), minListTimeout)
	answer, err := o.Admin.ListOffsets(ctx, asked, isolation, ck.SetAdminRequestTimeout(timeout))
	// librdkafka returns ErrNoent when no partition has a leader, as while a broker starts.
	if IsCode(err, ck.ErrNoent) {
		return nil, ck.NewError(ck.ErrLeaderNotAvailable, "the partitions have no leader", false)
	}
	if err != nil {
		return nil, err
	}

	for p, one := range answer.ResultInfos {
		i, ok := index[PartitionKey{*p.Topic, p.Partition}]
		switch {
		case one.Error.Code() != ck.ErrNoError:
			return nil, &TopicError{*p.Topic, one.Error}
		case ok && one.Offset != ck.OffsetInvalid:
			found[i] = int64(one.Offset)
			answered++
		}
	}

	// A partition whose leader has not answered in time has neither an error nor an offset in the
	// result: rd_kafka_ListOffsets_response_merge ignores the error of the request to the leader.
	if answered != len(asked) {
		silent := fmt.Sprintf("the leaders of %d of %d partitions have not responded", len(asked)-answered, len(asked))
		return nil, ck.NewError(ck.ErrTimedOut, silent, false)
	}
	return found, nil
}

// TimeoutOption returns the option that applies ctx's deadline to a librdkafka request. Without
// the option, an abandoned request would run for a minute, concurrently with its retries.
func TimeoutOption(ctx context.Context) ck.AdminOptionRequestTimeout {
	return ck.SetAdminRequestTimeout(timeUntilDeadline(ctx))
}

// timeUntilDeadline returns the time until ctx's deadline, for calls that take no context.
func timeUntilDeadline(ctx context.Context) time.Duration {
	if until, ok := ctx.Deadline(); ok {
		return max(time.Millisecond, time.Until(until))
	}
	return responseTimeout
}
