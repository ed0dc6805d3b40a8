package pipeline

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

// retiredTopics holds the topics that a run's sinks have open, although no table has them any
// more. Nothing watches such a topic, so an operator may delete it. A sink cannot publish to a topic
// that was deleted under it, so the topic is checked before it is used again.
type retiredTopics struct {
	// mu is not the monitor's, which is held while Raft stores offsets.
	mu     sync.Mutex
	byName map[string]sink.Topic // as last known
}

func (r *retiredTopics) add(t sink.Topic) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.byName == nil {
		r.byName = map[string]sink.Topic{}
	}
	r.byName[t.Name] = t
}

func (r *retiredTopics) has(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	_, found := r.byName[name]
	return found
}

// take removes a topic, and returns it if it was retired.
func (r *retiredTopics) take(name string) (_ sink.Topic, found bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	t, found := r.byName[name]
	delete(r.byName, name)
	return t, found
}

// topicsOf returns the retired topics of some messages.
func (r *retiredTopics) topicsOf(msgs []kafkasync.Message) (names []string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for rest := msgs; len(rest) > 0 && len(r.byName) > 0; rest = rest[leadingRunLength(rest, sameTopic):] {
		if _, found := r.byName[rest[0].Topic]; found {
			names = append(names, rest[0].Topic)
		}
	}
	return slicesx.SortedSet(names)
}

// retireTopicsExcept retires the other topics of the sinks. The caller holds m.mu.
func (m *topicMonitor) retireTopicsExcept(kept map[string]sink.Topic, inUse map[string][]string) {
	for _, producer := range m.producers {
		for _, t := range (*producer).AckedEndOffsets() {
			if _, isKept := kept[t.Name]; !isKept && inUse[t.Name] == nil && !m.retired.has(t.Name) {
				t.ID = m.known[t.Name].ID
				m.retired.add(t)
			}
		}
	}
}

// reviveTopicsOf precedes the publishing of messages: see reviveTopics.
func (m *topicMonitor) reviveTopicsOf(ctx context.Context, msgs []kafkasync.Message) error {
	return m.reviveTopics(ctx, m.retired.topicsOf(msgs))
}

// reviveTopicsInUse covers the tables that have returned, but have had no message yet.
func (m *topicMonitor) reviveTopicsInUse(ctx context.Context, inUse map[string][]string) error {
	return m.reviveTopics(ctx, slicesx.Filter(slices.Sorted(maps.Keys(inUse)), m.retired.has))
}

// reviveTopics watches retired topics again. Unless Kafka confirms that they are intact, it asks for
// a new run, whose sinks create what is missing. No table has lost messages in that case.
func (m *topicMonitor) reviveTopics(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	found, err := m.sink.FetchTopics(ctx, names)
	if err != nil || len(found) < len(names) {
		return fmt.Errorf("the former topics %q may have been deleted: %w", names, source.ErrRestart)
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	for _, is := range found {
		was, wasRetired := m.retired.take(is.Name)
		if _, cause := describeMessageLoss(was, is); cause != "" {
			m.retired.add(was)
			return fmt.Errorf("%s: %w", cause, source.ErrRestart)
		}

		if wasRetired {
			m.known[is.Name] = mergeTopicState(was, is)
			m.unsaved[is.Name] = true
			m.active[is.Name] = true
		}
	}
	return nil
}
