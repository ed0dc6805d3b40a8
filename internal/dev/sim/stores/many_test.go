package stores

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// reloadWith reloads the first process with the store search, and with one more store for each
// query. It waits until those stores are loaded.
func reloadWith(s *sim.StoreCluster, queries ...string) {
	s.T.Helper()
	var text strings.Builder
	text.WriteString(s.Plain + "\nstores:\n")
	others := map[string]*sim.Target{}
	const entry = "  - {name: %s, table: public.items, query: %q, opensearch: {url: \"http://search\", index: %s}}\n"
	for i, query := range queries { // before search, whose query thus moves in the file
		name := fmt.Sprint("store", i)
		fmt.Fprintf(&text, entry, name, query, name)
		if s.Others[name] == nil {
			others[name] = sim.NewTarget(sim.Index)
		}
	}

	maps.Copy(others, s.Others)
	s.Others = others
	cfg, err := config.Parse("kafkasync.yaml",
		[]byte("data_dir: "+s.Dir+text.String()+fmt.Sprintf(entry, "search", sim.AllItems, "items")), os.LookupEnv)
	if err == nil {
		err = s.Processes[0].Reload(s.T.Context(), cfg.Stores)
	}
	if err != nil {
		s.T.Fatal(err)
	}

	for i, query := range queries {
		want, target := s.Documents(query), s.Others[fmt.Sprint("store", i)]
		s.WaitUntil(time.Minute, "the documents of "+query, func() bool {
			return maps.Equal(target.Visible(true), want)
		})
	}
}

// checkWaitReturnsPromptly checks that a wait for a change is exact, and does not depend on any
// timer.
func checkWaitReturnsPromptly(s *sim.StoreCluster, deleted int64) {
	s.T.Helper()
	s.ChangeRows(deleted)
	began := time.Now()
	s.RunStoreWait(api.WaitForStore{})
	took := time.Since(began)
	if !maps.Equal(s.Target.Visible(false), s.Documents(sim.AllItems)) || took > 300*time.Millisecond {
		s.T.Errorf("got stale documents or a wait of %s, want current documents at once", took)
	}
}

func TestReload_KeepsUnchangedStoresRunning(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		epoch := s.Status().Pipelines[0].Epoch
		reloadWith(s, sim.AllItems)
		reloadWith(s, sim.ViewedItems, sim.AllItems)
		checkWaitReturnsPromptly(s, 6)
		opened := s.Processes[0].Opened.Load()
		now := s.Status().Pipelines[0].Epoch
		if opened != 1 || now != epoch {
			s.T.Errorf("got %d starts of search and %d restarts of the pipeline, want 1 and 0", opened, now-epoch)
		}
	})
}

func TestStore_UsesConsumerGroupOnlyWithMultipleProcesses(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		expectNewConsumers := func(after string, within time.Duration, wantStandalone ...bool) {
			s.T.Helper()
			sim.Sleep(within)
			if got := s.Kafka.TakeConsumerModes(); !slices.Equal(got, wantStandalone) {
				s.T.Errorf("after %s: got new consumers with standalone = %v, want %v", after, got, wantStandalone)
			}
		}

		expectNewConsumers("the start", time.Minute, true)
		s.StartProcess(sim.AllItems)
		expectNewConsumers("the start of a second process", 2*time.Second, false, false)

		sim.Sleep(time.Minute)
		s.CrashLeader()
		expectNewConsumers("a failover", time.Minute)

		s.KillProcess()
		expectNewConsumers("the end of the second process", time.Minute, true)
		s.ChangeRows(6)
		s.AwaitDocuments(time.Second, sim.AllItems)
	})
}

func TestIdleStores_ShareOneLongPoll(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		const stores, seconds = 5, 30
		reloadWith(s, slices.Repeat([]string{sim.AllItems}, stores-1)...)
		expectRunning := func() {
			s.T.Helper()
			for _, one := range s.Status().Stores {
				if one.Processes != 1 || one.State != api.StoreFollowing {
					s.T.Errorf("got %d processes and the state %s for %s, want one that follows",
						one.Processes, one.State, one.Name)
				}
			}
		}

		sim.Sleep(record.ProcessTimeout)
		s.Requests.Take()
		for range seconds {
			sim.Sleep(time.Second)
			expectRunning()
		}
		got := s.Requests.Take()
		if got["listen"] > seconds+stores || got["report"] > stores*seconds/6 {
			s.T.Errorf("got the requests %v in %d s, want one long poll a second and few reports", got, seconds)
		}
		checkWaitReturnsPromptly(s, 6)

		s.Requests.NoLongPolls.Store(true)
		sim.Sleep(2 * record.ProcessTimeout)
		expectRunning()
		s.ChangeRows(7)
		s.RunStoreWait(api.WaitForStore{})
		s.AwaitDocuments(0, sim.AllItems)
	})
}
