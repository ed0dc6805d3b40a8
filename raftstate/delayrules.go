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

// ruleMatchesTopicAndDelay reports whether a redelivery rule (a topic glob and a delay) matches a
// topic and its delay.
//
// Do not call this function from the Raft state machine, which must behave the same in every
// release. Such a call would freeze the glob syntax forever.
func ruleMatchesTopicAndDelay(rule RedeliveryRule, topic kafkasync.Pair) bool {
	return rule.Delay == topic.Delay && glob.Match(rule.Topics, topic.Topic)
}

// TopicsWithRedelivery returns this node's sorted copy of the topics with delayed redelivery, and a
// channel that is closed when the list may have changed. It does not block. The list is empty until
// Run has opened the node, and may include removed entries during startup. The caller may modify
// the slice, but not the end offsets (Ends) of its entries.
func (n *Node) TopicsWithRedelivery() (pairs []kafkasync.Pair, changed <-chan struct{}) {
	return n.machine.topicsWithRedelivery()
}

// RegisterRedeliveryRules replaces this node's redelivery rules: which topics get delayed
// redelivery, and after how long. It returns once a quorum has stored the rules. A follower
// forwards the call to the leader.
func (n *Node) RegisterRedeliveryRules(ctx context.Context, delayRules []RedeliveryRule) error {
	delayRules = slices.Clone(delayRules)
	slices.SortFunc(delayRules, func(a, b RedeliveryRule) int {
		return cmp.Or(strings.Compare(a.Topics, b.Topics), cmp.Compare(a.Delay, b.Delay))
	})
	c := state.SetRedeliveryRules{Member: n.cfg.ID, DelayRules: slices.Compact(delayRules)}
	_, err := n.runOnLeader(ctx, askSetRedeliveryRules, state.Encode(c), func(*raft.Raft) ([]byte, error) { return nil, n.saveRedeliveryRules(ctx, c) })
	if err != nil {
		return fmt.Errorf("registering the delay settings of node %q with the cluster: %w", n.cfg.ID, err)
	}
	return nil
}

// saveForwardedRedeliveryRules proposes a command forwarded by another node. It accepts only the
// command that sets a member's redelivery rules.
func (n *Node) saveForwardedRedeliveryRules(ctx context.Context, data []byte) error {
	c, err := state.Decode(data)
	if err != nil {
		return err
	}
	if c, ok := c.(state.SetRedeliveryRules); ok {
		return n.saveRedeliveryRules(ctx, c)
	}
	return fmt.Errorf("another node forwarded a Raft command of type %d, but only commands that register delay settings may be forwarded", data[0])
}

func (n *Node) saveRedeliveryRules(ctx context.Context, c state.SetRedeliveryRules) error {
	// Apply all committed entries before comparing. Otherwise, if a node changes its rules from A
	// to B and back to A, the comparison could still see the first A and skip the write, leaving B
	// registered.
	if err := n.barrier(ctx); err != nil {
		return err
	}
	if slices.Equal(n.machine.redeliveryRulesOfMember(c.Member), c.DelayRules) {
		return nil
	}
	_, err := n.propose(ctx, c)
	return err
}

// UnusedRedeliveryTopics returns the topics that are still registered for delayed redelivery,
// but match no redelivery rule of any node in the cluster. They are sorted by topic and delay. The
// second result is the current revision of the registrations and rules, which
// UnregisterTopicForRedelivery requires. The caller may modify the slice, but not the end offsets
// (Ends) of its entries.
func (n *Node) UnusedRedeliveryTopics() (pairs []kafkasync.Pair, revision uint64) {
	all, named, revision := n.machine.redeliveryTopicsAndRules()
	for _, p := range all {
		if !slices.ContainsFunc(named, func(of RedeliveryRule) bool { return ruleMatchesTopicAndDelay(of, p) }) {
			pairs = append(pairs, p)
		}
	}
	return pairs, revision
}

// UnregisterTopicForRedelivery removes a topic and delay from the list of topics with delayed
// redelivery, and returns once a quorum has stored that. Removing an entry that is not listed
// succeeds.
//
// revision must come from UnusedRedeliveryTopics. If the list or any member's redelivery rules
// have changed since, the call fails with ErrChanged, because a new rule may need the topic. A
// removal is itself such a change, so get a new revision before each call.
func (n *Node) UnregisterTopicForRedelivery(ctx context.Context, topic string, delay time.Duration, revision uint64) error {
	if _, err := n.propose(ctx, state.UnregisterTopicForRedelivery{Topic: topic, Delay: delay, Revision: revision}); err != nil {
		return fmt.Errorf("recording that topic %q no longer uses the delay %s: %w", topic, delay, err)
	}
	return nil
}
