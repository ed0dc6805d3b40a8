package capture

import (
	"context"
)

// ReserveTopicOrSkip reserves a table's Kafka topic, and returns true if the table's changes will
// not be published: another table owns the topic, or the table is already skipped as unpublishable.
func (t *Tracker) ReserveTopicOrSkip(table string) bool {
	return t.selector.ClaimTopic(table) != nil || t.stored.isTableSkipped(table)
}

// reserveTopicsForAllTables reserves a Kafka topic for each captured table, in the order in which
// the tables were stored. So if two tables would share a topic, it is always the later one that is
// skipped.
func (t *Tracker) reserveTopicsForAllTables(ctx context.Context) error {
	for _, known := range t.stored.entries() {
		if known.Until != "" || !t.selector.Captures(known.Table) {
			continue
		}

		if err := t.selector.ClaimTopic(known.Table); err != nil {
			if err := t.StopPublishingTable(ctx, known.Table, err); err != nil {
				return err
			}
		}
	}

	return nil
}
