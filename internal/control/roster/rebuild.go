package roster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// rebuildState is the progress of the rebuild of one topic for one group. Its values are stored. A
// topic gets no other automatic rebuild until the state is empty again, because a consumer that
// cannot keep up with one rebuild would otherwise cause them forever.
//
// Only a rebuild ends a loss. Once all of its backfills are stored, it is complete when none of
// them remains unfinished, canceled or failed. So it does not matter how soon their records are
// pruned.
type rebuildState string

const (
	rebuildDue     rebuildState = "due"     // its backfills may not be stored yet
	rebuildSending rebuildState = "sending" // they are stored
	rebuildUnread  rebuildState = "unread"  // all rows are in Kafka
	rebuildFailed  rebuildState = "failed"  // only an operator's rebuild ends the report
)

// table is a table whose rows the consumers of a topic may hold.
type table struct {
	pipeline, name string
	dropped        bool // and has had its truncate
	automatic      bool // the config file allows an automatic rebuild
	plainTopic     bool // its topic is neither shared nor compacted
}

// rebuilder knows the tables and the backfills during one poll.
type rebuilder interface {
	tablesOf(topic string) []table
	// rebuildsOf returns the backfills that send all of a table to one group.
	rebuildsOf(group string, of table) []*backfill.Backfill
	// compactedSweeps returns the backfills that have sent a sweep to a topic, if it is compacted.
	compactedSweeps(topic string) []*backfill.Backfill
	// rebuild stores a backfill for each table.
	rebuild(ctx context.Context, group string, tables []table) error
}

func (t *topicEntry) setRebuild(state rebuildState, now time.Time) {
	t.Rebuild = state
	t.RebuildSince = now
}

func (t *topicEntry) isRebuilding() bool {
	return t.Rebuild == rebuildDue || t.Rebuild == rebuildSending
}

// advanceRebuild takes the step that a poll allows, after observe.
func (t *topicEntry) advanceRebuild(s *sighting, topic string, with rebuilder, now time.Time) {
	if t.Rebuild == "" && t.Loss == api.BeginningDeleted && !isAutomatic(with.tablesOf(topic)) { // the old rows are not wanted
		t.clearLoss()
	}

	// The topic's tables were renamed. The status reports a group that has offsets only there, and
	// wherever the tables are published next, all their rows are sent.
	if t.Loss != "" && len(with.tablesOf(topic)) == 0 {
		t.clearLoss()
	}

	switch {
	case t.Rebuild == rebuildUnread:
		if s.progress[topic].Read.After(t.RebuildSince) {
			t.setRebuild("", time.Time{})
		}
	case t.Loss == "":
		t.setRebuild("", time.Time{})
	case t.Rebuild == rebuildSending:
		t.awaitBackfills(s.group.Name, topic, with, now)
	case t.Rebuild == rebuildDue: // startDueRebuilds takes the next step
	case t.Rebuild == "" && t.wouldRead(s, topic) && isAutomatic(with.tablesOf(topic)), t.isRebuiltByHand(s.group.Name, topic, with):
		t.setRebuild(rebuildDue, now)
	}
}

// advanceRebuildsWithoutOffsets serves a client that commits nothing until it gets a message, which
// on a quiet table may take for ever. Its assignment shows that it still wants a topic, and after
// two polls it has chosen its offsets. s may be nil.
func (e *entry) advanceRebuildsWithoutOffsets(group string, s *sighting, wasAssigned, isAssigned map[string]bool, with rebuilder, now time.Time) {
	for topic, t := range e.Topics {
		if t.Loss != api.OffsetsGone || !isAssigned[topic] || s.topic(topic) != nil {
			continue
		}

		switch {
		case t.Rebuild == rebuildSending:
			t.awaitBackfills(group, topic, with, now)
		case t.Rebuild == "" && wasAssigned[topic] && isAutomatic(with.tablesOf(topic)):
			t.setRebuild(rebuildDue, now)
		}
		e.Topics[topic] = t
	}
}

func isAutomatic(tables []table) bool {
	return len(tables) > 0 && slicesx.All(tables, func(t table) bool { return t.automatic })
}

