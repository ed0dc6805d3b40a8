package node

import (
	"log/slog"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/drop"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// topicNeighbors finds the config file's pipelines whose rows a truncate of one could reach.
type topicNeighbors struct {
	node     *Node
	pipeline string
	router   *route.Router
}

func (t topicNeighbors) otherPipelines() (others []route.PipelineTopics) {
	for _, m := range t.node.pipelines {
		if m.Name == t.pipeline {
			continue
		}

		tables := cluster.TableNames(cluster.PipelineState(t.node.raft, m.Name).Covered)
		topics, _ := m.Router.Topics(tables) // that pipeline reports the error
		others = append(others, route.PipelineTopics{Pipeline: m.Name, Topics: topics})
	}
	return others
}

// isTopicMixed implements pipeline.Config.IsTopicMixed. Only stores read the embedded broker, and
// they keep the pipelines apart.
func (t topicNeighbors) isTopicMixed(table string) bool {
	topic, ok := t.router.TopicOf(table)
	return ok && !t.node.cfg.Embedded && topic.IsMixed(t.otherPipelines())
}

// newDrops returns what truncates a pipeline's dropped tables, or nil if it can have no consumers.
func (n *Node) newDrops(neighbors topicNeighbors, db source.NameChecker, backfills backfill.Repository, log *slog.Logger) pipeline.Drops {
	if n.cfg.Embedded {
		return nil
	}

	return drop.New(drop.Config{
		Router:         neighbors.router,
		Source:         db,
		Gaps:           func() []source.Gap { return cluster.PipelineState(n.raft, neighbors.pipeline).Gaps },
		OtherPipelines: neighbors.otherPipelines,
		Backfills:      backfills,
		Logger:         log,
	})
}
