package node

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// sharedTopicCheck warns if a pipeline from another config file writes to this pipeline's topics.
// The check runs once per process. Only the goroutine that runs the pipeline may start it.
type sharedTopicCheck struct {
	cfg   *config.Config
	check func(context.Context, []kafka.Topic) kafka.OtherWriters
	log   *slog.Logger

	isNewPipeline bool // the pipeline has never run before
	inspected     bool
	found         atomic.Pointer[kafka.OtherWriters]
}

// warnOnceIfTopicsShared logs a warning if the latest messages in the tables' topics came from a
// pipeline of another config file. For a new pipeline, those messages are read synchronously,
// before the initial snapshot appends newer ones. Otherwise they are read in the background, so
// that a failover is not delayed.
func (c *sharedTopicCheck) warnOnceIfTopicsShared(ctx context.Context, router *route.Router, tables []string) {
	if c.inspected {
		return
	}
	c.inspected = true

	found, _ := router.Topics(tables) // the pipeline reports this error itself
	var topics []kafka.Topic
	for _, t := range found {
		if !t.Shared {
			topics = append(topics, kafka.Topic{Name: t.Name, Pipelines: database.PipelineNames(c.cfg)})
		}
	}

	warn := func() {
		others := c.check(ctx, topics)
		c.found.Store(&others)

		for _, f := range others.Findings() {
			c.log.WarnContext(ctx, "a pipeline from another config file has also published to these topics",
				"what", f.What, "why", f.Why, "fix", f.Fix)
		}
	}
	if c.isNewPipeline {
		warn()
	} else {
		go warn() // ends when the pipeline stops, or after 10 s
	}
}

// foreignPipelines returns the pipelines that the check has found. Their rules are unknown.
func (c *sharedTopicCheck) foreignPipelines() (foreign []route.PipelineTopics) {
	found := c.found.Load()
	if found == nil {
		return nil
	}

	for name, names := range *found {
		topics := slicesx.Map(slicesx.SortedSet(names), func(topic string) route.Topic { return route.Topic{Name: topic} })
		foreign = append(foreign, route.PipelineTopics{Pipeline: name, Topics: topics})
	}
	return foreign
}
