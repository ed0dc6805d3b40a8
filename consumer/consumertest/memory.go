package consumertest

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// inMemoryBroker implements broker.Broker with an in-memory Kafka and a dead-letter topic.
type inMemoryBroker struct {
	*grouptest.Kafka

	topics     []string
	name       string // of the group
	scanner    *grouptest.Scanner
	appended   wait.Signal
	publishing sync.RWMutex // held by Publish, so that the consumer sees its messages arrive together

	mu         sync.Mutex
	commitErr  error // if set, all commits fail with it
	lettersErr error // if set, sending dead letters fails with it
}

func newInMemoryBroker(cfg consumer.Config) *inMemoryBroker {
	m := &inMemoryBroker{Kafka: grouptest.New(), topics: cfg.Topics, name: cfg.Name}
	m.scanner = &grouptest.Scanner{Kafka: m.Kafka}

	for _, topic := range cfg.Topics {
		m.CreateTopic(topic, Partitions, false)
	}
	if cfg.DeadLetters != "" {
		m.CreateTopic(cfg.DeadLetters, 1, false)
	}
	return m
}

func (m *inMemoryBroker) group() *grouptest.Group { return m.Group(m.name) }

// Join implements broker.Broker. The new member is assigned all partitions.
func (m *inMemoryBroker) Join(context.Context) (joined group.Client, missing []string, err error) {
	for _, topic := range m.topics {
		for p := range int32(Partitions) {
			m.group().ReclaimFromOtherProcess(rdkafka.KeyOf(topic, p))
		}
	}
	return m.group().Join(Partitions*len(m.topics), m.injectCommitError), nil, nil
}

// Append writes a record, and wakes Tail.
func (m *inMemoryBroker) Append(topic string, partition int, r grouptest.Record) (grouptest.Record, bool) {
	defer m.appended.Broadcast()
	return m.Kafka.Append(topic, partition, r)
}

// Tail implements broker.Broker.
func (m *inMemoryBroker) Tail(ctx context.Context, o tail.Options, each func(kafkasync.Message) error) error {
	next := map[int32]int64{}
	for {
		appended := m.appended.Next()
		for p := range int32(Partitions) {
			records := m.PartitionRecords(o.Topic, p)
			if _, started := next[p]; !started && len(records) > 0 {
				next[p] = o.Start(p, Partitions, records[len(records)-1].Offset+1)
			}

			for i := range records {
				r := &records[i]
				if r.Offset < next[p] {
					continue
				}
				next[p] = r.Offset + 1

				message, err := decodeRecord(o.Topic, p, r)
				if err != nil {
					return err
				}
				if err := each(message); err != nil {
					return err
				}
			}
		}

		if o.ToEnd {
			return nil
		}

		select {
		case <-appended:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func decodeRecord(topic string, partition int32, r *grouptest.Record) (message kafkasync.Message, err error) {
	message = kafkasync.Message{
		Topic:     topic,
		Partition: partition,
		Offset:    r.Offset,
		Key:       slices.Clone(r.Key),
		Value:     slices.Clone(r.Value),
	}

	for _, h := range r.Headers {
		err = cmp.Or(err, message.SetHeader(h.Key, h.Value))
	}
	return message, err
}

// injectCommitError is the fault hook that the fake Kafka client calls with the name of each
// operation. It returns m.commitErr for offset commits, and nil otherwise.
func (m *inMemoryBroker) injectCommitError(point string) error {
	m.publishing.RLock()
	defer m.publishing.RUnlock()
	if !strings.HasPrefix(point, "Committing") {
		return nil
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	return m.commitErr
}
