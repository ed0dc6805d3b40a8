package stores

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/node"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// simEmbedded is a single node whose Kafka starts empty at every start.
type simEmbedded struct {
	*sim.StoreCluster

	starts  int
	failure error // of the broker
}

func simulateEmbedded(t *testing.T, kind sim.TargetKind, rate string, scenario func(s *simEmbedded)) {
	t.Run(kind.Name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			keys := "tables: [{match: public.*, delay: 0}]\n    background_share: off\n    backfill_rate: " + rate
			s := &simEmbedded{
				StoreCluster: &sim.StoreCluster{Cluster: sim.NewCluster(t, keys), Target: sim.NewTarget(kind)},
			}
			s.Plain = strings.NewReplacer(`- {id: b,`, "#", `- {id: c,`, "#").Replace(s.Config)
			s.Insert(sim.StoreRows - 1)

			defer s.Shutdown()
			defer s.StopProcesses()
			s.start()
			s.AwaitFollowing(time.Minute, sim.AllItems)
			scenario(s)
		})
	})
}

func (*simEmbedded) HasUnreadMessages(string, string) bool { return false }
func (s *simEmbedded) Err() error                          { return s.failure }

func (s *simEmbedded) start() {
	s.startNode(s)
	s.StartProcess(sim.AllItems)
}

// startNode without a broker starts a node that neither sets nor clears marks, like an earlier
// release.
func (s *simEmbedded) startNode(broker node.Broker) {
	s.T.Helper()
	cfg, err := config.Parse("kafkasync.yaml", []byte("data_dir: "+s.Dir+s.ConfigWith(sim.AllItems)), os.LookupEnv)
	if err != nil || cfg.UseNode("a") != nil {
		s.T.Fatalf("got %v, want a config with the node a", err)
	}

	s.starts++
	s.Kafka = sim.NewKafka()
	s.failure = nil
	cfg.Embedded = true
	cfg.BrokerID = fmt.Sprint("broker", s.starts)

	parts := s.Parts(cfg)
	parts.Broker = broker
	parts.Drained = func() {}
	n, err := node.New(cfg, parts, slog.New(slog.NewTextHandler(&s.Log, nil)))
	if err != nil {
		s.T.Fatal(err)
	}

	ctx, cancel := context.WithCancel(s.T.Context())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	s.Running["a"] = func() error {
		cancel()
		return <-ended
	}
	n.AwaitReady(ctx)
}

func (s *simEmbedded) terminate() {
	s.T.Helper()
	if err := s.Stop("a"); err != nil {
		s.T.Fatal(err)
	}
	s.StopProcesses()
}

// stopWithUnappliedChanges stops the node after its checkpoint has passed changes that the target
// has not received.
func (s *simEmbedded) stopWithUnappliedChanges(change func()) {
	s.Target.Down.Store(true)
	change()
	sim.Sleep(time.Second)
	s.terminate()
	s.Target.Down.Store(false)
}

// countWritesDuring returns how many documents get a new version during do.
func (s *simEmbedded) countWritesDuring(do func()) (n int) {
	versions := func() map[string]int64 {
		s.Target.Mu.Lock()
		defer s.Target.Mu.Unlock()
		all := map[string]int64{}
		for id, d := range s.Target.Indexes[s.Target.Live].Docs {
			all[id] = d.Version
		}
		return all
	}

	before := versions()
	do()
	for id, version := range versions() {
		if version != before[id] {
			n++
		}
	}
	return n
}

// changedRows is the number of rows that sim.StoreCluster.change changes.
const changedRows = 9

func TestRestart_SlowIndexRefreshDoesNotPreventCleanStop(t *testing.T) {
	simulateEmbedded(t, sim.Index, "max", func(s *simEmbedded) {
		s.ChangeRows(6)
		s.Target.RefreshLatency.Store(int64(time.Minute))
		s.terminate()

		s.Target.RefreshLatency.Store(0)
		s.start()
		s.AwaitFollowing(time.Minute, sim.AllItems)
		sim.Sleep(time.Minute)
		if passes := s.Status().Stores[0].Reconciliation; passes != nil {
			s.T.Errorf("got the passes %+v, want none", passes)
		}
	})
}

func TestRestart_StallDuringDrainDoesNotPreventCleanStop(t *testing.T) {
	simulateEmbedded(t, sim.Cache, "max", func(s *simEmbedded) {
		s.Target.Latency = 3*time.Second + wait.MaxStall

		// Several rows could arrive in two batches, each of which would stall.
		s.Insert(1)
		sim.Sleep(500 * time.Millisecond) // the checkpoint is ahead of the target
		s.terminate()

		s.Target.Latency = 0
		s.start()
		s.AwaitFollowing(time.Minute, sim.AllItems)
		sim.Sleep(time.Minute)

		if passes := s.Status().Stores[0].Reconciliation; passes != nil {
			s.T.Errorf("got the passes %+v, want none", passes)
		}
	})
}

