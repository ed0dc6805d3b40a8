package raftstate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
)

// drainTimeout is how long pipelines get to commit their positions before a leadership transfer.
const drainTimeout = 5 * time.Second

// transferAttempts is how often a requested transfer is tried. An attempt gets only one election
// timeout, including a new TLS handshake, and the pipelines have already been stopped for it.
// Together, the attempts outlast a successor that stalls for two seconds.
const transferAttempts = 6

// handover asks trackLeadership to transfer leadership.
type handover struct {
	to       string // ID of the next leader; "" for the voter with the longest log
	deadline time.Time
	done     chan error
}

// TransferLeadership transfers leadership to the given node. If the node ID is "", it chooses the
// voter with the longest log. The pipelines on the old leader are stopped first, and get time to
// checkpoint what Kafka has acknowledged. That way they do not fail, and nothing is published
// twice.
func (n *Node) TransferLeadership(ctx context.Context, to string) error {
	_, err := n.runOnLeader(ctx, askTransfer, codec.PutString(nil, to), func(*raft.Raft) ([]byte, error) {
		return nil, n.requestLeadershipTransfer(ctx, to)
	})
	if err != nil {
		return fmt.Errorf("transferring leadership: %w", err)
	}
	return nil
}

// requestLeadershipTransfer asks the trackLeadership goroutine to transfer leadership, and waits
// for the result.
func (n *Node) requestLeadershipTransfer(ctx context.Context, to string) error {
	h := handover{to: to, deadline: time.Now().Add(drainTimeout), done: make(chan error, 1)}
	if deadline, ok := ctx.Deadline(); ok {
		h.deadline = deadline
	}

	select {
	case n.handovers <- h:
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-n.trackingEnded:
		return ErrStopped
	}

	select {
	case err := <-h.done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("stopped waiting for the leadership transfer, which may still complete: %w", context.Cause(ctx))
	}
}

// endLeasesAndTransferLeadership hands leadership over while this node keeps running. It first
// cancels the callers of HoldLease and waits for them to return. The Raft library refuses commands
// during a transfer, so their last commits would otherwise fail.
func (n *Node) endLeasesAndTransferLeadership(ctx context.Context, h handover) error {
	r, err := n.raftIfLeader()
	if err != nil {
		return err
	}

	n.mu.Lock()
	t := n.term
	n.mu.Unlock()
	if t == nil {
		return ErrLeadershipLost
	}

	if h.to == n.cfg.ID {
		return nil
	}
	switch m, ok := newestMemberOfNode(r.GetConfiguration().Configuration().Servers, h.to); {
	case h.to == "":
	case !ok:
		return fmt.Errorf("node %q cannot become the leader: %w", h.to, ErrNotMember)
	case m.Suffrage != raft.Voter:
		return fmt.Errorf("node %q cannot become the leader: it has not caught up with the Raft log, so it is not a voter yet", h.to)
	}

	n.replaceLeadershipTerm(nil, ErrLeadershipLost)
	drained := make(chan struct{})
	go func() {
		t.holders.Wait()
		close(drained)
	}()
	select {
	case <-drained:
	case <-ctx.Done():
	case <-time.After(time.Until(h.deadline)):
	}

	for range transferAttempts {
		if err = n.transferToBestVoter(ctx, r, h.to); err == nil {
			return nil
		}
		if r.State() != raft.Leader {
			return fmt.Errorf("%w: %w", ErrLeadershipLost, err)
		}
	}

	n.beginTerm(ctx)
	return err
}

// transferToBestVoter transfers leadership to the reachable voter with the longest log, and tries
// the next voter on failure. If a node ID is given, only that node is tried.
func (n *Node) transferToBestVoter(ctx context.Context, r *raft.Raft, to string) error {
	var voters []Peer
	servers := map[string]raft.Server{}
	for _, m := range n.addressOverrides.membersWithCurrentAddresses(r) {
		if m.Suffrage == raft.Voter && m.ID != n.memberID() && (to == "" || to == nodeIDOf(m.ID)) {
			voters = append(voters, peerOf(m))
			servers[nodeIDOf(m.ID)] = m
		}
	}

	ctx, cancel := context.WithTimeout(ctx, n.cfg.ElectionTimeout)
	defer cancel()
	found := n.caller.pollNodes(ctx, voters)
	slices.SortStableFunc(found.replies, func(a, b reply) int { return int(b.lastIndex) - int(a.lastIndex) })

	// A node without file descriptors cannot ask, but Raft's own connections may still work.
	if len(found.replies) == 0 && to == "" && r.LeadershipTransfer().Error() == nil {
		return nil
	}

	err := errors.New("no other voting node is reachable")
	for _, reply := range found.replies {
		m := servers[reply.asked.ID]
		if err = r.LeadershipTransferToServer(m.ID, m.Address).Error(); err == nil {
			return nil
		}
	}
	return err
}
