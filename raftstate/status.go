package raftstate

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/raftstate/state"
)

// Status is the state of the cluster as this node knows it. On a node that does not lead it may be
// out of date.
type Status struct {
	ClusterID string // "" until the first lease was granted
	ID        string // of this node
	Role      string // of this node: leader, follower, candidate, starting or stopped
	Leader    string // id of the leader; "" if none is known

	Term      uint64 // rises with every election
	Applied   uint64 // index of the last log entry that this node has applied
	Committed uint64 // commit index as known to this node; may trail the leader's

	Nodes     []Member
	Pipelines []Pipeline       // by name
	Pairs     []kafkasync.Pair // sorted by topic and delay; do not modify their Ends

	// LeaderSeen is when this node last heard from a leader, voted for one or ceased to be one. It
	// is zero if none of that has happened since the node started.
	LeaderSeen time.Time
	// LeaderSince is when this node became the leader; zero if it is not.
	LeaderSince time.Time

	// AwaitsUpgrade is set while this node is ready without a leader: see Ready.
	AwaitsUpgrade *kafkasync.Fault
	// RefusedCaller is set while a node with another token or format keeps calling this one.
	RefusedCaller *kafkasync.Fault
	// TokenChange is set while this node has a new token that some members lack.
	TokenChange *kafkasync.Fault
}

// Member is a node of the cluster.
type Member struct {
	ID      string
	Address string
	// Role is leader, follower, learner (receives the log but does not vote yet) or awaited (added
	// but not joined yet).
	Role string
}

// PausedSince returns when the pipeline was paused, or the zero time if it is not paused. The
// result may be stale, except for a caller that holds the pipeline's lease.
func (n *Node) PausedSince(pipeline string) time.Time {
	return bucketValue(n.machine, state.PauseTimesBucket(), pipeline)
}

// Status returns the current state, which later changes do not affect. It does not block.
func (n *Node) Status() Status {
	s := n.machine.status()
	s.ID = n.cfg.ID
	s.RefusedCaller = n.refusedCallerFault()
	s.TokenChange = n.gate.keyring.unfinishedChangeFault()

	n.mu.Lock()
	phase := n.phase
	r := n.raft
	if n.term != nil {
		s.LeaderSince = n.term.began
	}
	if awaits, ok := errors.AsType[awaitsUpgradeError](n.waiting); ok {
		s.AwaitsUpgrade = awaits.Fault
	}
	n.mu.Unlock()

	switch {
	case phase >= closed:
		s.Role = "stopped"
		return s
	case r == nil:
		s.Role = "starting"
		return s
	}

	_, leader := r.LeaderWithID()
	s.Leader = nodeIDOf(leader)
	s.LeaderSeen = r.LastContact()
	roles := map[raft.RaftState]string{
		raft.Leader:    "leader",
		raft.Follower:  "follower",
		raft.Candidate: "candidate",
		raft.Shutdown:  "stopped",
	}
	s.Role = roles[r.State()]
	s.Term = r.CurrentTerm()

	s.Applied = r.AppliedIndex() // read first, so that Applied <= Committed
	s.Committed = r.CommitIndex()
	s.Nodes = membersOf(n.addressOverrides.membersWithCurrentAddresses(r), leader)
	return s
}

// membersOf returns one Member per node. If a node has several entries in the Raft configuration,
// from different data directories, the newest counts.
func membersOf(servers []raft.Server, leader raft.ServerID) (members []Member) {
	for _, server := range servers {
		if last, _ := newestMemberOfNode(servers, nodeIDOf(server.ID)); last.ID != server.ID {
			continue
		}

		address, _ := splitAddress(server.Address)
		m := Member{ID: nodeIDOf(server.ID), Address: address, Role: "follower"}
		switch {
		case isAwaitingJoin(server):
			m.Role = "awaited"
		case server.Suffrage != raft.Voter:
			m.Role = "learner"
		case server.ID == leader:
			m.Role = "leader"
		}
		members = append(members, m)
	}
	return members
}

// maxBacklog is how many committed Raft entries may be unapplied on a node that counts as ready. It
// equals the Raft library's batch size. With 0, Ready would fail during every commit.
const maxBacklog = 64

