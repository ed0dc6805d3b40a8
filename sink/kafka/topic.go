package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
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
		err = s.openTopics(ctx, topics)
	}

	if sink.RefusedTopics(err) == nil {
		s.broken = err
	}
	return err
}

// openTopics returns once the topics exist and librdkafka knows their partitions. From then on,
// librdkafka assigns a record's partition immediately, in the produce call. Records that are
// partitioned by key thus stay in order with records that name their partition. If Kafka refuses
// some topics, the others are opened.
func (s *Sink) openTopics(ctx context.Context, names []string) error {
	names = slicesx.Filter(names, func(name string) bool { return s.topics[name] == nil })
	if len(names) == 0 {
		return nil
	}

	names = slicesx.SortedSet(names)
	refused, err := s.ensureTopics(ctx, names)
	if err != nil {
		return err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return refused[name] != nil })

	// Create the handles only now, or librdkafka would request metadata for a missing topic.
	handles := make([]*rdkafka.Topic, len(names))
	for i, name := range names {
		if handles[i], err = s.producer.Topic(name); err != nil {
			return s.admin.explainTopicError(name, err)
		}
	}

	for i, topic := range handles {
		if topic.Partitions() == 0 && i+1 < len(handles) {
			_ = s.producer.FetchPartitionCounts(metadataTimeout) // awaitPartitionCount reports errors
		}
		if topic.Partitions() == 0 {
			if _, err := s.awaitPartitionCount(ctx, topic); err != nil {
				return err
			}
		}

		s.topicsMu.Lock()
		s.topics[topic.Name()] = topic
		s.topicsMu.Unlock()
	}

	if len(names) > 0 {
		s.connectWide(ctx)
	}
	return sink.RefuseTopics(refused)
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

// ensureTopics creates the topics that are missing, if the config file allows that. It returns the
// topics that cannot be used, which may be none.
func (s *Sink) ensureTopics(ctx context.Context, names []string) (map[string]*kafkasync.Fault, error) {
	refused := map[string]*kafkasync.Fault{}
	missing := map[string]error{}
	err := s.retry(ctx, func(ctx context.Context) error {
		clear(refused)
		clear(missing)

		for i, d := range s.admin.describeTopics(ctx, names) {
			switch name := names[i]; {
			case isUnknownTopic(d.err):
				missing[name] = d.err
			case isTransient(d.err):
				return d.err
			case d.err != nil:
				refused[name] = s.admin.refusedTopicFault(name, d.err)
			}
		}
		return nil
	})
	if err != nil || len(missing) == 0 {
		return refused, err
	}

	names = slices.Sorted(maps.Keys(missing))
	if err := s.admin.partitions.learn(ctx, names); err != nil {
		s.log.WarnContext(ctx, "the tables' sizes are unknown, so their new topics get the partitions of large tables", "err", err)
	}

	if !s.cfg.Topics.Create {
		for name, why := range missing {
			refused[name] = s.admin.missingTopicFault(name, why)
		}
		return refused, nil
	}

	err = s.retry(ctx, func(ctx context.Context) error {
		failed, err := s.admin.createMissingTopics(ctx, names)
		for name, why := range failed {
			refused[name] = s.admin.refusedTopicFault(name, why)
		}
		return err
	})
	return refused, err
}

func (a *topicAdmin) explainUnlessTransient(name string, err error) error {
	if isTransient(err) {
		return err
	}
	return a.explainTopicError(name, err)
}

// description is a topic's description, or the reason why there is none.
type description struct {
	ck.TopicDescription

	err error
}

// describeTopics describes each topic, in one request and without automatic topic creation.
func (a *topicAdmin) describeTopics(ctx context.Context, names []string) []description {
	result, err := a.DescribeTopics(ctx, ck.NewTopicCollectionOfTopicNames(names),
		ck.SetAdminOptionIncludeAuthorizedOperations(true), rdkafka.TimeoutOption(ctx))

	found := map[string]description{}
	for _, d := range result.TopicDescriptions {
		found[d.Name] = description{d, nilIfNoError(d.Error)}
	}

	return slicesx.Map(names, func(name string) description {
		if d, ok := found[name]; ok {
			return d
		}
		return description{err: cmp.Or(err, fmt.Errorf("describing topic %s: Kafka's response omits it", name))}
	})
}

func nilIfNoError(err ck.Error) error {
	if err.Code() == ck.ErrNoError {
		return nil
	}
	return err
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
		return 0, s.admin.explainTopicError(topic.Name(), err)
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
	limit := initialAdminTimeout
	pause := 20 * time.Millisecond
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
	return errors.As(err, new(transientError)) || errors.Is(err, context.DeadlineExceeded) || rdkafka.IsCode(err,
		ck.ErrTransport, ck.ErrResolve, ck.ErrAllBrokersDown, ck.ErrTimedOut, ck.ErrTimedOutQueue,
		ck.ErrAuthentication, ck.ErrSsl, // retriable: a broker's settings may be changing
		ck.ErrRequestTimedOut, ck.ErrLeaderNotAvailable, ck.ErrNotController, ck.ErrNetworkException,
		ck.ErrBrokerNotAvailable, ck.ErrCoordinatorNotAvailable, ck.ErrThrottlingQuotaExceeded,
		// The errors of a leader change.
		ck.ErrNotLeaderForPartition, ck.ErrUnknownLeaderEpoch, ck.ErrFencedLeaderEpoch, ck.ErrOffsetNotAvailable)
}

func isTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || rdkafka.IsCode(err, ck.ErrTimedOut, ck.ErrTimedOutQueue)
}

func isUnknownTopic(err error) bool {
	return rdkafka.IsCode(err, ck.ErrUnknownTopicOrPart, ck.ErrUnknownTopic, ck.ErrUnknownPartition)
}
