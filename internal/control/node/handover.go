package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/status"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
)

const (
	handoverEvery = 500 * time.Millisecond
	// handoverRetryAfter is how long the leader waits before it looks for a successor again, after
	// it has attempted a leadership transfer or found no candidate.
	handoverRetryAfter = 5 * time.Second
	transferTimeout    = 10 * time.Second
	// disconnectedTransferTimeout bounds a leadership transfer from a node that cannot reach Kafka
	// or the database. It is shorter than transferTimeout, because waiting for in-flight messages
	// is then pointless.
	disconnectedTransferTimeout = 3 * time.Second
)

// handoverReason says why leadership is being transferred. The leader sends it to its successor.
type handoverReason struct {
	From string `json:"from"`
	// captured tables that are missing from the config file of node From
	Lacks     cluster.Tables `json:"lacks"`
	Unreached string         `json:"unreached,omitempty"` // servers that From cannot reach
	Unfit     string         `json:"unfit,omitempty"`     // what the machine of From lacks
	Hold      time.Duration  `json:"hold,omitempty"`      // see reachCheckInterval; 0 for the shortest
}

// logText returns the parts of a log message about the reason: this node's problem, a description
// of a suitable successor, and the log attributes.
func (r handoverReason) logText() (problem, successor string, attrs []any) {
	if r.Unfit != "" {
		return "this node cannot work", "a node that can", []any{"why", r.Unfit}
	}
	if r.Unreached != "" {
		return "the database or Kafka is unreachable from this node", "a node that can connect", []any{"unreached", r.Unreached}
	}
	return "this node's config file omits tables that the cluster captures", "a node whose config file is complete",
		[]any{"lacks", r.Lacks.String()}
}

// leadershipHandover moves Raft leadership to a node that is better able to run the pipelines.
// There are three reasons for a transfer:
//   - This node's config file omits captured tables, and another node's file omits fewer.
//   - This node cannot reach a server; see handover_unreachable.go.
//   - This node's machine lacks disk space or file descriptors; see handover_unfit.go.
//
// Leadership never moves back for the first reason. Only the leader's rules can add captured
// tables, so the new leader's file will always omit fewer tables than the old leader's. A table
// that every file omits causes no transfer. An example is a table of a pipeline that was removed
// but not dropped.
type leadershipHandover struct {
	report   *status.Collector
	transfer func(ctx context.Context, to string) error
	log      *slog.Logger

	// the earliest time to ask the other nodes again which captured tables their config files lack
	nextConfigPoll time.Time
	// why the last transfer for missing tables was not possible, as logged
	loggedObstacle string
	probes         connectivityProbeState
	machine        machineChecks
}

// run checks periodically whether to transfer Raft leadership to another node, until ctx ends.
func (h *leadershipHandover) run(ctx context.Context) {
	for pause := handoverEvery; wait.For(ctx, wait.ClockAlignedPause(pause)); {
		pause = handoverEvery
		if h.transferLeadershipIfNeeded(ctx) {
			pause = handoverRetryAfter
		}
	}
}

// transferLeadershipIfNeeded transfers leadership if there is a reason to. It returns true after a
// transfer, and also if this node cannot reach a server. The caller then waits longer before the
// next check.
func (h *leadershipHandover) transferLeadershipIfNeeded(ctx context.Context) bool {
	state := h.report.Peers.Status()
	if !cluster.IsLeader(state) {
		h.clearTimersAndProbeResults()
		return false
	}
	return h.stepDownIfUnfit(ctx, state) || h.stepDownIfTablesMissing(ctx, state) || h.stepDownIfDisconnected(ctx, state)
}

// stepDownIfTablesMissing transfers leadership if this node's config file omits a captured
// table and another node's file omits fewer. It reports whether it has done so.
func (h *leadershipHandover) stepDownIfTablesMissing(ctx context.Context, state raftstate.Status) bool {
	var covered, lacks cluster.Tables
	if !h.report.AllPipelinesAreStreaming(state) {
		covered = cluster.CapturedTables(state.Pipelines)
		lacks = h.report.Pipelines.TablesMissingFromConfig(covered)
	}
	if len(lacks) == 0 {
		h.loggedObstacle = ""
		return false
	}

	if time.Now().Before(h.nextConfigPoll) {
		return false
	}
	h.nextConfigPoll = time.Now().Add(handoverRetryAfter)

	voters := followerIDs(state)
	replies := cluster.PollNodes[cluster.Tables](ctx, h.report.Peers, voters, cluster.AskMissingTables, covered)
	return h.transferToFirstEligible(ctx, voters, handoverReason{From: state.ID, Lacks: lacks}, func(id string) string {
		theirs := replies[id].Answer
		if len(theirs.Without(lacks)) == 0 && len(lacks.Without(theirs)) > 0 {
			theirs = nil // eligible: it omits only some of the tables that this node omits
		}
		return whyCannotTakeOver(id, replies[id].Err, theirs)
	})
}

