package raftstate

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
)

// nodeInfo is a node's description of itself and of the cluster, which it gives to any node that asks.
type nodeInfo struct {
	id          string
	incarnation string
	cluster     string // "" while the node belongs to none
	empty       bool   // the folder holds no entry of any cluster
	leads       bool
	leader      string // member ID of the leader; "" if the node knows none
	last        uint64 // index of its last entry
	applied     uint64
	listed      []Peer        // nodes that its configuration file lists
	members     []raft.Server // the Raft configuration as far as the node has received it
}

// memberID returns the ID of the node's incarnation in the Raft configuration.
func (info nodeInfo) memberID() raft.ServerID { return serverID(info.id, info.incarnation) }

func (info nodeInfo) bytes() []byte {
	b := codec.PutString(codec.PutString(codec.PutString(nil, info.id), info.incarnation), info.cluster)
	b = codec.PutString(codec.PutBool(codec.PutBool(b, info.empty), info.leads), info.leader)
	b = codec.PutUint(codec.PutUint(b, info.last), info.applied)
	b = codec.PutUint(b, uint64(len(info.listed)))
	for _, p := range info.listed {
		b = codec.PutString(codec.PutString(b, p.ID), p.Address)
	}
	b = codec.PutUint(b, uint64(len(info.members)))
	for _, m := range info.members {
		b = codec.PutBool(codec.PutString(codec.PutString(b, string(m.ID)), string(m.Address)), m.Suffrage == raft.Voter)
	}
	return b
}

func decodeNodeInfo(data []byte) (nodeInfo, error) {
	r := &codec.Reader{Rest: data}
	info := nodeInfo{
		id: r.Text(), incarnation: r.Text(), cluster: r.Text(), empty: r.Bool(), leads: r.Bool(),
		leader: r.Text(), last: r.Uint(), applied: r.Uint(),
	}
	for i, n := uint64(0), r.Uint(); i < n && !r.Failed; i++ {
		info.listed = append(info.listed, Peer{ID: r.Text(), Address: r.Text()})
	}
	for i, n := uint64(0), r.Uint(); i < n && !r.Failed; i++ {
		m := raft.Server{ID: raft.ServerID(r.Text()), Address: raft.ServerAddress(r.Text()), Suffrage: raft.Nonvoter}
		if r.Bool() {
			m.Suffrage = raft.Voter
		}
		info.members = append(info.members, m)
	}
	return info, r.End()
}

// ownInfo describes this node.
func (n *Node) ownInfo() (nodeInfo, error) {
	n.mu.Lock()
	s, r := n.store, n.raft
	n.mu.Unlock()
	if s == nil {
		return nodeInfo{}, ErrStopped
	}
	info := nodeInfo{id: n.cfg.ID, incarnation: s.incarnation, cluster: s.clusterID(), listed: n.cfg.Peers}
	if r == nil {
		empty, err := s.empty()
		info.empty = empty
		return info, err
	}
	_, leader := r.LeaderWithID()
	info.leads, info.leader = r.State() == raft.Leader, string(leader)
	info.last, info.applied = r.LastIndex(), r.AppliedIndex()
	info.empty = info.last == 0
	info.members = r.GetConfiguration().Configuration().Servers
	return info, nil
}

// clusterOf returns the ID of the cluster that this node belongs to; "" before it has joined one.
func (n *Node) clusterOf() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.store == nil {
		return ""
	}
	return n.store.clusterID()
}

// moves holds the addresses of members that answer elsewhere than the Raft configuration says. Only a leader can correct
// the configuration. So if most nodes have new addresses, they must reach one another in this way to elect one.
//
// The leader then corrects only its own address. The others stay in the configuration with the old one until they lead or
// miss their leader: if the library gets another address for a member to which it is sending entries, it has a data race
// (raft 1.7.3: updateLastAppended reads the peer without its lock).
type moves struct {
	mu sync.Mutex
	to map[raft.ServerAddress]raft.ServerAddress // by the address in the Raft configuration
}

// learn replaces what is known by the addresses at which the members have answered.
func (v *moves) learn(members []raft.Server, found poll) {
	to := map[raft.ServerAddress]raft.ServerAddress{}
	for _, m := range members {
		for _, r := range found.replies {
			if r.memberID() == m.ID && to[m.Address] != m.Address { // one that still answers at its old address has not moved
				to[m.Address] = serverAddress(r.asked.Address, r.incarnation)
			}
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.to = to
}

// forget makes a member be called at its address in the Raft configuration again: it has moved back.
func (v *moves) forget(member raft.ServerAddress) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.to, member)
}

// find returns the present address of a member, by that in the Raft configuration.
func (v *moves) find(member raft.ServerAddress) raft.ServerAddress {
	v.mu.Lock()
	defer v.mu.Unlock()
	if to, ok := v.to[member]; ok {
		return to
	}
	return member
}

// members returns the members of the Raft configuration with their present addresses.
func (v *moves) members(r *raft.Raft) []raft.Server {
	members := slices.Clone(r.GetConfiguration().Configuration().Servers)
	for i, m := range members {
		members[i].Address = v.find(m.Address)
	}
	return members
}
