package sim

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/installation/installationtest"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

const (
	// Partitions is how many each topic has.
	Partitions = 2

	simPoll = 100 * time.Millisecond // as in consumer.Barrier
)

// Kafka is a Kafka in memory. What the sinks publish is copied to the topics that the consumer
// groups read.
type Kafka struct {
	sinktest.Memory

	Topics      *grouptest.Kafka
	Reader      *installationtest.Kafka // of the owners of names and topics
	Unreachable atomic.Bool             // for the probe before a recovery
	Latency     atomic.Int64            // of a publish; a time.Duration
	FromNodes   Link

	Mu     sync.Mutex
	Copied int             // records
	Groups map[string]bool // those with offsets
	// standalone holds the mode that each new consumer has asked for. All join their group here.
	standalone []bool
}

// NewKafka returns a Kafka without messages.
func NewKafka() *Kafka {
	k := &Kafka{
		Memory: sinktest.Memory{Partitions: Partitions}, Topics: grouptest.New(), Groups: map[string]bool{},
	}
	k.Reader = &installationtest.Kafka{Messages: &k.Memory}
	k.Topics.Session = 10 * time.Second // as a store configures it
	k.Topics.CreateTopic("items", Partitions, false)
	return k
}

// CreateTopic creates a topic that groups can read. If it exists, it is deleted first, together
// with the groups' offsets.
func (k *Kafka) CreateTopic(ctx context.Context, name string) error {
	k.Mu.Lock()
	defer k.Mu.Unlock()

	before := len(k.Records())
	k.DropTopic(name)
	k.Copied -= before - len(k.Records())
	k.Topics.DeleteTopic(name)

	// Groups and sinks must see the same ID.
	created := []kafkasync.Pair{{Topic: name}}
	out, _ := k.Open(ctx) // it never fails
	err := out.PrepareDelayedTopics(ctx, created)
	k.Topics.CreateTopic(name, Partitions, false)
	k.Topics.SetTopicID(name, created[0].ID)
	return err
}

func (k *Kafka) reach(context.Context) error {
	if k.Unreachable.Load() {
		return &kafkasync.Fault{Class: kafkasync.Wait, What: "Kafka is unreachable", Unreachable: true}
	}
	return nil
}

func (k *Kafka) OpenSink(ctx context.Context, host *Host) (sink.Sink, error) {
	opened, err := k.Open(ctx)
	return simSink{opened, k, host}, err
}

type simSink struct {
	*sinktest.MemorySink

	kafka *Kafka
	host  *Host
}

func (s simSink) Publish(ctx context.Context, messages []kafkasync.Message) error {
	if latency := time.Duration(s.kafka.Latency.Load()); latency > 0 && !wait.For(ctx, latency) {
		return context.Cause(ctx)
	}
	if err := s.kafka.FromNodes.RoundTrip(ctx); err != nil {
		return err
	}
	if err := s.host.alive(); err != nil {
		return err
	}

	// The messages are on their way, so they arrive even if the lease has ended during a freeze.
	ctx = context.WithoutCancel(ctx)
	err := s.MemorySink.Publish(ctx, messages)

	k := s.kafka
	k.Mu.Lock()
	defer k.Mu.Unlock()
	for _, m := range k.Records()[k.Copied:] {
		headers, _ := m.AppendHeaders(nil, nil)
		k.Topics.Append(m.Topic, int(m.Partition), grouptest.Record{Key: m.Key, Value: m.Value, Headers: headers})
		k.Copied++
	}
	return err
}

func (k *Kafka) Lag(name, topic string) (lags []consumer.PartitionLag) {
	k.Topics.InspectTopics(func(topics map[string]*grouptest.Topic) {
		for i, p := range cmp.Or(topics[topic], &grouptest.Topic{}).Partitions {
			lags = append(lags, consumer.PartitionLag{Topic: topic, Partition: int32(i), Begin: p.Begin, End: p.End()})
		}
	})
	for i := range lags {
		lags[i].Done = k.Topics.Group(name).Committed(topic, lags[i].Partition)
	}
	return lags
}

