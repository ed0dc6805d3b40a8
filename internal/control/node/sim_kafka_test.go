package node_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

const (
	simPartitions = 2
	simPoll       = 100 * time.Millisecond // as in consumer.Barrier
)

// simKafka is a Kafka in memory. What the sinks publish is copied to the topics that the consumer
// groups read.
type simKafka struct {
	sinktest.Memory

	topics      *grouptest.Kafka
	unreachable atomic.Bool  // for the probe before a recovery
	latency     atomic.Int64 // of a publish; a time.Duration
	fromNodes   link

	mu     sync.Mutex
	copied int             // records
	groups map[string]bool // those with offsets
	// standalone holds the mode that each new consumer has asked for. All join their group here.
	standalone []bool
}

func newSimKafka() *simKafka {
	k := &simKafka{
		Memory: sinktest.Memory{Partitions: simPartitions}, topics: grouptest.New(), groups: map[string]bool{},
	}
	k.topics.Session = 10 * time.Second // as a store configures it
	k.topics.CreateTopic("items", simPartitions, false)
	return k
}

func (k *simKafka) reach(context.Context) error {
	if k.unreachable.Load() {
		return &kafkasync.Fault{Class: kafkasync.Wait, What: "Kafka is unreachable", Unreachable: true}
	}
	return nil
}

func (k *simKafka) openSink(ctx context.Context, host *simHost) (sink.Sink, error) {
	opened, err := k.Open(ctx)
	return simSink{opened, k, host}, err
}

type simSink struct {
	*sinktest.MemorySink

	kafka *simKafka
	host  *simHost
}

func (s simSink) Publish(ctx context.Context, messages []kafkasync.Message) error {
	if latency := time.Duration(s.kafka.latency.Load()); latency > 0 && !wait.For(ctx, latency) {
		return context.Cause(ctx)
	}
	if err := s.kafka.fromNodes.roundTrip(ctx); err != nil {
		return err
	}
	if err := s.host.alive(); err != nil {
		return err
	}

	// The messages are on their way, so they arrive even if the lease has ended during a freeze.
	ctx = context.WithoutCancel(ctx)
	err := s.MemorySink.Publish(ctx, messages)

	k := s.kafka
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, m := range k.Records()[k.copied:] {
		headers, _ := m.AppendHeaders(nil, nil)
		k.topics.Append(m.Topic, int(m.Partition), grouptest.Record{Key: m.Key, Value: m.Value, Headers: headers})
		k.copied++
	}
	return err
}

func (k *simKafka) lag(name, topic string) (lags []consumer.PartitionLag) {
	k.topics.InspectTopics(func(topics map[string]*grouptest.Topic) {
		for i, p := range topics[topic].Partitions {
			lags = append(lags, consumer.PartitionLag{Topic: topic, Partition: int32(i), Begin: p.Begin, End: p.End()})
		}
	})
	for i := range lags {
		lags[i].Done = k.topics.Group(name).Committed(topic, lags[i].Partition)
	}
	return lags
}

func (k *simKafka) groupNames() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Sorted(maps.Keys(k.groups))
}

// takeConsumerModes returns and resets standalone.
func (k *simKafka) takeConsumerModes() (standalone []bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	standalone, k.standalone = k.standalone, nil
	return standalone
}

func (k *simKafka) hasMembers(name string) bool {
	return len(k.topics.Group(name).PartitionsPerMember()) > 0
}

var errHasMembers = errors.New("the group has members")

// Reset implements leader.Groups.
func (k *simKafka) Reset(_ context.Context, name, topic string, to consumer.Start) ([]consumer.PartitionLag, error) {
	if k.hasMembers(name) {
		return nil, errHasMembers
	}
	for _, p := range k.lag(name, topic) {
		place := rdkafka.Position{Topic: topic, Partition: p.Partition, Offset: p.Begin}
		if to == consumer.Latest() {
			place.Offset = p.End
		}
		k.topics.Group(name).SetCommitted(place)
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	k.groups[name] = true
	return k.lag(name, topic), nil
}

// Delete implements leader.Groups.
func (k *simKafka) Delete(_ context.Context, name string) error {
	if k.hasMembers(name) {
		return errHasMembers
	}
	k.topics.Group(name).ExpireOffsets()

	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.groups, name)
	return nil
}

