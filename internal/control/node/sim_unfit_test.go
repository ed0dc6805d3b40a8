package node_test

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
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// unfitCluster is a simCluster whose machines can run out of disk space and descriptors.
type unfitCluster struct {
	*simCluster

	lacks sync.Map // syscall.ENOSPC or syscall.EMFILE, by node
}

func simulateUnfit(t *testing.T, scenario func(s *unfitCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &unfitCluster{simCluster: newSimCluster(t, "tables: [{match: public.*, delay: 0}]")}
		s.prepareNode = s.limitMachine

		defer s.close()
		s.start("a", "b", "c")
		s.awaitCluster()
		s.await(time.Minute, "that all is well", healthy)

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

func (s *simCluster) countsAsDown(leader, id string) bool {
	return bytes.Contains(s.rawRequest(leader, http.MethodGet, "/metrics", nil), fmt.Appendf(nil, `member_reachable{member=%q} 0`, id))
}

func reportsNode(status api.Status, id, text string) bool {
	isReported := func(n api.Node) bool { return n.ID == id && strings.Contains(n.Error, text) }
	return !healthy(status) && slices.ContainsFunc(status.Cluster.Nodes, isReported)
}

func TestUnfitLeader_StepsDownAndIsReported(t *testing.T) {
	tier.Set(t, tier.Simulation)

	for _, lack := range []syscall.Errno{syscall.ENOSPC, syscall.EMFILE} {
		simulateUnfit(t, func(s *unfitCluster) {
			unfit := s.status().Cluster.Leader
			s.lacks.Store(unfit, lack)
			sleep(30 * time.Second)

			status := s.status()
			if leader := status.Cluster.Leader; leader == unfit || !reportsNode(status, unfit, lack.Error()) || !s.countsAsDown(leader, unfit) {
				s.t.Fatalf("%v: got %+v, want another leader, which reports node %s", lack, status.Cluster, unfit)
			}

			s.insert(3)
			s.awaitPublished(time.Minute)
			s.lacks.Clear()
			s.await(time.Minute, "that all is well", healthy)
		})
	}
}

func TestUnfitLeader_StaysIfAllNodesAreUnfit(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateUnfit(t, func(s *unfitCluster) {
		before := s.status().Pipelines[0].Epoch
		for id := range s.running {
			s.lacks.Store(id, syscall.ENOSPC)
		}
		sleep(2 * time.Minute)

		if got := s.status().Pipelines[0].Epoch; got != before {
			s.t.Errorf("got epoch %d, want the undisturbed run of epoch %d", got, before)
		}
	})
}

func TestCrashLoop_IsReportedUntilNodeRunsSteadily(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateUnfit(t, func(s *unfitCluster) {
		leader := s.status().Cluster.Leader
		crashing := "c"
		if leader == crashing {
			crashing = "b"
		}

		for run := range 8 {
			s.kill(crashing)
			sleep(2 * time.Second)
			s.revive(crashing)
			sleep(12 * time.Second)

			if status := s.statusOf(leader); run >= 4 && (!reportsNode(status, crashing, "keeps restarting") || !s.countsAsDown(leader, crashing)) {
				s.t.Fatalf("run %d: got %+v, want the crash loop reported", run, status.Cluster)
			}
		}

		s.await(2*time.Minute, "that all is well", healthy)
	})
}
