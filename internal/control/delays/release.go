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

// releaseChecks is how many times a topic's delay is checked for being unused during the
// releaseAfter period, before it is unregistered.
const releaseChecks = 6

type pairKey struct {
	topic string
	delay time.Duration
}

// releaseUnusedPeriodically periodically removes from the Raft state the delayed topics that no
// node's rules match and that have no pending delay messages. It runs on every node, but fails
// silently on followers.
func (d *Runner) releaseUnusedPeriodically(ctx context.Context) {
	since := map[pairKey]time.Time{} // when each pair became unmatched and empty
	for range wait.Ticks(ctx, d.releaseAfter/releaseChecks) {
		d.releaseUnusedTopics(ctx, since, time.Now())
	}
}

func (d *Runner) releaseUnusedTopics(ctx context.Context, since map[pairKey]time.Time, now time.Time) {
	unnamed, revision := d.registry.UnmatchedDelayedTopics()
	seen := map[pairKey]bool{}
	for _, p := range unnamed {
		key := pairKey{p.Topic, p.Delay}
		seen[key] = true
		// The topic must have had no pending delay messages at every check, because a broker may
		// briefly report an existing topic as unknown.
		if _, ok := since[key]; !ok || !d.hasNoPendingMessages(p) {
			since[key] = now
		}
		if now.Sub(since[key]) < d.releaseAfter {
			continue
		}
		err := d.registry.Release(ctx, p.Topic, p.Delay, revision)
		switch {
		case err == nil:
			d.log.InfoContext(ctx, "unsubscribing from a topic, because its delay setting was changed or removed "+
				"and all pending delay messages were sent",
				"topic", p.Topic, "delay", p.Delay.String())
			// Unregistering the delay changed the registry's revision, so further calls with the
			// old revision would fail. The other topics wait for the next tick.
			return
		case errors.Is(err, raftstate.ErrChanged), errors.Is(err, raftstate.ErrLeadershipLost), errors.Is(err, raftstate.ErrStopped):
		default:
			d.log.WarnContext(ctx, "could not unsubscribe from a topic whose delay setting was changed or removed; retrying",
				"topic", p.Topic, "delay", p.Delay.String(), "err", err)
		}
	}
	maps.DeleteFunc(since, func(key pairKey, _ time.Time) bool { return !seen[key] })
}

// hasNoPendingMessages reports whether the delayed topic is known to have no pending delay
// messages.
func (d *Runner) hasNoPendingMessages(p kafkasync.Pair) bool {
	d.mu.Lock()
	entry := d.running[p.Delay]
	d.mu.Unlock()
	if entry == nil {
		return false
	}
	counts, err := entry.delayer.Status().Snapshot()
	at := slices.IndexFunc(counts, func(c delayer.Counts) bool { return c.Topic == p.Topic })
	return err == nil && at >= 0 && counts[at].Settled
}
