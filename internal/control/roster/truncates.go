package roster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// A topic whose tables are all dropped holds nothing that a group needs but their truncates. A loss
// there is not reported, because the group may well have left the topic, or the topic may have been
// deleted on purpose. The truncates are repeated once the group runs, whatever the key "backfill"
// says: that costs one message for each partition.

// oweOnlyTruncates replaces the loss in a vacant topic, if there is one.
func (t *topicEntry) oweOnlyTruncates() {
	t.OwedTruncates = t.OwedTruncates || t.Loss != ""
	t.clearLoss()
	t.setRebuild("", time.Time{})
}

// topicsOwedTruncates returns those topics, sorted by name.
func (e *entry) topicsOwedTruncates() (names []string) {
	for name, t := range e.Topics {
		if t.OwedTruncates {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return names
}

// repeatTruncates serves the groups that have chosen their offsets: see topicEntry.wouldRead.
// existed is the previous poll's Missing.
func (r *Roster) repeatTruncates(ctx context.Context, existed map[string]bool, with rebuilder) error {
	for name, e := range r.load() {
		s := r.seen[name]
		isReading := s != nil && s.group.Running && s.wasRunning || existed[name] && r.last.Missing[name]
		if !isReading || len(e.topicsOwedTruncates()) == 0 {
			continue
		}

		var starting error
		err := r.edit(ctx, func(entries entrySet) { starting = entries.startTruncates(ctx, name, s, with) })
		if err = cmp.Or(starting, err); err != nil {
			return fmt.Errorf("repeating the truncates of dropped tables for consumer %s: %w", name, err)
		}
	}
	return nil
}

// startTruncates stores the backfills that repeat a group's truncates. s may be nil.
func (entries entrySet) startTruncates(ctx context.Context, group string, s *sighting, with rebuilder) error {
	e := entries[group]
	topics := e.topicsOwedTruncates()

	var owed []table
	for _, topic := range topics {
		owed = append(owed, slicesx.Filter(with.tablesOf(topic), func(t table) bool { return t.dropped })...)
	}
	if err := with.rebuild(ctx, group, owed); err != nil {
		return err
	}

	for _, topic := range topics {
		t := e.Topics[topic]
		t.OwedTruncates = false
		e.Topics[topic] = t

		// Each poll would take the missing offsets for another loss.
		if s.topic(topic) == nil && t.Loss == "" {
			delete(e.Topics, topic)
		}
	}

	if len(e.Topics) == 0 && e.Expired.IsZero() {
		delete(entries, group)
	}
	return nil
}
