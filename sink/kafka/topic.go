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
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// initialAdminTimeout is the timeout of an admin request's first attempt. It is short so that
	// an unreachable broker is reported quickly, and doubles with each retry, up to
	// maxAdminTimeout.
	initialAdminTimeout = time.Second
	maxAdminTimeout     = 16 * time.Second
	// metadataTimeout is the timeout of a metadata request. It is short because the request cannot
	// be canceled.
	metadataTimeout = 2 * time.Second
	// propagationTime is how long a new topic may remain unknown to some brokers.
	propagationTime = 30 * time.Second
)

// EnsureTopicsExist implements sink.Sink. It must not run concurrently with Publish.
func (s *Sink) EnsureTopicsExist(ctx context.Context, topics []string) error {
	if s.broken != nil {
		return fmt.Errorf("preparing topics after the Kafka producer has failed: %w", s.broken)
	}
	s.stall = stall{acked: s.window.acked.Load(), since: time.Now()}
	err := s.retry(ctx, func(ctx context.Context) error { return s.awaitBroker(ctx, metadataTimeout) })
	if err == nil {
		s.openExistingTopics(ctx, topics)
	}
	for _, name := range topics {
		if err != nil {
			break
		}
		_, err = s.topicHandle(ctx, name)
	}
	if err != nil {
		s.broken = err
	}
	return err
}

// topicHandle returns librdkafka's handle for a topic. On first use it ensures that the topic
// exists.
func (s *Sink) topicHandle(ctx context.Context, name string) (*rdkafka.Topic, error) {
	if s.last != nil && s.last.Name() == name {
		return s.last, nil
	}
	known, ok := s.topics[name]
	if !ok {
		var err error
		if known, err = s.ensureTopic(ctx, name); err != nil {
			return nil, err
		}
		s.addTopic(known)
	}
	s.last = known
	return known, nil
}

func (s *Sink) addTopic(topic *rdkafka.Topic) {
	s.topicsMu.Lock()
	defer s.topicsMu.Unlock()
	s.topics[topic.Name()] = topic
}

// openExistingTopics creates the handles of many topics with only two requests, whereas topicHandle
// needs two per topic. It skips a topic after any error: topicHandle then retries, creates the
// topic, or reports the error.
func (s *Sink) openExistingTopics(ctx context.Context, names []string) {
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return s.topics[name] != nil })
	if len(names) < 2 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, initialAdminTimeout)
	defer cancel()
	described, err := s.admin.DescribeTopics(ctx, ck.NewTopicCollectionOfTopicNames(names), adminTimeoutOption(ctx))
	if err != nil {
		return
	}
	var existing []*rdkafka.Topic
	for _, d := range described.TopicDescriptions {
		if d.Error.Code() != ck.ErrNoError {
			continue
		}
		if topic, err := s.producer.Topic(d.Name); err == nil {
			existing = append(existing, topic)
		}
	}
	if len(existing) == 0 {
		return
	}
	counts, _ := s.producer.FetchPartitionCounts(metadataTimeout)
	for _, topic := range existing {
		if counts[topic.Name()] > 0 {
			s.addTopic(topic)
		}
	}
}

