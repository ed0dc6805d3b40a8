package route

import "slices"

// TopicsWithTombstones returns the topics whose rule has tombstones. They are those of the captured
// tables, and of any table that has reserved a topic, as a new one does with its first change.
func (r *Router) TopicsWithTombstones(captured []string) (topics []Topic) {
	if !slices.ContainsFunc(r.rules, func(one *rule) bool { return one.Tombstones }) {
		return nil
	}

	tables := slices.Clone(captured)
	r.mu.Lock()
	for _, reserved := range r.claims {
		tables = append(tables, reserved.table)
	}
	r.mu.Unlock()

	slices.Sort(tables)
	for _, table := range slices.Compact(tables) {
		if topic, ok := r.TopicOf(table); ok && topic.Tombstones {
			topics = append(topics, topic)
		}
	}
	return topics
}
