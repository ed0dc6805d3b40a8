package capture

import (
	"context"

	"github.com/kafkasync/kafkasync/source"
)

// topicClaimer assigns each table a Kafka topic that no other table may use. It is an optional
// interface of a source.Selector, which represents the table rules of the config file.
type topicClaimer interface {
	ClaimTopic(table string) error
	ReleaseTopic(table string)
}

// ReserveTopicForTable reserves a table's topic. It fails if another table owns the topic.
func ReserveTopicForTable(s source.Selector, table string) error {
	if topics, ok := s.(topicClaimer); ok {
		return topics.ClaimTopic(table)
	}
	return nil
}

// ReserveTopicOrSkip reserves a table's Kafka topic, and returns true if the table's changes will
// not be published: another table owns the topic, or the table is already skipped as unpublishable.
func (t *Tracker) ReserveTopicOrSkip(table string) bool {
	return ReserveTopicForTable(t.selector, table) != nil || t.stored.isTableSkipped(table)
}

// reserveTopicsForAllTables reserves a Kafka topic for each captured table, in the order in which
// the tables were stored. So if two tables would share a topic, it is always the later one that is
// skipped.
func (t *Tracker) reserveTopicsForAllTables(ctx context.Context) error {
	for _, known := range t.stored.entries() {
		if known.Until != "" || !t.selector.Captures(known.Table) {
			continue
		}

		if err := ReserveTopicForTable(t.selector, known.Table); err != nil {
			if err := t.StopPublishingTable(ctx, known.Table, err); err != nil {
				return err
			}
		}
	}

	return nil
}
