package raftstate

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate/state"
)

// InstallationID returns the installation's id, or "" until the first leader has stored one.
func (n *Node) InstallationID() string { return n.OwnershipValue(state.InstallationKey) }

// Predecessors returns the contents of state.PredecessorsBucket.
func (n *Node) Predecessors() []string {
	return bucketValue(n.machine, state.PredecessorsBucket(), state.InstallationKey)
}

// AddPredecessors adds to state.PredecessorsBucket. Calls must not overlap.
func (n *Node) AddPredecessors(ctx context.Context, ids []string) error {
	put := state.PredecessorsBucket().Put(state.InstallationKey, slicesx.SortedSet(n.Predecessors(), ids))
	if _, err := n.propose(ctx, put); err != nil {
		return fmt.Errorf("saving the installation's predecessors: %w", err)
	}
	return nil
}

// Claim returns the installation's claim of a topic.
func (n *Node) Claim(topic string) state.Claim {
	return bucketValue(n.machine, state.ClaimsBucket(), topic)
}

// Claims returns the claims of all topics.
func (n *Node) Claims() map[string]state.Claim {
	n.machine.mu.RLock()
	defer n.machine.mu.RUnlock()
	return state.ClaimsBucket().All(&n.machine.state)
}

// SaveClaims stores claims by topic, and deletes those that are zero.
func (n *Node) SaveClaims(ctx context.Context, claims map[string]state.Claim) error {
	var puts []state.Command
	for topic, claim := range claims {
		puts = append(puts, state.ClaimsBucket().Put(topic, claim))
	}

	if err := storeConcurrently(ctx, puts, n.propose); err != nil {
		return fmt.Errorf("saving the claims of topics: %w", err)
	}
	return nil
}

// Inheritance returns which topics a pipeline claims at its next start.
func (n *Node) Inheritance(pipeline string) state.Inheritance {
	return bucketValue(n.machine, state.InheritancesBucket(), pipeline)
}

// SaveInheritance stores which topics a pipeline claims at its next start.
func (n *Node) SaveInheritance(ctx context.Context, pipeline string, i state.Inheritance) error {
	if _, err := n.propose(ctx, state.InheritancesBucket().Put(pipeline, i)); err != nil {
		return fmt.Errorf("saving which topics pipeline %q inherits: %w", pipeline, err)
	}
	return nil
}
