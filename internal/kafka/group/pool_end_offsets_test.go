package group

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// slowEnds reads the end offset at the start of a fetch, and responds a second later.
type slowEnds struct{ end, fetches atomic.Int64 }

func (s *slowEnds) fetch(ctx context.Context, topics []string) (found []Partition, err error) {
	s.fetches.Add(1)
	for _, topic := range topics {
		found = append(found, Partition{Topic: topic, End: s.end.Load()})
	}
	<-time.After(time.Second)
	if slices.Contains(topics, "forbidden") {
		return nil, ck.NewError(ck.ErrTopicAuthorizationFailed, "", false)
	}
	return found, ctx.Err()
}

func TestEndOffsets_BatchesConcurrentCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var e endOffsetsBatcher
		var broker slowEnds
		var callers sync.WaitGroup

		first, cancel := context.WithCancel(t.Context())
		callers.Go(func() { _, _ = e.fetchEndOffsets(first, []string{"a"}, broker.fetch) })
		synctest.Wait()
		cancel() // must not fail the fetches of the other callers

		broker.end.Store(7)
		for _, topic := range []string{"a", "a", "b", "c"} {
			callers.Go(func() {
				got, err := e.fetchEndOffsets(t.Context(), []string{topic}, broker.fetch)
				if want := []Partition{{Topic: topic, End: 7}}; err != nil || !slices.Equal(got, want) {
					t.Errorf("got %+v (%v), want %+v", got, err, want)
				}
			})
		}

		callers.Wait()
		if broker.fetches.Load() != 2 {
			t.Errorf("got %d fetches, want 2", broker.fetches.Load())
		}
	})
}

func TestEndOffsets_ErrorOfOneTopicFailsOnlyItsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var e endOffsetsBatcher
		var broker slowEnds
		var callers sync.WaitGroup

		for _, topic := range []string{"first", "allowed", "forbidden"} {
			callers.Go(func() {
				_, err := e.fetchEndOffsets(t.Context(), []string{topic}, broker.fetch)
				if rdkafka.IsCode(err, ck.ErrTopicAuthorizationFailed) != (topic == "forbidden") {
					t.Errorf("topic %s: got %v, want an error only for the forbidden topic", topic, err)
				}
			})
			synctest.Wait()
		}
		callers.Wait()
	})
}
