package raftstate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
)

// enrollEvery is the pause between two polls of the other nodes while this node has no cluster.
const enrollEvery = 100 * time.Millisecond

// listenFor is how many election timeouts a node that is alone in its file listens before it forms a cluster. The leader
// of an existing cluster calls a member that is away several times in an election timeout. If this node was the leader,
// the others may take three to notice, and then call it for its vote.
const listenFor = 4

// seeker finds the cluster of a node: when its folder is empty, and whenever it has known of no leader for long.
type seeker struct {
	cfg     Config
	caller  *caller
	store   *store
	moves   *moves
	address string // at which the other nodes reach this one
	process string // see Node.process

	// seen holds the last answer of each node since this one had a leader. Nodes that find the majority lost end at once, and this one must go on saying why.
	seen map[Peer]nodeInfo

	admitted   <-chan struct{} // closed when a leader connects to this node while its folder is empty
	sought     <-chan string   // delivers the name of a node that calls another incarnation of this one
	fatal      <-chan error    // delivers the error that ends the node
	setWaiting func(error)     // records why this node cannot take part yet; nil means that it can
}

// newSeeker returns the seeker of a node whose folder and wire are open.
func newSeeker(n *Node, s *store) *seeker {
	return &seeker{
		cfg: n.cfg, caller: n.caller, store: s, moves: &n.moves, address: n.address(), process: n.process, seen: map[Peer]nodeInfo{},
		admitted: n.admitted, sought: n.sought, fatal: n.fatal, setWaiting: n.setWaiting,
	}
}

// enroll makes an empty node part of a cluster: of the existing one, or, if this node is the first of the file and
// all nodes are empty, of a new one. It returns the first configuration of a new cluster, or an empty one if the node
// has joined.
//
// Only the first node forms a cluster, so that two nodes that do not see each other cannot form two. It does so only
// when it sees that all others are empty, so that it does not form a second cluster after it lost its folder; if its
// file lists no others, see listen. It starts as the only voter; the others are members from the first entry on, by the
// incarnations that were seen, and become voters one by one.
//
// A crash is safe at any point. Before the first entry is stored, nothing has happened. After it, the folder holds
// everything, and the node goes on when it comes back. If the folder is lost as well while the others are still
// empty, a new cluster forms. If the others have entries already, some of these may have been acknowledged, and no
// new cluster forms: see majorityLost.
func (s *seeker) enroll(ctx context.Context) (raft.Configuration, error) {
	self := raft.Server{ID: serverID(s.cfg.ID, s.store.incarnation), Address: serverAddress(s.address, s.store.incarnation)}
	if len(s.cfg.Peers) == 0 {
		return raft.Configuration{Servers: []raft.Server{self}}, nil
	}
	if len(s.cfg.Peers) == 1 {
		if err := s.listen(ctx); err != nil {
			return raft.Configuration{}, err
		}
	}
	f := formation{first: s.cfg.Peers[0].ID == s.cfg.ID, address: s.address, self: nodeInfo{id: s.cfg.ID, incarnation: s.store.incarnation, empty: true, listed: s.cfg.Peers}}
	for {
		found := s.caller.poll(ctx, s.others(nil))
		if f.mayForm(found) {
			servers := []raft.Server{self}
			for _, r := range found.replies {
				servers = append(servers, raft.Server{
					Suffrage: raft.Nonvoter, ID: r.memberID(), Address: serverAddress(r.asked.Address, r.incarnation),
				})
			}
			return raft.Configuration{Servers: servers}, nil
		}
		err := f.conflict(found, time.Now(), lostAfter*s.cfg.ElectionTimeout)
		if err != nil {
			return raft.Configuration{}, err
		}
		if leader := leaderIn(found); leader != "" {
			err = s.askToJoin(ctx, leader)
			if err == nil {
				return raft.Configuration{}, nil
			}
			if kafkasync.ClassOf(err) == kafkasync.Stop {
				return raft.Configuration{}, err
			}
		}
		s.setWaiting(errors.New(f.waitsFor(found, err)))
		select {
		case <-ctx.Done():
			return raft.Configuration{}, context.Cause(ctx)
		case <-s.admitted:
			return raft.Configuration{}, nil
		case err := <-s.fatal:
			return raft.Configuration{}, err
		case <-time.After(enrollEvery):
		}
	}
}

// listen returns an error if a member of an existing cluster calls this node, which is alone in its file. Other nodes may
// have been added since the file was written. If this node has lost its folder, only their calls show that it must not form
// a second cluster, which would run the same pipelines.
func (s *seeker) listen(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case err := <-s.fatal:
		return err
	case member := <-s.sought:
		return unlisted(member)
	case <-time.After(listenFor * s.cfg.ElectionTimeout):
		return nil
	}
}

