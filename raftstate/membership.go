package raftstate

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
	"github.com/kafkasync/kafkasync/raftstate/state"
)

// maintainEvery is the pause between two checks of the members by the leader, and maintainAloneEvery that of a node without a cluster.
const maintainEvery, maintainAloneEvery = 100 * time.Millisecond, 5 * time.Second

// membership changes the members of the cluster, on the node that leads.
type membership struct {
	cfg      Config
	caller   *caller
	moves    *moves
	proposer proposer

	mu sync.Mutex // held while the Raft configuration is being changed
}

// proposer passes changes through Raft: propose and change return once a majority has stored theirs. running returns
// the Raft instance, or ErrStopped on a node that has closed.
type proposer interface {
	running() (*raft.Raft, error)
	propose(ctx context.Context, c state.Command) (state.Record, error)
	change(ctx context.Context, step func(*raft.Raft) raft.Future) error
}

// add allows a node to join: see Node.AddMember.
func (m *membership) add(ctx context.Context, r *raft.Raft, p Peer) error {
	if m.cfg.Address == "" {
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
	for _, member := range m.moves.members(r) {
		address, _ := splitAddress(member.Address)
		switch {
		case nodeOf(member.ID) == p.ID && address == p.Address:
			return nil
		case nodeOf(member.ID) == p.ID || address == p.Address:
			return fmt.Errorf("node %q at %s is already a member", nodeOf(member.ID), address)
		}
	}
	return m.proposer.change(ctx, func(r *raft.Raft) raft.Future {
		return r.AddNonvoter(serverID(p.ID, awaited), serverAddress(p.Address, awaited), 0, 0)
	})
}

func checkPeer(p Peer) error {
	if p.ID == "" || strings.Contains(p.ID, incarnationMark) {
		return fmt.Errorf("node id %q must not be empty and must not contain %s", p.ID, incarnationMark)
	}
	if _, _, err := net.SplitHostPort(p.Address); err != nil || strings.Contains(p.Address, incarnationMark) {
		return fmt.Errorf("address %q of node %q must have the form host:port", p.Address, p.ID)
	}
	return nil
}

// remove removes another node than this member, and the namings of its rules.
func (m *membership) remove(ctx context.Context, r *raft.Raft, id string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	members := m.moves.members(r)
	if !isMember(members, id) {
		return ErrNotMember
	}
	if err := m.checkRemainingQuorum(ctx, members, id); err != nil {
		return err
	}
	// The namings go first: if this was interrupted after the removal, they could not be removed any more.
	if _, err := m.proposer.propose(ctx, state.Name{Member: id}); err != nil {
		return err
	}
	for _, member := range members {
		if nodeOf(member.ID) != id {
			continue
		}
		if err := m.proposer.change(ctx, func(r *raft.Raft) raft.Future { return r.RemoveServer(member.ID, 0, 0) }); err != nil {
			return err
		}
	}
	return nil
}

// checkRemainingQuorum fails if the voters that remain after the removal of a node have no reachable majority. They
// could not even commit the removal: the library would begin it, and the cluster would have no leader until more of
// them are back.
func (m *membership) checkRemainingQuorum(ctx context.Context, members []raft.Server, without string) error {
	var others []Peer
	for _, member := range members {
		if address, _ := splitAddress(member.Address); member.Suffrage == raft.Voter && nodeOf(member.ID) != without && nodeOf(member.ID) != m.cfg.ID {
			others = append(others, Peer{ID: nodeOf(member.ID), Address: address})
		}
	}
	found := m.caller.poll(ctx, others)
	if reached, voters := len(found.replies)+1, len(others)+1; reached <= voters/2 {
		return fmt.Errorf("the cluster would lose its quorum, because only %d of the %d remaining voting nodes can be reached: "+
			"start the unreachable nodes first", reached, voters)
	}
	return nil
}

// admit lets a node join that asks for it: one that was added, one that has lost its folder, one whose address
// has changed, or one that was away while it was removed and added again. The new incarnation is added before the old
// one is removed, so that no crash in between leaves the node without either; maintain makes it a voter
// afterwards.
func (m *membership) admit(ctx context.Context, r *raft.Raft, id, incarnation, address string) error {
	if err := checkPeer(Peer{ID: id, Address: address}); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	members := m.moves.members(r)
	if !isMember(members, id) {
		return m.refuse(ctx, id, address)
	}
	// The caller must be reachable at the address that it gives, and no other process may run under its ID: a second
	// process with the same ID would replace the first, which has the node's data.
	switch w, err := m.caller.info(ctx, address); {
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
		if nodeOf(member.ID) != id || member.ID == joining.ID || isAwaited(member) || at == address {
			continue
		}
		if w, err := m.caller.info(ctx, at); err == nil && w.id == id && w.incarnation == old {
			return &kafkasync.Fault{
				Class: kafkasync.Stop,
				What:  fmt.Sprintf("another node with the id %q is already running at %s", id, at),
				Fix:   "give each node a unique id",
			}
		}
	}
	if !slices.ContainsFunc(members, func(member raft.Server) bool { return member.ID == joining.ID && member.Address == joining.Address }) {
		err := m.proposer.change(ctx, func(r *raft.Raft) raft.Future {
			return r.AddNonvoter(joining.ID, joining.Address, 0, 0) // of a voter, it only changes the address
		})
		if err != nil {
			return fmt.Errorf("admitting node %q: %w", id, err)
		}
		m.moves.forget(joining.Address)
	}
	return m.removeOlder(ctx, id, joining.ID)
}

// removeOlder removes all incarnations of a node except member. m.mu is held.
func (m *membership) removeOlder(ctx context.Context, id string, but raft.ServerID) error {
	r, err := m.proposer.running()
	if err != nil {
		return err
	}
	for _, member := range r.GetConfiguration().Configuration().Servers {
		if nodeOf(member.ID) != id || member.ID == but {
			continue
		}
		if err := m.proposer.change(ctx, func(r *raft.Raft) raft.Future { return r.RemoveServer(member.ID, 0, 0) }); err != nil {
			return fmt.Errorf("removing the previous membership of node %q: %w", id, err)
		}
	}
	return nil
}

// refuse returns the Fault for a node that is no member: removed if its folder holds data, else notMember.
func (m *membership) refuse(ctx context.Context, id, address string) error {
	w, err := m.caller.info(ctx, address)
	if err == nil && !w.empty && w.id == id {
		return removed(Peer{ID: id, Address: address})
	}
	return notMember(Peer{ID: id, Address: address}, m.cfg.ID)
}

// maintain updates the membership for as long as this node leads: it makes members voters once they have the whole log,
// removes old incarnations that an earlier leader left, and corrects this node's own address.
func (m *membership) maintain(ctx context.Context, r *raft.Raft, self raft.Server, ended <-chan struct{}) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for pause := maintainEvery; ; {
		select {
		case <-ctx.Done():
			return
		case <-ended:
			return
		case <-time.After(pause):
		}
		if m.cfg.Address == "" {
			pause = maintainAloneEvery
		}
		if err := m.update(ctx, r, self); err != nil {
			m.cfg.Logger.Debug("managing cluster membership failed", "err", err)
		}
	}
}

