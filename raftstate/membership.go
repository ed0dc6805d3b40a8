package raftstate

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
	"github.com/kafkasync/kafkasync/raftstate/state"
)

const (
	// maintainInterval is the interval at which the leader checks the members while some need work.
	maintainInterval = 100 * time.Millisecond
	// settledInterval is that interval otherwise. A join ends the pause.
	settledInterval = 10 * time.Second
)

// membership changes the cluster's members. It is used on the leader only.
type membership struct {
	node *Node

	mu     wait.Mutex    // held while the Raft configuration is being changed
	joined chan struct{} // wakes maintainWhileLeader
}

// add allows a node to join: see Node.AddMember.
func (m *membership) add(ctx context.Context, r *raft.Raft, p Peer) error {
	if m.node.cfg.Address == "" {
		return &kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  "this node is configured as a single node, so other nodes cannot reach it",
			Fix:   "list this node as the first entry under cluster.nodes in the config file, and restart it",
		}
	}
	if err := checkPeer(p); err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	for _, member := range m.node.addressOverrides.membersWithCurrentAddresses(r) {
		switch known := peerOf(member); {
		case known == p:
			return nil
		case known.ID == p.ID || known.Address == p.Address:
			return fmt.Errorf("node %q at %s is already a member", known.ID, known.Address)
		}
	}

	return m.node.awaitRaftOperation(ctx, func(r *raft.Raft) raft.Future {
		return r.AddNonvoter(serverID(p.ID, pendingDataDirID), serverAddress(p.Address, pendingDataDirID), 0, 0)
	})
}

func checkPeer(p Peer) error {
	if p.ID == "" || strings.Contains(p.ID, dataDirIDSeparator) {
		return fmt.Errorf("node id %q must not be empty and must not contain %s", p.ID, dataDirIDSeparator)
	}
	if _, _, err := net.SplitHostPort(p.Address); err != nil || strings.Contains(p.Address, dataDirIDSeparator) {
		return fmt.Errorf("address %q of node %q must have the form host:port", p.Address, p.ID)
	}
	return nil
}

// remove removes a node other than this one from the cluster. It also deletes the node's delay
// rules, which say for which topics its config file requests delay messages.
func (m *membership) remove(ctx context.Context, r *raft.Raft, id string) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	members := m.node.addressOverrides.membersWithCurrentAddresses(r)
	if !isMember(members, id) {
		return ErrNotMember
	}
	if err := m.checkRemainingQuorum(ctx, members, id); err != nil {
		return err
	}

	// Delete the node's delay rules before removing the node itself. In the opposite order, a
	// retry after an interruption would fail with ErrNotMember, and the rules would stay forever.
	if _, err := m.node.propose(ctx, state.SetDelayRules{Member: id}); err != nil {
		return err
	}

	for _, member := range members {
		if nodeIDOf(member.ID) != id {
			continue
		}
		if err := m.node.awaitRaftOperation(ctx, func(r *raft.Raft) raft.Future { return r.RemoveServer(member.ID, 0, 0) }); err != nil {
			return err
		}
	}
	return nil
}

// checkRemainingQuorum fails unless a majority of the voters that would remain is reachable.
// Otherwise Raft would start the removal without being able to commit it, and the cluster would
// have no leader until more voters return.
func (m *membership) checkRemainingQuorum(ctx context.Context, members []raft.Server, without string) error {
	var others []Peer
	for _, member := range members {
		if p := peerOf(member); member.Suffrage == raft.Voter && p.ID != without && p.ID != m.node.cfg.ID {
			others = append(others, p)
		}
	}

	found := m.node.caller.pollNodesWithTimeout(ctx, StallTimeout, others)
	if reached, voters := len(found.replies)+1, len(others)+1; reached <= voters/2 {
		// If it is this node that was cut off, the next leader has to decide. ConfirmLeadership could
		// miss that: a follower answers a heartbeat, the node is cut off, the poll fails at once, and
		// only then does Raft count that answer as a confirmation.
		if err := m.node.Barrier(ctx); err != nil {
			return err
		}
		return fmt.Errorf("the cluster would lose its quorum, because only %d of the %d remaining voting nodes can be reached: "+
			"start the unreachable nodes first", reached, voters)
	}
	return nil
}