func (k *Kafka) GroupNames() []string {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	return slices.Sorted(maps.Keys(k.Groups))
}

// TakeConsumerModes returns and resets standalone.
func (k *Kafka) TakeConsumerModes() (standalone []bool) {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	standalone, k.standalone = k.standalone, nil
	return standalone
}

// HasMembers reports whether a consumer has joined a group.
func (k *Kafka) HasMembers(name string) bool {
	return len(k.Topics.Group(name).PartitionsPerMember()) > 0
}

var errHasMembers = errors.New("the group has members")

// Reset implements leader.Groups.
func (k *Kafka) Reset(_ context.Context, name, topic string, to consumer.Start) ([]consumer.PartitionLag, error) {
	if k.HasMembers(name) {
		return nil, errHasMembers
	}
	for _, p := range k.Lag(name, topic) {
		// The report stands for package consumer, which has started at the earliest offset.
		place := rdkafka.Position{Topic: topic, Partition: p.Partition, Offset: p.Begin, Metadata: group.Report{}.String()}
		if to == consumer.Latest() {
			place.Offset = p.End
		}
		k.Topics.Group(name).SetCommitted(place)
	}

	k.Mu.Lock()
	defer k.Mu.Unlock()
	k.Groups[name] = true
	return k.Lag(name, topic), nil
}

// Delete implements leader.Groups.
func (k *Kafka) Delete(_ context.Context, name string) error {
	if k.HasMembers(name) {
		return errHasMembers
	}
	k.Topics.Group(name).ExpireOffsets()

	k.Mu.Lock()
	defer k.Mu.Unlock()
	delete(k.Groups, name)
	return nil
}

// Find implements status.Groups.
func (k *Kafka) Find(_ context.Context, q kafka.GroupQuery) (kafka.GroupListing, error) {
	found := kafka.GroupListing{Missing: map[string]bool{}}
	for _, name := range q.Expected {
		found.Missing[name] = false
	}

	for _, name := range slices.DeleteFunc(k.GroupNames(), q.Skip) {
		topics := k.progressOf(name, q.Topics)
		if len(topics) > 0 {
			delete(found.Missing, name)
			found.Groups = append(found.Groups, kafka.Group{Name: name, Running: k.HasMembers(name), Topics: topics})
		} else if slices.Contains(q.Expected, name) {
			found.Missing[name] = k.HasMembers(name)
		}
	}

	found.Assigned = map[string]map[string]bool{}
	for _, name := range q.GroupsToDescribe(&found) {
		found.Assigned[name] = k.Topics.Group(name).AssignedTopics()
	}
	return found, nil
}

// progressOf returns a group's progress in those of the topics for which it has offsets.
func (k *Kafka) progressOf(name string, among map[string]bool) (found []kafka.GroupTopic) {
	var existing []string
	k.Topics.InspectTopics(func(topics map[string]*grouptest.Topic) { existing = slices.Sorted(maps.Keys(topics)) })

	for _, topic := range existing {
		if t := k.progress(name, topic); among[topic] && len(t.Committed) > 0 {
			found = append(found, t)
		}
	}
	return found
}

func (k *Kafka) progress(name, topic string) kafka.GroupTopic {
	t := kafka.GroupTopic{
		Topic:     topic,
		Reports:   map[int32]group.Report{},
		Committed: map[int32]int64{},
		Next:      map[int32]int64{},
		Starts:    map[int32]int64{},
		Ends:      map[int32]int64{},
	}

	for _, p := range k.Lag(name, topic) {
		t.Behind += p.Behind()
		t.Next[p.Partition] = max(p.Done, p.Begin)
		t.Starts[p.Partition] = p.Begin
		t.Ends[p.Partition] = p.End
		if p.Done < 0 {
			continue
		}

		t.Done += p.Done
		t.Committed[p.Partition] = p.Done
		if report, ok := group.ParseReport(k.Topics.Group(name).CommittedMetadata(topic, p.Partition)); ok {
			t.Reports[p.Partition] = report
		}
	}
	return t
}

