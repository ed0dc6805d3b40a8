package consumertest

import (
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// inMemoryBroker implements broker.Broker with an in-memory Kafka and a dead-letter topic.
type inMemoryBroker struct {
	*grouptest.Kafka

	topics []string
	name   string // of the group

	mu         sync.Mutex
	commitErr  error // if set, all commits fail with it
	letters    []broker.Record
	lettersErr error // if set, sending dead letters fails with it
}

func newInMemoryBroker(topics []string, groupName string) *inMemoryBroker {
	m := &inMemoryBroker{Kafka: grouptest.New(), topics: topics, name: groupName}
	for _, topic := range topics {
		m.CreateTopic(topic, Partitions, false)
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

// injectCommitError is the fault hook that the fake Kafka client calls with the name of each
// operation. It returns m.commitErr for offset commits, and nil otherwise.
func (m *inMemoryBroker) injectCommitError(point string) error {
	if !strings.HasPrefix(point, "Committing") {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.commitErr
}

func (m *inMemoryBroker) failCommits(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.commitErr = err
}

func (m *inMemoryBroker) failDeadLetters(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lettersErr = err
}

func (m *inMemoryBroker) sentDeadLetters() []broker.Record {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.letters)
}

// OpenSender implements broker.Broker.
func (m *inMemoryBroker) OpenSender(context.Context, string) (broker.Sender, error) { return m, nil }

// Send implements broker.Sender.
func (m *inMemoryBroker) Send(_ context.Context, letters []broker.Record) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lettersErr == nil {
		m.letters = append(m.letters, letters...)
	}
	return m.lettersErr
}

// Close implements broker.Sender.
func (m *inMemoryBroker) Close() {}
