package raftstate

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/sink"
)

// TopicOffsets returns the pipeline's topics, with the end offsets that Kafka has acknowledged to
// this lease or an earlier one.
func (l *Lease) TopicOffsets() []sink.Topic {
	return bucketValue(l.node.machine, state.TopicOffsetsBucket(), l.pipeline)
}

// SaveTopicOffsets replaces all of TopicOffsets, and waits for a quorum.
func (l *Lease) SaveTopicOffsets(ctx context.Context, topics []sink.Topic) error {
	if err := l.patch(ctx, state.TopicOffsetsBucket().Put(l.pipeline, topics)); err != nil {
		return fmt.Errorf("storing the offsets that Kafka has acknowledged for pipeline %q: %w", l.pipeline, err)
	}
	return nil
}

// UpdateTopicOffsets replaces or adds some of TopicOffsets, and waits for a quorum.
func (l *Lease) UpdateTopicOffsets(ctx context.Context, topics []sink.Topic) error {
	if _, err := l.node.propose(ctx, state.UpdateTopicOffsets{Pipeline: l.pipeline, Epoch: l.epoch, Topics: topics}); err != nil {
		return fmt.Errorf("storing the offsets that Kafka has acknowledged for pipeline %q: %w", l.pipeline, err)
	}
	return nil
}

// Routes returns what this lease or an earlier one saved with SaveRoutes.
func (l *Lease) Routes() map[string]string {
	return bucketValue(l.node.machine, state.RoutesBucket(), l.pipeline)
}

// SaveRoutes stores the topic of each captured table, and waits for a quorum.
func (l *Lease) SaveRoutes(ctx context.Context, topicByTable map[string]string) error {
	if err := l.patch(ctx, state.RoutesBucket().Put(l.pipeline, topicByTable)); err != nil {
		return fmt.Errorf("storing the topics of the tables of pipeline %q: %w", l.pipeline, err)
	}
	return nil
}

// QueryOnlyTables returns what this lease or an earlier one saved with SaveQueryOnlyTables.
func (l *Lease) QueryOnlyTables() []string { return l.node.QueryOnlyTables(l.pipeline) }

// SaveQueryOnlyTables stores the tables that are captured without a rule, and waits for a quorum.
func (l *Lease) SaveQueryOnlyTables(ctx context.Context, tables []string) error {
	if err := l.patch(ctx, state.QueryOnlyTablesBucket().Put(l.pipeline, tables)); err != nil {
		return fmt.Errorf("storing the tables that pipeline %q captures without a rule: %w", l.pipeline, err)
	}
	return nil
}

// QueryOnlyTables returns what Lease.SaveQueryOnlyTables last stored for a pipeline. The result
// comes from this node's copy of the state, which may be stale.
func (n *Node) QueryOnlyTables(pipeline string) []string {
	return bucketValue(n.machine, state.QueryOnlyTablesBucket(), pipeline)
}
