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

// memory implements broker.Broker with an in-memory Kafka and a dead-letter topic.
type memory struct {
	*grouptest.Kafka

	topics []string
	name   string // of the group

	mu         sync.Mutex
	commitErr  error // if set, all commits fail with it
	letters    []broker.Letter
	lettersErr error // if set, sending dead letters fails with it
}

func newMemory(topics []string, groupName string) *memory {
	m := &memory{Kafka: grouptest.New(), topics: topics, name: groupName}
	for _, topic := range topics {
		m.Create(topic, Partitions, false)
	}
	return m
}

func (m *memory) group() *grouptest.Group { return m.Group(m.name) }

// Join implements broker.Broker. The new member is assigned all partitions.
func (m *memory) Join(context.Context) (joined group.Client, missing []string, err error) {
	for _, topic := range m.topics {
		for p := range int32(Partitions) {
			m.group().ReturnFromExternalMember(rdkafka.KeyOf(topic, p))
		}
	}
	return m.group().Join(Partitions*len(m.topics), m.injectCommitError), nil, nil
}

// injectCommitError is the hook around each of the member's Kafka calls. It injects commitErr.
func (m *memory) injectCommitError(point string) error {
	if !strings.HasPrefix(point, "Committing") {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.commitErr
}

func (m *memory) failCommits(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.commitErr = err
}

func (m *memory) failDeadLetters(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lettersErr = err
}

func (m *memory) sentDeadLetters() []broker.Letter {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.letters)
}

// OpenSender implements broker.Broker.
func (m *memory) OpenSender(context.Context, string) (broker.Sender, error) { return m, nil }

// Send implements broker.Sender.
func (m *memory) Send(_ context.Context, letters []broker.Letter) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lettersErr == nil {
		m.letters = append(m.letters, letters...)
	}
	return m.lettersErr
}

// Close implements broker.Sender.
func (m *memory) Close() {}
