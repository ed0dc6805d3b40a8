package status

import (
	"time"

	"github.com/kafkasync/kafkasync/sink/kafka"
)

// A client that assigns its partitions itself, as Flink does, commits offsets without joining its
// group. An operator's reset moves them too, but only once.

// commitWindow is the time in which a group without members must advance twice to count as running.
const commitWindow = 10 * time.Minute

// memberlessCommits remembers, by group, the offsets of the groups that had no members at the last
// poll.
type memberlessCommits map[string]advances

type advances struct {
	done             int64 // the sum of the offsets
	last, beforeLast time.Time
}

// markRunning sets Running for the groups whose offsets keep advancing, and returns the next state.
func (before memberlessCommits) markRunning(groups []kafka.Group, now time.Time) memberlessCommits {
	after := memberlessCommits{}
	for i := range groups {
		g := &groups[i]
		if g.Running {
			continue
		}

		var done int64
		for _, t := range g.Topics {
			done += t.Done
		}

		seen, isKnown := before[g.Name]
		if isKnown && done > seen.done {
			seen.beforeLast = seen.last
			seen.last = now
		}
		seen.done = done

		after[g.Name] = seen
		g.Running = now.Sub(seen.beforeLast) < commitWindow
	}
	return after
}