// askToJoin asks the leader to admit this node with its current incarnation and address, and stores the cluster's ID.
func (s *seeker) askToJoin(ctx context.Context, leader string) error {
	body := codec.PutString(codec.PutString(codec.PutString(nil, s.cfg.ID), s.store.incarnation), s.address)
	data, err := s.caller.call(ctx, leader, askJoin, body)
	if err != nil {
		return fmt.Errorf("joining the cluster: %w", err)
	}
	r := &codec.Reader{Rest: data}
	cluster := r.Text()
	if err := r.End(); err != nil {
		return fmt.Errorf("joining the cluster: %w", err)
	}
	return s.store.join(cluster)
}

// watch handles the time in which this member knows of no leader. There are five causes besides an election. The
// member was removed while it was away: nobody tells it, the other nodes just stop sending. Or its address has
// changed, and they send to the old one. Or those of most members have changed, and none can win an election. Or a
// majority of the voters has lost its folders. Or the leader sends to a copy of this node. watch returns the error that ends the node.
func (s *seeker) watch(ctx context.Context, r *raft.Raft) error {
	every := s.cfg.ElectionTimeout
	silent, inspected := time.Now(), false
	for {
		if !wait.For(ctx, every) {
			return nil
		}
		if _, leader := r.LeaderWithID(); leader != "" {
			silent = time.Now()
			s.setWaiting(nil)
			clear(s.seen)
			if !inspected { // the next election needs the present addresses, and the configuration may have old ones
				s.inspect(ctx, r)
				inspected = true
			}
			continue
		}
		if time.Since(silent) < lostAfter*every {
			continue
		}
		if err := s.seek(ctx, r); err != nil {
			return err
		}
	}
}

// seek asks the other nodes for the leader, and asks the leader to admit this node. Without a leader it checks whether
// a majority of the data folders is lost. It returns only errors that end the node.
func (s *seeker) seek(ctx context.Context, r *raft.Raft) error {
	members, found := s.inspect(ctx, r)
	if err := s.requireNoCopy(ctx, members, found); err != nil {
		return err
	}
	if leader := leaderIn(found); leader != "" {
		// The leader sends heartbeats to each member that it reaches. So this node is no member, its address has changed,
		// or the leader cannot connect to it, for example because of a firewall.
		err := s.askToJoin(ctx, leader)
		if kafkasync.ClassOf(err) == kafkasync.Stop {
			return err
		}
		if err != nil {
			s.setWaiting(fmt.Errorf("this node cannot follow the leader: %w", err))
		}
		return nil
	}
	for _, r := range found.replies {
		s.seen[r.asked] = r.nodeInfo
	}
	if err := majorityLost(members, slices.Collect(maps.Values(s.seen))); err != nil {
		// This node goes on running, so that its data stays and its status shows the error.
		s.setWaiting(err)
		return nil
	}
	s.setWaiting(noLeader(found))
	return nil
}

// requireNoCopy returns a Fault if another process answers as this member at an address that a node has for it. The leader would follow
// whichever of the two has asked last. A node of an earlier release does not answer the question, and is not noticed.
func (s *seeker) requireNoCopy(ctx context.Context, members []raft.Server, found poll) error {
	self, addresses := serverID(s.cfg.ID, s.store.incarnation), map[string]bool{}
	for _, r := range found.replies {
		members = slices.Concat(members, r.members)
	}
	for _, m := range members {
		if address, _ := splitAddress(m.Address); m.ID == self {
			addresses[address] = true
		}
	}
	for address := range addresses {
		asking, cancel := context.WithTimeout(ctx, peerDialTimeout)
		data, err := s.caller.call(asking, address, askProcess, nil)
		cancel()
		answer := &codec.Reader{Rest: data}
		if member, process := answer.Text(), answer.Text(); err == nil && answer.End() == nil && member == string(self) && process != s.process {
			return copied(s.cfg.ID, address)
		}
	}
	return nil
}

// inspect asks the other nodes of this cluster, and those that are new, about themselves. It learns where the members are now.
func (s *seeker) inspect(ctx context.Context, r *raft.Raft) ([]raft.Server, poll) {
	members := r.GetConfiguration().Configuration().Servers
	found := s.caller.poll(ctx, s.others(members))
	of := found.replies[:0]
	for _, reply := range found.replies {
		if reply.cluster == s.store.clusterID() || reply.isNew() {
			of = append(of, reply)
		}
	}
	found.replies = of
	s.moves.learn(members, found)
	return members, found
}

// others returns the other nodes whose address is known: the members, and those that the configuration file lists.
func (s *seeker) others(members []raft.Server) []Peer {
	known := map[string]bool{s.cfg.ID: true}
	var others []Peer
	add := func(p Peer) {
		if !known[p.ID+"@"+p.Address] && p.ID != s.cfg.ID {
			known[p.ID+"@"+p.Address] = true
			others = append(others, p)
		}
	}
	for _, m := range members {
		address, _ := splitAddress(m.Address)
		add(Peer{ID: nodeOf(m.ID), Address: address})
	}
	for _, p := range s.cfg.Peers {
		add(p)
	}
	return others
}
