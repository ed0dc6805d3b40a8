package status

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// groupPoll is the result of one poll of the consumer groups.
type groupPoll struct {
	groups    []kafka.Group
	topics    map[string]bool       // those that tables are published to
	backfills [][]backfill.Backfill // of each pipeline
}

const (
	// pollSlack is the longest time between two polls while Kafka answers.
	pollSlack = consumersMaxPause + 2*consumersTimeout
	// windDown is how long a stopped consumer may still look active: its sessions must time out.
	windDown = 5 * time.Minute
)

// update compares the roster with a poll.
func (r *Roster) update(ctx context.Context, poll *groupPoll) error {
	ctx, cancel := context.WithTimeout(ctx, consumersTimeout)
	defer cancel()
	now := time.Now().UTC().Truncate(time.Millisecond)

	previous := r.seen
	r.seen = make(map[string]*sighting, len(poll.groups))
	for i := range poll.groups {
		g := &poll.groups[i]
		r.seen[g.Name] = previous[g.Name].next(g, now)
	}

	missing, lookupErr := r.confirmMissing(ctx, poll.topics)

	var expired []string
	err := r.edit(ctx, func(entries rosterEntries) {
		for name, hasOtherOffsets := range missing {
			if entries.noteMissing(name, hasOtherOffsets || previous[name].wasJustActive(now), now) {
				expired = append(expired, name)
			}
		}
		for i := range poll.groups {
			entries.notePresent(r.seen[poll.groups[i].Name], poll, now)
		}
	})
	if err != nil {
		return fmt.Errorf("remembering the consumer groups: %w", err)
	}

	for _, name := range expired {
		r.log.WarnContext(ctx, "Kafka no longer has the offsets of a consumer group, which may miss changes when it starts again",
			"consumer", name, "fix", "start the consumer, and run: "+api.CommandLine{"consumer", "rebuild", name}.String())
	}
	return lookupErr
}

// confirmMissing returns the remembered groups that have no offsets for the topics, and whether
// each has offsets for other topics. The poll is no proof: it omits the groups of a failing broker,
// and those that an ACL hides.
func (r *Roster) confirmMissing(ctx context.Context, published map[string]bool) (missing map[string]bool, firstErr error) {
	// Leave time to store the result.
	ctx, cancel := context.WithTimeout(ctx, consumersTimeout/2)
	defer cancel()

	missing = map[string]bool{}
	for name, e := range r.load() {
		isKnownMissing := !e.Expired.IsZero() && e.Returned.IsZero()
		if r.seen[name] != nil || isKnownMissing || ctx.Err() != nil {
			continue
		}

		topics, err := r.groups.Topics(ctx, name)
		firstErr = cmp.Or(firstErr, err)
		if err == nil && !slices.ContainsFunc(topics, func(topic string) bool { return published[topic] }) {
			missing[name] = len(topics) > 0
		}
	}
	return missing, firstErr
}

// noteMissing updates the entry of a group without offsets, and reports whether that begins a
// report. deliberate means that expiry cannot be the cause.
func (entries rosterEntries) noteMissing(name string, deliberate bool, now time.Time) bool {
	switch e, known := entries[name]; {
	case !known:
	case !e.Expired.IsZero():
		entries[name] = rosterEntry{Expired: e.Expired}
	case !e.Retired.IsZero() || deliberate:
		delete(entries, name)
	default:
		entries[name] = rosterEntry{Expired: now}
		return true
	}
	return false
}

// notePresent updates the entry of a group that has offsets.
func (entries rosterEntries) notePresent(s *sighting, poll *groupPoll, now time.Time) {
	name := s.group.Name

	switch e, known := entries[name]; {
	case !known:
		if len(entries) < maxRoster && s.isLasting() {
			entries[name] = rosterEntry{}
		}
	case e.Expired.IsZero():
		if s.active && now.Sub(e.Retired) > windDown {
			entries[name] = rosterEntry{}
		}
	case e.Returned.IsZero():
		entries[name] = rosterEntry{Expired: e.Expired, Returned: now}
	case s.isRebuilt(poll.backfills, e.Returned.Add(-pollSlack)):
		entries[name] = rosterEntry{}
	}
}
