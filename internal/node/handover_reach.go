package node

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/internal/human"
	"github.com/kafkasync/kafkasync/internal/status"
	"github.com/kafkasync/kafkasync/raftstate"
)

const (
	// reachCheckAfter is how long a pipeline must have waited before the leader asks its servers whether they
	// answer. That takes status.ProbeTimeout if they do not.
	reachCheckAfter = 3 * time.Second
	// reachCheckAgain is how long the leader does not ask again if the servers answer. A node that was made
	// leader because it reached them also leads for at least that long, so that an unstable network does not
	// move leadership back and forth.
	reachCheckAgain = 30 * time.Second
)

// reachState is the state of a handover that concerns servers which do not answer this node.
type reachState struct {
	since  map[string]time.Time      // pipelines that do not stream here, and since when that is known
	next   time.Time                 // when to ask again
	chosen atomic.Pointer[time.Time] // when this node was made leader because it reached them

	loggedObstacle string // why no node can take over for its reach, as it was logged last
}

// checkReach hands leadership over if a pipeline waits because servers do not answer this node, to a node
// that they answer. It reports whether servers do not answer. The new leader does not hand it back for the
// same reason as long as it reaches the servers.
func (h *handover) checkReach(ctx context.Context, state raftstate.Status) bool {
	waiting := h.waiting()
	if len(waiting) == 0 {
		h.report.SetUnreached(nil)
		h.reachState.loggedObstacle = ""
		return false
	}
	if time.Now().Before(h.reachState.next) {
		return false
	}
	covered := cluster.CoveredBy(state.Pipelines)
	mine := h.report.Probe(ctx, covered)
	missing := mine.Unreachable(waiting)
	if len(missing) == 0 {
		h.report.SetUnreached(nil)
		h.reachState.next = time.Now().Add(reachCheckAgain)
		return false
	}
	h.report.SetUnreached(&mine)
	if chosen := h.reachState.chosen.Load(); chosen != nil && time.Since(*chosen) < reachCheckAgain {
		return true
	}
	voters := followers(state)
	replies := cluster.PollFor[status.Reach](ctx, status.ProbeTimeout+cluster.PollTimeout, h.report.Peers, voters, cluster.AskReach, covered)
	if len(h.waiting()) == 0 { // the pipelines may stream again after the poll
		return true
	}
	h.offer(ctx, voters, handoverReason{From: state.ID, Unreached: human.List(missing)}, func(id string) string {
		r := replies[id]
		if why := unfit(id, r.Err, r.Answer.Lacks.Without(mine.Lacks)); why != "" {
			return why
		}
		if lacks := mine.Objections(&r.Answer, waiting); len(lacks) > 0 {
			return fmt.Sprintf("node %s cannot reach %s", id, human.List(lacks))
		}
		return ""
	})
	return true
}

// waiting returns the pipelines that have not streamed for reachCheckAfter although this node leads, without
// those that have stopped or are paused.
func (h *handover) waiting() (names []string) {
	now, since := time.Now(), map[string]time.Time{}
	for _, p := range h.report.Snapshots() {
		if !status.NeedsServers(p.State) {
			continue
		}
		first, known := h.reachState.since[p.Name]
		if !known {
			first = now
		}
		since[p.Name] = first
		if now.Sub(first) >= reachCheckAfter {
			names = append(names, p.Name)
		}
	}
	h.reachState.since = since
	return names
}

// reset forgets all that matters only while this node leads.
func (h *handover) reset() {
	h.askAgain, h.loggedObstacle = time.Time{}, ""
	h.reachState.since, h.reachState.next, h.reachState.loggedObstacle = nil, time.Time{}, ""
	h.report.SetUnreached(nil)
}
