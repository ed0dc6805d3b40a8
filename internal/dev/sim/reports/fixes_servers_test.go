package reports

import (
	"context"
	"log/slog"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// remediesOfServers end with a repair of the target, the database or Kafka. Nothing is restarted.
func remediesOfServers() []remedy {
	return []remedy{{
		kind: condition.Fails,
		cause: func(s *sim.StoreCluster) {
			s.Target.Down.Store(true)
			s.ChangeRows(10)
		},
		says:   "kafkasync retries automatically",
		byHand: func(s *sim.StoreCluster) { s.Target.Down.Store(false) },
	}, {
		kind: condition.OldIndex,
		cause: func(s *sim.StoreCluster) {
			s.Target.Snapshotting.Store(new(s.LiveGeneration()))
			s.Deploy(sim.UpperItems)
		},
		says:   "the store keeps trying",
		byHand: func(s *sim.StoreCluster) { s.Target.Snapshotting.Store(nil) },
	}, {
		kind: condition.Lag,
		cause: func(s *sim.StoreCluster) {
			s.Processes[0].ToTarget.Set(func() (time.Duration, error) { return 150 * time.Second, nil })
			go func() { // without new changes, even a slow store catches up
				for wait.For(s.T.Context(), 5*time.Second) {
					s.DB.Commit(sim.Steps(sourcetest.Update, 1, 20, time.Now().String()))
				}
			}()
		},
		says:   "check the load on the target",
		byHand: func(s *sim.StoreCluster) { s.Processes[0].ToTarget.Set(nil) },
	}, {
		kind: condition.PipelineWaits,
		cause: func(s *sim.StoreCluster) {
			s.Kafka.FromNodes.Set(failingWith("Kafka rejects the messages", "grant the privilege"))
			s.ChangeRows(10)
		},
		says:   "grant the privilege",
		byHand: func(s *sim.StoreCluster) { s.Kafka.FromNodes.Set(nil) },
	}, {
		kind:   condition.Throttled,
		setup:  sim.StoreSetup{Keys: "throttle: {query: SELECT busy}"},
		cause:  func(s *sim.StoreCluster) { s.DB.Busy.Store(true) },
		says:   "remove the cause",
		byHand: func(s *sim.StoreCluster) { s.DB.Busy.Store(false) },
	}, replicaRemedy()}
}

func failingWith(what, fix string) sim.LinkFault {
	return func() (time.Duration, error) {
		return 0, &kafkasync.Fault{Class: kafkasync.Wait, What: what, Fix: fix}
	}
}

func replicaRemedy() remedy {
	var toReplica sim.Link
	addReplica := func(_ context.Context, p *sim.StoreProcess, _ *config.Config) {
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
		setup: sim.StoreSetup{Prepare: func(s *sim.StoreCluster) { s.PrepareProcess = addReplica }},
		cause: func(s *sim.StoreCluster) {
			toReplica.Set(failingWith("the replica is too far behind", "check that replication is running"))
			s.MustCommand("stores/search/verify", api.ManageStore{})
		},
		says:   "check that replication is running",
		byHand: func(*sim.StoreCluster) { toReplica.Set(nil) },
	}
}

// replicatedLoader has a read replica, which is current whenever it can be reached.
type replicatedLoader struct {
	source.Loader

	toReplica *sim.Link
}

func (l replicatedLoader) NewDocumentReader(q source.Query) source.Documents {
	return replicatedDocuments{Documents: l.Loader.NewDocumentReader(q), toReplica: l.toReplica}
}

type replicatedDocuments struct {
	source.Documents
	source.Replicated // only passes use the replica

	toReplica *sim.Link
}

func (d replicatedDocuments) ReaderOnReplica(ctx context.Context, _ time.Duration) (source.Documents, error) {
	return d.Documents, d.toReplica.RoundTrip(ctx)
}
