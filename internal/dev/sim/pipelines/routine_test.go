package pipelines

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/control/node"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// gapRecorder lets a scenario record gaps in place of the source.
type gapRecorder struct {
	state atomic.Pointer[source.PipelineState] // of the newest run
}

type recordingSource struct {
	database.Source

	recorder *gapRecorder
}

func (s recordingSource) Open(ctx context.Context, from source.Position, state source.PipelineState) (source.Stream, error) {
	s.recorder.state.Store(&state)
	return s.Source.Open(ctx, from, state)
}

func (r *gapRecorder) install(s *sim.StoreCluster) {
	s.PrepareNode = func(parts *node.Dependencies) {
		open := parts.NewSource
		parts.NewSource = func(c *config.Config, p config.Pipeline, sel source.Selector, heals bool, log *slog.Logger) (database.Source, error) {
			db, err := open(c, p, sel, heals, log)
			return recordingSource{db, r}, err
		}
	}
}

func (r *gapRecorder) record(s *sim.StoreCluster, kind source.GapKind) {
	s.T.Helper()
	state := *r.state.Load()
	gaps := []source.Gap{{Table: "public.items", To: s.DB.EndPosition(), Kind: kind, Cause: "a test"}}
	if err := state.SaveCapturedTables(s.T.Context(), state.CapturedTables(), gaps); err != nil {
		s.T.Fatal(err)
	}
}

func hasNoGap(status api.Status) bool { return len(status.Gaps) == 0 }

// awaitTurn waits for a healthy status whose only gap waits for its turn, and says why.
func awaitTurn(s *sim.StoreCluster, fix string) {
	s.T.Helper()
	s.Await(time.Minute, "a gap that says "+fix, func(status api.Status) bool {
		return sim.IsHealthy(status) && len(status.Gaps) == 1 && strings.Contains(status.Gaps[0].Fix, fix)
	})

	metrics := s.RawRequest(s.Status().Cluster.Leader, http.MethodGet, "/metrics", nil)
	if want := `kafkasync_pipeline_gaps_open{pipeline="shop"} 0`; !strings.Contains(string(metrics), want) {
		s.T.Errorf("got no %s, so an alert would fire", want)
	}
}

func TestRoutineGap_WaitsForItsTurnButStoreDoesNot(t *testing.T) {
	var gaps gapRecorder
	sim.RunStore(t, sim.StoreSetup{Prepare: gaps.install}, func(s *sim.StoreCluster) {
		s.Await(time.Minute, "the initial snapshot", hasNoGap)
		before := s.Documents(sim.AllItems)

		// No pass is requested here, so only the repair's messages could show the store this change.
		s.DB.CommitUnlogged(sim.Steps(sourcetest.Update, 1, 1, "unlogged"))
		gaps.record(s, source.GapPartition)
		s.Await(time.Minute, "the repair for a reader without a group", hasNoGap)
		s.ExpectUnchanged(before, 5*time.Second)

		s.Insert(1)
		gaps.record(s, source.GapPartition)
		s.RunStoreWait(api.WaitForStore{})
		sim.Sleep(30 * time.Second)
		awaitTurn(s, "in its turn, from 2000-01-02 00:0")
		s.AwaitStore(time.Second, "no staleness", func(one api.Store) bool { return one.StaleSeconds >= 0 && one.StaleSeconds < 5 })

		if _, err := s.Kafka.Reset(s.T.Context(), "indexer", "items", consumer.Latest()); err != nil {
			s.T.Fatal(err)
		}
		s.Kill(s.Status().Cluster.Leader)
		s.Await(time.Minute, "the time of the next repair", func(status api.Status) bool {
			return len(status.Gaps) == 1 && strings.Contains(status.Gaps[0].Fix, "in its turn, from 2000-01-01 01:0")
		})

		s.MustCommand("backfills", api.StartBackfill{Pipeline: "shop", Table: "public.items"})
		s.Await(time.Minute, "the operator's repair", hasNoGap)
	})
}

func TestRepair_StatusSaysThatOlderChangesGoFirst(t *testing.T) {
	var gaps gapRecorder
	sim.RunStore(t, sim.StoreSetup{Prepare: gaps.install}, func(s *sim.StoreCluster) {
		s.Await(time.Minute, "the initial snapshot", hasNoGap)

		s.Kafka.Latency.Store(int64(10 * time.Second))
		s.Insert(1)
		gaps.record(s, source.GapColumns)
		s.Await(5*time.Second, "the wait", func(status api.Status) bool {
			return len(status.Gaps) == 1 && strings.Contains(status.Gaps[0].Fix, "once the pipeline has published the older changes")
		})

		s.Kafka.Latency.Store(0)
		s.Await(time.Minute, "the repair", hasNoGap)
	})
}
