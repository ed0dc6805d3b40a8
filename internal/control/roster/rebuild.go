package roster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// rebuildState is the progress of the automatic rebuild of one topic for one group. Its values are
// stored. A topic gets no other rebuild until the state is empty again, because a consumer that
// cannot keep up with one rebuild would otherwise cause them forever.
type rebuildState string

const (
	rebuildDue     rebuildState = "due"     // its backfills may not be stored yet
	rebuildSending rebuildState = "sending" // they are stored
	rebuildUnread  rebuildState = "unread"  // all rows are in Kafka
	rebuildFailed  rebuildState = "failed"  // only an operator's rebuild ends the report
)

// rebuilder sends all rows of topics to one group.
type rebuilder interface {
	canRebuild(topic string) bool
	// rebuild stores the backfills that are not under way yet.
	rebuild(ctx context.Context, group string, topics []string) error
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
	switch t.Rebuild {
	case "":
		if t.Loss == api.BeginningDeleted && !with.canRebuild(topic) { // the old rows are not wanted
			t.clearLoss()
		}
		if t.needsRebuild(s, topic) && with.canRebuild(topic) {
			t.setRebuild(rebuildDue, now)
		}
	case rebuildDue:
		if !with.canRebuild(topic) {
			t.setRebuild(rebuildFailed, now)
		}
	case rebuildSending:
		if !s.resending && now.Sub(t.RebuildSince) > pollSlack { // canceled, failed or not read
			t.setRebuild(rebuildFailed, now)
		}
	case rebuildUnread:
		if s.progress[topic].Read.After(t.RebuildSince) {
			t.setRebuild("", time.Time{})
		}
	case rebuildFailed:
		if t.Loss == "" {
			t.setRebuild("", time.Time{})
		}
	}
}

// needsRebuild reports whether the group has lost messages, and would read new ones.
func (t *topicEntry) needsRebuild(s *sighting, topic string) bool {
	// A client may commit nothing until its next message. It has chosen its offset once it has
	// been a member for two polls.
	isReading := s.group.Running && (!t.Returned.IsZero() || s.wasRunning)

	// A recreated topic takes the offsets with it, and the repair of that gap serves all groups.
	awaitsRepair := t.Loss == api.OffsetsGone && s.repairing[topic]
	return t.Loss != "" && isReading && !awaitsRepair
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

	if err := with.rebuild(ctx, name, topics); err != nil {
		return err
	}
	r.log.InfoContext(ctx, "resending all rows to a consumer group that lacks messages", "consumer", name, "topics", len(topics))

	for _, topic := range topics {
		t := e.Topics[topic]
		t.setRebuild(rebuildSending, time.Now().UTC().Truncate(time.Millisecond))
		e.Topics[topic] = t
	}
	return nil
}
