package delays

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
)

// checksBeforeUnregister is how many times a delay is checked during unregisterAfter. The
// delay is unregistered only if all of these checks find it unused.
const checksBeforeUnregister = 6

type topicAndDelay struct {
	topic string
	delay time.Duration
}

// runUnregisterLoop periodically unregisters unused pairs of topic and delay from Raft. A pair is
// unused if no message is waiting to be resent, and either no node's rules configure it or no table
// has its topic. The loop runs on every node, but has an effect only on the leader.
func (r *Runner) runUnregisterLoop(ctx context.Context) {
	since := map[topicAndDelay]time.Time{} // since when each pair has been unused
	for range wait.Ticks(ctx, r.unregisterAfter/checksBeforeUnregister) {
		r.unregisterUnusedDelays(ctx, since, time.Now())
	}
}

func (r *Runner) unregisterUnusedDelays(ctx context.Context, unusedSince map[topicAndDelay]time.Time, now time.Time) {
	unused, revision := r.unusedPairs()
	if len(unused) == 0 {
		clear(unusedSince)
		return
	}

	settled := r.settledPairs()
	seen := map[topicAndDelay]bool{}
	var due []kafkasync.Pair
	for _, p := range unused {
		key := topicAndDelay{p.Topic, p.Delay}
		seen[key] = true

		// Restart the waiting period whenever messages may still await their delay. A single check
		// is not enough: a broker may briefly report an existing topic as unknown, which looks like
		// a topic with nothing left to send.
		if _, ok := unusedSince[key]; !ok || !settled[key] {
			unusedSince[key] = now
		}
		if now.Sub(unusedSince[key]) >= r.unregisterAfter {
			due = append(due, p)
		}
	}

	maps.DeleteFunc(unusedSince, func(key topicAndDelay, _ time.Time) bool { return !seen[key] })
	r.unregister(ctx, due, revision, now.Add(-r.unregisterAfter))
}

// unusedPairs returns the pairs that lack a rule or a table, and the revision that they are from.
func (r *Runner) unusedPairs() (unused []kafkasync.Pair, revision uint64) {
	unused, revision = r.registry.UnusedDelayedTopics()

	pairs, _ := r.registry.DelayedTopics()
	if len(pairs) == 0 {
		return unused, revision
	}
	needed, known := r.publishers.NeededTopics()
	if !known {
		return unused, revision
	}

	unused = slicesx.Filter(unused, func(p kafkasync.Pair) bool { return needed[p.Topic] })
	return append(unused, slicesx.WithoutFunc(pairs, func(p kafkasync.Pair) bool { return needed[p.Topic] })...), revision
}

// unregister removes the pairs that no pipeline has published to since a time.
func (r *Runner) unregister(ctx context.Context, pairs []kafkasync.Pair, revision uint64, since time.Time) {
	for _, p := range pairs {
		released, err := r.publishers.ReleaseIfUnusedSince(p, since, func() error {
			return r.registry.UnregisterDelayedTopic(ctx, p.Topic, p.Delay, revision)
		})

		switch {
		case released:
			revision++ // by this removal; any other change still fails the next one
			r.log.InfoContext(ctx, "unsubscribing from a topic, because its table is gone or its delay setting was changed, "+
				"and all pending delay messages were sent",
				"topic", p.Topic, "delay", p.Delay.String())
		case errors.Is(err, raftstate.ErrChanged), errors.Is(err, raftstate.ErrLeadershipLost), errors.Is(err, raftstate.ErrStopped):
			return
		case err != nil:
			r.log.WarnContext(ctx, "could not unsubscribe from a topic whose delay is no longer used; retrying",
				"topic", p.Topic, "delay", p.Delay.String(), "err", err)
			return
		}
	}
}

// settledPairs returns the pairs whose messages are known to have all been resent.
func (r *Runner) settledPairs() map[topicAndDelay]bool {
	settled := map[topicAndDelay]bool{}
	for _, s := range r.snapshotDelayers() {
		for _, c := range s.counts {
			settled[topicAndDelay{c.Topic, s.delay}] = s.err == nil && c.Settled
		}
	}
	return settled
}
