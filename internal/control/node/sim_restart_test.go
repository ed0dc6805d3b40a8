package node_test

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
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// simEmbedded is a single node whose Kafka starts empty at every start.
type simEmbedded struct {
	*simStoreCluster

	starts  int
	failure error // of the broker
}

func simulateEmbedded(t *testing.T, kind targetKind, rate string, scenario func(s *simEmbedded)) {
	t.Run(kind.name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			keys := "tables: [{match: public.*, delay: 0}]\n    background_share: off\n    backfill_rate: " + rate
			s := &simEmbedded{
				simStoreCluster: &simStoreCluster{simCluster: newSimCluster(t, keys), target: newSimTarget(kind)},
			}
			s.plain = strings.NewReplacer(`- {id: b,`, "#", `- {id: c,`, "#").Replace(s.config)
			s.insert(storeRows - 1)

			defer s.close()
			defer s.stopProcesses()
			s.start()
			s.awaitFollowing(time.Minute, allItems)
			scenario(s)
		})
	})
}

func (*simEmbedded) HasUnreadMessages(string, string) bool { return false }
func (s *simEmbedded) Err() error                          { return s.failure }

func (s *simEmbedded) start() {
	s.startNode(s)
	s.startProcess(allItems)
}

// startNode without a broker starts a node that neither sets nor clears marks, like an earlier
// release.
func (s *simEmbedded) startNode(broker node.Broker) {
	s.t.Helper()
	cfg, err := config.Parse("kafkasync.yaml", []byte("data_dir: "+s.dir+s.configWith(allItems)), os.LookupEnv)
	if err != nil || cfg.UseNode("a") != nil {
		s.t.Fatalf("got %v, want a config with the node a", err)
	}

	s.starts++
	s.kafka = newSimKafka()
	s.failure = nil
	cfg.Embedded = true
	cfg.BrokerID = fmt.Sprint("broker", s.starts)

	parts := s.parts(cfg)
	parts.Broker = broker
	parts.Drained = func() {}
	n, err := node.New(cfg, parts, slog.New(slog.NewTextHandler(&s.log, nil)))
	if err != nil {
		s.t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(s.t.Context())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	s.running["a"] = func() error {
		cancel()
		return <-ended
	}
	n.AwaitReady(ctx)
}

func (s *simEmbedded) terminate() {
	s.t.Helper()
	if err := s.stop("a"); err != nil {
		s.t.Fatal(err)
	}
	s.stopProcesses()
}

// stopWithUnappliedChanges stops the node after its checkpoint has passed changes that the target
// has not received.
func (s *simEmbedded) stopWithUnappliedChanges(change func()) {
	s.target.down.Store(true)
	change()
	sleep(time.Second)
	s.terminate()
	s.target.down.Store(false)
}

// countWritesDuring returns how many documents get a new version during do.
func (s *simEmbedded) countWritesDuring(do func()) (n int) {
	versions := func() map[string]int64 {
		s.target.mu.Lock()
		defer s.target.mu.Unlock()
		all := map[string]int64{}
		for id, d := range s.target.indexes[s.target.live].docs {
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

// changedRows is the number of rows that simStoreCluster.change changes.
const changedRows = 9

func TestRestart_SlowIndexRefreshDoesNotPreventCleanStop(t *testing.T) {
	simulateEmbedded(t, index, "max", func(s *simEmbedded) {
		s.changeRows(6)
		s.target.refreshLatency.Store(int64(time.Minute))
		s.terminate()

		s.target.refreshLatency.Store(0)
		s.start()
		s.awaitFollowing(time.Minute, allItems)
		sleep(time.Minute)
		if passes := s.status().Stores[0].Reconciliation; passes != nil {
			s.t.Errorf("got the passes %+v, want none", passes)
		}
	})
}

func TestRestart_StallDuringDrainDoesNotPreventCleanStop(t *testing.T) {
	simulateEmbedded(t, cache, "max", func(s *simEmbedded) {
		s.target.latency = 3*time.Second + wait.MaxStall

		// Several rows could arrive in two batches, each of which would stall.
		s.insert(1)
		sleep(500 * time.Millisecond) // the checkpoint is ahead of the target
		s.terminate()

		s.target.latency = 0
		s.start()
		s.awaitFollowing(time.Minute, allItems)
		sleep(time.Minute)

		if passes := s.status().Stores[0].Reconciliation; passes != nil {
			s.t.Errorf("got the passes %+v, want none", passes)
		}
	})
}

func TestRestart_StoreResumesAfterCleanStop(t *testing.T) {
	for _, kind := range []targetKind{index, cache, receiver} {
		simulateEmbedded(t, kind, "max", func(s *simEmbedded) {
			s.target.latency = time.Second
			s.changeRows(6)
			sleep(500 * time.Millisecond) // the checkpoint is ahead of the target
			s.terminate()
			s.awaitDocuments(0, allItems)

			s.target.latency = 0
			s.changeRows(7)
			got := s.countWritesDuring(func() {
				s.start()
				s.awaitDocuments(time.Second, allItems)
				s.awaitFollowing(time.Second, allItems)
				sleep(time.Minute)
			})
			if passes := s.status().Stores[0].Reconciliation; got != changedRows || passes != nil {
				s.t.Errorf("got %d writes and the passes %+v, want %d and none", got, passes, changedRows)
			}
		})
	}
}

func TestCrashRecovery_WritesOnlyChangedDocuments(t *testing.T) {
	for kind, want := range map[targetKind]int{index: changedRows, cache: changedRows, receiver: storeRows + 2} {
		simulateEmbedded(t, kind, "max", func(s *simEmbedded) {
			s.terminate() // leaves a mark, which the next start must use up
			s.start()
			s.awaitFollowing(time.Minute, allItems)
			s.stopWithUnappliedChanges(func() { s.changeRows(6) })

			got := s.countWritesDuring(func() {
				s.start()
				except := s.runStoreWait(api.WaitForStore{})
				if len(except) > 0 || !maps.Equal(s.target.visible(kind == receiver), s.documents(allItems)) {
					s.t.Errorf("got stale documents after a wait, or the exceptions %q", except)
				}
			})
			if drift := s.status().Stores[0].Drift; got != want || drift != nil {
				s.t.Errorf("got %d writes and the drift %+v, want %d and none", got, drift, want)
			}
		})
	}
}

func TestRestart_IgnoresStaleCleanStopMarker(t *testing.T) {
	simulateEmbedded(t, index, "max", func(s *simEmbedded) {
		s.terminate()
		s.startNode(nil) // no process reports, so the record keeps its mark
		s.await(time.Minute, "a pipeline that streams", isStreaming)
		s.stopWithUnappliedChanges(func() { s.changeRows(6) })
		s.start()
		s.awaitFollowing(time.Minute, allItems)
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
			s.changeRows(6)
			s.startNode(s)
			sleep(time.Minute)
			for _, p := range s.kafka.lag("", "items") {
				s.kafka.topics.DeleteRecordsBefore(p.Topic, p.Partition, p.End)
			}
			s.startProcess(allItems)
		},
	} {
		simulateEmbedded(t, cache, "max", func(s *simEmbedded) {
			s.target.edit("100", []byte(`{"id":100,"name":"only a pass repairs this"}`))
			restart(s)
			s.awaitFollowing(time.Minute, allItems)
		})
	}
}

// The second stop is clean, and interrupts the pass.
func TestRestart_ContinuesInterruptedStoreRepair(t *testing.T) {
	simulateEmbedded(t, index, "10", func(s *simEmbedded) {
		s.stopWithUnappliedChanges(func() { s.changeRows(6) })

		for range 2 {
			s.start()
			sleep(10 * time.Second)
			s.awaitStore(0, "the repair", func(one api.Store) bool {
				return one.Loading != nil && one.Loading.Why == record.WhyRepair
			})
			s.terminate()
		}

		s.start()
		s.awaitFollowing(time.Minute, allItems)
	})
}

func TestRestart_MassDeleteNeedsConfirmation(t *testing.T) {
	simulateEmbedded(t, index, "max", func(s *simEmbedded) {
		before := s.documents(allItems)
		s.stopWithUnappliedChanges(func() { s.db.Commit(steps(sourcetest.Delete, 11, storeRows, "")) })
		s.start()

		var failure api.Failure
		s.request("a", http.MethodPost, "/api/stores/search/wait", api.WaitForStore{}, &failure)
		if !strings.Contains(failure.Error, "not deleted yet") {
			s.t.Errorf("store wait: got %q, want the hold", failure.Error)
		}
		s.expectUnchanged(before, time.Minute)

		s.request("a", http.MethodPost, "/api/stores/search/adopt", api.ManageStore{}, &failure)
		s.awaitFollowing(time.Minute, allItems)
	})
}

func TestRestart_MassDeleteDuringDowntimeNeedsNoConfirmation(t *testing.T) {
	simulateEmbedded(t, index, "max", func(s *simEmbedded) {
		s.stopWithUnappliedChanges(func() { s.changeRows(6) })
		s.db.Commit(steps(sourcetest.Delete, 11, storeRows, ""))
		s.start()
		s.awaitFollowing(time.Minute, allItems)
	})
}
