package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/raftstate"
)

// Status returns the status of the whole cluster, as its leader sees it. If no leader responds, it
// returns this node's local view, in which each pipeline's error reports the missing leader.
//
// It waits for an election that has just begun. A node that has had no leader for longer answers at
// once, because the status is how an operator finds out why.
func (c *Collector) Status(ctx context.Context) api.Status { return c.fetchStatus(ctx, false) }

// Summary is like Status, but returns the summary: see api.Status.Summarized.
func (c *Collector) Summary(ctx context.Context) api.Status {
	return c.fetchStatus(ctx, true).Summarized()
}

// fetchStatus returns the status. If summarySuffices, a remote leader may send the summary.
func (c *Collector) fetchStatus(ctx context.Context, summarySuffices bool) api.Status {
	asking, cancel := context.WithTimeout(ctx, cluster.LeaderTimeout)
	defer cancel()

	var status api.Status
	var asked string
	var cause error
	_ = cluster.OutlastElection(asking, cluster.LeaderTimeout, func() error { // its error is in cause
		state := c.Peers.Status()
		asked = state.Leader
		if cluster.IsLeader(state) {
			status, cause = c.ClusterStatus(ctx)
		} else {
			status, cause = cluster.SendRequest[api.Status](asking, cluster.AskLeaderUntilReplaced(c.Peers), cluster.AskStatus, summarySuffices)
		}

		if cause != nil && c.mayHaveLeaderSoon(cause) {
			return cluster.ErrRepeatable
		}
		return nil
	})

	if cause != nil {
		return c.leaderlessStatus(ctx, asked, cause)
	}
	return status
}

// mayHaveLeaderSoon reports whether a failed request for the status is worth repeating.
func (c *Collector) mayHaveLeaderSoon(err error) bool {
	if errors.Is(err, raftstate.ErrLeadershipLost) {
		return true
	}
	return time.Since(c.Peers.Status().LeaderSeen) < cluster.LeaderTimeout
}

// ClusterStatus returns the status of the cluster. It fails with raftstate.ErrLeadershipLost unless
// this node is the leader.
func (c *Collector) ClusterStatus(ctx context.Context) (api.Status, error) {
	// A new leader may not have applied its predecessor's last entries. A command that has just
	// succeeded would then seem to be undone.
	if err := c.confirmLeadership(ctx); err != nil {
		return api.Status{}, err
	}

	state := c.Peers.Status()
	if !cluster.IsLeader(state) {
		return api.Status{}, raftstate.ErrLeadershipLost
	}

	status := c.localStatus(state)
	c.Stores.AddStoresToStatus(&status)
	for i := range status.Stores {
		status.Stores[i].WritesPerSecond, _ = c.history.rateAndTimeLeft(api.ChartKeyForStore(status.Stores[i].Name))
	}
	addWithheldByStores(&status)
	c.addNodes(ctx, &status, state)

	// If this node stalled during the poll, it has blamed the others, and is no longer the leader.
	if slices.ContainsFunc(status.Cluster.Nodes, func(n api.Node) bool { return !n.Reachable }) {
		if err := c.confirmLeadership(ctx); err != nil {
			return api.Status{}, err
		}
	}

	c.addProblems(&status)
	return status, nil
}

// confirmTimeout is how long the status waits for a quorum to confirm the leader.
const confirmTimeout = 3 * time.Second

// confirmLeadership ignores a timeout. Without a quorum the node would have stepped down by then,
// so its disk hangs, and the status must stay available to show the effects.
func (c *Collector) confirmLeadership(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()

	if err := c.Peers.ConfirmLeadership(ctx); !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return nil
}

// leaderlessStatus returns a follower's own view of the cluster, for when no leader responds. A
// follower cannot tell whether the pipelines are running, so all are shown as waiting or starting.
func (c *Collector) leaderlessStatus(ctx context.Context, askedLeaderID string, cause error) api.Status {
	state := c.Peers.Status()
	state.Leader = ""
	status := c.localStatus(state)
	c.addNodes(ctx, &status, state)

	fault := noLeaderFault(state.ID, askedLeaderID, status.Cluster.Nodes, cause)
	switch err := c.CheckReady(); {
	case state.AwaitsUpgrade != nil:
		fault = state.AwaitsUpgrade
	case errors.Is(err, raftstate.ErrHungUp) && errors.Is(err, raftstate.ErrNoLeader):
		fault.Err = err
	case err != nil && !errors.Is(err, raftstate.ErrNoLeader): // the node is not ready for another reason, which may have a fix
		doing, why := kafkasync.FaultOf(err)
		why.What = fmt.Sprintf("node %s cannot reach a leader: %s%s", state.ID, doing, why.What)
		fault = why.WithKind(cmp.Or(why.Kind, faultkind.NoLeader))
	}

	shows := pipeline.Waiting
	if state.Role == "starting" {
		shows = pipeline.Starting
	}
	for i := range status.Pipelines {
		p := &status.Pipelines[i]
		p.State = string(shows)
		p.LastError = api.LastErrorOf(fault)
		p.LagBytes, p.LagSeconds = -1, -1
	}

	c.addProblems(&status)
	return status
}

