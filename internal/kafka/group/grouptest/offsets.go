package grouptest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// FetchOffsets implements group.Offsets.
func (m *Member) FetchOffsets(ctx context.Context, topics []string) (found []group.Partition, err error) {
	if !m.simulateNetworkDelay(ctx.Done()) {
		return nil, context.Cause(ctx)
	}

	deaf := false
	err = m.callWithFaultHook("Survey", func() {
		deaf = m.Deaf
		for _, name := range topics {
			t := m.k.topics[name]
			if t == nil {
				continue
			}

			for i, p := range t.Partitions {
				one := group.Partition{Topic: name, ID: t.ID, Number: int32(i), Begin: p.Begin, End: p.End(), Committed: -1}
				if p.Led != nil {
					one.Begin = 0
					one.End = 0
					one.Leaderless = true
				}
				if at, ok := m.group.committed[one.Key()]; ok {
					one.Committed = at.Offset
					one.Note = at.Metadata
				}
				found = append(found, one)
			}
		}
	})

	if deaf {
		return nil, fmt.Errorf("%w: %w", rdkafka.ErrFetchCommitted, ck.NewError(ck.ErrTimedOut, "", false))
	}
	return found, err
}

// OffsetAtTime implements group.Offsets.
func (m *Member) OffsetAtTime(ctx context.Context, topic string, partition int32, t time.Time) (int64, error) {
	key := rdkafka.KeyOf(topic, partition)
	offsets, err := m.OffsetsAtTimes(ctx, map[rdkafka.PartitionKey]time.Time{key: t})
	return offsets[key], err
}

// OffsetsAtTimes implements group.Client.
func (m *Member) OffsetsAtTimes(ctx context.Context, times map[rdkafka.PartitionKey]time.Time) (map[rdkafka.PartitionKey]int64, error) {
	times = maps.Clone(times)
	maps.DeleteFunc(times, func(_ rdkafka.PartitionKey, t time.Time) bool { return t.IsZero() })

	offsets := map[rdkafka.PartitionKey]int64{}
	if len(times) == 0 {
		return offsets, nil
	}
	if !m.simulateNetworkDelay(ctx.Done()) {
		return nil, context.Cause(ctx)
	}

	led := true
	err := m.callWithFaultHook("At", func() {
		for key, t := range times {
			p := m.k.topics[key.Topic].Partitions[key.Number]
			led = led && p.Led == nil

			offsets[key] = p.End()
			if i := slices.IndexFunc(p.Records, func(r Record) bool { return r.Written.UnixMilli() >= t.UnixMilli() }); i >= 0 {
				offsets[key] = p.Records[i].Offset
			}
		}
	})
	if !led {
		return nil, ck.NewError(ck.ErrLeaderNotAvailable, "", false)
	}
	return offsets, err
}

// FetchedEndOffset implements group.Client.
func (m *Member) FetchedEndOffset(topic string, partition int32) int64 {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()

	f := m.Feeds[rdkafka.KeyOf(topic, partition)]
	t := m.k.topics[topic]
	switch {
	case f == nil || t == nil:
		return -1
	case f.Stuck:
		return f.Offset
	case f.Refusal != nil:
		return -1
	default:
		return t.Partitions[partition].End()
	}
}

// AllowSlowTieredStorageReads implements group.Client. There is no tiered storage.
func (m *Member) AllowSlowTieredStorageReads() {}

// ExcludePartitionsOfOthers implements group.PartitionOwnership.
func (m *Member) ExcludePartitionsOfOthers(_ context.Context, positions []rdkafka.Position) (kept []rdkafka.Position, err error) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	for _, p := range positions {
		if owner := m.group.owner[p.Key()]; owner == nil && !m.group.external[p.Key()] || owner == m {
			kept = append(kept, p)
		}
	}
	return kept, nil
}

// simulateNetworkDelay waits for one round trip. It returns false if done is closed first.
func (m *Member) simulateNetworkDelay(done <-chan struct{}) bool {
	// Use no timer if there is no delay. A goroutine that waits for a timer counts as blocked, so a
	// test's synctest.Wait could return before the simulated request has finished.
	if m.k.Trip == 0 {
		return true
	}
	select {
	case <-done:
		return false
	case <-time.After(m.k.Trip):
		return true
	}
}
