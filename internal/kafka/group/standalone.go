package group

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// StandaloneConsumer implements Client for the only consumer of a group. It assigns itself all
// partitions, and uses the group only to store offsets. A group member needs a librdkafka client of
// its own, with four threads and a heartbeat; standalone consumers share their clients (see
// fetcher). Kafka rejects a standalone consumer's commits while the group has members.
type StandaloneConsumer struct {
	admin              *PoolAdmin
	topics             []string
	expectedPartitions int
	fetcher            *fetcher
	waiter             *rdkafka.RecordWaiter
	commit             sync.WaitGroup // the asynchronous commit

	sendCommit func([]rdkafka.Position) error

	mu       sync.Mutex
	events   []any // at most one Committed, and one Assigned for each change of the topics
	err      error // the client's latest error that Poll has not returned
	fatal    error
	assigned map[rdkafka.PartitionKey]bool
	// committed caches the group's offsets, which no other consumer changes.
	committed map[rdkafka.PartitionKey]rdkafka.Position
}

// OpenStandaloneConsumer returns the group's only consumer, which reads the given partitions of the
// topics.
func (a *PoolAdmin) OpenStandaloneConsumer(
	ctx context.Context, topics []string, partitions []Partition, log *slog.Logger,
) (*StandaloneConsumer, error) {
	waiter, err := rdkafka.NewRecordWaiter()
	if err != nil {
		return nil, err
	}

	s := &StandaloneConsumer{
		admin:              a,
		topics:             topics,
		expectedPartitions: max(1, len(partitions)),
		waiter:             waiter,
		assigned:           map[rdkafka.PartitionKey]bool{},
		committed:          map[rdkafka.PartitionKey]rdkafka.Position{},
	}
	s.sendCommit = func(positions []rdkafka.Position) error {
		// Ignore the cancellation of ctx, because a consumer still commits while it shuts down.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), rdkafka.BlockingCallTimeout)
		defer cancel()
		return a.Commit(ctx, positions)
	}

	if s.fetcher, err = a.pool.fetchers.acquire(s, log); err != nil {
		waiter.Close()
		return nil, err
	}

	s.assignNewPartitions(partitions)
	return s, nil
}

// assignNewPartitions queues an rdkafka.Assigned for the partitions that were not assigned before.
func (s *StandaloneConsumer) assignNewPartitions(found []Partition) {
	s.mu.Lock()
	defer s.mu.Unlock()

	var added []rdkafka.Position
	for _, p := range found {
		if !s.assigned[p.Key()] {
			s.assigned[p.Key()] = true
			added = append(added, rdkafka.Position{Topic: p.Topic, Partition: p.Number})
		}
	}

	if len(added) > 0 {
		s.events = append(s.events, rdkafka.Assigned{Places: added})
		s.InterruptPoll()
	}
}

// reportError hands this consumer an error from the Kafka client that it shares with other
// consumers, and wakes Poll to return it. err is an error to show in the status. fatal is an error
// that has made the client unusable. Either may be nil.
func (s *StandaloneConsumer) reportError(err, fatal error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err = err; fatal != nil {
		s.fatal = fatal
	}
	s.InterruptPoll()
}

// Subscribe implements Subscriber. It does nothing, because OpenStandaloneConsumer has set the
// topics.
func (s *StandaloneConsumer) Subscribe([]string) error { return nil }

// Rejoin implements Client. It does nothing, because FetchOffsets assigns every partition.
func (s *StandaloneConsumer) Rejoin([]string) error { return nil }

// Poll implements Subscriber. It also returns when records arrive.
func (s *StandaloneConsumer) Poll(limit time.Duration) (event any, err error) {
	if event, err = s.nextEvent(); event != nil || err != nil {
		return event, err
	}
	s.waiter.Wait(limit)
	return s.nextEvent()
}

func (s *StandaloneConsumer) nextEvent() (event any, fatal error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case len(s.events) > 0:
		event, s.events = s.events[0], s.events[1:]
	case s.err != nil:
		event = s.err
		s.err = nil
	}
	return event, s.fatal
}

// WakeOnRecords does nothing, because Poll always returns when records arrive.
func (s *StandaloneConsumer) WakeOnRecords(time.Duration) error { return nil }

// InterruptPoll implements Member.
func (s *StandaloneConsumer) InterruptPoll() { s.waiter.Wake() }

// ExpectedPartitionCount implements Subscriber.
func (s *StandaloneConsumer) ExpectedPartitionCount() int { return s.expectedPartitions }