// admitNode handles a join request. A node sends such a request after it was added, lost its data
// directory or changed its address. It also does so if it was removed and added again while down.
//
// admitNode adds the node's new Raft member before removing the old member, so that a crash in
// between leaves the node in the cluster. maintainWhileLeader later promotes the new member to a
// voter.
func (m *membership) admitNode(ctx context.Context, r *raft.Raft, id, incarnation, address string) error {
	if err := checkPeer(Peer{ID: id, Address: address}); err != nil {
		return err
	}

	defer wait.Notify(m.joined)

	m.mu.Lock()
	defer m.mu.Unlock()
	members := m.node.addressOverrides.membersWithCurrentAddresses(r)
	if !isMember(members, id) {
		return m.joinRefusedFault(ctx, id, address)
	}

	// Check that the joining node is reachable at the address that it gives, and that no other
	// process runs under its node ID. A second process with the same ID would replace the first
	// process, which has the node's data.
	switch w, err := m.node.caller.fetchNodeInfo(ctx, address); {
	case err != nil:
		return fmt.Errorf("node %q cannot be reached at %s: %w", id, address, err)
	case w.id != id:
		return fmt.Errorf("node %q cannot be reached at %s: node %q responds at that address", id, address, w.id)
	case w.incarnation != incarnation:
		return fmt.Errorf("node %q cannot be reached at %s: a process with the same node id but a different "+
			"data directory responds at that address", id, address)
	}

	joining := raft.Server{ID: serverID(id, incarnation), Address: serverAddress(address, incarnation)}
	for _, member := range members {
		at, old := splitAddress(member.Address)
		if nodeIDOf(member.ID) != id || member.ID == joining.ID || isAwaitingJoin(member) || at == address {
			continue
		}
		if w, err := m.node.caller.fetchNodeInfo(ctx, at); err == nil && w.id == id && w.incarnation == old {
			return &kafkasync.Fault{
				Class: kafkasync.Stop,
				What:  fmt.Sprintf("another node with the id %q is already running at %s", id, at),
				Fix:   "give each node a unique id",
			}
		}
	}

	if !slices.ContainsFunc(members, func(member raft.Server) bool { return member.ID == joining.ID && member.Address == joining.Address }) {
		err := m.node.awaitRaftOperation(ctx, func(r *raft.Raft) raft.Future {
			// For an existing voter, AddNonvoter only changes the address.
			return r.AddNonvoter(joining.ID, joining.Address, 0, 0)
		})
		if err != nil {
			return fmt.Errorf("admitting node %q: %w", id, err)
		}
		m.node.addressOverrides.forget(joining.Address)
	}

	return m.removeStaleMembersOfNode(ctx, id, joining.ID)
}

// removeStaleMembersOfNode removes all Raft members of a node except the given one. The others
// belong to the node's earlier data directories. m.mu must be held.
func (m *membership) removeStaleMembersOfNode(ctx context.Context, id string, keep raft.ServerID) error {
	r, err := m.node.raftIfRunning()
	if err != nil {
		return err
	}

	for _, member := range r.GetConfiguration().Configuration().Servers {
		if nodeIDOf(member.ID) != id || member.ID == keep {
			continue
		}
		if err := m.node.awaitRaftOperation(ctx, func(r *raft.Raft) raft.Future { return r.RemoveServer(member.ID, 0, 0) }); err != nil {
			return fmt.Errorf("removing the previous membership of node %q: %w", id, err)
		}
	}
	return nil
}

// joinRefusedFault returns the Fault for a join request from a node that is not a member. If the
// node has Raft data, the result is nodeRemovedFault. Otherwise it is foreignClusterFault.
func (m *membership) joinRefusedFault(ctx context.Context, id, address string) error {
	w, err := m.node.caller.fetchNodeInfo(ctx, address)
	if err == nil && !w.empty && w.id == id {
		return nodeRemovedFault(Peer{ID: id, Address: address})
	}
	return foreignClusterFault(Peer{ID: id, Address: address}, m.node.cfg.ID)
}

// maintainWhileLeader runs for as long as this node is the leader. It promotes nonvoters that have
// caught up, and corrects this node's own address. It also removes stale Raft members that the
// previous leader left behind. A member becomes stale when its node rejoins with a new data
// directory.
func (m *membership) maintainWhileLeader(ctx context.Context, r *raft.Raft, self raft.Server, ended <-chan struct{}) {
	for pause := maintainInterval; ; {
		select {
		case <-ended:
			return
		case <-m.joined:
		case <-time.After(pause):
		}

		if err := m.promoteAndPruneMembers(ctx, r, self); err != nil {
			m.node.cfg.Logger.Debug("managing cluster membership failed", "err", err)
		}

		pause = maintainInterval
		if isSettled(r.GetConfiguration().Configuration().Servers, self) {
			pause = settledInterval
		}
	}
}

// isSettled reports whether promoteAndPruneMembers has nothing to do until a node joins.
func isSettled(members []raft.Server, self raft.Server) bool {
	return !slices.ContainsFunc(members, func(member raft.Server) bool {
		last, _ := newestMemberOfNode(members, nodeIDOf(member.ID))
		isLearner := member.Suffrage != raft.Voter && !isAwaitingJoin(member)
		return last.ID != member.ID || isLearner || member.ID == self.ID && member.Address != self.Address
	})
}