// wouldRead reports whether the group would read new messages.
func (t *topicEntry) wouldRead(s *sighting, topic string) bool {
	// A client may commit nothing until its next message. It has chosen its offset once it has
	// been a member for two polls.
	return s.group.Running && (!t.Returned.IsZero() || s.wasRunning) && !s.sweepAtRisk[topic]
}

// isRebuiltByHand reports whether an operator has started a rebuild of all tables that exist.
func (t *topicEntry) isRebuiltByHand(group, topic string, with rebuilder) bool {
	if t.Returned.IsZero() {
		return false
	}

	exists := func(of table) bool { return !of.dropped }
	return slices.ContainsFunc(with.tablesOf(topic), exists) && !slices.ContainsFunc(t.owedTables(group, topic, with), exists)
}

// owedTables returns the tables that no backfill makes up for yet.
func (t *topicEntry) owedTables(group, topic string, with rebuilder) []table {
	// A poll sees the group's return some time after the operator does. Compaction may remove a
	// sweep even within that time.
	readsSince := t.Returned.Add(-pollSlack)
	if len(with.compactedSweeps(topic)) > 0 {
		readsSince = cmp.Or(t.Returned, t.RebuildSince)
	}

	coversLoss := func(b *backfill.Backfill) bool {
		isRead := !b.Began.Before(t.Lost) && !b.Began.Before(readsSince)
		return !hasEndedEarly(b) && (b.Began.IsZero() || isRead)
	}

	return slicesx.WithoutFunc(with.tablesOf(topic), func(of table) bool {
		return slices.ContainsFunc(with.rebuildsOf(group, of), coversLoss)
	})
}

func hasEndedEarly(b *backfill.Backfill) bool {
	return b.State == backfill.Canceled || b.State == backfill.Failed
}

// awaitBackfills ends the loss once its rebuild is in Kafka.
func (t *topicEntry) awaitBackfills(group, topic string, with rebuilder, now time.Time) {
	var isUnfinished, isBroken bool
	for _, of := range with.tablesOf(topic) {
		for _, b := range with.rebuildsOf(group, of) {
			isUnfinished = isUnfinished || b.IsUnfinished()
			isBroken = isBroken || hasEndedEarly(b) && !b.Ended.Before(t.RebuildSince)
		}
	}

	switch {
	case isBroken:
		t.setRebuild(rebuildFailed, now)
	case isUnfinished:
	case !t.Returned.IsZero():
		t.clearLoss()
		t.setRebuild(rebuildUnread, now)
	case now.Sub(t.RebuildSince) > pollSlack: // the group does not read
		t.setRebuild(rebuildFailed, now)
	}
}

// dueTopics returns the topics whose backfills must be stored, sorted by name.
func (e *entry) dueTopics() []string {
	names := slices.Sorted(maps.Keys(e.Topics))
	return slices.DeleteFunc(names, func(name string) bool { return e.Topics[name].Rebuild != rebuildDue })
}

// startDueRebuilds stores the backfills of the rebuilds that are due. If the leader changes in
// between, the next one stores the rest.
func (r *Roster) startDueRebuilds(ctx context.Context, with rebuilder) error {
	for name, e := range r.load() {
		if len(e.dueTopics()) == 0 {
			continue
		}

		// The edit keeps 'consumer forget' out until it can find the backfills.
		var starting error
		err := r.edit(ctx, func(entries entrySet) { starting = r.startRebuild(ctx, name, entries[name], with) })
		if err = cmp.Or(starting, err); err != nil {
			return fmt.Errorf("rebuilding consumer %s: %w", name, err)
		}
	}
	return nil
}

func (r *Roster) startRebuild(ctx context.Context, name string, e entry, with rebuilder) error {
	topics := e.dueTopics()
	if len(topics) == 0 {
		return nil
	}

	var owed []table
	for _, topic := range topics {
		owed = append(owed, new(e.Topics[topic]).owedTables(name, topic, with)...)
	}

	if err := with.rebuild(ctx, name, owed); err != nil {
		return err
	}
	r.log.InfoContext(ctx, "resending all rows to a consumer group that lacks messages", "consumer", name, "topics", len(topics))

	for _, topic := range topics {
		t := e.Topics[topic]
		t.Rebuild = rebuildSending // since it was due, because a backfill may have failed already
		e.Topics[topic] = t
	}
	return nil
}
