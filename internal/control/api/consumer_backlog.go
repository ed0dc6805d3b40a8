package api

import "github.com/kafkasync/kafkasync/internal/lib/slicesx"

// TopicsCheaperToRebuild returns the topics in which a rebuild can replace the consumer's backlog,
// and has fewer messages.
func (c *Consumer) TopicsCheaperToRebuild() []ConsumerTopic {
	return slicesx.Filter(c.Topics, func(t ConsumerTopic) bool { return t.RebuildRows != nil && *t.RebuildRows < t.Lag })
}

// BacklogAndRows adds up the lag and the RebuildRows of some topics, which must have those.
func BacklogAndRows(topics []ConsumerTopic) (backlog, rows int64) {
	for _, t := range topics {
		backlog += t.Lag
		rows += *t.RebuildRows
	}
	return backlog, rows
}
