package node_test

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// requestLog counts the commands that store processes send.
type requestLog struct {
	// noLongPolls makes each long poll fail.
	noLongPolls atomic.Bool
	// editReport changes each report on its way to the leader.
	editReport atomic.Pointer[func(*record.Report)]

	mu     sync.Mutex
	counts map[string]int // by the end of the path
}

// take returns and resets the counts.
func (l *requestLog) take() (counts map[string]int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	counts, l.counts = l.counts, map[string]int{}
	return counts
}

type loggedTransport struct {
	http.RoundTripper
	log *requestLog
}

func (t loggedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	kind := r.URL.Path[strings.LastIndex(r.URL.Path, "/")+1:]
	if kind == "listen" && t.log.noLongPolls.Load() {
		r = r.Clone(r.Context())
		r.URL.Path, r.URL.RawPath = "/api/no-such-route", ""
	}

	if edit := t.log.editReport.Load(); kind == "report" && edit != nil {
		var err error
		if r, err = withEditedReport(r, *edit); err != nil {
			return nil, err
		}
	}

	t.log.mu.Lock()
	if t.log.counts != nil {
		t.log.counts[kind]++
	}
	t.log.mu.Unlock()
	return t.RoundTripper.RoundTrip(r)
}

// reloadWith reloads the first process with the store search, and with one more store for each
// query. It waits until those stores are loaded.
func (s *simStoreCluster) reloadWith(queries ...string) {
	s.t.Helper()
	var text strings.Builder
	text.WriteString(s.plain + "\nstores:\n")
	others := map[string]*simTarget{}
	const entry = "  - {name: %s, table: public.items, query: %q, opensearch: {url: \"http://search\", index: %s}}\n"
	for i, query := range queries { // before search, whose query thus moves in the file
		name := fmt.Sprint("store", i)
		fmt.Fprintf(&text, entry, name, query, name)
		if s.others[name] == nil {
			others[name] = newSimTarget(index)
		}
	}

	maps.Copy(others, s.others)
	s.others = others
	cfg, err := config.Parse("kafkasync.yaml",
		[]byte("data_dir: "+s.dir+text.String()+fmt.Sprintf(entry, "search", allItems, "items")), os.LookupEnv)
	if err == nil {
		err = s.processes[0].Reload(s.t.Context(), cfg.Stores)
	}
	if err != nil {
		s.t.Fatal(err)
	}

	for i, query := range queries {
		want, target := s.documents(query), s.others[fmt.Sprint("store", i)]
		s.waitUntil(time.Minute, "the documents of "+query, func() bool {
			return maps.Equal(target.visible(true), want)
		})
	}
}

// checkWaitReturnsPromptly checks that a wait for a change is exact, and does not depend on any
// timer.
func (s *simStoreCluster) checkWaitReturnsPromptly(deleted int64) {
	s.t.Helper()
	s.changeRows(deleted)
	began := time.Now()
	s.runStoreWait(api.WaitForStore{})
	took := time.Since(began)
	if !maps.Equal(s.target.visible(false), s.documents(allItems)) || took > 300*time.Millisecond {
		s.t.Errorf("got stale documents or a wait of %s, want current documents at once", took)
	}
}

func TestReload_KeepsUnchangedStoresRunning(t *testing.T) {
	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		epoch := s.status().Pipelines[0].Epoch
		s.reloadWith(allItems)
		s.reloadWith(viewedItems, allItems)
		s.checkWaitReturnsPromptly(6)
		opened := s.processes[0].opened.Load()
		now := s.status().Pipelines[0].Epoch
		if opened != 1 || now != epoch {
			s.t.Errorf("got %d starts of search and %d restarts of the pipeline, want 1 and 0", opened, now-epoch)
		}
	})
}

func TestStore_UsesConsumerGroupOnlyWithMultipleProcesses(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		expectNewConsumers := func(after string, within time.Duration, wantStandalone ...bool) {
			s.t.Helper()
			sleep(within)
			if got := s.kafka.takeConsumerModes(); !slices.Equal(got, wantStandalone) {
				s.t.Errorf("after %s: got new consumers with standalone = %v, want %v", after, got, wantStandalone)
			}
		}

		expectNewConsumers("the start", time.Minute, true)
		s.startProcess(allItems)
		expectNewConsumers("the start of a second process", 2*time.Second, false, false)

		sleep(time.Minute)
		s.crashLeader()
		expectNewConsumers("a failover", time.Minute)

		s.killProcess()
		expectNewConsumers("the end of the second process", time.Minute, true)
		s.changeRows(6)
		s.awaitDocuments(time.Second, allItems)
	})
}

func TestIdleStores_ShareOneLongPoll(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		const stores, seconds = 5, 30
		s.reloadWith(slices.Repeat([]string{allItems}, stores-1)...)
		expectRunning := func() {
			s.t.Helper()
			for _, one := range s.status().Stores {
				if one.Processes != 1 || one.State != api.StoreFollowing {
					s.t.Errorf("got %d processes and the state %s for %s, want one that follows",
						one.Processes, one.State, one.Name)
				}
			}
		}

		sleep(record.ProcessTimeout)
		s.requests.take()
		for range seconds {
			sleep(time.Second)
			expectRunning()
		}
		got := s.requests.take()
		if got["listen"] > seconds+stores || got["report"] > stores*seconds/6 {
			s.t.Errorf("got the requests %v in %d s, want one long poll a second and few reports", got, seconds)
		}
		s.checkWaitReturnsPromptly(6)

		s.requests.noLongPolls.Store(true)
		sleep(2 * record.ProcessTimeout)
		expectRunning()
		s.changeRows(7)
		s.runStoreWait(api.WaitForStore{})
		s.awaitDocuments(0, allItems)
	})
}