// Ready returns nil when a leader is known and this node has applied the entries that it knows to
// be committed. It also returns nil while the node only waits for older members to be upgraded.
func (n *Node) Ready() error {
	if err := n.machine.failure(); err != nil {
		return err
	}

	n.mu.Lock()
	phase := n.phase
	r := n.raft
	waiting := n.waiting
	n.mu.Unlock()
	switch {
	case phase >= closing:
		return ErrStopped
	case r == nil && waiting == nil:
		return errors.New("this node is starting")
	case r == nil:
		return waiting
	}

	if address, _ := r.LeaderWithID(); address == "" {
		if errors.As(waiting, new(awaitsUpgradeError)) {
			return nil
		}
		return cmp.Or(waiting, noLeaderError(pollResult{}))
	}

	// After a start, a node does not know which entries are committed until the leader has
	// committed a new one.
	if r.CommitIndex() == 0 {
		return errors.New("catching up: waiting for the leader to commit a Raft log entry")
	}
	applied := r.AppliedIndex() // read first, so that applied <= committed
	if committed := r.CommitIndex(); committed > applied+maxBacklog {
		return fmt.Errorf("catching up: %d Raft log entries to apply", committed-applied)
	}
	return nil
}

// leaderlessTimeouts is how many election timeouts a node waits without a leader before it queries
// the other nodes. It then finds out whether it is still a member, and whether enough voters still
// have their data to elect a leader.
const leaderlessTimeouts = 6

// requireMajorityHasData returns a Fault if so many voters have restarted with an empty data
// directory that the rest are not a majority. The rest must not continue, because they may lack
// acknowledged entries and could not detect that. It returns nil if no voters are known, as on a
// node that has joined but has not received an entry yet.
func requireMajorityHasData(members []raft.Server, nodes []nodeInfo) error {
	var voters int
	var gone []string
	for _, m := range members {
		if m.Suffrage != raft.Voter {
			continue
		}
		voters++
		if hasLostData(m, nodes) {
			gone = append(gone, nodeIDOf(m.ID))
		}
	}

	if voters == 0 || voters-len(gone) > voters/2 {
		return nil
	}
	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What: fmt.Sprintf("the data directories of %d of the %d voting nodes are lost (%s): "+
			"the remaining nodes have no quorum and cannot recover automatically",
			len(gone), voters, strings.Join(gone, ", ")),
		Risk: "any recent commits that were stored only in the lost directories",
		// Restoring a backup is unsafe, because it lacks entries that the remaining nodes have
		// applied. The restored nodes could elect a leader and commit different entries at the same
		// indexes, so the states would diverge permanently.
		Fix: "if the lost directories still exist, for example on an unmounted disk, put them back and restart these nodes " +
			"(never restore a backup or a machine snapshot); otherwise force a recovery of the cluster: " +
			"see \"A majority of the data directories is lost\" in docs/operations/operations.md",
	}
}

// hasLostData reports whether Raft member m has lost its data directory. It has if m's node
// responded with an empty directory, and no process with m's original directory responded. An
// unreachable member does not count, because it may return with its data.
func hasLostData(m raft.Server, nodes []nodeInfo) bool {
	lost := false
	for _, w := range nodes {
		if w.memberID() == m.ID {
			return false
		}
		lost = lost || w.id == nodeIDOf(m.ID) && w.empty
	}
	return lost
}

// foreignClusterFault returns the Fault for a node that found a cluster to which it does not
// belong.
func foreignClusterFault(node Peer, memberID string) error {
	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  fmt.Sprintf("node %q already belongs to a cluster that does not include node %q", memberID, node.ID),
		Fix: fmt.Sprintf("to make this node a member, run %s on that cluster and restart this node; "+
			"to form a new cluster instead, rename the data directory of node %q", node.CommandToAddMember(), memberID),
	}
}

// dialedByUnknownClusterFault returns the Fault for a node that has no data and no peers in its
// config file, but was dialed by a member of an existing cluster.
func dialedByUnknownClusterFault(caller string) error {
	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What: fmt.Sprintf("node %q treats this node as a member of its cluster, but this node's data directory is empty and its config file "+
			"lists no other node", caller),
		Fix: "list all nodes of that cluster under cluster.nodes, and restart this node to replicate the cluster's state; " +
			"to form a separate cluster, first remove this node from the other cluster (kafkasync member remove), or stop that cluster",
	}
}

// nodeRemovedFault returns the Fault for a node that was removed from its cluster.
func nodeRemovedFault(node Peer) error {
	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  fmt.Sprintf("node %q is no longer a member of the cluster: it was removed", node.ID),
		Fix: fmt.Sprintf("leave the node stopped and rename its data directory; to add the node again, "+
			"run %s on the cluster first", node.CommandToAddMember()),
	}
}

// clonedDataDirFault returns the Fault for a node that found another process running on a copy of
// its data directory.
func clonedDataDirFault(node, address string) error {
	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What: fmt.Sprintf("node %q is already running at %s, with a copy of this data directory, for example on a cloned machine",
			node, address),
		Risk: "the cluster's replicated state, because two processes would vote as the same Raft member",
		Fix: "leave this node stopped; to add it as another node, give it a new id and an empty data directory: " +
			"see kafkasync member add --help",
	}
}
