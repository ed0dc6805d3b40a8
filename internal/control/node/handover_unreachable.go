package node

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/status"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/raftstate"
)

const (
	// reachCheckAfter is how long a pipeline must have been waiting before the leader probes its
	// servers. The probe of an unresponsive server takes status.ProbeTimeout.
	reachCheckAfter = 3 * time.Second
	// reachCheckInterval is the pause after a successful probe. A node that took over because of
	// its better connectivity also stays the leader for at least this long. This keeps leadership
	// from flapping on an unstable network.
	reachCheckInterval = 30 * time.Second
)

// connectivityProbeState is what the leader remembers between its probes of Kafka and the
// databases. The probes decide whether to transfer leadership to a node with better connectivity.
type connectivityProbeState struct {
	since      map[string]time.Time      // when each pipeline was first seen not streaming
	next       time.Time                 // when to probe again
	tookOverAt atomic.Pointer[time.Time] // when this node took over because of its connectivity

	// why no node with better connectivity could take over, as last logged
	loggedObstacle string
}

// stepDownIfDisconnected tries to transfer leadership if a pipeline is stalled on a server that
// this node cannot reach. It picks a node that can reach the server. That node then stays the
// leader for as long as it can reach its servers.
//
// The result is true if such a stall was found, even if no transfer took place.
func (h *leadershipHandover) stepDownIfDisconnected(ctx context.Context, state raftstate.Status) bool {
	waiting := h.stalledPipelines()
	if len(waiting) == 0 {
		h.report.RecordUnreachableServers(nil)
		h.probes.loggedObstacle = ""
		return false
	}
	if time.Now().Before(h.probes.next) {
		return false
	}
	covered := cluster.CapturedTables(state.Pipelines)
	mine := h.report.ProbeServers(ctx, covered)
	missing := mine.UnreachableServers(waiting)
	if len(missing) == 0 {
		h.report.RecordUnreachableServers(nil)
		h.probes.next = time.Now().Add(reachCheckInterval)
		return false
	}
	h.report.RecordUnreachableServers(&mine)
	if chosen := h.probes.tookOverAt.Load(); chosen != nil && time.Since(*chosen) < reachCheckInterval {
		return true
	}
	voters := followerIDs(state)
	replies := cluster.PollNodesWithTimeout[status.Reachability](ctx, status.ProbeTimeout+cluster.PollTimeout, h.report.Peers, voters, cluster.AskReachability, covered)
	if len(h.stalledPipelines()) == 0 { // the pipelines may have recovered during the poll
		return true
	}
	h.transferToFirstEligible(ctx, voters, handoverReason{From: state.ID, Unreached: human.List(missing)}, func(id string) string {
		r := replies[id]
		if why := whyCannotTakeOver(id, r.Err, r.Answer.Lacks.Without(mine.Lacks)); why != "" {
			return why
		}
		if lacks := mine.ServersBlockingTransferTo(&r.Answer, waiting); len(lacks) > 0 {
			return fmt.Sprintf("node %s cannot reach %s", id, human.List(lacks))
		}
		return ""
	})
	return true
}

// stalledPipelines returns the pipelines that have been starting or waiting on this leader for at
// least reachCheckAfter. Stopped and paused pipelines do not count.
func (h *leadershipHandover) stalledPipelines() (names []string) {
	now, since := time.Now(), map[string]time.Time{}
	for _, p := range h.report.PipelineSnapshots() {
		if !status.MayBeWaitingForServer(p.State) {
			continue
		}
		first, known := h.probes.since[p.Name]
		if !known {
			first = now
		}
		since[p.Name] = first
		if now.Sub(first) >= reachCheckAfter {
			names = append(names, p.Name)
		}
	}
	h.probes.since = since
	return names
}

// clearTimersAndProbeResults clears the state that applies only while this node is the leader.
func (h *leadershipHandover) clearTimersAndProbeResults() {
	h.nextConfigPoll, h.loggedObstacle = time.Time{}, ""
	h.probes.since, h.probes.next, h.probes.loggedObstacle = nil, time.Time{}, ""
	h.report.RecordUnreachableServers(nil)
}
