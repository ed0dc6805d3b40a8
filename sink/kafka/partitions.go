package kafka

import (
	"cmp"
	"context"
	"sync"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// The partitions of a new topic, unless the config file sets them. Each partition that is written
// to costs the brokers time, so most of a wildcard's topics are better off with few.
const (
	DefaultPartitions = 12
	SmallPartitions   = 3
)

// partitionChooser decides how many partitions each new topic gets.
type partitionChooser struct {
	configured int // 0 if the config file does not say
	// findSmall is that of Options, or nil.
	findSmall func(ctx context.Context, topics []string) ([]string, error)

	isSmall sync.Map // by topic; FetchTopics reads it beside Publish
}

// learn finds out which of the missing topics are small, unless that is known.
func (c *partitionChooser) learn(ctx context.Context, topics []string) error {
	topics = slicesx.Filter(topics, func(name string) bool {
		_, known := c.isSmall.Load(name)
		return !known
	})
	if c.configured > 0 || c.findSmall == nil || len(topics) == 0 {
		return nil
	}

	found, err := c.findSmall(ctx, topics)
	if err != nil {
		return err
	}

	small := slicesx.Set(found)
	for _, name := range topics {
		c.isSmall.Store(name, small[name])
	}
	return nil
}

// of returns the partitions for a new topic. In doubt, that is the larger number, because adding
// partitions later moves keys.
func (c *partitionChooser) of(topic string) int {
	if small, _ := c.isSmall.Load(topic); small == true {
		return SmallPartitions
	}
	return c.most()
}

// most returns the partitions of the largest new topics.
func (c *partitionChooser) most() int { return cmp.Or(c.configured, DefaultPartitions) }
