package consumertest

import (
	"context"
	"maps"
	"slices"
	"strconv"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
)

// FailDeadLetters makes the dead-letter topic reject messages with err. FailDeadLetters(nil) ends
// the failures.
func (k *Kafka) FailDeadLetters(err error) {
	k.broker.mu.Lock()
	defer k.broker.mu.Unlock()
	k.broker.lettersErr = err
}

// DeadLetter is a record of the dead-letter topic.
type DeadLetter struct {
	Key, Value []byte
	Headers    map[string]string
}

// DeadLetters returns all dead letters, in order.
func (k *Kafka) DeadLetters() []DeadLetter {
	return k.deadLettersWhere(func(r *grouptest.Record) bool {
		return slices.ContainsFunc(r.Headers, func(h kafkasync.Header) bool { return h.Key == deadletter.HeaderTopic })
	})
}

// OpenDeadLetters returns one dead letter for each row that has not succeeded since, in order. With
// consumer.OnChange, it returns one for each such change.
func (k *Kafka) OpenDeadLetters() []DeadLetter {
	k.t.Helper()

	set := deadletter.NewSet(k.cfg.DeadLetters, k.cfg.Name)
	if err := set.Update(k.t.Context(), &grouptest.Scanner{Kafka: k.broker.Kafka}); err != nil {
		k.t.Fatal(err)
	}

	open := set.OpenOffsets()[0]
	return k.deadLettersWhere(func(r *grouptest.Record) bool { return open[r.Offset] })
}

// Redrive sends dead letters back to their partitions, as 'kafkasync dlq redrive' does.
func (k *Kafka) Redrive(letters ...DeadLetter) {
	k.t.Helper()
	k.broker.publishing.Lock()
	for _, l := range letters {
		r := deadletter.Annotate(l.record())
		partition, _ := strconv.Atoi(l.Headers[deadletter.HeaderPartition]) // the consumer has written it
		k.broker.Append(l.Headers[deadletter.HeaderTopic], partition, grouptest.Record{Key: r.Key, Value: r.Value, Headers: r.Headers})
	}
	k.broker.publishing.Unlock()

	k.Pass(deliveryDelay)
}

// Discard closes dead letters, as 'kafkasync dlq discard' does.
func (k *Kafka) Discard(letters ...DeadLetter) {
	for _, l := range letters {
		r := deadletter.Resolution(k.cfg.Name, l.Headers[deadletter.HeaderTopic], l.record())
		r = deadletter.ForChange(r, l.Headers[deadletter.HeaderChange])
		k.broker.Append(k.cfg.DeadLetters, 0, grouptest.Record{Key: r.Key, Value: r.Value, Headers: r.Headers})
	}
}

func (l DeadLetter) record() broker.Record {
	r := broker.Record{Key: l.Key, Value: l.Value}
	for _, name := range slices.Sorted(maps.Keys(l.Headers)) {
		r.Headers = append(r.Headers, kafkasync.Header{Key: name, Value: []byte(l.Headers[name])})
	}
	return r
}

func (k *Kafka) deadLettersWhere(matches func(*grouptest.Record) bool) (all []DeadLetter) {
	if k.cfg.DeadLetters == "" {
		return nil
	}

	for _, r := range k.broker.PartitionRecords(k.cfg.DeadLetters, 0) {
		if !matches(&r) {
			continue
		}

		one := DeadLetter{Key: r.Key, Value: r.Value, Headers: map[string]string{}}
		for _, h := range r.Headers {
			one.Headers[h.Key] = string(h.Value)
		}
		all = append(all, one)
	}
	return all
}

// OpenDeadLetters implements broker.Broker.
func (m *inMemoryBroker) OpenDeadLetters(_ context.Context, topic string) (broker.Sender, scan.Reader, error) {
	return &inMemorySender{broker: m, topic: topic}, m.scanner, nil
}

// inMemorySender implements broker.Sender for a topic with one partition.
type inMemorySender struct {
	broker *inMemoryBroker
	topic  string
}

func (s *inMemorySender) Send(_ context.Context, records []broker.Record) error {
	s.broker.mu.Lock()
	defer s.broker.mu.Unlock()
	if s.broker.lettersErr != nil {
		return s.broker.lettersErr
	}

	for _, r := range records {
		s.broker.Kafka.Append(s.topic, 0, grouptest.Record{Key: r.Key, Value: r.Value, Headers: r.Headers})
	}
	return nil
}

func (*inMemorySender) Close() {}
