package node_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// databasePath is the path from a node to the database. Changes and probes need large packets.
type databasePath struct{ small, large link }

func (p *databasePath) set(fault linkFault) {
	p.small.set(fault)
	p.large.set(fault)
}

type linkedSource struct {
	*simDatabase

	path *databasePath
}

func (l linkedSource) CheckReachable(ctx context.Context) error {
	defer wait.For(ctx, 50*time.Millisecond) // a login takes longer than a poll
	return l.path.large.roundTrip(ctx)
}

func (l linkedSource) Open(
	ctx context.Context, from source.Position, memory source.PipelineState,
) (source.Stream, error) {
	if err := l.path.small.roundTrip(ctx); err != nil {
		return nil, err
	}
	opened, err := l.simDatabase.Open(ctx, from, memory)
	if err != nil {
		return nil, err
	}

	s := &linkedStream{watchedStream: opened.(*watchedStream), path: l.path}
	s.heard.Store(new(time.Now()))
	ctx, s.stop = context.WithCancel(context.WithoutCancel(ctx))

	go func() { // the monitor
		for wait.For(ctx, time.Second) {
			if l.path.small.roundTrip(ctx) == nil {
				s.heard.Store(new(time.Now()))
			}
		}
	}()
	return s, nil
}

type linkedStream struct {
	*watchedStream

	path    *databasePath
	heard   atomic.Pointer[time.Time]
	blocked atomic.Bool
	stop    context.CancelFunc
}

func (s *linkedStream) Silence() time.Duration { return time.Since(*s.heard.Load()) }

func (s *linkedStream) Behind() (int64, time.Time) {
	if s.blocked.Load() {
		return 1, time.Time{}
	}
	return s.watchedStream.Behind()
}

func (s *linkedStream) Next(ctx context.Context, b *source.Batch) error {
	err := s.watchedStream.Next(ctx, b)
	if err != nil || len(b.Changes) == 0 {
		return err
	}

	s.blocked.Store(true)
	if err := s.path.large.roundTrip(ctx); err != nil {
		b.Reset()
		return errors.New("the server has sent nothing")
	}
	s.blocked.Store(false)
	s.heard.Store(new(time.Now()))
	return nil
}

func (s *linkedStream) Close() error {
	s.stop()
	return s.watchedStream.Close()
}

func simulatePaths(t *testing.T, scenario func(s *simCluster, leader string)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := newSimCluster(t, "tables: [{match: public.*, delay: 0}]")
		s.paths = map[string]*databasePath{"a": {}, "b": {}, "c": {}}
		defer s.close()

		s.start("a", "b", "c")
		s.awaitCluster()
		s.awaitPublished(time.Minute)
		scenario(s, s.status().Cluster.Leader)
	})
}

func TestHandover_LeaderThatHearsNothingHandsOverWithinTenSeconds(t *testing.T) {
	simulatePaths(t, func(s *simCluster, leader string) {
		s.paths[leader].set(silent)
		s.insert(1)
		s.awaitPublished(10 * time.Second)
	})
}

// Each new stream opens, and is never in the state waiting for long.
func TestHandover_LeaderThatLosesLargePacketsHandsOver(t *testing.T) {
	simulatePaths(t, func(s *simCluster, leader string) {
		s.paths[leader].large.set(silent)
		s.insert(1)
		s.awaitPublished(25 * time.Second)
	})
}

func TestStatus_ReportsSilentDatabaseBeforeStreamTimesOut(t *testing.T) {
	simulatePaths(t, func(s *simCluster, _ string) {
		for _, path := range s.paths {
			path.set(silent)
		}
		s.await(7*time.Second, "a waiting pipeline", func(status api.Status) bool {
			return !healthy(status) && !isStreaming(status) &&
				strings.Contains(status.Pipelines[0].Error, "does not respond")
		})
	})
}

func TestHandover_NoLoopIfAllNodesFareAlike(t *testing.T) {
	tier.Set(t, tier.Simulation)
	busy := func(uint64) linkFault { // answers nobody for 12 s in every 20
		return func() (time.Duration, error) {
			return max(0, 12*time.Second-time.Duration(time.Now().UnixNano())%(20*time.Second)), nil
		}
	}

	for _, c := range []struct {
		name  string
		fault func(seed uint64) linkFault
		most  int // four holding times fill the test
	}{
		{"outage", func(uint64) linkFault { return silent }, 0},
		{"slow server", func(uint64) linkFault { return slow }, 0},
		{"busy server", busy, 0},
		{"packet loss", lossy, 4},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulatePaths(t, func(s *simCluster, _ string) {
				for id, path := range s.paths {
					path.small.set(c.fault(uint64(id[0])))
					path.large.set(c.fault(uint64(id[0]) + 10))
				}

				for range 60 {
					s.insert(1)
					sleep(4 * time.Second)
				}
				got := strings.Count(s.log.String(), "transferring leadership to a node that can connect")
				if got > c.most {
					s.t.Errorf("got %d handovers, want at most %d", got, c.most)
				}

				for _, path := range s.paths {
					path.set(nil)
				}
				s.awaitPublished(time.Minute)
			})
		})
	}
}
