package route

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// TopicsWithTombstones returns those of TopicOfEachTable whose rule has tombstones.
func (r *Router) TopicsWithTombstones(captured []string) []Topic {
	if !slices.ContainsFunc(r.rules, func(one *rule) bool { return one.Tombstones }) {
		return nil
	}
	return slicesx.Filter(r.TopicOfEachTable(captured), func(t Topic) bool { return t.Tombstones })
}

// TopicOfEachTable returns the topics of the captured tables, and of any table that has reserved a
// topic, as a new one does with its first change.
func (r *Router) TopicOfEachTable(captured []string) (topics []Topic) {
	tables := slices.Clone(captured)
	r.mu.Lock()
	for _, reserved := range r.claims {
		tables = append(tables, reserved.table)
	}
	r.mu.Unlock()

	slices.Sort(tables)
	for _, table := range slices.Compact(tables) {
		if topic, ok := r.TopicOf(table); ok {
			topics = append(topics, topic)
		}
	}
	return topics
}
