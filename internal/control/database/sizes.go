package database

import (
	"context"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// maxSmallRows is the estimated size up to which a wildcard's table gets a topic of few partitions.
const maxSmallRows = 1_000_000

// SmallTopics returns the names of the topics that need only few partitions: those that a wildcard
// gives to one small table.
func SmallTopics(ctx context.Context, db source.Sizer, topics []route.Topic) ([]string, error) {
	topics = slicesx.Filter(topics, func(t route.Topic) bool { return t.OfWildcard && !t.Named && !t.Shared })
	if len(topics) == 0 {
		return nil, nil
	}

	tables := slicesx.Map(topics, func(t route.Topic) string { return t.Tables[0] })
	found, err := db.TablesLargerThan(ctx, tables, maxSmallRows)
	if err != nil {
		return nil, err
	}

	large := slicesx.Set(found)
	topics = slicesx.Filter(topics, func(t route.Topic) bool { return !large[t.Tables[0]] })
	return slicesx.Map(topics, func(t route.Topic) string { return t.Name }), nil
}

// SmallTopicsOf is SmallTopics for a pipeline that does not run.
func SmallTopicsOf(ctx context.Context, cfg *config.Config, p config.Pipeline, router *route.Router, topics []route.Topic) ([]string, error) {
	if cfg.Kafka.Topics.Partitions > 0 { // no size matters
		return nil, nil
	}

	db, err := openQuietly(cfg, p, router)
	if err != nil {
		return nil, err
	}
	return SmallTopics(ctx, db, topics)
}
