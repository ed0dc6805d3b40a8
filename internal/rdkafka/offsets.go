package rdkafka

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// answerTimeout is how long the brokers may take for an answer of Offsets.
const answerTimeout = 10 * time.Second

// minListTimeout is the shortest request timeout that ListOffsets gets; its context may still end the wait earlier.
// rd_kafka_topic_partition_list_query_leaders_async starts the request's timer, and then works on the request in the calling thread.
// If the timer fires before that thread is done, librdkafka's main thread frees the request, and the process crashes.
const minListTimeout = 5 * time.Second

// Standing holds a partition's offsets, and what the group has committed for it.
type Standing struct {
	Topic     string
	ID        string // the topic's id, as in kafkasync.Pair: a topic that is deleted and created again gets another one; "" if the brokers have no ids
	Number    int32
	Begin     int64  // the oldest offset that still exists
	End       int64  // the offset of the next record to be written
	Committed int64  // by the group; -1: nothing
	Note      string // the metadata that the group has committed with the offset

	Leaderless bool // no broker leads the partition, because those that have it are down; Begin and End are not known then
}

// TopicAdmin is the part of an admin client that Offsets uses.
type TopicAdmin interface {
	DescribeTopics(context.Context, ck.TopicCollection, ...ck.DescribeTopicsAdminOption) (ck.DescribeTopicsResult, error)
	ListOffsets(context.Context, map[ck.TopicPartition]ck.OffsetSpec, ...ck.ListOffsetsAdminOption) (ck.ListOffsetsResult, error)
}

// Offsets asks the brokers for partitions and their offsets. Each answer takes at most answerTimeout. It is safe for concurrent use.
type Offsets struct {
	Admin    TopicAdmin
	Consumer *Consumer // asked for the committed offsets; only Survey needs it
	// KeepLeaderless lets Survey return partitions without a leader too. Otherwise it fails if there is one.
	KeepLeaderless bool
}

// Config returns the settings of a client of confluent-kafka-go: Defaults, the user's properties, and those that must not differ, which win.
func Config(clientID string, brokers []string, properties map[string]string) ck.ConfigMap {
	m := ck.ConfigMap{}
	for _, more := range []map[string]string{Defaults(clientID), properties} {
		for name, value := range more {
			m[name] = value
		}
	}
	m["bootstrap.servers"], m["allow.auto.create.topics"] = strings.Join(brokers, ","), "false"
	m["log_level"] = "0" // the calls and events have the errors that matter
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
		"statistics.interval.ms": "0", // nobody reads the client's events, so reports would fill the memory
		// false: librdkafka connects to all brokers, not only to those that it has a request for. With true, while a request
		// waits for an unreachable broker, librdkafka would follow each failed connection with the next one at once, 16,000 a second:
		// rd_kafka_broker_get_async asks for a connection whenever a broker's state changes, and a failure is such a change.
		"enable.sparse.connections": "false",
	}
}

// PartitionKey identifies a partition in a map. confluent-kafka-go's TopicPartition holds a pointer, so equal ones differ.
type PartitionKey struct {
	Topic  string
	Number int32
}

// KeyOf returns the key of a partition.
func KeyOf(topic string, number int32) PartitionKey { return PartitionKey{topic, number} }

// Key returns the partition's key.
func (s *Standing) Key() PartitionKey { return PartitionKey{s.Topic, s.Number} }

// inTime returns a context for one answer, which ends after answerTimeout. end must be called when the answer is there: if
// the limit has ended it, *err becomes ErrTimedOut.
func inTime(ctx context.Context, err *error) (asking context.Context, end func()) {
	asking, cancel := context.WithTimeout(ctx, answerTimeout)
	return asking, func() {
		if *err != nil && asking.Err() != nil && ctx.Err() == nil {
			*err = fmt.Errorf("%w: %w", *err, ck.NewError(ck.ErrTimedOut, fmt.Sprintf("no broker has responded for %s", answerTimeout), false))
		}
		cancel()
	}
}

// Survey returns the partitions of those topics that exist, in any order, with all their fields. It reads the ends first, so records that
// are written meanwhile are not included.
func (o *Offsets) Survey(ctx context.Context, topics []string) (_ []Standing, err error) {
	ctx, end := inTime(ctx, &err)
	defer end()
	partitions, err := o.Partitions(ctx, topics)
	if err != nil || len(partitions) == 0 {
		return nil, err
	}
	if err := o.Bounds(ctx, partitions); err != nil {
		return nil, err
	}
	return partitions, o.Refresh(ctx, partitions)
}

// Bounds sets Begin and End of partitions, which must be distinct. It reads the ends first.
func (o *Offsets) Bounds(ctx context.Context, partitions []Standing) error {
	ends, err := o.List(ctx, partitions, ck.LatestOffsetSpec)
	if err != nil {
		return fmt.Errorf("fetching the end offsets of partitions: %w", err)
	}
	begins, err := o.List(ctx, partitions, ck.EarliestOffsetSpec)
	if err != nil {
		return fmt.Errorf("fetching the start offsets of partitions: %w", err)
	}
	for i := range partitions {
		partitions[i].Begin, partitions[i].End = begins[i], ends[i]
	}
	return nil
}

// ErrNoCommits is the error of Refresh and Survey if the member's own client got no answer about the committed offsets.
var ErrNoCommits = errors.New("fetching the consumer group's committed offsets")

// Refresh asks again for what the group has committed for partitions.
func (o *Offsets) Refresh(ctx context.Context, partitions []Standing) (err error) {
	ctx, end := inTime(ctx, &err)
	defer end()
	places := make([]Place, len(partitions))
	for i := range partitions {
		places[i] = Place{Topic: partitions[i].Topic, Partition: partitions[i].Number}
	}
	committed, err := o.Consumer.Committed(ctx, places, remaining(ctx))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNoCommits, err)
	}
	for i := range committed {
		partitions[i].Committed, partitions[i].Note = committed[i].Offset, committed[i].Metadata
	}
	return nil
}

