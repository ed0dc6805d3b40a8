package node_test

import (
	"context"
	"log/slog"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// remediesOfServers end with a repair of the target, the database or Kafka. Nothing is restarted.
func remediesOfServers() []remedy {
	return []remedy{{
		kind: condition.Fails,
		cause: func(s *simStoreCluster) {
			s.target.down.Store(true)
			s.changeRows(10)
		},
		says:   "kafkasync retries automatically",
		byHand: func(s *simStoreCluster) { s.target.down.Store(false) },
	}, {
		kind: condition.OldIndex,
		cause: func(s *simStoreCluster) {
			s.target.snapshotting.Store(new(s.liveGeneration()))
			s.deploy(upperItems)
		},
		says:   "the store keeps trying",
		byHand: func(s *simStoreCluster) { s.target.snapshotting.Store(nil) },
	}, {
		kind: condition.Lag,
		cause: func(s *simStoreCluster) {
			s.processes[0].toTarget.set(func() (time.Duration, error) { return 150 * time.Second, nil })
			go func() { // without new changes, even a slow store catches up
				for wait.For(s.t.Context(), 5*time.Second) {
					s.db.Commit(steps(sourcetest.Update, 1, 20, time.Now().String()))
				}
			}()
		},
		says:   "check the load on the target",
		byHand: func(s *simStoreCluster) { s.processes[0].toTarget.set(nil) },
	}, {
		kind: condition.PipelineWaits,
		cause: func(s *simStoreCluster) {
			s.kafka.fromNodes.set(failingWith("Kafka rejects the messages", "grant the privilege"))
			s.changeRows(10)
		},
		says:   "grant the privilege",
		byHand: func(s *simStoreCluster) { s.kafka.fromNodes.set(nil) },
	}, {
		kind:   condition.Throttled,
		setup:  storeSetup{keys: "throttle: {query: SELECT busy}"},
		cause:  func(s *simStoreCluster) { s.db.busy.Store(true) },
		says:   "remove the cause",
		byHand: func(s *simStoreCluster) { s.db.busy.Store(false) },
	}, replicaRemedy()}
}

func failingWith(what, fix string) linkFault {
	return func() (time.Duration, error) {
		return 0, &kafkasync.Fault{Class: kafkasync.Wait, What: what, Fix: fix}
	}
}

func replicaRemedy() remedy {
	var toReplica link
	addReplica := func(_ context.Context, p *storeProcess, _ *config.Config) {
		primary := p.Parts.NewLoader
		p.Parts.NewLoader = func(
			cfg *config.Config, pipeline config.Pipeline, sel source.Selector,
			checkpoint func() source.Position, log *slog.Logger,
		) (database.Loader, error) {
			loader, err := primary(cfg, pipeline, sel, checkpoint, log)
			loader.Loader = replicatedLoader{loader.Loader, &toReplica}
			return loader, err
		}
	}

	return remedy{
		kind:  condition.ReplicaFails,
		setup: storeSetup{prepare: func(s *simStoreCluster) { s.prepareProcess = addReplica }},
		cause: func(s *simStoreCluster) {
			toReplica.set(failingWith("the replica is too far behind", "check that replication is running"))
			s.mustCommand("stores/search/verify", api.ManageStore{})
		},
		says:   "check that replication is running",
		byHand: func(*simStoreCluster) { toReplica.set(nil) },
	}
}

// replicatedLoader has a read replica, which is current whenever it can be reached.
type replicatedLoader struct {
	source.Loader

	toReplica *link
}

func (l replicatedLoader) NewDocumentReader(q source.Query) source.Documents {
	return replicatedDocuments{Documents: l.Loader.NewDocumentReader(q), toReplica: l.toReplica}
}

type replicatedDocuments struct {
	source.Documents
	source.Replicated // only passes use the replica

	toReplica *link
}

func (d replicatedDocuments) ReaderOnReplica(ctx context.Context, _ time.Duration) (source.Documents, error) {
	return d.Documents, d.toReplica.roundTrip(ctx)
}
