package roster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// Poll is the result of one poll of the consumer groups.
type Poll struct {
	kafka.GroupListing

	Published map[string]bool // the topics that tables are published to, and the vacant ones
	Gone      map[string]bool // those of dropped tables; others may still be published to them
	// Vacant holds the topics that have no table left, but a dropped table's truncate, now or later.
	Vacant map[string]bool
}

// Unwatched holds the groups whose losses the roster would miss.
type Unwatched struct {
	Denied       []string // remembered, but hidden by an ACL
	Unremembered int      // the roster has no room for them, or for some of their topics
}

// The pace of the polls, on which the roster relies.
const (
	PollEvery    = 10 * time.Second
	PollTimeout  = 10 * time.Second // of each of a poll's three steps
	MaxPollPause = time.Minute
)

const (
	// pollSlack is the longest time between two polls while Kafka answers.
	pollSlack = MaxPollPause + 3*PollTimeout
	// windDown is how long a stopped consumer may still look active: its sessions must time out.
	windDown = 5 * time.Minute
)

// Update compares the roster with a poll that has expected the remembered groups, and starts the
// rebuilds that are due.
func (r *Roster) Update(ctx context.Context, poll *Poll) (left Unwatched, _ error) {
	ctx, cancel := context.WithTimeout(ctx, PollTimeout)
	defer cancel()
	now := time.Now().UTC().Truncate(time.Millisecond)

	sweeps := r.newRebuilder()
	seen := make(map[string]*sighting, len(poll.Groups))
	for _, name := range poll.Unanswered {
		seen[name] = r.seen[name]
	}
	for i := range poll.Groups {
		g := &poll.Groups[i]
		seen[g.Name] = r.seen[g.Name].next(g, sweeps, now)
	}

	// This one first reads the backfills during the edit. Before that, a new leader may lack some,
	// and would take their rebuild for complete.
	with := r.newRebuilder()
	reported := r.Expired()
	err := r.edit(ctx, func(entries entrySet) {
		entries.forgetLossesOf(func(topic string) bool { return poll.Gone[topic] && !poll.Published[topic] })
		for name, exists := range poll.Missing {
			entries.noteMissing(name, exists, r.seen[name], poll, now)
		}
		left.Denied = entries.noteDenied(poll.Denied)
		left.Unremembered = r.notePresent(entries, poll, seen, with, now)

		for name, topics := range poll.Assigned {
			e := entries[name]
			e.advanceRebuildsWithoutOffsets(name, seen[name], r.last.Assigned[name], topics, with, now)
		}
	})
	if err != nil { // r.seen stays, so that the next poll finds the same losses
		return Unwatched{}, fmt.Errorf("remembering the consumer groups: %w", err)
	}

	existed := r.last.Missing
	r.seen, r.last = seen, poll.GroupListing
	r.logNewReports(ctx, reported)
	return left, errors.Join(r.startDueRebuilds(ctx, with), r.repeatTruncates(ctx, existed, with))
}

func (r *Roster) logNewReports(ctx context.Context, before []api.ExpiredConsumer) {
	for _, c := range r.Expired() {
		if c.Rebuilding || slices.ContainsFunc(before, func(other api.ExpiredConsumer) bool { return other.Group == c.Group && !other.Rebuilding }) {
			continue
		}
		r.log.WarnContext(ctx, "a consumer group may miss changes, because Kafka no longer has its offsets or its unread messages",
			"consumer", c.Group, "cause", c.Cause, "topics", len(c.Topics),
			"fix", "start the consumer, and run: "+quote.Kafkasync("consumer rebuild", c.Group).String())
	}
}

// forgetLossesOf ends the reports about some topics, whose tables can no longer be resent. The
// topics then leave their entries like any that are not published.
func (entries entrySet) forgetLossesOf(isGone func(topic string) bool) {
	for _, e := range entries {
		for name, t := range e.Topics {
			if isGone(name) {
				t.clearLoss()
				e.Topics[name] = t
			}
		}
	}
}

// noteMissing updates the entry of a group without offsets for any published topic. exists says
// whether the group has members or other offsets. last may be nil.
func (entries entrySet) noteMissing(name string, exists bool, last *sighting, poll *Poll, now time.Time) {
	e, known := entries[name]
	if !known {
		return
	}

	switch {
	case e.Expired.IsZero() && !exists && last.wasJustActive(now):
		e = entry{}
	case len(e.Topics) > 0:
		e.observe(name, nil, poll, now)
	case !e.Expired.IsZero() || e.Retired.IsZero() && !exists: // its topics are not known
		e = entry{Expired: cmp.Or(e.Expired, now)}
	}

	entries[name] = e
	if e.Expired.IsZero() && len(e.topicsOwedTruncates()) == 0 {
		delete(entries, name)
	}
}

// noteDenied removes the retired groups among those that an ACL hides, and returns the remembered
// ones that are left, sorted by name.
func (entries entrySet) noteDenied(names []string) (denied []string) {
	for _, name := range slices.Sorted(slices.Values(names)) {
		switch e, known := entries[name]; {
		case !e.Retired.IsZero():
			delete(entries, name)
		case known:
			denied = append(denied, name)
		}
	}
	return denied
}

// notePresent updates the entries of the groups that have offsets. It returns how many of those
// groups did not fit.
func (r *Roster) notePresent(entries entrySet, poll *Poll, seen map[string]*sighting, with rebuilder, now time.Time) (unremembered int) {
	room := maxTopics
	for _, e := range entries {
		room -= len(e.Topics)
	}

	for i := range poll.Groups {
		s := seen[poll.Groups[i].Name]
		e, known := entries[s.group.Name]
		if !known && !s.isLasting(r.LastingAfter) {
			continue
		}
		if !known && len(entries) >= maxGroups {
			unremembered++
			continue
		}

		if room = e.addTopics(s.group.Topics, max(0, room)); room < 0 {
			unremembered++
		}
		e.observe(s.group.Name, s, poll, now)
		e.advanceRebuilds(s, with, now)
		if s.active && now.Sub(e.Retired) > windDown {
			e.Retired = time.Time{}
		}
		entries[s.group.Name] = e
	}
	return unremembered
}