// noLeaderFault explains why no leader responds, and how to fix that, depending on whether a
// majority of the voting nodes is reachable.
func noLeaderFault(id, askedLeaderID string, nodes []api.Node, cause error) *kafkasync.Fault {
	var answer, silent []string
	for _, n := range nodes {
		switch {
		case n.Role == "learner" || n.Role == "awaited":
		case n.Reachable:
			answer = append(answer, n.ID)
		default:
			silent = append(silent, n.ID)
		}
	}

	voters := len(answer) + len(silent)
	fault := &kafkasync.Fault{Class: kafkasync.Wait, Kind: faultkind.NoLeader, Err: raftstate.ErrNoLeader}
	switch majority := voters/2 + 1; {
	case len(answer) < majority:
		reached := "no other node"
		if others := slicesx.Without(answer, id); len(others) > 0 {
			reached = "only " + human.List(others)
		}
		fault.What = fmt.Sprintf("no leader can be elected: an election needs %d of the %d voting nodes, but node %s reaches %s",
			majority, voters, id, reached)
		fault.Fix = "start or reconnect node " + strings.Join(silent, " or node ")
	case askedLeaderID != "":
		fault.What = fmt.Sprintf("the last known leader, node %s, does not respond to node %s", askedLeaderID, id)
		fault.Err = cause
		fault.Fix = "wait a few seconds: a majority is reachable, so another node should take over; if none does, check the node logs"
	default:
		fault.What = fmt.Sprintf("no leader has been elected yet, although a majority of the nodes (%s) is reachable", human.List(answer))
		fault.Fix = "wait a few seconds for the election; if no leader is elected, check the network between the nodes, and their logs"
	}
	return fault
}

// addNodes polls the nodes, and adds to the status each node's state and the merged reports on
// delay messages.
func (c *Collector) addNodes(ctx context.Context, status *api.Status, state raftstate.Status) {
	replies := cluster.PollNodesWithTimeout[cluster.SelfReport](ctx, cluster.StatusPollTimeout, c.Peers,
		cluster.OtherNodeIDs(state), cluster.AskSelfReport, nil)
	replies[state.ID] = cluster.Reply[cluster.SelfReport]{Answer: c.SelfReport()}

	if len(state.Nodes) == 0 { // this node has not joined the cluster yet
		state.Nodes = []raftstate.Member{{ID: state.ID, Role: state.Role}}
	}

	forgetCallersIfMemberIsRefused(replies)
	committed := clusterCommitIndex(state, replies)

	var unworkable map[string]*kafkasync.Fault
	if cluster.IsLeader(state) {
		unworkable = c.members.observe(state, replies, time.Now())
	}

	var delays []nodeDelays
	for _, m := range state.Nodes {
		if m.Role == "leader" && m.ID != state.Leader {
			m.Role = "follower" // the former leader, which does not respond
		}

		reply, asked := replies[m.ID]
		node := api.Node{ID: m.ID, Address: cmp.Or(reply.Answer.Address, c.Addresses[m.ID]), Raft: m.Address, Role: m.Role}
		switch {
		case !asked:
			node.LastError = api.LastErrorOf(notJoinedFault(m.ID))
		case raftstate.IsRefusal(reply.Err):
			node.LastError = api.LastErrorOf(raftstate.RefusalFault("it", state.ID, reply.Err).WithKind(faultkind.NodeRefused))
		case reply.Err != nil:
			node.LastError = api.LastErrorOf(unresponsiveFault(m, reply.Err))
		default:
			node.Reachable = true
			node.Lag = committed - min(committed, reply.Answer.Applied)
			node.PendingConfig = reply.Answer.PendingConfig
			if problem := cmp.Or(reply.Answer.Problem, reply.Answer.RefusedCaller); problem != nil {
				node.LastError = api.LastErrorOf(problem)
			}

			// Report captured tables that the node's config file omits. On a single node, the
			// pipelines' errors already name those tables.
			if lacks := reply.Answer.Lacks; len(lacks) > 0 && len(state.Nodes) > 1 {
				node.LastError = api.LastErrorOf(&kafkasync.Fault{
					Kind: faultkind.ConfigLacksTables,
					What: fmt.Sprintf("the node's config file omits %s, which the cluster captures: if the node is elected, "+
						"it will transfer leadership to a node whose config file is complete", lacks),
					Fix: "restart the node with the config file of the other nodes; or, if the omission is intended, " +
						"see 'kafkasync table forget --help' and 'kafkasync pipeline drop --help'",
				})
			}
			if fault := cmp.Or(unworkable[m.ID], reply.Answer.Unfit); fault != nil {
				node.LastError = api.LastErrorOf(fault)
			}
			if m.ID == state.ID && cluster.IsLeader(state) && node.Error == "" {
				node.LastError = api.LastErrorOf(c.checkConfiguredNodesAreMembers(state.Nodes))
			}

			if m.Role == "follower" && reply.Answer.Role != "leader" {
				node.Role = reply.Answer.Role
			}
			delays = append(delays, nodeDelays{m.ID, reply.Answer.Delays})
		}

		status.Cluster.Nodes = append(status.Cluster.Nodes, node)
	}

	status.Delays = mergeDelayReports(state.ID, delays)
	c.markUnusedTopics(status.Delays, state)
}

