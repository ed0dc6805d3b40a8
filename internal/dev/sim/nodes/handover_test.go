package nodes

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func simulatePaths(t *testing.T, scenario func(s *sim.Cluster, leader string)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := sim.NewCluster(t, "tables: [{match: public.*, delay: 0}]")
		s.Paths = map[string]*sim.DatabasePath{"a": {}, "b": {}, "c": {}}
		defer s.Shutdown()

		s.Start("a", "b", "c")
		s.AwaitCluster()
		s.AwaitPublished(time.Minute)
		scenario(s, s.Status().Cluster.Leader)
	})
}

func TestHandover_LeaderThatHearsNothingHandsOverWithinTenSeconds(t *testing.T) {
	simulatePaths(t, func(s *sim.Cluster, leader string) {
		s.Paths[leader].Set(sim.Silent)
		s.Insert(1)
		s.AwaitPublished(10 * time.Second)
	})
}

// Each new stream opens, and is never in the state waiting for long.
func TestHandover_LeaderThatLosesLargePacketsHandsOver(t *testing.T) {
	simulatePaths(t, func(s *sim.Cluster, leader string) {
		s.Paths[leader].Large.Set(sim.Silent)
		s.Insert(1)
		s.AwaitPublished(25 * time.Second)
	})
}

func TestStatus_ReportsSilentDatabaseBeforeStreamTimesOut(t *testing.T) {
	simulatePaths(t, func(s *sim.Cluster, _ string) {
		for _, path := range s.Paths {
			path.Set(sim.Silent)
		}
		s.Await(7*time.Second, "a waiting pipeline", func(status api.Status) bool {
			return !sim.IsHealthy(status) && !sim.IsStreaming(status) &&
				strings.Contains(status.Pipelines[0].Error, "does not respond")
		})
	})
}

func TestHandover_NoLoopIfAllNodesFareAlike(t *testing.T) {
	tier.Set(t, tier.Simulation)
	busy := func(uint64) sim.LinkFault { // answers nobody for 12 s in every 20
		return func() (time.Duration, error) {
			return max(0, 12*time.Second-time.Duration(time.Now().UnixNano())%(20*time.Second)), nil
		}
	}

	for _, c := range []struct {
		name  string
		fault func(seed uint64) sim.LinkFault
		most  int // four holding times fill the test
	}{
		{"outage", func(uint64) sim.LinkFault { return sim.Silent }, 0},
		{"slow server", func(uint64) sim.LinkFault { return sim.Slow }, 0},
		{"busy server", busy, 0},
		{"packet loss", sim.Lossy, 4},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulatePaths(t, func(s *sim.Cluster, _ string) {
				for id, path := range s.Paths {
					path.Small.Set(c.fault(uint64(id[0])))
					path.Large.Set(c.fault(uint64(id[0]) + 10))
				}

				for range 60 {
					s.Insert(1)
					sim.Sleep(4 * time.Second)
				}
				got := strings.Count(s.Log.String(), "transferring leadership to a node that can connect")
				if got > c.most {
					s.T.Errorf("got %d handovers, want at most %d", got, c.most)
				}

				for _, path := range s.Paths {
					path.Set(nil)
				}
				s.AwaitPublished(time.Minute)
			})
		})
	}
}
