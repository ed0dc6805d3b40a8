package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink"
)

// SetKnownEndOffsets implements sink.Sink.
func (s *Sink) SetKnownEndOffsets(topics []sink.Topic) {
	for _, t := range topics {
		if used := s.topics[t.Name]; used != nil {
			used.SetEndOffsets(t.Ends)
		}
	}
}

// AckedEndOffsets implements sink.Sink.
func (s *Sink) AckedEndOffsets() []sink.Topic {
	s.topicsMu.Lock()
	defer s.topicsMu.Unlock()
	topics := make([]sink.Topic, 0, len(s.topics))
	for name, t := range s.topics {
		topics = append(topics, sink.Topic{Name: name, Ends: t.AckedEndOffsets()})
	}
	return topics
}

// FetchTopics implements sink.Sink. The end offset of a leaderless partition is unknown.
func (s *Sink) FetchTopics(ctx context.Context, names []string) ([]sink.Topic, error) {
	topics, err := s.fetchTopics(ctx, names)
	if !errors.As(err, new(*rdkafka.TopicError)) || isTransient(err) {
		return topics, err
	}

	refused := map[string]*kafkasync.Fault{}
	for i, d := range s.admin.describeTopics(ctx, names) {
		if d.err != nil && !isUnknownTopic(d.err) && !isTransient(d.err) {
			refused[names[i]] = s.admin.refusedTopicFault(names[i], d.err)
		}
	}

	topics, err = s.fetchTopics(ctx, slicesx.Filter(names, func(name string) bool { return refused[name] == nil }))
	if err != nil {
		return nil, err
	}
	return topics, sink.RefuseTopics(refused)
}

// fetchTopics fails as a whole if Kafka refuses one topic.
func (s *Sink) fetchTopics(ctx context.Context, names []string) ([]sink.Topic, error) {
	brokers := rdkafka.Offsets{Admin: s.admin.Admin, KeepLeaderless: true}

	// Fetch the topic IDs first, and the end offsets second, in case a topic is recreated in
	// between. The result then has the old ID, so the next call notices that the ID has changed. In
	// the reverse order, the result would have the new ID with the old offsets, and delay
	// messages would skip the new topic's first records.
	partitions, err := brokers.ListPartitions(ctx, names)
	if err != nil {
		return nil, err
	}

	ends, err := brokers.List(ctx, partitions, ck.LatestOffsetSpec)
	if err != nil {
		return nil, fmt.Errorf("fetching the end offsets of topics: %w", err)
	}

	var topics []sink.Topic
	for i, p := range partitions { // grouped by topic, but unordered within a topic
		if i == 0 || p.Topic != partitions[i-1].Topic {
			topics = append(topics, sink.Topic{Name: p.Topic, ID: p.ID})
		}

		t := &topics[len(topics)-1]
		for len(t.Ends) <= int(p.Number) {
			t.Ends = append(t.Ends, 0)
		}
		t.Ends[p.Number] = ends[i]
		if p.Leaderless {
			t.Ends[p.Number] = -1
		}
	}
	return topics, nil
}

// PrepareDelayedTopics implements sink.Sink.
func (s *Sink) PrepareDelayedTopics(ctx context.Context, pairs []kafkasync.Pair) error {
	if s.broken != nil {
		return fmt.Errorf("fetching the end offsets of topics after the Kafka producer has failed: %w", s.broken)
	}
	s.stall = stall{acked: s.window.acked.Load(), since: time.Now()}

	names := slicesx.Map(pairs, func(p kafkasync.Pair) string { return p.Topic })
	names = slicesx.SortedSet(names)

	err := s.openTopics(ctx, names)
	if err == nil {
		err = s.fetchEndOffsets(ctx, names, pairs)
	}
	s.broken = s.explainKafkaError(err, nil)
	return s.broken
}

// fetchEndOffsets sets the topic ID and the end offsets of each pair. The offset is 0 for a
// partition without a leader.
func (s *Sink) fetchEndOffsets(ctx context.Context, names []string, pairs []kafkasync.Pair) error {
	started := time.Now()
	return s.retry(ctx, func(ctx context.Context) error {
		found, err := s.fetchTopics(ctx, names)
		if failed, ok := errors.AsType[*rdkafka.TopicError](err); ok {
			return s.admin.explainUnlessTransient(failed.Topic, err)
		}
		if err != nil {
			return err
		}

		for i := range pairs {
			p := &pairs[i]
			at := slices.IndexFunc(found, func(t sink.Topic) bool { return t.Name == p.Topic })
			if at < 0 {
				unknown := ck.NewError(ck.ErrUnknownTopicOrPart, "", false)
				if time.Since(started) < propagationTime {
					return transientError{unknown} // a new topic takes time to reach every broker
				}
				return s.admin.topicDeletedFault(p.Topic, unknown)
			}

			p.ID = found[at].ID
			p.Ends = slicesx.Map(found[at].Ends, func(end int64) int64 { return max(0, end) })
		}
		return nil
	})
}