// followerIDs returns the IDs of the nodes that are eligible as a successor.
func followerIDs(state raftstate.Status) (ids []string) {
	for _, m := range state.Nodes {
		if m.Role == "follower" {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// whyCannotTakeOver returns why the given node cannot become the leader, or "" if it can. A node is
// ruled out if it did not respond (pollErr), or if its config file omits captured tables
// (missingTables).
func whyCannotTakeOver(id string, pollErr error, missingTables cluster.Tables) string {
	switch {
	case pollErr != nil:
		return fmt.Sprintf("node %s does not respond", id)
	case len(missingTables) > 0:
		return fmt.Sprintf("the config file of node %s omits %s", id, missingTables)
	}
	return ""
}

// transferToFirstEligible tries to transfer leadership to each voter in turn, and reports whether a
// transfer succeeded. It skips the voters for which objectionTo returns a reason. If no transfer
// succeeds, it logs all reasons, unless they are the same as last time.
func (h *leadershipHandover) transferToFirstEligible(
	ctx context.Context, voters []string, why handoverReason, objectionTo func(id string) string,
) bool {
	logged := &h.loggedObstacle
	switch {
	case why.Unfit != "":
		logged = &h.machine.loggedObstacle
	case why.Unreached != "":
		logged = &h.probes.loggedObstacle
	}
	problem, successor, attrs := why.logText()

	var objections []string
	for _, id := range voters {
		objection := objectionTo(id)
		if objection == "" {
			//nolint:sloglint // one of three constant texts
			h.log.WarnContext(ctx, problem+": transferring leadership to "+successor, append(attrs, "to", id)...)
			err := h.transferTo(ctx, id, why)
			if err == nil {
				*logged = ""
				return true
			}
			objection = fmt.Sprintf("the leadership transfer to node %s failed: %v", id, err)
		}
		objections = append(objections, objection)
	}

	if text := strings.Join(objections, "; "); text != *logged && ctx.Err() == nil {
		//nolint:sloglint // one of three constant texts
		h.log.WarnContext(ctx, problem+", and no other node can take over as leader", append(attrs, "reason", text)...)
		*logged = text
	}
	return false
}

func (h *leadershipHandover) transferTo(ctx context.Context, to string, why handoverReason) error {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()

	if _, err := cluster.SendRequest[bool](ctx, cluster.NewSenderToNode(h.report.Peers, to), cluster.AskTakeOver, why); err != nil {
		return err
	}

	timeout := transferTimeout
	if why.Unreached != "" {
		timeout = disconnectedTransferTimeout
	}
	limited, end := context.WithTimeout(ctx, timeout)
	defer end()

	err := h.transfer(limited, to)
	if errors.Is(err, context.DeadlineExceeded) && h.awaitStepDown(ctx) {
		return nil
	}
	return err
}

// awaitStepDown waits until this node is no longer the leader, and reports whether that happened
// before ctx ended. A transfer that has timed out may still complete: at the timeout, raftstate
// gives up waiting for this node's pipelines to stop, and transfers leadership anyway.
func (h *leadershipHandover) awaitStepDown(ctx context.Context) bool {
	return wait.Poll(ctx, cluster.LeaderPollInterval, func() bool { return !cluster.IsLeader(h.report.Peers.Status()) })
}

// recordIncomingTransfer records that the leader is about to transfer leadership to this node, and
// why.
func (h *leadershipHandover) recordIncomingTransfer(ctx context.Context, why handoverReason) {
	switch {
	case why.Unfit != "":
		h.probes.holdLeadership(why.Hold)
		h.log.InfoContext(ctx, "this node takes over leadership from a node that cannot work", "instead_of", why.From, "why", why.Unfit)
	case why.Unreached != "":
		h.probes.holdLeadership(why.Hold)
		h.log.InfoContext(ctx, "this node takes over leadership from a node that cannot reach the database or Kafka",
			"instead_of", why.From, "unreached", why.Unreached)
	default:
		h.log.InfoContext(ctx, "this node takes over leadership from a node whose config file omits captured tables",
			"instead_of", why.From, "lacks", why.Lacks.String())
	}
}
