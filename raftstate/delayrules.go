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

// matchesDelayedTopic reports whether a redelivery rule (a topic glob and a delay) matches a topic
// and its delay. This must stay outside the state machine, or a later release could never change
// how globs match.
func matchesDelayedTopic(rule DelayRule, topic kafkasync.Pair) bool {
	return rule.Delay == topic.Delay && glob.Match(rule.Topics, topic.Topic)
}

// DelayedTopics returns the topics with delayed redelivery, sorted, as far as this node has applied
// the log, and a channel that is closed when they may have changed. It does not block: before Run
// has opened the node there are none, and while a node starts the list may hold entries that were
// already removed. The caller may change the list, but not the end offsets (Ends) of its entries.
func (n *Node) DelayedTopics() (pairs []kafkasync.Pair, changed <-chan struct{}) {
	return n.machine.delayedTopics()
}

// RegisterDelayRules replaces this node's redelivery rules: which topics get delayed redelivery,
// and after how long. It returns once a quorum has stored the rules. A follower forwards the call
// to the leader.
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

// proposeForwardedDelayRules proposes a command forwarded by another node. It accepts only the
// command that sets a member's redelivery rules.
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
	// The member's latest redelivery rules may be committed but not yet applied. Without the
	// barrier, a node whose rules go from A to B and back to A could find A still stored and skip
	// the write, so B would wrongly stay registered.
	if err := n.barrier(ctx); err != nil {
		return err
	}
	if slices.Equal(n.machine.delayRules(c.Member), c.DelayRules) {
		return nil
	}
	_, err := n.propose(ctx, c)
	return err
}

// UnmatchedDelayedTopics returns the topics that are registered for delayed redelivery although no
// member's rules ask for it, sorted by topic and delay. It also returns the revision that is needed
// to unregister one. The caller may modify the slice, but not the end offsets (Ends) of its
// entries.
func (n *Node) UnmatchedDelayedTopics() (pairs []kafkasync.Pair, revision uint64) {
	all, named, revision := n.machine.delayState()
	for _, p := range all {
		if !slices.ContainsFunc(named, func(of DelayRule) bool { return matchesDelayedTopic(of, p) }) {
			pairs = append(pairs, p)
		}
	}
	return pairs, revision
}

// Release removes a topic and delay from the list of topics with delayed redelivery, and returns
// once a quorum has stored that. Removing an entry that is not listed succeeds.
//
// revision must come from UnmatchedDelayedTopics. If the list or any member's redelivery rules have
// changed since, the call fails with ErrChanged, because a new rule may need the topic. A removal
// is itself such a change, so get a new revision before each call.
func (n *Node) Release(ctx context.Context, topic string, delay time.Duration, revision uint64) error {
	if _, err := n.propose(ctx, state.Release{Topic: topic, Delay: delay, Revision: revision}); err != nil {
		return fmt.Errorf("recording that topic %q no longer uses the delay %s: %w", topic, delay, err)
	}
	return nil
}