// unopenedTopics returns the distinct topics of msgs for which the sink has no handle yet.
func (s *Sink) unopenedTopics(msgs []kafkasync.Message) (names []string) {
	for i := range msgs {
		name := msgs[i].Topic
		if (i == 0 || name != msgs[i-1].Topic) && s.topics[name] == nil && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// ensureTopic returns once the topic exists and librdkafka knows its partitions. From then on,
// librdkafka assigns a record's partition immediately, in the produce call. Records that are
// partitioned by key thus stay in order with records that name their partition.
func (s *Sink) ensureTopic(ctx context.Context, name string) (*rdkafka.Topic, error) {
	err := s.retry(ctx, func(ctx context.Context) error {
		_, err := s.describeTopic(ctx, name)
		return err
	})
	if isUnknownTopic(err) {
		if !s.cfg.Topics.Create {
			return nil, s.missingTopicFault(name, err)
		}
		err = s.retry(ctx, func(ctx context.Context) error { return s.createMissingTopic(ctx, name) })
	}
	if err != nil {
		return nil, s.explainTopicError(name, err)
	}
	// Create the handle only now, or librdkafka would request metadata for a missing topic.
	topic, err := s.producer.Topic(name)
	if err != nil {
		return nil, s.explainTopicError(name, err)
	}
	_, err = s.awaitPartitionCount(ctx, topic)
	return topic, err
}

// describeTopic describes the topic without triggering automatic topic creation.
func (s *Sink) describeTopic(ctx context.Context, name string) (ck.TopicDescription, error) {
	result, err := s.admin.DescribeTopics(ctx, ck.NewTopicCollectionOfTopicNames([]string{name}),
		ck.SetAdminOptionIncludeAuthorizedOperations(true), adminTimeoutOption(ctx))
	if err != nil {
		return ck.TopicDescription{}, err
	}
	if len(result.TopicDescriptions) != 1 {
		return ck.TopicDescription{}, fmt.Errorf("describing topic %s: Kafka returned %d descriptions instead of one", name, len(result.TopicDescriptions))
	}
	topic := result.TopicDescriptions[0]
	if topic.Error.Code() != ck.ErrNoError {
		return topic, topic.Error
	}
	return topic, nil
}

// adminTimeoutOption returns the option that applies ctx's deadline to a librdkafka request.
// Without the option, an abandoned request would run for a minute, concurrently with its retries.
func adminTimeoutOption(ctx context.Context) ck.AdminOptionRequestTimeout {
	limit := maxAdminTimeout
	if until, ok := ctx.Deadline(); ok {
		limit = max(time.Millisecond, time.Until(until))
	}
	return ck.SetAdminRequestTimeout(limit)
}

// awaitPartitionCount returns the topic's partition count, once librdkafka knows it. Some
// partitions may be leaderless; librdkafka queues their records in order until a leader is elected,
// and the other partitions continue.
func (s *Sink) awaitPartitionCount(ctx context.Context, topic *rdkafka.Topic) (int32, error) {
	var count int32
	started := time.Now()
	err := s.retry(ctx, func(context.Context) error {
		found, err := s.producer.FetchPartitionCount(topic, metadataTimeout)
		switch {
		case isUnknownTopic(err) && time.Since(started) < propagationTime:
			return transientError{err} // a new topic takes time to reach every broker
		case err != nil:
			return err
		case found == 0:
			return transientError{fmt.Errorf("topic %s has no partitions yet", topic.Name())}
		}
		count = found
		return nil
	})
	if err != nil {
		return 0, s.explainTopicError(topic.Name(), err)
	}
	return count, nil
}

// transientError wraps an error that goes away by itself.
type transientError struct{ err error }

func (e transientError) Error() string { return e.err.Error() }
func (e transientError) Unwrap() error { return e.err }

// retry calls the function until it succeeds or returns a permanent error, or until ctx ends. Like
// Publish, retry waits while Kafka is unreachable, and calls Notify.
func (s *Sink) retry(ctx context.Context, try func(context.Context) error) error {
	limit, pause := initialAdminTimeout, 20*time.Millisecond
	for {
		bounded, cancel := context.WithTimeout(ctx, limit)
		err := try(bounded)
		cancel()
		limit = min(2*limit, maxAdminTimeout)
		switch {
		case ctx.Err() != nil:
			return fmt.Errorf("fetching topic metadata from Kafka: %w", context.Cause(ctx))
		case err == nil:
			s.window.setLastError(nil)
			s.stall.since = time.Now()
			s.notifyIfAcksResumed()
			return nil
		case !isTransient(err):
			return err
		}
		if failed := s.window.failure(); failed != nil {
			return failed
		}
		if s.window.getLastError() == nil {
			s.window.setLastError(err)
		}
		if err := s.checkForStalledAcks(time.Now()); err != nil {
			return err
		}
		s.probeCredentials(ctx)
		wait.For(ctx, pause)
		pause = min(2*pause, stallAfter)
	}
}

// isTransient reports whether the same request may succeed later.
func isTransient(err error) bool {
	var wait transientError
	if errors.As(err, &wait) || errors.Is(err, context.DeadlineExceeded) {
		return true
	}
	var e ck.Error
	if !errors.As(err, &e) {
		return false
	}
	switch e.Code() {
	case ck.ErrTransport, ck.ErrResolve, ck.ErrAllBrokersDown, ck.ErrTimedOut, ck.ErrTimedOutQueue,
		ck.ErrAuthentication, ck.ErrSsl, // retriable: a broker's settings may be changing
		ck.ErrRequestTimedOut, ck.ErrLeaderNotAvailable, ck.ErrNotController, ck.ErrNetworkException,
		ck.ErrBrokerNotAvailable, ck.ErrCoordinatorNotAvailable, ck.ErrThrottlingQuotaExceeded,
		// The errors of a leader change.
		ck.ErrNotLeaderForPartition, ck.ErrUnknownLeaderEpoch, ck.ErrFencedLeaderEpoch, ck.ErrOffsetNotAvailable:
		return true
	default:
		return false
	}
}

func isUnknownTopic(err error) bool {
	return rdkafka.IsCode(err, ck.ErrUnknownTopicOrPart, ck.ErrUnknownTopic, ck.ErrUnknownPartition)
}