// Assign implements PartitionAssigner.
func (s *StandaloneConsumer) Assign(positions []rdkafka.Position) ([]PartitionReader, error) {
	defer s.InterruptPoll() // for records that arrived before Watch
	return s.fetcher.client.openReaders(positions, func(f *kafkaPartitionReader) { s.waiter.Watch(f.Partition) })
}

// Unassign implements PartitionAssigner.
func (s *StandaloneConsumer) Unassign(positions []rdkafka.Position) error {
	return s.fetcher.client.Consumer.Unassign(positions)
}

// Commit implements PartitionAssigner.
func (s *StandaloneConsumer) Commit(positions []rdkafka.Position, wait bool) error {
	s.commit.Wait() // otherwise the earlier commit could overwrite this one
	if wait {
		return s.commitAndCache(s.uncommittedOffsets(positions))
	}

	s.commit.Go(func() {
		err := s.commitAndCache(positions)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.events = append(s.events, rdkafka.Committed{Err: err})
		s.InterruptPoll()
	})
	return nil
}

// uncommittedOffsets omits the offsets that are already committed, so that an idle consumer can
// shut down without sending a commit. Such a commit would also recreate a group that has just been
// deleted.
func (s *StandaloneConsumer) uncommittedOffsets(positions []rdkafka.Position) []rdkafka.Position {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slicesx.WithoutFunc(positions, func(p rdkafka.Position) bool { return s.committed[p.Key()] == p })
}

func (s *StandaloneConsumer) commitAndCache(positions []rdkafka.Position) error {
	if len(positions) == 0 {
		return nil
	}
	err := s.sendCommit(positions)

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range positions {
		s.committed[p.Key()] = p
		if err != nil { // a failed commit may have taken effect
			delete(s.committed, p.Key())
		}
	}
	return err
}

// Committed implements rdkafka.CommittedOffsetsReader. It sends a request only if an offset is not
// cached.
func (s *StandaloneConsumer) Committed(ctx context.Context, positions []rdkafka.Position, limit time.Duration) ([]rdkafka.Position, error) {
	found := make([]rdkafka.Position, len(positions))
	cached := true
	s.mu.Lock()
	for i := 0; cached && i < len(positions); i++ {
		found[i], cached = s.committed[positions[i].Key()]
	}
	s.mu.Unlock()
	if cached {
		return found, nil
	}

	found, err := s.admin.Committed(ctx, positions, limit)

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range found {
		if _, newer := s.committed[p.Key()]; !newer { // a commit may have overtaken the request
			s.committed[p.Key()] = p
		}
	}
	return found, err
}

func (s *StandaloneConsumer) offsetsClient() *rdkafka.Offsets {
	return &rdkafka.Offsets{Admin: s.admin, Consumer: s, KeepLeaderless: true}
}

// FetchOffsets implements Offsets. It also assigns the partitions that were created since the last
// call.
func (s *StandaloneConsumer) FetchOffsets(ctx context.Context, topics []string) ([]Partition, error) {
	found, err := s.offsetsClient().FetchOffsets(ctx, topics)
	if err == nil {
		s.assignNewPartitions(found)
	}
	return found, err
}

// OffsetAtTime implements Offsets.
func (s *StandaloneConsumer) OffsetAtTime(ctx context.Context, topic string, partition int32, t time.Time) (int64, error) {
	return s.offsetsClient().OffsetAtTime(ctx, topic, partition, t)
}

// OffsetsAtTimes implements Client.
func (s *StandaloneConsumer) OffsetsAtTimes(
	ctx context.Context, times map[rdkafka.PartitionKey]time.Time,
) (map[rdkafka.PartitionKey]int64, error) {
	return s.offsetsClient().OffsetsAtTimes(ctx, times)
}

// ExcludePartitionsOfOthers implements PartitionOwnership. No other consumer can own a partition.
func (s *StandaloneConsumer) ExcludePartitionsOfOthers(_ context.Context, positions []rdkafka.Position) ([]rdkafka.Position, error) {
	return positions, nil
}

// AllowSlowTieredStorageReads implements Client.
func (s *StandaloneConsumer) AllowSlowTieredStorageReads() {
	s.fetcher.client.AllowSlowTieredStorageReads()
}

// FetchedEndOffset implements Client.
func (s *StandaloneConsumer) FetchedEndOffset(topic string, partition int32) int64 {
	return s.fetcher.client.FetchedEndOffset(topic, partition)
}

// Close implements Member.
func (s *StandaloneConsumer) Close() {
	s.commit.Wait()
	s.admin.pool.fetchers.detachConsumer(s)
	s.waiter.Close()
}
