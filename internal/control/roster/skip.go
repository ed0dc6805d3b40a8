package roster

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// observeSkip records that an operator has skipped the group's backlog since the last poll.
//
// Unlike a reported loss, a skip is always news, because it may have passed the rows of an earlier
// rebuild. It also starts a new rebuild then: an operator's commands cannot form a loop.
func (t *topicEntry) observeSkip(polled *kafka.GroupTopic, now time.Time) {
	var skippedTo int64
	for _, r := range polled.Reports {
		skippedTo += r.SkippedTo
	}

	if skippedTo > t.SkippedTo {
		t.clearLoss()
		t.setRebuild("", time.Time{})
		t.lose(api.BacklogSkipped, now)
	}
	t.SkippedTo = skippedTo
}

// GroupTopic names a topic of a consumer group.
type GroupTopic struct{ Group, Topic string }

// SkippableBacklogs returns the backlogs that the roster would make up for if they were skipped,
// each with about the number of rows that it would then send.
func (r *Roster) SkippableBacklogs(groups []kafka.Group) map[GroupTopic]int64 {
	entries := r.load()
	with := r.newRebuilder()
	found := map[GroupTopic]int64{}

	for _, g := range groups {
		e := entries[g.Name]
		for i := range g.Topics {
			t := &g.Topics[i]
			if _, isWatched := e.Topics[t.Topic]; !isWatched || !e.Retired.IsZero() || t.Behind == 0 || !t.NeedsOnlyRows() {
				continue
			}

			if rows, ok := r.rowsOfRebuild(with.tablesOf(t.Topic)); ok {
				found[GroupTopic{g.Name, t.Topic}] = rows
			}
		}
	}
	return found
}

// rowsOfRebuild returns false unless an automatic rebuild of known size replaces the messages of a
// topic. It lacks the rows of whoever shares the topic, and compaction can remove its sweep.
func (r *Roster) rowsOfRebuild(tables []table) (rows int64, ok bool) {
	existing := slicesx.WithoutFunc(tables, func(t table) bool { return t.dropped })
	if len(existing) == 0 || !isAutomatic(tables) || slices.ContainsFunc(existing, func(t table) bool { return !t.plainTopic }) {
		return 0, false
	}

	for _, t := range existing {
		count := r.store.RowCount(t.pipeline, t.name)
		if !count.Measured {
			return 0, false
		}
		rows += max(0, count.Rows)
	}
	return rows, true
}