// Find implements status.Groups.
func (k *simKafka) Find(_ context.Context, q kafka.GroupQuery) (kafka.GroupListing, error) {
	found := kafka.GroupListing{Missing: map[string]bool{}}
	for _, name := range q.Expected {
		found.Missing[name] = false
	}

	for _, name := range slices.DeleteFunc(k.groupNames(), q.Skip) {
		delete(found.Missing, name)
		topics := []kafka.GroupTopic{k.progress(name, "items")}
		found.Groups = append(found.Groups, kafka.Group{Name: name, Running: k.hasMembers(name), Topics: topics})
	}
	return found, nil
}

func (k *simKafka) progress(name, topic string) kafka.GroupTopic {
	t := kafka.GroupTopic{
		Topic:     topic,
		Reports:   map[int32]group.Report{},
		Committed: map[int32]int64{},
		Next:      map[int32]int64{},
		Starts:    map[int32]int64{},
		Ends:      map[int32]int64{},
	}

	for _, p := range k.lag(name, topic) {
		t.Done += p.Done
		t.Behind += p.Behind()
		t.Next[p.Partition] = p.Done
		t.Starts[p.Partition] = p.Begin
		t.Ends[p.Partition] = p.End
		if p.Done >= 0 {
			t.Committed[p.Partition] = p.Done
			// Reset commits no metadata, which stands for a start at the earliest offset.
			t.Reports[p.Partition], _ = group.ParseReport(k.topics.Group(name).CommittedMetadata(topic, p.Partition))
		}
	}
	return t
}

func (k *simKafka) ends(_ context.Context, cfg consumer.Config) (partitions []rdkafka.PartitionOffsets, err error) {
	for _, p := range k.lag(cfg.Name, cfg.Topics[0]) {
		partitions = append(partitions, rdkafka.PartitionOffsets{
			Topic: p.Topic, Number: p.Partition, Begin: p.Begin, End: p.End,
		})
	}
	return partitions, nil
}

func (*simKafka) Close() {}

// client returns the client of a store process. alive returns an error once the process is killed.
func (k *simKafka) client(alive func() error) store.Client {
	return store.Client{
		NewConsumer: func(cfg consumer.Config, standalone bool) (*consumer.Consumer, error) {
			k.mu.Lock()
			k.standalone = append(k.standalone, standalone)
			k.mu.Unlock()
			return consumer.NewOn(cfg, simBroker{group: k.topics.Group(cfg.Name), alive: alive})
		},
		Lag: func(_ context.Context, cfg consumer.Config) ([]consumer.PartitionLag, error) {
			return k.lag(cfg.Name, cfg.Topics[0]), nil
		},
		Barrier: k.barrier, Tail: k.tail, Ends: k.ends,
	}
}

func (k *simKafka) barrier(ctx context.Context, cfg consumer.Config) error {
	for _, goal := range k.lag(cfg.Name, cfg.Topics[0]) {
		for goal.Behind() > 0 {
			if !wait.For(ctx, simPoll) {
				return context.Cause(ctx)
			}
			goal.Done = k.topics.Group(cfg.Name).Committed(goal.Topic, goal.Partition)
		}
	}
	return nil
}

func (k *simKafka) tail(ctx context.Context, o tail.Options, each func(kafkasync.Message) error) error {
	for read := len(k.Records()); wait.For(ctx, simPoll); {
		for _, m := range k.Records()[read:] {
			read++
			if m.Topic != o.Topic {
				continue
			}
			if err := each(m); err != nil {
				return err
			}
		}
	}
	return context.Cause(ctx)
}

// simBroker joins one group. A store has no dead-letter topic, so the embedded Broker is never
// called.
type simBroker struct {
	broker.Broker

	group *grouptest.Group
	alive func() error
}

func (b simBroker) Join(context.Context) (joined group.Client, missing []string, err error) {
	return simMember{b.group.Join(simPartitions, func(string) error { return b.alive() }), b.alive}, nil, nil
}

type simMember struct {
	*grouptest.Member

	alive func() error
}

// Close leaves the group. The member of a killed process keeps its partitions until its session
// ends.
func (m simMember) Close() {
	if m.alive() == nil {
		m.Member.Close()
	}
}
