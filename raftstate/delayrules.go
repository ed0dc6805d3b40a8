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

// ruleMatchesTopicAndDelay reports whether a delay rule (a topic glob and a delay) matches a
// topic and its delay.
//
// Do not call this function from the Raft state machine, which must behave the same in every
// release. Such a call would freeze the glob syntax forever.
func ruleMatchesTopicAndDelay(rule DelayRule, topic kafkasync.Pair) bool {
	return rule.Delay == topic.Delay && glob.Match(rule.Topics, topic.Topic)
}

// DelayedTopics returns this node's sorted copy of the topics with a delay, and a
// channel that is closed when the list may have changed. It does not block. The list is empty until
// Run has opened the node, and may include removed entries during startup. The caller may modify
// the slice, but not the end offsets (Ends) of its entries.
func (n *Node) DelayedTopics() (pairs []kafkasync.Pair, changed <-chan struct{}) {
	return n.machine.delayedTopics()
}

// RegisterDelayRules replaces this node's delay rules: which topics get delay
// messages, and after how long. It returns once a quorum has stored the rules. A follower
// forwards the call to the leader.
func (n *Node) RegisterDelayRules(ctx context.Context, delayRules []DelayRule) error {
	delayRules = slices.Clone(delayRules)
	slices.SortFunc(delayRules, func(a, b DelayRule) int {
		return cmp.Or(strings.Compare(a.Topics, b.Topics), cmp.Compare(a.Delay, b.Delay))
	})

	c := state.SetDelayRules{Member: n.cfg.ID, DelayRules: slices.Compact(delayRules)}
	_, err := n.runOnLeader(ctx, askSetDelayRules, state.Encode(c), func(*raft.Raft) ([]byte, error) {
		return nil, n.saveDelayRules(ctx, c)
	})
	if err != nil {
		return fmt.Errorf("registering the delay settings of node %q with the cluster: %w", n.cfg.ID, err)
	}
	return nil
}

// saveForwardedDelayRules proposes a command forwarded by another node. It accepts only the
// command that sets a member's delay rules.
func (n *Node) saveForwardedDelayRules(ctx context.Context, data []byte) error {
	c, err := state.Decode(data)
	if err != nil {
		return err
	}
	if c, ok := c.(state.SetDelayRules); ok {
		return n.saveDelayRules(ctx, c)
	}
	return fmt.Errorf("another node forwarded a Raft command of type %d, "+
		"but only commands that register delay settings may be forwarded", data[0])
}

func (n *Node) saveDelayRules(ctx context.Context, c state.SetDelayRules) error {
	// Apply all committed entries before comparing. Otherwise, if a node changes its rules from A
	// to B and back to A, the comparison could still see the first A and skip the write, leaving B
	// registered.
	if err := n.Barrier(ctx); err != nil {
		return err
	}

	if slices.Equal(n.machine.delayRulesOfMember(c.Member), c.DelayRules) {
		return nil
	}

	_, err := n.propose(ctx, c)
	return err
}

// UnusedDelayedTopics returns the topics that are still registered for delay messages,
// but match no delay rule of any node in the cluster. They are sorted by topic and delay. The
// second result is the current revision of the registrations and rules, which
// UnregisterDelayedTopic requires. The caller may modify the slice, but not the end offsets
// (Ends) of its entries.
func (n *Node) UnusedDelayedTopics() (pairs []kafkasync.Pair, revision uint64) {
	all, named, revision := n.machine.delayedTopicsAndRules()
	for _, p := range all {
		if !slices.ContainsFunc(named, func(of DelayRule) bool { return ruleMatchesTopicAndDelay(of, p) }) {
			pairs = append(pairs, p)
		}
	}
	return pairs, revision
}

// UnregisterDelayedTopic removes a topic and delay from the list of topics with
// a delay, and returns once a quorum has stored that. Removing an entry that is not listed
// succeeds.
//
// revision must come from UnusedDelayedTopics. If the list or any member's delay rules
// have changed since, the call fails with ErrChanged, because a new rule may need the topic. A
// removal is itself such a change, and raises the revision by one.
func (n *Node) UnregisterDelayedTopic(ctx context.Context, topic string, delay time.Duration, revision uint64) error {
	if _, err := n.propose(ctx, state.UnregisterDelayedTopic{Topic: topic, Delay: delay, Revision: revision}); err != nil {
		return fmt.Errorf("recording that topic %q no longer uses the delay %s: %w", topic, delay, err)
	}
	return nil
}