// Partitions returns the partitions of those topics that exist, without their offsets.
func (o *Offsets) Partitions(ctx context.Context, topics []string) (_ []Standing, err error) {
	ctx, end := inTime(ctx, &err)
	defer end()
	if len(topics) == 0 {
		return nil, nil
	}
	described, err := o.Admin.DescribeTopics(ctx, ck.NewTopicCollectionOfTopicNames(topics), RequestTimeout(ctx))
	if err != nil {
		return nil, fmt.Errorf("fetching topic metadata: %w", err)
	}
	var found []Standing
	for _, t := range described.TopicDescriptions {
		switch t.Error.Code() {
		case ck.ErrNoError:
		case ck.ErrUnknownTopicOrPart, ck.ErrUnknownTopic:
			continue
		default:
			return nil, fmt.Errorf("fetching the metadata of topic %s: %w", t.Name, t.Error)
		}
		id := ""
		if t.TopicID.GetMostSignificantBits() != 0 || t.TopicID.GetLeastSignificantBits() != 0 {
			id = t.TopicID.String() // the zero id: brokers before 2.8 have no topic ids
		}
		for _, p := range t.Partitions {
			found = append(found, Standing{Topic: t.Name, ID: id, Number: int32(p.Partition), Leaderless: p.Leader == nil})
		}
	}
	return found, nil
}

// List returns the offset that spec asks for, of each partition, in their order. The partitions must be distinct. With
// KeepLeaderless, it returns 0 for those without a leader.
//
// While a partition gets a leader, as that of a new topic does, its leader may be the last to know. List asks again for a moment: the
// error would end a membership that has just got the partition.
func (o *Offsets) List(ctx context.Context, partitions []Standing, spec ck.OffsetSpec) ([]int64, error) {
	for pause := 50 * time.Millisecond; ; pause *= 2 {
		found, err := o.list(ctx, partitions, spec)
		changing := IsCode(err, ck.ErrNotLeaderForPartition, ck.ErrUnknownLeaderEpoch, ck.ErrFencedLeaderEpoch, ck.ErrOffsetNotAvailable)
		if !changing || pause > time.Second {
			return found, err
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(pause):
		}
	}
}

func (o *Offsets) list(ctx context.Context, partitions []Standing, spec ck.OffsetSpec) ([]int64, error) {
	asked, index := make(map[ck.TopicPartition]ck.OffsetSpec, len(partitions)), make(map[PartitionKey]int, len(partitions))
	for i := range partitions {
		if p := &partitions[i]; !p.Leaderless || !o.KeepLeaderless {
			asked[ck.TopicPartition{Topic: &p.Topic, Partition: p.Number}], index[p.Key()] = spec, i
		}
	}
	found, answered := make([]int64, len(partitions)), 0
	if len(asked) == 0 {
		return found, nil
	}
	// Read uncommitted, so that the end includes records of other producers' open transactions.
	isolation, timeout := ck.SetAdminIsolationLevel(ck.IsolationLevelReadUncommitted), max(remaining(ctx), minListTimeout)
	answer, err := o.Admin.ListOffsets(ctx, asked, isolation, ck.SetAdminRequestTimeout(timeout))
	if IsCode(err, ck.ErrNoent) { // librdkafka's code for partitions that all have no leader, as while a broker starts
		return nil, ck.NewError(ck.ErrLeaderNotAvailable, "the partitions have no leader", false)
	}
	if err != nil {
		return nil, err
	}
	for p, one := range answer.ResultInfos {
		i, ok := index[PartitionKey{*p.Topic, p.Partition}]
		switch {
		case one.Error.Code() != ck.ErrNoError:
			return nil, one.Error
		case ok && one.Offset != ck.OffsetInvalid:
			found[i] = int64(one.Offset)
			answered++
		}
	}
	// A partition whose leader has not answered in time has neither an error nor an offset in the result:
	// rd_kafka_ListOffsets_response_merge ignores the error of the request to the leader.
	if answered != len(asked) {
		return nil, ck.NewError(ck.ErrTimedOut, fmt.Sprintf("the leaders of %d of %d partitions have not responded", len(asked)-answered, len(asked)), false)
	}
	return found, nil
}

// RequestTimeout makes librdkafka end a request with ctx too. Otherwise the request would go on for a minute.
func RequestTimeout(ctx context.Context) ck.AdminOptionRequestTimeout {
	return ck.SetAdminRequestTimeout(remaining(ctx))
}

// remaining returns the time until ctx's deadline, for calls that take no context.
func remaining(ctx context.Context) time.Duration {
	if until, ok := ctx.Deadline(); ok {
		return max(time.Millisecond, time.Until(until))
	}
	return answerTimeout
}

// At returns the offset of the first record with a timestamp of t or later, or the partition's end if there is none.
func (o *Offsets) At(ctx context.Context, topic string, partition int32, t time.Time) (_ int64, err error) {
	ctx, end := inTime(ctx, &err)
	defer end()
	one := []Standing{{Topic: topic, Number: partition}}
	found, err := o.List(ctx, one, ck.NewOffsetSpecForTimestamp(t.UnixMilli()))
	if err != nil {
		return 0, fmt.Errorf("fetching the offset for a timestamp: %w", err)
	}
	if found[0] >= 0 {
		return found[0], nil
	}
	ends, err := o.List(ctx, one, ck.LatestOffsetSpec) // all records are older than t
	if err != nil {
		return 0, fmt.Errorf("fetching the end offset of a partition: %w", err)
	}
	return ends[0], nil
}
