package raftstate

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
)

// nodeInfo is a node's description of itself and of the cluster, which it gives to any node that
// asks.
type nodeInfo struct {
	id              string
	incarnation     string
	cluster         string // "" while the node belongs to none
	empty           bool   // the node has no log entries or snapshots
	leads           bool
	leader          string // member ID of the leader; "" if the node knows none
	lastIndex       uint64 // index of its last entry
	applied         uint64
	configuredPeers []Peer        // nodes that its configuration file lists
	members         []raft.Server // the Raft configuration as far as the node has received it
}

// memberID returns the node's ID in the Raft configuration: the node ID plus the ID of its data
// directory.
func (info nodeInfo) memberID() raft.ServerID { return serverID(info.id, info.incarnation) }

func (info nodeInfo) encode() []byte {
	b := codec.PutString(codec.PutString(codec.PutString(nil, info.id), info.incarnation), info.cluster)
	b = codec.PutString(codec.PutBool(codec.PutBool(b, info.empty), info.leads), info.leader)
	b = codec.PutUint(codec.PutUint(b, info.lastIndex), info.applied)
	b = codec.PutList(b, info.configuredPeers, func(b []byte, p Peer) []byte { return codec.PutString(codec.PutString(b, p.ID), p.Address) })
	return codec.PutList(b, info.members, func(b []byte, m raft.Server) []byte {
		return codec.PutBool(codec.PutString(codec.PutString(b, string(m.ID)), string(m.Address)), m.Suffrage == raft.Voter)
	})
}

func decodeNodeInfo(data []byte) (nodeInfo, error) {
	r := &codec.Reader{Rest: data}
	info := nodeInfo{
		id:          r.Text(),
		incarnation: r.Text(),
		cluster:     r.Text(),
		empty:       r.Bool(),
		leads:       r.Bool(),
		leader:      r.Text(),
		lastIndex:   r.Uint(),
		applied:     r.Uint(),
	}

	info.configuredPeers = codec.List(r, func() Peer { return Peer{ID: r.Text(), Address: r.Text()} })
	info.members = codec.List(r, func() raft.Server {
		m := raft.Server{ID: raft.ServerID(r.Text()), Address: raft.ServerAddress(r.Text()), Suffrage: raft.Nonvoter}
		if r.Bool() {
			m.Suffrage = raft.Voter
		}
		return m
	})
	return info, r.CheckFullyDecoded()
}

// ownNodeInfo describes this node.
func (n *Node) ownNodeInfo() (nodeInfo, error) {
	n.mu.Lock()
	s := n.storage
	r := n.raft
	n.mu.Unlock()
	if s == nil {
		return nodeInfo{}, ErrStopped
	}

	info := nodeInfo{id: n.cfg.ID, incarnation: s.incarnation, cluster: s.clusterID(), configuredPeers: n.cfg.Peers}
	if r == nil {
		empty, err := s.isEmpty()
		info.empty = empty
		return info, err
	}

	_, leader := r.LeaderWithID()
	info.leads = r.State() == raft.Leader
	info.leader = string(leader)
	info.lastIndex = r.LastIndex()
	info.applied = r.AppliedIndex()
	info.empty = info.lastIndex == 0
	info.members = r.GetConfiguration().Configuration().Servers
	return info, nil
}

// localClusterID returns the ID of the cluster that this node belongs to; "" before it has joined
// one.
func (n *Node) localClusterID() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.storage == nil {
		return ""
	}
	return n.storage.clusterID()
}

// addressOverrides holds the current addresses of members whose address in the Raft configuration
// is stale. Only a leader can update the configuration. When most nodes have moved, they need these
// addresses to elect a leader in the first place.
//
// The elected leader updates only its own address in the configuration. Another member's address is
// updated once that member becomes the leader or loses contact with the leader. Changing it during
// replication would be a data race (raft 1.7.3: updateLastAppended reads the peer without its
// lock).
type addressOverrides struct {
	mu sync.Mutex
	to map[raft.ServerAddress]raft.ServerAddress // keyed by the configured address
}

// updateFromPoll rebuilds the overrides from a poll of the nodes: each member's configured address
// maps to the address at which the member responded.
func (v *addressOverrides) updateFromPoll(members []raft.Server, found pollResult) {
	to := map[raft.ServerAddress]raft.ServerAddress{}
	for _, m := range members {
		for _, r := range found.replies {
			// A member that still responds at its configured address has not moved.
			if r.memberID() == m.ID && to[m.Address] != m.Address {
				to[m.Address] = serverAddress(r.asked.Address, r.incarnation)
			}
		}
	}

	v.mu.Lock()
	defer v.mu.Unlock()
	v.to = to
}

// forget deletes the override for a member that is back at its configured address.
func (v *addressOverrides) forget(member raft.ServerAddress) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.to, member)
}

// currentAddress maps a member's address in the Raft configuration to its current address.
func (v *addressOverrides) currentAddress(member raft.ServerAddress) raft.ServerAddress {
	v.mu.Lock()
	defer v.mu.Unlock()
	if to, ok := v.to[member]; ok {
		return to
	}
	return member
}

// membersWithCurrentAddresses returns the members of the Raft configuration with their present
// addresses.
func (v *addressOverrides) membersWithCurrentAddresses(r *raft.Raft) []raft.Server {
	members := slices.Clone(r.GetConfiguration().Configuration().Servers)
	for i, m := range members {
		members[i].Address = v.currentAddress(m.Address)
	}
	return members
}