func (k *Kafka) ends(_ context.Context, cfg consumer.Config) (partitions []rdkafka.PartitionOffsets, err error) {
	for _, p := range k.Lag(cfg.Name, cfg.Topics[0]) {
		partitions = append(partitions, rdkafka.PartitionOffsets{
			Topic: p.Topic, Number: p.Partition, Begin: p.Begin, End: p.End,
		})
	}
	return partitions, nil
}

func (*Kafka) Close() {}

// client returns the client of a store process. alive returns an error once the process is killed.
func (k *Kafka) client(alive func() error) store.Client {
	return store.Client{
		NewConsumer: func(cfg consumer.Config, standalone bool) (*consumer.Consumer, error) {
			k.Mu.Lock()
			k.standalone = append(k.standalone, standalone)
			k.Mu.Unlock()
			return consumer.NewOn(cfg, Broker{Kafka: k, Group: k.Topics.Group(cfg.Name), Alive: alive})
		},
		Lag: func(_ context.Context, cfg consumer.Config) ([]consumer.PartitionLag, error) {
			return k.Lag(cfg.Name, cfg.Topics[0]), nil
		},
		Barrier: k.barrier, Tail: k.tail, Ends: k.ends,
	}
}

func (k *Kafka) barrier(ctx context.Context, cfg consumer.Config) error {
	for _, goal := range k.Lag(cfg.Name, cfg.Topics[0]) {
		for goal.Behind() > 0 {
			if !wait.For(ctx, simPoll) {
				return context.Cause(ctx)
			}
			goal.Done = k.Topics.Group(cfg.Name).Committed(goal.Topic, goal.Partition)
		}
	}
	return nil
}

func (k *Kafka) tail(ctx context.Context, o tail.Options, each func(kafkasync.Message) error) error {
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

// Broker is the broker.Broker of one group's process.
type Broker struct {
	Kafka *Kafka
	Group *grouptest.Group
	Alive func() error
}

func (b Broker) Join(context.Context) (joined group.Client, missing []string, err error) {
	var all int // the member cannot be assigned more
	b.Kafka.Topics.InspectTopics(func(topics map[string]*grouptest.Topic) { all = Partitions * len(topics) })

	return simMember{b.Group.Join(all, func(string) error { return b.Alive() }), b.Alive}, nil, nil
}

// OpenDeadLetters creates the topic with one partition.
func (b Broker) OpenDeadLetters(_ context.Context, topic string) (broker.Sender, scan.Reader, error) {
	if len(b.Kafka.Lag("", topic)) == 0 {
		b.Kafka.Topics.CreateTopic(topic, 1, false)
	}
	return letterSender{b, topic}, &grouptest.Scanner{Kafka: b.Kafka.Topics}, nil
}

type letterSender struct {
	Broker

	topic string
}

func (s letterSender) Send(_ context.Context, letters []broker.Record) error {
	if err := s.Alive(); err != nil {
		return err
	}

	for _, r := range letters {
		s.Kafka.Topics.Append(s.topic, 0, grouptest.Record{Key: r.Key, Value: r.Value, Headers: r.Headers})
	}
	return nil
}

func (letterSender) Close() {}

// Tail reads a topic up to its present end.
func (b Broker) Tail(_ context.Context, o tail.Options, each func(kafkasync.Message) error) error {
	for _, p := range b.Kafka.Lag("", o.Topic) {
		from := max(p.Begin, o.Start(p.Partition, Partitions, p.End))

		for _, m := range b.Kafka.Records() {
			if m.Topic != o.Topic || m.Partition != p.Partition || m.Offset < from {
				continue
			}
			if err := each(m); err != nil {
				return err
			}
		}
	}
	return nil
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
