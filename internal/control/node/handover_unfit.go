package node

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/status"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/raftstate"
)

// machineCheckEvery is how often the leader checks its machine. It steps down for a fault that two
// checks in a row have found.
const machineCheckEvery = 5 * time.Second

// machineChecks is what the leader remembers between those checks.
type machineChecks struct {
	next     time.Time
	wasUnfit bool

	loggedObstacle string // why no node could take over, as last logged
}

// stepDownIfUnfit tries to transfer leadership if this node's disk is full, or if it has no file
// descriptors. It reports whether it has tried.
func (h *leadershipHandover) stepDownIfUnfit(ctx context.Context, state raftstate.Status) bool {
	if time.Now().Before(h.machine.next) {
		return false
	}
	h.machine.next = time.Now().Add(machineCheckEvery)

	fault := h.report.OwnFault()
	wasUnfit := h.machine.wasUnfit
	h.machine.wasUnfit = fault != nil
	if fault == nil {
		h.machine.loggedObstacle = ""
		return false
	}

	// The hold slows a loop among nodes whose limit suffices only for a follower.
	hold, mayLeave := h.probes.holdOfSuccessor()
	voters := followerIDs(state)
	if !wasUnfit || !mayLeave || len(voters) == 0 {
		return false
	}

	h.handOverToFitNode(ctx, state, voters, handoverReason{From: state.ID, Unfit: fault.What, Hold: hold})
	h.machine.next = time.Now().Add(reachCheckInterval)
	return true
}

func (h *leadershipHandover) handOverToFitNode(ctx context.Context, state raftstate.Status, voters []string, why handoverReason) {
	replies := h.pollSuccessors(ctx, voters, cluster.CapturedTables(state.Pipelines))

	// Without descriptors, only the connections that Raft already has reach the other nodes.
	if len(cluster.SilentNodes(replies)) == len(voters) {
		h.log.WarnContext(ctx, "this node cannot work, and cannot ask the other nodes: stepping down", "why", why.Unfit)

		ctx, cancel := context.WithTimeout(ctx, disconnectedTransferTimeout)
		defer cancel()
		if err := h.transfer(ctx, ""); err != nil {
			h.log.WarnContext(ctx, "no other node has taken over as leader yet", "err", err)
		}
		return
	}

	working := h.report.WorkingMembers()
	h.transferToFirstEligible(ctx, voters, why, func(id string) string {
		r := replies[id]
		if why := whyCannotTakeOver(id, r.Err, r.Answer.Lacks); why != "" {
			return why
		}
		if works, known := working[id]; r.Answer.Unfit || known && !works {
			return fmt.Sprintf("node %s cannot work either", id)
		}
		if missing := r.Answer.UnreachableServers(slices.Sorted(maps.Keys(r.Answer.Databases))); len(missing) > 0 {
			return fmt.Sprintf("node %s cannot reach %s", id, human.List(missing))
		}
		return ""
	})
}

// pollSuccessors asks nodes which servers they reach, and which captured tables they omit.
func (h *leadershipHandover) pollSuccessors(
	ctx context.Context, voters []string, covered cluster.Tables,
) map[string]cluster.Reply[status.Reachability] {
	const timeout = status.ProbeTimeout + cluster.StatusPollTimeout
	return cluster.PollNodesWithTimeout[status.Reachability](ctx, timeout, h.report.Peers, voters, cluster.AskReachability, covered)
}
