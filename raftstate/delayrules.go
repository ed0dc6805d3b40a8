package raftstate

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/glob"
	"github.com/kafkasync/kafkasync/raftstate/state"
)

// matchesDelayedTopic reports whether a delay rule (a topic glob and a delay) matches a topic and
// its delay. This must stay outside the state machine, or a later release could never change how
// globs match.
func matchesDelayedTopic(n DelayRule, p kafkasync.Pair) bool {
	return n.Delay == p.Delay && glob.Match(n.Topics, p.Topic)
}

// DelayedTopics returns the delayed topics (pairs of topic and delay) in use, sorted, as far as
// this node has applied the log, and a channel that is closed when they may have changed. It does
// not block: before Run has opened the node there are none, and while a node starts the list may
// hold entries that were already removed. The caller may change the list, but not the end offsets
// (Ends) of its entries.
func (n *Node) DelayedTopics() (pairs []kafkasync.Pair, changed <-chan struct{}) {
	return n.machine.delayedTopics()
}

// RegisterDelayRules replaces this node's delay rules: which topics get delayed redelivery, and
// after how long. It returns once a quorum has stored the rules. A follower forwards the call to
// the leader.
func (n *Node) RegisterDelayRules(ctx context.Context, delayRules []DelayRule) error {
	delayRules = slices.Clone(delayRules)
	slices.SortFunc(delayRules, func(a, b DelayRule) int {
		return cmp.Or(strings.Compare(a.Topics, b.Topics), cmp.Compare(a.Delay, b.Delay))
	})
	c := state.Name{Member: n.cfg.ID, DelayRules: slices.Compact(delayRules)}
	_, err := n.runOnLeader(ctx, askName, state.Encode(c), func(*raft.Raft) ([]byte, error) { return nil, n.storeDelayRules(ctx, c) })
	if err != nil {
		return fmt.Errorf("registering the delay settings of node %q with the cluster: %w", n.cfg.ID, err)
	}
	return nil
}

// proposeForwardedDelayRules proposes a command forwarded by another node. Only state.Name, the
// command that registers delay rules, is accepted.
func (n *Node) proposeForwardedDelayRules(ctx context.Context, data []byte) error {
	c, err := state.Decode(data)
	if err != nil {
		return err
	}
	if c, ok := c.(state.Name); ok {
		return n.storeDelayRules(ctx, c)
	}
	return fmt.Errorf("another node forwarded a Raft command of type %d, but only commands that register delay settings may be forwarded", data[0])
}

func (n *Node) storeDelayRules(ctx context.Context, c state.Name) error {
	// The member's latest delay rules may be committed but not yet applied. Without the barrier, a
	// node whose rules go from A to B and back to A could find A still stored and skip the write,
	// so B would wrongly stay registered.
	if err := n.barrier(ctx); err != nil {
		return err
	}
	if slices.Equal(n.machine.delayRules(c.Member), c.DelayRules) {
		return nil
	}
	_, err := n.propose(ctx, c)
	return err
}

// UnmatchedDelayedTopics returns the delayed topics (pairs of topic and delay) that no member's
// delay rules match, sorted by topic and delay, and the revision to pass to Release.
// The caller may modify the slice, but not the end offsets (Ends) of its entries.
func (n *Node) UnmatchedDelayedTopics() (pairs []kafkasync.Pair, revision uint64) {
	all, named, revision := n.machine.delayState()
	for _, p := range all {
		if !slices.ContainsFunc(named, func(of DelayRule) bool { return matchesDelayedTopic(of, p) }) {
			pairs = append(pairs, p)
		}
	}
	return pairs, revision
}

// Release returns once a quorum has recorded that the pair of topic and delay is no longer in use.
// It fails with ErrChanged if the pairs or delay patterns have changed since UnmatchedDelayedTopics
// returned the revision, because a new rule may now match the pair. A release is itself such a
// change, so call UnmatchedDelayedTopics before each one. Releasing a pair that is not in use
// succeeds.
func (n *Node) Release(ctx context.Context, topic string, delay time.Duration, revision uint64) error {
	if _, err := n.propose(ctx, state.Release{Topic: topic, Delay: delay, Revision: revision}); err != nil {
		return fmt.Errorf("recording that topic %q no longer uses the delay %s: %w", topic, delay, err)
	}
	return nil
}
