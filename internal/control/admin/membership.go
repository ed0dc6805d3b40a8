package admin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
)

// Membership adds and removes nodes, and transfers leadership. It is implemented by
// *raftstate.Node, which contacts the leader itself. Operator does not forward these commands,
// because a leader that is being removed might exit before responding.
type Membership interface {
	AddMember(ctx context.Context, p raftstate.Peer) error
	RemoveMember(ctx context.Context, id string) error
	TransferLeadership(ctx context.Context, to string) error
}

// changeCluster repeats a call of Membership until a leader has confirmed it. mayBeDone tells the
// call that an earlier attempt was interrupted, and may have taken effect.
func changeCluster(ctx context.Context, change func(mayBeDone bool) error) error {
	var interruption error
	err := cluster.OutlastElection(ctx, cluster.ElectionWait, func() error {
		cause := change(interruption != nil)
		err := cluster.RefusalIfNoLeader(cause)
		if errors.Is(err, cluster.ErrInterrupted) && !errors.Is(cause, raftstate.ErrStopped) {
			interruption = cause
			return cluster.Mark(err, cluster.ErrRepeatable)
		}
		return err
	})

	if errors.Is(err, cluster.ErrRepeatable) && interruption != nil {
		return unknownOutcomeError(interruption)
	}
	return err
}

func (op *Operator) changeMembers(ctx context.Context, cmd api.ChangeMembers) (api.Result, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, cluster.CommandTimeout, cluster.ErrTimeout)
	defer cancel()

	switch {
	case (cmd.Add == "") == (cmd.Remove == ""):
		return api.Result{}, api.Refuse(api.Invalid, `the request must set exactly one of the JSON fields "add" and "remove"`, "",
			`set "add" to the ID of a new node, or "remove" to the ID of a member`)
	case cmd.Add != "":
		return op.addMember(ctx, cmd)
	default:
		return op.removeMember(ctx, cmd)
	}
}

func (op *Operator) addMember(ctx context.Context, cmd api.ChangeMembers) (api.Result, error) {
	if _, _, err := net.SplitHostPort(cmd.Raft); err != nil {
		return api.Result{}, api.Refuse(api.Invalid,
			fmt.Sprintf("the Raft address of node %s must be HOST:PORT, not %q", cmd.Add, cmd.Raft), "",
			"give the host and port at which the other nodes reach the new node, such as 10.0.0.4:7400")
	}
	for _, m := range op.Peers.Status().Nodes {
		if m.ID == cmd.Add || m.Address == cmd.Raft {
			return api.Result{}, api.Refuse(api.Conflict, fmt.Sprintf("node %s at %s is already a member", m.ID, m.Address), "",
				"if the node has lost its data directory, just start the node, and it rejoins; to replace the node, "+
					"first remove it with 'kafkasync member remove'")
		}
	}

	start := fmt.Sprintf("List the node under cluster.nodes in every config file. "+
		"Then start the node with an empty data directory: kafkasync run --node %s. "+
		"The node votes once it has caught up.", cmd.Add)
	if cmd.DryRun {
		return api.Result{Text: fmt.Sprintf("Node %s will be added to the cluster with the Raft address %s. %s",
			cmd.Add, cmd.Raft, start)}, nil
	}

	err := changeCluster(ctx, func(bool) error {
		return op.Membership.AddMember(ctx, raftstate.Peer{ID: cmd.Add, Address: cmd.Raft})
	})
	if err != nil {
		return api.Result{}, err
	}
	return api.Result{Done: true, Text: fmt.Sprintf("Node %s was added to the cluster with the Raft address %s. %s",
		cmd.Add, cmd.Raft, start)}, nil
}

func (op *Operator) removeMember(ctx context.Context, cmd api.ChangeMembers) (api.Result, error) {
	state := op.Peers.Status()
	if err := op.checkRemovalKeepsQuorum(ctx, state, cmd.Remove); err != nil {
		return api.Result{}, err
	}

	before := ""
	if state.Leader == cmd.Remove {
		before = " The node is the leader, and will transfer leadership first."
	}
	after := fmt.Sprintf("Remove the node from cluster.nodes, and move its data directory aside. To add the node again later, "+
		"run kafkasync member add %s RAFT-ADDRESS.", cmd.Remove)
	if cmd.DryRun {
		return api.Result{Text: fmt.Sprintf("Node %s will be removed from the cluster, and will exit if it is running.%s %s",
			cmd.Remove, before, after)}, nil
	}

	err := changeCluster(ctx, func(mayBeDone bool) error {
		err := op.Membership.RemoveMember(ctx, cmd.Remove)
		if mayBeDone && errors.Is(err, raftstate.ErrNotMember) {
			return nil
		}
		return err
	})
	if err != nil {
		return api.Result{}, err
	}
	return api.Result{Done: true, Text: fmt.Sprintf("Node %s was removed from the cluster, and exits if it is running. %s",
		cmd.Remove, after)}, nil
}

