package node

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/status"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// reachCheckAfter is how long a pipeline must have been in trouble before the leader probes its
	// servers. The probe of an unresponsive server takes status.ProbeTimeout.
	reachCheckAfter = status.SuspectAfter
	// reachCheckInterval is the pause after a successful probe, while the trouble lasts. A node
	// that took over because of its better connectivity also stays the leader for at least this
	// long. That holding time doubles, up to maxHold, if the node hands over within calmAfter of
	// its end. So an unstable network, or a server that is slow for all, causes no loop.
	reachCheckInterval = 30 * time.Second
	maxHold            = 8 * time.Minute
	calmAfter          = 2 * time.Minute
)

// connectivityProbeState is what the leader remembers between its probes of Kafka and the
// databases. The probes decide whether to transfer leadership to a node with better connectivity.
type connectivityProbeState struct {
	troubles map[string]trouble       // by pipeline
	next     time.Time                // when to probe again
	takeover atomic.Pointer[takeover] // the last one from a node that was cut off or unfit

	// why no node with better connectivity could take over, as last logged
	loggedObstacle string
}

// trouble begins when a pipeline waits, fails, or hears nothing from its database. After a
// failure it ends only with progress, because a new stream may block at the same place.
type trouble struct {
	since    time.Time        // zero without trouble
	failedAt *source.Position // where the pipeline last failed; nil if it has not
	failures uint64           // of the pipeline's runs on this node, ever
}

// takeover says until when, and for how long, a new leader keeps its role.
type takeover struct {
	until time.Time
	hold  time.Duration
}

// holdLeadership records that this node is taking over.
func (p *connectivityProbeState) holdLeadership(hold time.Duration) {
	hold = max(hold, reachCheckInterval)
	p.takeover.Store(&takeover{time.Now().Add(hold), hold})
}

// holdOfSuccessor returns handoverReason.Hold, and whether this node's own hold has ended.
func (p *connectivityProbeState) holdOfSuccessor() (hold time.Duration, mayLeave bool) {
	last := p.takeover.Load()
	if last == nil || time.Since(last.until) >= calmAfter {
		return 0, true
	}
	return min(2*last.hold, maxHold), !time.Now().Before(last.until)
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
		h.probes.next = time.Time{}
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

	hold, mayLeave := h.probes.holdOfSuccessor()
	if !mayLeave {
		return true
	}
	why := handoverReason{From: state.ID, Unreached: human.List(missing), Hold: hold}

	voters := followerIDs(state)
	replies := h.pollSuccessors(ctx, voters, covered)
	if len(h.stalledPipelines()) == 0 { // the pipelines may have recovered during the poll
		return true
	}

	h.transferToFirstEligible(ctx, voters, why, func(id string) string {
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

// stalledPipelines returns the pipelines that have been in trouble on this leader for at least
// reachCheckAfter. Stopped and paused pipelines do not count.
func (h *leadershipHandover) stalledPipelines() (names []string) {
	now := time.Now()
	troubles := map[string]trouble{}

	for _, p := range h.report.PipelineSnapshots() {
		t, known := h.probes.troubles[p.Name]
		failures := p.Restarts[kafkasync.Retry.String()] + p.Restarts[kafkasync.Wait.String()]
		switch {
		case known && failures > t.failures:
			t.since = cmp.Or(t.since, now)
			t.failedAt = &p.Position
		case status.MayBeWaitingForServer(&p):
			t.since = cmp.Or(t.since, now.Add(-p.Silence))
		case p.State != pipeline.Streaming, t.failedAt == nil, *t.failedAt != p.Position,
			p.LagBytes == 0 && now.Sub(t.since) >= reachCheckAfter: // a new stream's lag is 0 until it has been measured
			t = trouble{}
		}

		if !t.since.IsZero() && now.Sub(t.since) >= reachCheckAfter {
			names = append(names, p.Name)
		}
		t.failures = failures
		troubles[p.Name] = t
	}

	h.probes.troubles = troubles
	return names
}

// clearTimersAndProbeResults clears the state that applies only while this node is the leader.
func (h *leadershipHandover) clearTimersAndProbeResults() {
	h.nextConfigPoll = time.Time{}
	h.loggedObstacle = ""
	h.machine = machineChecks{}
	h.probes.troubles = nil
	h.probes.next = time.Time{}
	h.probes.loggedObstacle = ""
	h.report.RecordUnreachableServers(nil)
}