func TestRestart_StoreResumesAfterCleanStop(t *testing.T) {
	for _, kind := range []sim.TargetKind{sim.Index, sim.Cache, sim.Receiver} {
		simulateEmbedded(t, kind, "max", func(s *simEmbedded) {
			s.Target.Latency = time.Second
			s.ChangeRows(6)
			sim.Sleep(500 * time.Millisecond) // the checkpoint is ahead of the target
			s.terminate()
			s.AwaitDocuments(0, sim.AllItems)

			s.Target.Latency = 0
			s.ChangeRows(7)
			got := s.countWritesDuring(func() {
				s.start()
				s.AwaitDocuments(time.Second, sim.AllItems)
				s.AwaitFollowing(time.Second, sim.AllItems)
				sim.Sleep(time.Minute)
			})
			if passes := s.Status().Stores[0].Reconciliation; got != changedRows || passes != nil {
				s.T.Errorf("got %d writes and the passes %+v, want %d and none", got, passes, changedRows)
			}
		})
	}
}

func TestCrashRecovery_WritesOnlyChangedDocuments(t *testing.T) {
	for kind, want := range map[sim.TargetKind]int{sim.Index: changedRows, sim.Cache: changedRows, sim.Receiver: sim.StoreRows + 2} {
		simulateEmbedded(t, kind, "max", func(s *simEmbedded) {
			s.terminate() // leaves a mark, which the next start must use up
			s.start()
			s.AwaitFollowing(time.Minute, sim.AllItems)
			s.stopWithUnappliedChanges(func() { s.ChangeRows(6) })

			got := s.countWritesDuring(func() {
				s.start()
				except := s.RunStoreWait(api.WaitForStore{})
				if len(except) > 0 || !maps.Equal(s.Target.Visible(kind == sim.Receiver), s.Documents(sim.AllItems)) {
					s.T.Errorf("got stale documents after a wait, or the exceptions %q", except)
				}
			})
			if drift := s.Status().Stores[0].Drift; got != want || drift != nil {
				s.T.Errorf("got %d writes and the drift %+v, want %d and none", got, drift, want)
			}
		})
	}
}

func TestRestart_IgnoresStaleCleanStopMarker(t *testing.T) {
	simulateEmbedded(t, sim.Index, "max", func(s *simEmbedded) {
		s.terminate()
		s.startNode(nil) // no process reports, so the record keeps its mark
		s.Await(time.Minute, "a pipeline that streams", sim.IsStreaming)
		s.stopWithUnappliedChanges(func() { s.ChangeRows(6) })
		s.start()
		s.AwaitFollowing(time.Minute, sim.AllItems)
	})
}

func TestRestart_ReconcilesStoreIfMessagesWereLost(t *testing.T) {
	for _, restart := range []func(*simEmbedded){
		func(s *simEmbedded) {
			s.failure = errors.New("no space left on device")
			s.terminate()
			s.start()
		},
		func(s *simEmbedded) { // the store joins after the changes of the downtime have expired
			s.terminate()
			s.ChangeRows(6)
			s.startNode(s)
			sim.Sleep(time.Minute)
			for _, p := range s.Kafka.Lag("", "items") {
				s.Kafka.Topics.DeleteRecordsBefore(p.Topic, p.Partition, p.End)
			}
			s.StartProcess(sim.AllItems)
		},
	} {
		simulateEmbedded(t, sim.Cache, "max", func(s *simEmbedded) {
			s.Target.Edit("100", []byte(`{"id":100,"name":"only a pass repairs this"}`))
			restart(s)
			s.AwaitFollowing(time.Minute, sim.AllItems)
		})
	}
}

// The second stop is clean, and interrupts the pass.
func TestRestart_ContinuesInterruptedStoreRepair(t *testing.T) {
	simulateEmbedded(t, sim.Index, "10", func(s *simEmbedded) {
		s.stopWithUnappliedChanges(func() { s.ChangeRows(6) })

		for range 2 {
			s.start()
			sim.Sleep(10 * time.Second)
			s.AwaitStore(0, "the repair", func(one api.Store) bool {
				return one.Loading != nil && one.Loading.Repair
			})
			s.terminate()
		}

		s.start()
		s.AwaitFollowing(time.Minute, sim.AllItems)
	})
}

func TestRestart_MassDeleteNeedsConfirmation(t *testing.T) {
	simulateEmbedded(t, sim.Index, "max", func(s *simEmbedded) {
		before := s.Documents(sim.AllItems)
		s.stopWithUnappliedChanges(func() { s.DB.Commit(sim.Steps(sourcetest.Delete, 11, sim.StoreRows, "")) })
		s.start()

		var failure api.Failure
		s.Request("a", http.MethodPost, "/api/stores/search/wait", api.WaitForStore{}, &failure)
		if !strings.Contains(failure.Error, "not deleted yet") {
			s.T.Errorf("store wait: got %q, want the hold", failure.Error)
		}
		s.ExpectUnchanged(before, time.Minute)

		s.Request("a", http.MethodPost, "/api/stores/search/adopt", api.ManageStore{}, &failure)
		s.AwaitFollowing(time.Minute, sim.AllItems)
	})
}

func TestRestart_MassDeleteDuringDowntimeNeedsNoConfirmation(t *testing.T) {
	simulateEmbedded(t, sim.Index, "max", func(s *simEmbedded) {
		s.stopWithUnappliedChanges(func() { s.ChangeRows(6) })
		s.DB.Commit(sim.Steps(sourcetest.Delete, 11, sim.StoreRows, ""))
		s.start()
		s.AwaitFollowing(time.Minute, sim.AllItems)
	})
}
