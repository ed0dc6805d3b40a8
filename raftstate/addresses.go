package raftstate

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// addressOverrides holds the current addresses of members whose address in the Raft configuration
// is stale. Only a leader can update the configuration. When most nodes have moved, they need these
// addresses to elect a leader in the first place.
//
// The elected leader updates only its own address in the configuration. Another member's address is
// updated once that member becomes the leader or loses contact with the leader. Changing it during
// replication would be a data race (raft 1.7.3: updateLastAppended reads the peer without its
// lock).
type addressOverrides struct {
	// current is false until the first poll under a leader, and again once a member's address has
	// led to another node.
	current atomic.Bool

	mu sync.Mutex
	to map[raft.ServerAddress]raft.ServerAddress // keyed by the configured address
}

// updateFromPoll rebuilds the overrides from a poll of the nodes: each member's configured address
// maps to the address at which the member responded.
func (o *addressOverrides) updateFromPoll(members []raft.Server, found pollResult) {
	to := map[raft.ServerAddress]raft.ServerAddress{}
	for _, m := range members {
		for _, r := range found.replies {
			// A member that still responds at its configured address has not moved.
			if r.memberID() == m.ID && to[m.Address] != m.Address {
				to[m.Address] = serverAddress(r.asked.Address, r.incarnation)
			}
		}
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	o.to = to
}

// forget deletes the override for a member that is back at its configured address.
func (o *addressOverrides) forget(member raft.ServerAddress) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.to, member)
}

// currentAddress maps a member's address in the Raft configuration to its current address.
func (o *addressOverrides) currentAddress(member raft.ServerAddress) raft.ServerAddress {
	o.mu.Lock()
	defer o.mu.Unlock()
	if to, ok := o.to[member]; ok {
		return to
	}
	return member
}

// membersWithCurrentAddresses returns the members of the Raft configuration with their present
// addresses.
func (o *addressOverrides) membersWithCurrentAddresses(r *raft.Raft) []raft.Server {
	members := slices.Clone(r.GetConfiguration().Configuration().Servers)
	for i, m := range members {
		members[i].Address = o.currentAddress(m.Address)
	}
	return members
}
