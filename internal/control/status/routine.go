package status

import (
	"maps"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// maxUncheckedTime is how long Kafka may fail to list the groups before any topic counts as read.
const maxUncheckedTime = 10 * time.Minute

// ConsumedTopics returns a function that reports whether a topic has a group of any type, other than
// a store's, running or not. It knows of none until the leader has asked Kafka.
func (c *Collector) ConsumedTopics() func(topic string) bool {
	if c.Embedded {
		return func(string) bool { return false }
	}
	if u := c.consumers.unchecked.Load(); u != nil && !u.Since.IsZero() && time.Since(u.Since) > maxUncheckedTime {
		return func(string) bool { return true }
	}

	consumed := map[string]bool{}
	if shared := c.consumers.shareTopics.Load(); shared != nil {
		maps.Copy(consumed, *shared)
	}
	for _, group := range c.consumers.status() {
		if record.IsGroupOfAnyStore(group.Group) {
			continue
		}
		for _, t := range group.Topics {
			consumed[t.Topic] = true
		}
	}
	return func(topic string) bool { return consumed[topic] }
}

// routineWaits returns the tables of a pipeline whose gaps wait for their turn.
func (c *Collector) routineWaits(p raftstate.Pipeline, backfills []backfill.Backfill) map[string]backfill.Wait {
	m := c.Pipelines.Find(p.Name)
	if m == nil {
		return nil
	}
	return m.Backfills.Pacing.Waits(&backfill.View{Backfills: backfills, Gaps: p.Gaps}, time.Now())
}

// showWait adds to a routine gap when it will be repaired, and how to hasten that.
func showWait(shown *api.Gap, w backfill.Wait) {
	shown.Turn = &api.Turn{Since: w.Since.UTC().Truncate(time.Second), Unread: w.Unread}
	if !w.Unread && time.Until(w.NotBefore) > 0 {
		shown.Turn.NotBefore = new(w.NotBefore.UTC().Truncate(time.Second))
	}
	shown.Fix, shown.Steps = shown.Turn.Remedy(source.BackfillCommand(shown.Pipeline, shown.Table)).Fields()
}

// countOpenGaps counts the gaps that should raise an alert if they last. The repair of a routine
// gap may take weeks, so such a gap counts only if nothing will repair it.
func countOpenGaps(gaps []source.Gap, backfills []backfill.Backfill, mode backfill.AutoStartMode) (open int) {
	paused := pausedRepairs(backfills)
	canceled := map[source.Gap]bool{}
	for i := range backfills {
		if b := &backfills[i]; b.State == backfill.Canceled {
			for _, g := range b.Gaps {
				canceled[g] = true
			}
		}
	}

	for _, g := range gaps {
		isInHand := g.Routine() && mode.ShouldStartBackfillFor(g) && !canceled[g] && paused[g.Table] == nil
		if supervisor.HasMissedChanges(g) && !isInHand {
			open++
		}
	}
	return open
}

// pausedRepairs returns the paused repairs by table. They also hold up later routine gaps.
func pausedRepairs(backfills []backfill.Backfill) map[string]*backfill.Backfill {
	paused := map[string]*backfill.Backfill{}
	for i := range backfills {
		if b := &backfills[i]; b.State == backfill.Paused && b.IsUnfinishedRepair() {
			paused[b.Table] = b
		}
	}
	return paused
}
