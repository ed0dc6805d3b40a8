package node

import (
	"context"
	"log/slog"
	"os"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/control/installation"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// forgetClaimsEvery is rare, because each round describes all topics.
const forgetClaimsEvery = time.Hour

func (n *Node) newName() *installation.Name {
	host, _ := os.Hostname() // it only helps an operator to find the owner
	return installation.NewName(installation.NameConfig{Name: n.cfg.Name, Host: host, Raft: n.raft, Kafka: n.deps.Records, Logger: n.log})
}

// newTopics returns what claims a pipeline's topics, or nil with the embedded broker.
func (n *Node) newTopics(pipeline string, router *route.Router, log *slog.Logger) *installation.Topics {
	if n.deps.Records == nil {
		return nil
	}

	return installation.NewTopics(installation.TopicsConfig{
		Pipeline:  pipeline,
		Pipelines: database.PipelineNames(n.cfg),
		Router:    router,
		Name:      n.name,
		Raft:      n.raft,
		Reader:    n.deps.Records,
		Logger:    log,
	})
}

// forgetClaimsOfDeletedTopics keeps the Raft state from growing with scratch tables, until ctx ends.
// The first round comes early, because a node may never lead for a whole interval.
func (n *Node) forgetClaimsOfDeletedTopics(ctx context.Context) {
	var last time.Time
	for n.deps.Records != nil && wait.For(ctx, n.deps.Timing.CheckTopicsEvery) {
		if !cluster.IsLeader(n.raft.Status()) || time.Since(last) < forgetClaimsEvery {
			continue
		}

		last = time.Now()
		if err := installation.ForgetDeletedTopics(ctx, n.raft, n.deps.Records); err != nil {
			n.log.DebugContext(ctx, "could not forget the claims of deleted topics", "err", err)
		}
	}
}
