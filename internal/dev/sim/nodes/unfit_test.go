package nodes

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/node"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// unfitCluster is a sim.Cluster whose machines can run out of disk space and descriptors.
type unfitCluster struct {
	*sim.Cluster

	lacks sync.Map // syscall.ENOSPC or syscall.EMFILE, by node
}

func simulateUnfit(t *testing.T, scenario func(s *unfitCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &unfitCluster{Cluster: sim.NewCluster(t, "tables: [{match: public.*, delay: 0}]")}
		s.PrepareNode = s.limitMachine

		defer s.Shutdown()
		s.Start("a", "b", "c")
		s.AwaitCluster()
		s.Await(time.Minute, "that all is well", sim.IsHealthy)

		scenario(s)
	})
}

func (s *unfitCluster) limitMachine(parts *node.Dependencies) {
	id := parts.Raft.ID
	parts.CheckMachine = func() *kafkasync.Fault {
		if lack, _ := s.lacks.Load(id); lack != nil {
			return &kafkasync.Fault{What: fmt.Sprint(lack), Fix: "repair the machine"}
		}
		return nil
	}

	dial := parts.Raft.Dial
	parts.Raft.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		if lack, _ := s.lacks.Load(id); lack == syscall.EMFILE {
			return nil, syscall.EMFILE
		}
		return dial(ctx, address)
	}
}

func countsAsDown(s *sim.Cluster, leader, id string) bool {
	return bytes.Contains(s.RawRequest(leader, http.MethodGet, "/metrics", nil), fmt.Appendf(nil, `member_reachable{member=%q} 0`, id))
}

func reportsNode(status api.Status, id, text string) bool {
	isReported := func(n api.Node) bool { return n.ID == id && strings.Contains(n.Error, text) }
	return !sim.IsHealthy(status) && slices.ContainsFunc(status.Cluster.Nodes, isReported)
}

func TestUnfitLeader_StepsDownAndIsReported(t *testing.T) {
	tier.Set(t, tier.Simulation)

	for _, lack := range []syscall.Errno{syscall.ENOSPC, syscall.EMFILE} {
		simulateUnfit(t, func(s *unfitCluster) {
			unfit := s.Status().Cluster.Leader
			s.lacks.Store(unfit, lack)
			sim.Sleep(30 * time.Second)

			status := s.Status()
			if leader := status.Cluster.Leader; leader == unfit || !reportsNode(status, unfit, lack.Error()) || !countsAsDown(s.Cluster, leader, unfit) {
				s.T.Fatalf("%v: got %+v, want another leader, which reports node %s", lack, status.Cluster, unfit)
			}

			s.Insert(3)
			s.AwaitPublished(time.Minute)
			s.lacks.Clear()
			s.Await(time.Minute, "that all is well", sim.IsHealthy)
		})
	}
}

func TestUnfitLeader_StaysIfAllNodesAreUnfit(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateUnfit(t, func(s *unfitCluster) {
		before := s.Status().Pipelines[0].Epoch
		for id := range s.Running {
			s.lacks.Store(id, syscall.ENOSPC)
		}
		sim.Sleep(2 * time.Minute)

		if got := s.Status().Pipelines[0].Epoch; got != before {
			s.T.Errorf("got epoch %d, want the undisturbed run of epoch %d", got, before)
		}
	})
}

func TestCrashLoop_IsReportedUntilNodeRunsSteadily(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateUnfit(t, func(s *unfitCluster) {
		leader := s.Status().Cluster.Leader
		crashing := "c"
		if leader == crashing {
			crashing = "b"
		}

		for run := range 8 {
			s.Kill(crashing)
			sim.Sleep(2 * time.Second)
			s.Revive(crashing)
			sim.Sleep(12 * time.Second)

			if status := s.StatusOf(leader); run >= 4 && (!reportsNode(status, crashing, "keeps restarting") || !countsAsDown(s.Cluster, leader, crashing)) {
				s.T.Fatalf("run %d: got %+v, want the crash loop reported", run, status.Cluster)
			}
		}

		s.Await(2*time.Minute, "that all is well", sim.IsHealthy)
	})
}
