package raftstate

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// clusterFormation decides whether an empty node may bootstrap a new cluster, and explains what the
// node is waiting for until a cluster exists.
type clusterFormation struct {
	first      bool
	self       nodeInfo
	address    string    // this node's advertised address
	leaderless time.Time // when the discovered cluster was first seen leaderless, or zero
}

// mayBootstrap reports whether this node may form a cluster now. It must be first in the config
// file, and all other nodes must be reachable, have no cluster, and list the same nodes.
func (f *clusterFormation) mayBootstrap(found pollResult) bool {
	if !f.first || len(found.missing) > 0 {
		return false
	}
	for _, r := range found.replies {
		if !r.hasNoCluster() || !slices.Equal(r.configuredPeers, f.self.configuredPeers) {
			return false
		}
	}
	return true
}

func (info nodeInfo) hasNoCluster() bool { return info.empty && info.cluster == "" }

// checkForConflictingPeers returns a Fault if the other nodes' replies show a problem that only an
// operator can resolve, such as two different clusters.
func (f *clusterFormation) checkForConflictingPeers(found pollResult, now time.Time, timeout time.Duration) error {
	for _, p := range found.missing {
		if id, ok := found.standIns[p]; ok {
			return &kafkasync.Fault{
				Class: kafkasync.Stop,
				What:  fmt.Sprintf("the node at %s is node %q, but the config file says that it is node %q", p.Address, id, p.ID),
				Fix:   "correct cluster.nodes, and start every node with the same config file",
			}
		}
	}

	var known *reply // the cluster member with the longest log
	for i, r := range found.replies {
		switch {
		case r.hasNoCluster() && !slices.Equal(r.configuredPeers, f.self.configuredPeers):
			return &kafkasync.Fault{
				Class: kafkasync.Stop,
				What:  fmt.Sprintf("the config files of node %q and this node list different nodes, so no cluster can be formed", r.id),
				Fix:   "start every node with the same config file",
			}
		case r.hasNoCluster():
		case known != nil && known.cluster != r.cluster:
			return &kafkasync.Fault{
				Class: kafkasync.Stop,
				What:  fmt.Sprintf("nodes %q and %q belong to different clusters", known.id, r.id),
				Risk:  "the WAL or binlog positions stored in the cluster that you discard will be lost",
				Fix:   "choose which of the two clusters to keep, then stop the other cluster's nodes and rename their data directories",
			}
		case known == nil || r.lastIndex > known.lastIndex:
			known = &found.replies[i]
		}
	}

	if known == nil || leaderAddress(found) != "" || len(known.members) == 0 {
		f.leaderless = time.Time{}
		return nil
	}

	if f.leaderless.IsZero() {
		f.leaderless = now
	}
	if now.Sub(f.leaderless) < timeout {
		return nil
	}

	if !isMember(known.members, f.self.id) {
		return foreignClusterFault(Peer{ID: f.self.id, Address: f.address}, known.id)
	}
	return requireMajorityHasData(known.members, append(nodeInfos(found), f.self))
}

// waitReason returns why the node cannot form or join a cluster yet. err is from its attempt to
// join.
func (f *clusterFormation) waitReason(found pollResult, err error) error {
	if fault := found.refusalFault(f.self.id); fault != nil && err == nil {
		return fmt.Errorf("waiting to form or join the cluster: %w", fault)
	}
	return errors.New(f.describeWaitReason(found, err))
}

// describeWaitReason describes for the operator what the node waits for.
func (f *clusterFormation) describeWaitReason(found pollResult, err error) string {
	var missing []string
	for _, m := range found.missing {
		where := fmt.Sprintf("%s at %s", m.ID, m.Address)
		if refused := found.hangUps[m]; refused != nil {
			where += fmt.Sprintf(" (%v: %v)", ErrHungUp, refused)
		}
		missing = append(missing, where)
	}

	belong := slices.ContainsFunc(found.replies, func(r reply) bool { return !r.hasNoCluster() })
	stray := slices.IndexFunc(found.replies, func(r reply) bool { return r.empty && r.cluster != "" })
	switch {
	case err != nil:
		return fmt.Sprintf("waiting to join the cluster: %v", err)
	case stray >= 0 && !slices.ContainsFunc(found.replies, func(r reply) bool { return !r.empty }):
		return fmt.Sprintf("waiting for node %s to finish forming the cluster; "+
			"if the wait persists, restart that node, which may still belong to a cluster that no longer exists", found.replies[stray].id)
	case belong:
		return "waiting to join the cluster, which currently has no leader"
	case f.first || len(missing) > 0:
		return "waiting to form the cluster: cannot reach node " + strings.Join(missing, ", node ")
	default:
		return fmt.Sprintf("waiting for node %s, the first in the config file, to form the cluster", f.self.configuredPeers[0].ID)
	}
}

// explainNoLeader returns why a member has no leader, if no other node knows one either.
func explainNoLeader(self string, members []raft.Server, found pollResult) error {
	if err := checkAwaitsUpgrade(self, members, found); err != nil {
		return err
	}
	if fault := found.refusalFault(self); fault != nil {
		return fault
	}
	return noLeaderError(found)
}

// noLeaderError explains to the operator why this node knows of no leader.
func noLeaderError(found pollResult) error {
	for _, m := range found.missing {
		if refused := found.hangUps[m]; refused != nil {
			return fmt.Errorf("%w, and node %s cannot be queried: %w: %w", ErrNoLeader, m.ID, ErrHungUp, refused)
		}
	}
	return fmt.Errorf("%w: a majority of the nodes is unreachable, or an election is in progress", ErrNoLeader)
}

// leaderAddress returns the address of the leader; "" if no node knows one.
func leaderAddress(found pollResult) string {
	for _, r := range found.replies {
		if r.leads {
			return r.asked.Address
		}
	}
	for _, r := range found.replies {
		for _, m := range r.members {
			if string(m.ID) == r.leader {
				return peerOf(m).Address
			}
		}
	}
	return ""
}

func isMember(members []raft.Server, node string) bool {
	return slices.ContainsFunc(members, func(m raft.Server) bool { return nodeIDOf(m.ID) == node })
}

func nodeInfos(found pollResult) []nodeInfo {
	return slicesx.Map(found.replies, func(r reply) nodeInfo { return r.nodeInfo })
}
