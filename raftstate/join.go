package raftstate

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/handshake"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
)

// joinPollInterval is the interval at which a node without a cluster polls the other nodes.
const joinPollInterval = 100 * time.Millisecond

// bootstrapWaitTimeouts is how many election timeouts a node waits before it creates a single-node
// cluster. The wait applies if the data directory is empty and the config file lists no other node.
//
// Such a node may have lost its data and still belong to a cluster. A member of that cluster then
// connects during the wait. A leader dials several times per timeout. If this node was the leader,
// the others take up to three timeouts to request its vote.
const bootstrapWaitTimeouts = 4

// discovery finds the node's cluster when the data directory is empty, and whenever no leader has
// been known for a long time.
type discovery struct {
	node    *Node
	storage *storage
	address string // this node's advertised address

	// seen holds each node's latest reply since the leader was lost. A node with an empty data
	// directory exits when it finds that a majority of the nodes have lost their data. Keeping its
	// last reply lets this node continue to report that loss.
	seen map[Peer]nodeInfo
}

// newDiscovery must be called after the node's storage and mux have been opened.
func newDiscovery(n *Node, s *storage) *discovery {
	return &discovery{node: n, storage: s, address: n.address(), seen: map[Peer]nodeInfo{}}
}

// joinOrBootstrap makes a node with an empty data directory join the existing cluster, and returns
// an empty configuration. If all nodes are empty and this node is the first in the config file, it
// instead returns the initial configuration of a new cluster.
//
// Only the first node bootstraps, so two partitioned nodes cannot form two clusters. It first
// checks that all other nodes are empty, so that it does not form a second cluster after losing its
// data directory (see checkNoExistingCluster if the config file lists no other node).
//
// The first node starts as the only voter. The initial configuration lists the others as nonvoters,
// with the data directory IDs that they reported. They are promoted one by one.
//
// A crash is safe at any point. Before the first log entry is stored, the node simply starts over;
// afterwards, it resumes from its directory. If that directory is lost too, a new cluster forms
// only if all other nodes are still empty. Otherwise some of their entries may have been
// acknowledged: see requireMajorityHasData.
func (d *discovery) joinOrBootstrap(ctx context.Context) (raft.Configuration, error) {
	self := raft.Server{
		ID:      serverID(d.node.cfg.ID, d.storage.incarnation),
		Address: serverAddress(d.address, d.storage.incarnation),
	}

	if len(d.node.cfg.Peers) == 0 {
		return raft.Configuration{Servers: []raft.Server{self}}, nil
	}
	if len(d.node.cfg.Peers) == 1 {
		if err := d.checkNoExistingCluster(ctx); err != nil {
			return raft.Configuration{}, err
		}
	}

	f := clusterFormation{
		first:   d.node.cfg.Peers[0].ID == d.node.cfg.ID,
		address: d.address,
		self:    nodeInfo{id: d.node.cfg.ID, incarnation: d.storage.incarnation, empty: true, configuredPeers: d.node.cfg.Peers},
	}
	for {
		found := d.node.caller.pollNodes(ctx, d.otherNodes(nil))

		if f.mayBootstrap(found) {
			servers := []raft.Server{self}
			for _, r := range found.replies {
				servers = append(servers, raft.Server{
					Suffrage: raft.Nonvoter,
					ID:       r.memberID(),
					Address:  serverAddress(r.asked.Address, r.incarnation),
				})
			}
			return raft.Configuration{Servers: servers}, nil
		}

		err := f.checkForConflictingPeers(found, time.Now(), leaderlessTimeouts*d.node.cfg.ElectionTimeout)
		if err != nil {
			return raft.Configuration{}, err
		}

		if leader := leaderAddress(found); leader != "" {
			err = d.askToJoin(ctx, leader)
			if err == nil {
				return raft.Configuration{}, nil
			}
			if kafkasync.ClassOf(err) == kafkasync.Stop {
				return raft.Configuration{}, err
			}
		}

		d.node.setNotParticipatingReason(f.waitReason(found, err))
		select {
		case <-ctx.Done():
			return raft.Configuration{}, context.Cause(ctx)
		case <-d.node.admitted:
			return raft.Configuration{}, nil
		case err := <-d.node.fatal:
			return raft.Configuration{}, err
		case <-time.After(joinPollInterval):
		}
	}
}

// checkNoExistingCluster waits briefly, and fails if a member of an existing cluster dials this
// node. Bootstrapping a second cluster would run the same pipelines twice.
//
// The check is for a node with an empty data directory whose config file lists no other node. Nodes
// may have been added since the file was written. An incoming connection is then the only sign that
// a cluster exists.
//
// A caller with another token or format may be such a member too. It has proved nothing, so it must
// not end this node, which waits for an operator instead.
func (d *discovery) checkNoExistingCluster(ctx context.Context) error {
	decide := time.After(bootstrapWaitTimeouts*d.node.cfg.ElectionTimeout + handshake.Penalty)
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case err := <-d.node.fatal:
			return err
		case member := <-d.node.staleCallers:
			return dialedByUnknownClusterFault(member)
		case <-decide:
			fault := d.node.refusedCallerFault()
			if fault == nil {
				return nil
			}
			fault.Fix += "; then restart this node"
			d.node.setNotParticipatingReason(fmt.Errorf("this node forms no cluster, because it may belong to one: %w", fault))
		}
	}
}

