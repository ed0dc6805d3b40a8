package raftstate

import (
	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
)

// nodeInfo is a node's description of itself and of the cluster, which it gives to any node that
// has the token.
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

	// sameToken is set if the node has the token of the node that has asked. It is not sent: the
	// handshake shows it.
	sameToken bool
}

// memberID returns the node's ID in the Raft configuration: the node ID plus the ID of its data
// directory.
func (info nodeInfo) memberID() raft.ServerID { return serverID(info.id, info.incarnation) }

func (info nodeInfo) encode() []byte {
	b := codec.PutString(nil, info.id)
	b = codec.PutString(b, info.incarnation)
	b = codec.PutString(b, info.cluster)
	b = codec.PutBool(b, info.empty)
	b = codec.PutBool(b, info.leads)
	b = codec.PutString(b, info.leader)
	b = codec.PutUint(b, info.lastIndex)
	b = codec.PutUint(b, info.applied)

	b = codec.PutList(b, info.configuredPeers, func(b []byte, p Peer) []byte {
		b = codec.PutString(b, p.ID)
		return codec.PutString(b, p.Address)
	})
	return codec.PutList(b, info.members, func(b []byte, m raft.Server) []byte {
		b = codec.PutString(b, string(m.ID))
		b = codec.PutString(b, string(m.Address))
		return codec.PutBool(b, m.Suffrage == raft.Voter)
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