// update makes the changes that are possible now. The next round repeats a change that failed.
func (m *membership) update(ctx context.Context, r *raft.Raft, self raft.Server) error {
	ready := m.readyToVote(ctx, r) // before the lock is taken, so that a node that does not answer blocks no other change
	ctx, cancel := context.WithTimeout(ctx, 4*m.cfg.ElectionTimeout)
	defer cancel()
	m.mu.Lock()
	defer m.mu.Unlock()
	members := r.GetConfiguration().Configuration().Servers
	for _, member := range members {
		last, _ := newest(members, nodeOf(member.ID))
		address := member.Address
		switch {
		case last.ID != member.ID && !isAwaited(last):
			return m.removeOlder(ctx, nodeOf(member.ID), last.ID)
		case member.ID == self.ID && member.Address != self.Address:
			address = self.Address
		case last.ID != member.ID || member.Suffrage == raft.Voter || !ready[member.ID]:
			continue
		}
		if err := m.proposer.change(ctx, func(r *raft.Raft) raft.Future { return r.AddVoter(member.ID, address, 0, 0) }); err != nil {
			return err
		}
	}
	return nil
}

// readyToVote returns the learners that have all entries that were committed when this was called. Making them voters
// earlier would be safe, but the others would have to wait for them. They are asked at the same time, so that one that
// does not answer keeps no other from voting.
func (m *membership) readyToVote(ctx context.Context, r *raft.Raft) map[raft.ServerID]bool {
	committed := r.CommitIndex()
	var learners []Peer
	for _, member := range m.moves.members(r) {
		if member.Suffrage != raft.Voter && !isAwaited(member) {
			address, _ := splitAddress(member.Address)
			learners = append(learners, Peer{ID: nodeOf(member.ID), Address: address})
		}
	}
	ready := map[raft.ServerID]bool{}
	for _, w := range m.caller.poll(ctx, learners).replies {
		ready[w.memberID()] = w.last >= committed
	}
	return ready
}

// Members returns the nodes of the cluster as far as this node knows them; none while it is starting.
func (n *Node) Members() []Member {
	return n.Status().Nodes
}

// AddMember allows a node to join. It joins when it starts with an empty data folder and asks the leader. It receives
// the whole log before it votes. Adding a node that is a member already changes nothing.
func (n *Node) AddMember(ctx context.Context, p Peer) error {
	_, err := n.toLeader(ctx, askAdd, codec.PutString(codec.PutString(nil, p.ID), p.Address), func(r *raft.Raft) ([]byte, error) {
		return nil, n.membership.add(ctx, r, p)
	})
	if err != nil {
		return fmt.Errorf("adding node %q: %w", p.ID, err)
	}
	return nil
}

// RemoveMember removes a node and the namings of its rules. If the node runs, it notices that and ends. If it is the
// leader, it hands leadership over first.
func (n *Node) RemoveMember(ctx context.Context, id string) error {
	_, err := n.toLeader(ctx, askRemove, codec.PutString(nil, id), func(r *raft.Raft) ([]byte, error) {
		return nil, n.removeMember(ctx, r, id)
	})
	if err != nil {
		return fmt.Errorf("removing node %q: %w", id, err)
	}
	return nil
}

func (n *Node) removeMember(ctx context.Context, r *raft.Raft, id string) error {
	if id == n.cfg.ID {
		// The library would go on leading until the others have stored the entry that removes it, and then stop
		// without telling them: they would notice only by an election timeout.
		if err := n.handOver(ctx, ""); err != nil {
			return err
		}
		return n.removeElsewhere(ctx, id)
	}
	return n.membership.remove(ctx, r, id)
}

// removeElsewhere asks the next leader to remove this node.
func (n *Node) removeElsewhere(ctx context.Context, id string) error {
	for {
		_, err := n.toLeader(ctx, askRemove, codec.PutString(nil, id), func(*raft.Raft) ([]byte, error) {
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