// askToJoin asks the leader to admit this node with its current incarnation (data directory ID) and
// address, and stores the cluster's ID.
func (d *discovery) askToJoin(ctx context.Context, leader string) error {
	body := codec.PutString(nil, d.node.cfg.ID)
	body = codec.PutString(body, d.storage.incarnation)
	body = codec.PutString(body, d.address)
	data, err := d.node.caller.call(ctx, leader, askJoin, body)
	if err != nil {
		return fmt.Errorf("joining the cluster: %w", err)
	}

	r := &codec.Reader{Rest: data}
	cluster := r.Text()
	if err := r.CheckFullyDecoded(); err != nil {
		return fmt.Errorf("joining the cluster: %w", err)
	}
	return d.storage.setClusterID(cluster)
}

// watchForLeaderLoss diagnoses long periods without a known leader, and returns the error that
// stops the node. Apart from an election, there are six causes:
//   - This member was removed while it was down. It is not notified; the others just stop sending.
//   - Its address changed, and the others still send to the old one.
//   - The addresses of most members changed, so none can win an election.
//   - A majority of the voters lost their data directories.
//   - The leader is sending to a clone of this node.
//   - The other members have another token or format.
func (d *discovery) watchForLeaderLoss(ctx context.Context, r *raft.Raft) error {
	every := d.node.cfg.ElectionTimeout
	silent := time.Now()
	for wait.For(ctx, every) {
		if _, leader := r.LeaderWithID(); leader != "" {
			silent = time.Now()
			d.node.setNotParticipatingReason(nil)
			clear(d.seen)

			// Refresh the members' addresses, even though there is a leader. The next election
			// needs the current addresses, and those in the Raft configuration may be stale.
			if !d.node.addressOverrides.current.Swap(true) {
				d.refreshMemberAddresses(ctx, r)
			}
			continue
		}

		if time.Since(silent) < leaderlessTimeouts*every {
			continue
		}
		if err := d.findLeaderAndRejoin(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

// findLeaderAndRejoin asks the other nodes for the leader, and asks the leader to admit this node.
// If there is no leader, it checks whether a majority of the data directories is lost. It returns
// only fatal errors.
func (d *discovery) findLeaderAndRejoin(ctx context.Context, r *raft.Raft) error {
	members, found := d.refreshMemberAddresses(ctx, r)
	if err := d.checkNoDuplicateOfThisNode(ctx, members, found); err != nil {
		return err
	}

	if leader := leaderAddress(found); leader != "" {
		// A leader exists, but this node gets no heartbeats from it. So this node is not a member,
		// its address has changed, or the leader cannot connect to it, for example because of a
		// firewall.
		err := d.askToJoin(ctx, leader)
		if kafkasync.ClassOf(err) == kafkasync.Stop {
			return err
		}
		if err != nil {
			err = fmt.Errorf("this node cannot follow the leader: %w", err)
		}
		d.node.setNotParticipatingReason(err)
		return nil
	}

	for _, r := range found.replies {
		d.seen[r.asked] = r.nodeInfo
	}
	if err := requireMajorityHasData(members, slices.Collect(maps.Values(d.seen))); err != nil {
		// Keep running, so that this node's data is preserved and its status shows the error.
		d.node.setNotParticipatingReason(err)
		return nil
	}

	d.node.setNotParticipatingReason(explainNoLeader(d.node.cfg.ID, members, found))
	return nil
}

// checkNoDuplicateOfThisNode returns a Fault if a second process runs with a copy of this node's
// data directory. The leader would replicate to whichever of the two processes last asked to join.
//
// The check contacts every address known for this node, and asks for the process ID.
func (d *discovery) checkNoDuplicateOfThisNode(ctx context.Context, members []raft.Server, found pollResult) error {
	self := serverID(d.node.cfg.ID, d.storage.incarnation)
	addresses := map[string]bool{}
	for _, r := range found.replies {
		members = slices.Concat(members, r.members)
	}
	for _, m := range members {
		address, _ := splitAddress(m.Address)
		if m.ID == self {
			addresses[address] = true
		}
	}

	for address := range addresses {
		asking, cancel := context.WithTimeout(ctx, pollTimeout)
		data, err := d.node.caller.call(asking, address, askProcessID, nil)
		cancel()

		answer := &codec.Reader{Rest: data}
		member := answer.Text()
		process := answer.Text()
		if err == nil && answer.CheckFullyDecoded() == nil && member == string(self) && process != d.node.processID {
			return clonedDataDirFault(d.node.cfg.ID, address)
		}
	}
	return nil
}

// refreshMemberAddresses polls the other nodes and updates the members' addresses. It discards
// replies from nodes of other clusters.
func (d *discovery) refreshMemberAddresses(ctx context.Context, r *raft.Raft) ([]raft.Server, pollResult) {
	members := r.GetConfiguration().Configuration().Servers
	found := d.node.caller.pollNodes(ctx, d.otherNodes(members))
	found.replies = slices.DeleteFunc(found.replies, func(r reply) bool { return r.cluster != d.storage.clusterID() && !r.hasNoCluster() })
	d.node.addressOverrides.updateFromPoll(members, found)
	return members, found
}

// otherNodes returns the other nodes whose address is known: the members, and those that the
// configuration file lists.
func (d *discovery) otherNodes(members []raft.Server) []Peer {
	var others []Peer
	add := func(p Peer) {
		if p.ID != d.node.cfg.ID && !slices.Contains(others, p) {
			others = append(others, p)
		}
	}

	for _, m := range members {
		add(peerOf(m))
	}
	for _, p := range d.node.cfg.Peers {
		add(p)
	}
	return others
}
