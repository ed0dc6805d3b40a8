package group

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

var _ rdkafka.EndOffsetsReader = (*PoolAdmin)(nil)

// EndOffsets implements rdkafka.EndOffsetsReader. Concurrent calls on the Pool share their
// requests. A broker handles the requests of a connection one at a time, so hundreds of groups
// would otherwise queue until they time out.
func (a *PoolAdmin) EndOffsets(ctx context.Context, topics []string) ([]Partition, error) {
	return a.pool.ends.fetchEndOffsets(ctx, topics, func(ctx context.Context, topics []string) ([]Partition, error) {
		return (&rdkafka.Offsets{Admin: a, KeepLeaderless: true}).FetchEndOffsets(ctx, topics)
	})
}

// endOffsetsFunc fetches the end offsets of the topics' partitions. It must apply its own timeout.
type endOffsetsFunc func(ctx context.Context, topics []string) ([]Partition, error)

// endOffsetsBatcher runs one fetch at a time, for all callers that arrived during the previous
// fetch. A caller never joins a running fetch, whose end offsets may predate the call.
type endOffsetsBatcher struct {
	mu      sync.Mutex
	running bool
	next    *endsBatch // nil if no caller is waiting for the next fetch
}

type endsBatch struct {
	topics map[string]bool

	done  chan struct{} // closed once the fields below are set
	found map[string][]Partition
	err   error
}

// fetchEndOffsets returns the end offsets of topics, from a fetch that starts after the call.
func (e *endOffsetsBatcher) fetchEndOffsets(ctx context.Context, topics []string, fetch endOffsetsFunc) ([]Partition, error) {
	topics = slicesx.SortedSet(topics)
	b := e.addToNextBatch(ctx, topics, fetch)

	select {
	case <-b.done:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}

	switch {
	case b.err == nil:
	case len(b.topics) == len(topics), rdkafka.IsUnreachable(b.err), errors.Is(b.err, context.DeadlineExceeded):
		return nil, b.err
	default: // the error may concern only another caller's topic, as a missing ACL does
		return fetch(ctx, topics)
	}

	var found []Partition
	for _, topic := range topics {
		found = append(found, b.found[topic]...)
	}
	return found, nil
}

// addToNextBatch adds topics to the next batch, and returns that batch.
func (e *endOffsetsBatcher) addToNextBatch(ctx context.Context, topics []string, fetch endOffsetsFunc) *endsBatch {
	e.mu.Lock()
	defer e.mu.Unlock()

	if e.next == nil {
		e.next = &endsBatch{topics: map[string]bool{}, done: make(chan struct{}), found: map[string][]Partition{}}
	}
	for _, topic := range topics {
		e.next.topics[topic] = true
	}

	if !e.running {
		e.running = true
		go e.run(context.WithoutCancel(ctx), fetch) // the fetches also serve other callers
	}
	return e.next
}

// run fetches batches until no caller is waiting.
func (e *endOffsetsBatcher) run(ctx context.Context, fetch endOffsetsFunc) {
	for b := e.takeNextBatch(); b != nil; b = e.takeNextBatch() {
		var all []Partition
		all, b.err = fetch(ctx, slices.Sorted(maps.Keys(b.topics)))
		for _, p := range all {
			b.found[p.Topic] = append(b.found[p.Topic], p)
		}
		close(b.done)
	}
}

func (e *endOffsetsBatcher) takeNextBatch() (b *endsBatch) {
	e.mu.Lock()
	defer e.mu.Unlock()
	b = e.next
	e.next = nil
	e.running = b != nil
	return b
}
