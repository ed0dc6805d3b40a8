package node

import (
	"context"
	"log/slog"

	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// pipelineSink is the sink of a pipeline. When it has to wait for Kafka, it says so in the status
// and the log.
type pipelineSink struct {
	*kafka.Sink

	stall *kafkaStall
}

func openSink(ctx context.Context, cfg kafka.Config, o kafka.Options, status *pipeline.Status) (sink.Sink, error) {
	s := &kafkaStall{status: status, log: o.Logger}
	o.Notify = s.updateStatusAndLog
	opened, err := kafka.Open(ctx, cfg, o)
	if err != nil {
		return nil, err
	}
	return pipelineSink{opened, s}, nil
}

// topicsWithTombstones implements kafka.Options.WithTombstones.
func topicsWithTombstones(router *route.Router, captured []string) []kafka.Topic {
	return slicesx.Map(router.TopicsWithTombstones(captured), func(t route.Topic) kafka.Topic {
		return kafka.Topic{Name: t.Name, Tombstones: true, Truncates: t.Truncates}
	})
}

// newSmallTopicFinder implements kafka.Options.FindSmall.
func newSmallTopicFinder(router *route.Router, db database.Source) func(context.Context, []string) ([]string, error) {
	return func(ctx context.Context, names []string) ([]string, error) {
		wanted := slicesx.Set(names)
		topics := slicesx.Filter(router.TopicOfEachTable(db.Tables()), func(t route.Topic) bool { return wanted[t.Name] })
		return database.SmallTopics(ctx, db, topics)
	}
}

// Close closes the sink, which also ends any wait for Kafka. It sets a flag first, so that the end
// of the wait is not logged as a recovery of Kafka.
func (p pipelineSink) Close() error {
	p.stall.closing = true
	return p.Sink.Close()
}

// kafkaStall tracks whether a sink is waiting for Kafka. Only the goroutine that owns the sink uses
// it.
type kafkaStall struct {
	status  *pipeline.Status
	log     *slog.Logger
	waiting bool
	closing bool
}

// updateStatusAndLog is the sink's callback for Kafka outages. While the sink waits for Kafka, err
// says why. When Kafka recovers or the sink is closed, err is nil. Every call updates the status.
// Only the start and the end of an outage are logged, because the error text changes from second to
// second.
func (s *kafkaStall) updateStatusAndLog(err error) {
	s.status.SetStallError(err)
	if s.waiting == (err != nil) {
		return
	}

	s.waiting = err != nil
	switch {
	case s.waiting:
		s.log.Warn("the pipeline is waiting for Kafka", "err", err)
	case !s.closing:
		s.log.Info("the pipeline is no longer waiting for Kafka")
	}
}
