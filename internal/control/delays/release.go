package delays

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/delayer"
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

// runUnregisterLoop periodically unregisters unused pairs of topic and delay from Raft. A
// pair is unused if no node's rules configure it, and no message is waiting to be resent. The loop
// runs on every node, but has an effect only on the leader.
func (r *Runner) runUnregisterLoop(ctx context.Context) {
	since := map[topicAndDelay]time.Time{} // since when each pair has been unused
	for range wait.Ticks(ctx, r.unregisterAfter/checksBeforeUnregister) {
		r.unregisterUnusedDelays(ctx, since, time.Now())
	}
}

func (r *Runner) unregisterUnusedDelays(ctx context.Context, unusedSince map[topicAndDelay]time.Time, now time.Time) {
	unnamed, revision := r.registry.UnusedDelayedTopics()
	seen := map[topicAndDelay]bool{}
	for _, p := range unnamed {
		key := topicAndDelay{p.Topic, p.Delay}
		seen[key] = true

		// Restart the waiting period whenever messages may still await their delay. A single check
		// is not enough: a broker may briefly report an existing topic as unknown, which looks like
		// a topic with nothing left to send.
		if _, ok := unusedSince[key]; !ok || !r.hasNoPendingMessages(p) {
			unusedSince[key] = now
		}
		if now.Sub(unusedSince[key]) < r.unregisterAfter {
			continue
		}

		err := r.registry.UnregisterDelayedTopic(ctx, p.Topic, p.Delay, revision)
		switch {
		case err == nil:
			r.log.InfoContext(ctx, "unsubscribing from a topic, because its delay setting was changed or removed "+
				"and all pending delay messages were sent",
				"topic", p.Topic, "delay", p.Delay.String())
			// Unregistering the delay changed the registry's revision, so further calls with the
			// old revision would fail. The other topics wait for the next tick.
			return
		case errors.Is(err, raftstate.ErrChanged), errors.Is(err, raftstate.ErrLeadershipLost), errors.Is(err, raftstate.ErrStopped):
		default:
			r.log.WarnContext(ctx, "could not unsubscribe from a topic whose delay setting was changed or removed; retrying",
				"topic", p.Topic, "delay", p.Delay.String(), "err", err)
		}
	}

	maps.DeleteFunc(unusedSince, func(key topicAndDelay, _ time.Time) bool { return !seen[key] })
}

// hasNoPendingMessages reports whether all messages of p.Topic have been resent after p.Delay. It
// returns false if that is unknown.
func (r *Runner) hasNoPendingMessages(p kafkasync.Pair) bool {
	r.mu.Lock()
	entry := r.running[p.Delay]
	r.mu.Unlock()
	if entry == nil {
		return false
	}
	counts, err := entry.delayer.Status().Snapshot()
	at := slices.IndexFunc(counts, func(c delayer.Counts) bool { return c.Topic == p.Topic })
	return err == nil && at >= 0 && counts[at].Settled
}