// promoteAndPruneMembers runs one round of maintainWhileLeader: it removes stale members, corrects
// this node's address and promotes nonvoters. The next round retries any failed change.
func (m *membership) promoteAndPruneMembers(ctx context.Context, r *raft.Raft, self raft.Server) error {
	// Poll before locking, so that an unresponsive node does not block other changes.
	ready := m.caughtUpNonvoters(ctx, r)

	ctx, cancel := context.WithTimeout(ctx, 4*m.node.cfg.ElectionTimeout)
	defer cancel()
	m.mu.Lock()
	defer m.mu.Unlock()

	members := r.GetConfiguration().Configuration().Servers
	for _, member := range members {
		last, _ := newestMemberOfNode(members, nodeIDOf(member.ID))
		address := member.Address
		switch {
		case last.ID != member.ID && !isAwaitingJoin(last):
			return m.removeStaleMembersOfNode(ctx, nodeIDOf(member.ID), last.ID)
		case member.ID == self.ID && member.Address != self.Address:
			address = self.Address
		case last.ID != member.ID || member.Suffrage == raft.Voter || !ready[member.ID]:
			continue
		}

		if err := m.node.awaitRaftOperation(ctx, func(r *raft.Raft) raft.Future { return r.AddVoter(member.ID, address, 0, 0) }); err != nil {
			return err
		}
	}
	return nil
}

// caughtUpNonvoters returns the nonvoters that have all entries committed at the time of the call.
// Promoting them earlier would be safe, but commits would stall until they caught up. They are
// polled concurrently, so an unresponsive node does not prevent the promotion of the others.
func (m *membership) caughtUpNonvoters(ctx context.Context, r *raft.Raft) map[raft.ServerID]bool {
	committed := r.CommitIndex()
	var learners []Peer
	for _, member := range m.node.addressOverrides.membersWithCurrentAddresses(r) {
		if member.Suffrage != raft.Voter && !isAwaitingJoin(member) {
			learners = append(learners, peerOf(member))
		}
	}

	ready := map[raft.ServerID]bool{}
	for _, w := range m.node.caller.pollNodes(ctx, learners).replies {
		ready[w.memberID()] = w.lastIndex >= committed
	}
	return ready
}

// AddMember allows a node to join. The node joins when it starts with an empty data directory, and
// becomes a voter once it has caught up. Adding an existing member does nothing.
func (n *Node) AddMember(ctx context.Context, p Peer) error {
	_, err := n.runOnLeader(ctx, askAdd, codec.PutString(codec.PutString(nil, p.ID), p.Address), func(r *raft.Raft) ([]byte, error) {
		return nil, n.membership.add(ctx, r, p)
	})
	if err != nil {
		return fmt.Errorf("adding node %q: %w", p.ID, err)
	}
	return nil
}

// RemoveMember removes a node and its registered delay rules. If that node is running, it
// detects its removal and stops. If that node is the leader, it first hands leadership to another
// node.
func (n *Node) RemoveMember(ctx context.Context, id string) error {
	_, err := n.runOnLeader(ctx, askRemove, codec.PutString(nil, id), func(r *raft.Raft) ([]byte, error) {
		return nil, n.removeMember(ctx, r, id)
	})
	if err != nil {
		return fmt.Errorf("removing node %q: %w", id, err)
	}
	return nil
}

func (n *Node) removeMember(ctx context.Context, r *raft.Raft, id string) error {
	if id == n.cfg.ID {
		// Raft would keep this node as the leader until its removal is committed, and then step
		// down silently. The others would notice only after an election timeout.
		if err := n.requestLeadershipTransfer(ctx, ""); err != nil {
			return err
		}
		return n.askNextLeaderToRemoveThisNode(ctx, id)
	}
	return n.membership.remove(ctx, r, id)
}

// askNextLeaderToRemoveThisNode asks the next leader to remove this node.
func (n *Node) askNextLeaderToRemoveThisNode(ctx context.Context, id string) error {
	for {
		_, err := n.runOnLeader(ctx, askRemove, codec.PutString(nil, id), func(*raft.Raft) ([]byte, error) {
			return nil, errors.New("this node became the leader again before it could be removed: retry the removal")
		})
		if err == nil || !errors.Is(err, ErrNoLeader) && !errors.Is(err, ErrLeadershipLost) {
			return err
		}

		if !wait.For(ctx, redialAfter) { // the new leader will be known soon
			return errors.Join(err, context.Cause(ctx))
		}
	}
}
