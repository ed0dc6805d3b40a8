package status

import (
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/roster"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// markSkippable sets RebuildRows in the consumers of a poll.
func (c *consumerMonitor) markSkippable(consumers []api.Consumer, groups []kafka.Group) {
	if c.roster == nil {
		return
	}

	skippable := c.roster.SkippableBacklogs(groups)
	for i := range consumers {
		one := &consumers[i]
		for j, t := range one.Topics {
			if rows, ok := skippable[roster.GroupTopic{Group: one.Group, Topic: t.Topic}]; ok {
				one.Topics[j].RebuildRows = &rows
			}
		}
	}
}