// checkRemovalKeepsQuorum refuses to remove a voter unless a majority of the remaining voters is
// reachable. Otherwise the cluster could commit neither the removal nor anything after it.
func (op *Operator) checkRemovalKeepsQuorum(ctx context.Context, state raftstate.Status, id string) error {
	m, err := findMember(state, id)
	if err != nil {
		return err
	}
	if m.Role != "leader" && m.Role != "follower" {
		return nil // not a voter
	}

	replies := cluster.PollNodes[cluster.SelfReport](ctx, op.Peers, cluster.OtherNodeIDs(state), cluster.AskSelfReport, nil)
	voters, reachable := 0, 0
	for _, m := range state.Nodes {
		if m.ID == id || m.Role != "leader" && m.Role != "follower" {
			continue
		}
		voters++
		if r, asked := replies[m.ID]; m.ID == state.ID || asked && r.Err == nil {
			reachable++
		}
	}

	if reachable > voters/2 {
		return nil
	}
	return api.Refuse(api.Conflict,
		fmt.Sprintf("without node %s, only %d of the %d remaining nodes would be reachable, which is not a majority", id, reachable, voters),
		"the whole cluster would become unavailable",
		"first start the unreachable nodes, or add a node; 'kafkasync member list' shows the nodes")
}

func findMember(state raftstate.Status, id string) (raftstate.Member, error) {
	var ids []string
	for _, m := range state.Nodes {
		if m.ID == id {
			return m, nil
		}
		ids = append(ids, m.ID)
	}
	fix := typo.DidYouMean(id, ids, "the members are: "+strings.Join(ids, ", "))
	return raftstate.Member{}, api.Refuse(api.NotFound, fmt.Sprintf("node %s is not a member of the cluster", id), "", fix)
}

func (op *Operator) transferLeadership(ctx context.Context, cmd api.Transfer) (api.Result, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, cluster.CommandTimeout, cluster.ErrTimeout)
	defer cancel()

	// What a transfer means depends on which node leads.
	var state raftstate.Status
	err := cluster.OutlastElection(ctx, cluster.ElectionWait, func() error {
		state = op.Peers.Status()
		if state.Leader == "" {
			return cluster.RefusalIfNoLeader(raftstate.ErrNoLeader)
		}
		return nil
	})
	if err != nil {
		return api.Result{}, err
	}

	to := "the most up-to-date node"
	if cmd.To != "" {
		m, err := findMember(state, cmd.To)
		switch {
		case err != nil:
			return api.Result{}, err
		case m.ID == state.Leader:
			return api.Result{}, api.Refuse(api.Conflict, fmt.Sprintf("node %s is already the leader", m.ID), "", "")
		case m.Role != "follower":
			return api.Result{}, api.Refuse(api.Conflict, fmt.Sprintf("node %s is not a voter yet, so it cannot become the leader", m.ID), "",
				"wait until the node has caught up; 'kafkasync status' shows its progress")
		}
		to = "node " + m.ID
	}
	if !slices.ContainsFunc(state.Nodes, func(m raftstate.Member) bool { return m.Role == "follower" }) {
		return api.Result{}, api.Refuse(api.Conflict, "there is no other node that could become the leader", "", "")
	}

	if cmd.DryRun {
		return api.Result{Text: fmt.Sprintf("Leadership will be transferred from node %s to %s. "+
			"The pipelines shut down gracefully and resume on the new leader. Nothing is published twice.", state.Leader, to)}, nil
	}

	err = changeCluster(ctx, func(bool) error {
		// If any successor will do and there is one, a transfer could hand leadership back.
		if leader := op.Peers.Status().Leader; cmd.To == "" && leader != "" && leader != state.Leader {
			return nil
		}
		return op.Membership.TransferLeadership(ctx, cmd.To)
	})
	if err != nil {
		return api.Result{}, err
	}

	to = op.awaitNewLeader(ctx, state.Leader, cmd.To, to)
	return api.Result{Done: true, Text: fmt.Sprintf("Leadership was transferred from node %s to %s.", state.Leader, to)}, nil
}

// awaitNewLeader waits until a new leader is known, and returns "node <id>". After a timeout it
// returns fallback. `before` is the ID of the old leader, and wanted that of the new one, or "".
func (op *Operator) awaitNewLeader(ctx context.Context, before, wanted, fallback string) string {
	ctx, cancel := context.WithTimeout(ctx, cluster.LeaderTimeout)
	defer cancel()

	leader := ""
	elected := func() bool {
		leader = op.Peers.Status().Leader
		return leader != "" && leader != before && (wanted == "" || leader == wanted)
	}
	if !wait.Poll(ctx, 10*time.Millisecond, elected) {
		return fallback
	}
	return "node " + leader
}