// forgetCallersIfMemberIsRefused keeps a member with another token or format from being reported
// again by each node that it calls.
func forgetCallersIfMemberIsRefused(replies map[string]cluster.Reply[cluster.SelfReport]) {
	isRefused := func(r cluster.Reply[cluster.SelfReport]) bool { return raftstate.IsRefusal(r.Err) }
	if !slices.ContainsFunc(slices.Collect(maps.Values(replies)), isRefused) {
		return
	}

	for id, reply := range replies {
		reply.Answer.RefusedCaller = nil
		replies[id] = reply
	}
}

// clusterCommitIndex returns the Raft index that a node must have applied to count as caught up.
//
// On the leader, it returns the commit index from before the nodes were polled. Entries committed
// during the poll therefore do not count. Without a leader, it returns the highest index that any
// node reports, because a partitioned node does not know of later entries.
func clusterCommitIndex(state raftstate.Status, replies map[string]cluster.Reply[cluster.SelfReport]) uint64 {
	committed := state.Committed
	if cluster.IsLeader(state) {
		return committed
	}
	for _, r := range replies {
		committed = max(committed, r.Answer.Committed)
	}
	return committed
}

// unresponsiveFault returns the error for a node that does not respond.
func unresponsiveFault(m raftstate.Member, err error) *kafkasync.Fault {
	start := step.Command("kafkasync run --node " + m.ID)
	fault := new(kafkasync.Fault{
		Kind: faultkind.NodeSilent,
		What: "it does not respond",
		Err:  err,
	}).WithFix("start the node: " + start + "; if the node is running, check why it is unreachable at " + step.Prose(m.Address))

	switch {
	case errors.Is(err, context.DeadlineExceeded): // replace the unhelpful error text
		fault.Err = fmt.Errorf("timed out after %s", cluster.StatusPollTimeout)
		fault.WithFix("check whether the node's machine is down, the process hangs, or the network drops traffic to " +
			step.Prose(m.Address) + "; a restart is safe: " + start)
	case errors.Is(err, syscall.ECONNREFUSED):
		fault.Err = fmt.Errorf("nothing is listening at %s", m.Address)
	case errors.Is(err, raftstate.ErrHungUp):
		fault.WithFix("upgrade the node if it runs an older release; otherwise check its cluster.tls, or start it: " + start)
	case errors.As(err, new(*raftstate.OtherNodeError)):
		fault.WithFix("start the node: " + start + "; if the node is running, correct its address in cluster.nodes or in DNS")
	}
	return fault
}

func notJoinedFault(id string) *kafkasync.Fault {
	return new(kafkasync.Fault{
		Kind: faultkind.NodeNotJoined,
		What: "it was added to the cluster, but has not joined yet",
	}).WithFix("start the node: " + step.Command("kafkasync run --node "+id))
}

// checkConfiguredNodesAreMembers returns an error if the cluster has fewer members than this node's
// config file lists: listing a node does not add it to the cluster.
func (c *Collector) checkConfiguredNodesAreMembers(members []raftstate.Member) error {
	if len(members) >= len(c.ListedPeers) {
		return nil
	}

	var ids, commands []string
	for _, p := range c.ListedPeers {
		if !slices.ContainsFunc(members, func(m raftstate.Member) bool { return m.ID == p.ID }) {
			ids = append(ids, p.ID)
			commands = append(commands, p.CommandToAddMember())
		}
	}

	return new(kafkasync.Fault{
		Kind: faultkind.ConfigHasMoreNodes,
		What: fmt.Sprintf("the node's config file lists %d nodes, but the cluster has %d: the cluster does not include %s",
			len(c.ListedPeers), len(members), human.ListUpTo(ids, len(ids))),
	}).WithFix(step.Command(strings.Join(commands, " && ")) + "; or remove the unwanted nodes from cluster.nodes, and restart this node")
}
