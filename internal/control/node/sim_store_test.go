package node_test

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/control/worker"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/targets"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// simStoreCluster is a simCluster with the store search over the table items. The store processes
// and their consumers are the real ones.
type simStoreCluster struct {
	*simCluster

	target    *simTarget
	plain     string // the config file without stores
	table     string // the keys that select the store's table; "": public.items
	processes []*storeProcess

	// otherEntries lists further stores in the config file, each after a comma.
	otherEntries string

	others   map[string]*simTarget // the targets of the stores besides search
	requests requestLog            // of all processes

	// prepareProcess may change a process before it runs. Its goroutines must end with ctx.
	prepareProcess func(ctx context.Context, p *storeProcess, cfg *config.Config)
}

// storeSetup is the initial state of a scenario. The zero value is an index of allItems.
type storeSetup struct {
	kind    targetKind
	query   string
	rule    string        // further keys of the rule for items
	keys    string        // a further key of the pipeline
	rate    int           // of backfills; 0: the default
	latency time.Duration // of a write to the target
	loading bool          // the scenario starts before the initial load is complete
	// oneNode suits a scenario of minutes in which no node fails: Raft would be most of its cost.
	oneNode bool

	prepare func(s *simStoreCluster) // runs before the nodes and the process start
}

// storeRows is the size of the table at the beginning. It is above record.MinDocsForDeleteGuard.
const storeRows = 200

// simulateStore runs a scenario on a cluster and one store process.
func simulateStore(t *testing.T, setup storeSetup, scenario func(s *simStoreCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		keys := "tables: [{match: public.items, delay: 0" + setup.rule + "}, {match: public.*, delay: 0}]"
		keys += "\n    " + setup.keys
		if setup.rate > 0 {
			keys += fmt.Sprint("\n    backfill_rate: ", setup.rate)
		}

		members := []string{"a", "b", "c"}
		if setup.oneNode {
			members = members[:1]
		}

		s := &simStoreCluster{simCluster: newSimClusterOf(t, members, keys), target: newSimTarget(cmp.Or(setup.kind, index))}
		query := cmp.Or(setup.query, allItems)
		s.plain = s.config
		s.target.latency = setup.latency
		s.config = s.configWith(query)

		s.insert(storeRows - 1)
		s.db.refreshView(storeRows)
		if setup.prepare != nil {
			setup.prepare(s)
		}

		defer s.close()
		defer s.stopProcesses()
		s.start(members...)
		s.startProcess(query)
		s.awaitCluster()
		if !setup.loading {
			s.awaitFollowing(time.Minute, query)
		}

		scenario(s)
	})
}

// simulateEach runs a scenario once for each kind of target.
func simulateEach(t *testing.T, kinds []targetKind, scenario func(s *simStoreCluster)) {
	t.Helper()
	for _, kind := range kinds {
		t.Run(kind.name, func(t *testing.T) { simulateStore(t, storeSetup{kind: kind}, scenario) })
	}
}

func (s *simStoreCluster) configWith(query string) string {
	kind := s.target.kind
	table := cmp.Or(s.table, "table: public.items")
	return s.plain + fmt.Sprintf("\nstores: [{name: search, %s, query: %q, %s: %s}%s]",
		table, query, kind.name, kind.settings, s.otherEntries)
}

// storeProcess is a running 'kafkasync stores'.
type storeProcess struct {
	*worker.Process
	simHost

	opened atomic.Int64 // how often the target of search was opened
	stop   func()

	toDatabase, toTarget link
}

func processHost(number int) string { return fmt.Sprint("stores", number) }

func (s *simStoreCluster) startProcess(query string) {
	s.t.Helper()
	cfg, err := config.Parse("kafkasync.yaml", []byte("data_dir: "+s.dir+s.configWith(query)), os.LookupEnv)
	if err != nil {
		s.t.Fatal(err)
	}

	host := processHost(len(s.processes))
	addresses := slicesx.Map(s.members, func(id string) string { return id + ":7480" })
	nodes, err := client.NewWithDialer(cfg.HTTP, simDialer{&s.network, host}, addresses...)
	if err != nil {
		s.t.Fatal(err)
	}

	p := &storeProcess{}
	direct := *nodes.HTTP
	nodes.HTTP.Transport = loggedTransport{direct.Transport, &s.requests}
	process, err := worker.NewProcess(cfg, nodes, slog.New(slog.NewTextHandler(&s.log, nil)).With("on", host))
	if err != nil {
		s.t.Fatal(err)
	}

	p.Process = process
	process.Parts = worker.ExternalSystems{
		NewLoader: func(*config.Config, config.Pipeline, source.Selector, func() source.Position, *slog.Logger) (
			database.Loader, error,
		) {
			return database.Loader{Loader: linkedLoader{s.db, &p.toDatabase}, Tracer: s.db}, nil
		},
		OpenTarget: func(kind targets.Kind, _ targets.Config, name string) (targets.Opened, error) {
			if other := s.others[name]; other != nil {
				return targets.Opened{Target: other.connect(p.alive), Place: cmp.Or(other.place, name)}, nil
			}
			p.opened.Add(1)
			target := s.target.connect(p.alive)
			target.Writer = linkedWriter{target.Writer, &p.toTarget}
			return targets.Opened{Target: target, Place: kind.Name}, nil
		},
		Kafka: s.kafka.client(p.alive),
	}

	ctx, cancel := context.WithCancel(s.t.Context())
	if s.prepareProcess != nil {
		s.prepareProcess(ctx, p, cfg)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := process.Run(ctx); err != nil {
			s.t.Errorf("process %s: %v", host, err)
		}
	}()

	p.stop = func() {
		cancel()
		<-ended
		direct.CloseIdleConnections()
	}
	s.processes = append(s.processes, p)
}

// killProcess ends the newest process without a last write, commit or report.
func (s *simStoreCluster) killProcess() { s.killProcessNumber(len(s.processes) - 1) }

func (s *simStoreCluster) killProcessNumber(number int) {
	s.processes[number].killed.Store(true)
	s.network.Isolate(processHost(number), true)
	s.processes[number].stop()
}

func (s *simStoreCluster) stopProcesses() {
	for _, p := range s.processes {
		p.stop()
	}
	for _, wrong := range s.kafka.topics.APIViolations() {
		s.t.Error(wrong)
	}
}

// deploy replaces the process with one that has another query.
func (s *simStoreCluster) deploy(query string) {
	s.t.Helper()
	s.stopProcesses()
	s.startProcess(query)
}

// crashLeader ends the leader without a handover.
func (s *simStoreCluster) crashLeader() {
	s.t.Helper()
	s.kill(s.status().Cluster.Leader)
}

// steps returns a step for each item from first to last.
func steps(kind sourcetest.Kind, first, last int64, name string) (tx sourcetest.Tx) {
	for id := first; id <= last; id++ {
		tx = append(tx, sourcetest.Step{Kind: kind, Row: sourcetest.ItemRow(id, name)})
	}
	return tx
}

// changeRows inserts three rows, updates five and deletes the row with an ID above 5.
func (s *simStoreCluster) changeRows(deleted int64) {
	s.insert(3)
	s.db.Commit(steps(sourcetest.Update, 1, 5, fmt.Sprint("change ", deleted)))
	s.db.Commit(steps(sourcetest.Delete, deleted, deleted, ""))
}

// documents returns what a query returns.
func (s *simStoreCluster) documents(query string) map[string]string {
	s.t.Helper()
	result, err := s.db.evaluate(query)
	if err != nil {
		s.t.Fatal(err)
	}
	for id, name := range result {
		result[id] = fmt.Sprintf(`{"id":%s,"name":%q}`, id, name)
	}
	return result
}

// waitUntil polls a condition that needs no status.
func (s *simStoreCluster) waitUntil(timeout time.Duration, what string, met func() bool) {
	s.t.Helper()
	for began := time.Now(); !met(); sleep(50 * time.Millisecond) {
		if time.Since(began) > timeout {
			s.t.Fatalf("got %d documents and %+v after %s, want %s",
				len(s.target.visible(true)), s.status(), timeout, what)
		}
	}
}

// awaitDocuments waits until applications see exactly what a query returns.
func (s *simStoreCluster) awaitDocuments(timeout time.Duration, query string) {
	s.t.Helper()
	want := s.documents(query)
	s.waitUntil(timeout, fmt.Sprintf("the %d documents of %s", len(want), query), func() bool {
		return maps.Equal(s.target.visible(true), want)
	})
}

// awaitFollowing waits until the target equals a query, and no generation is loading.
func (s *simStoreCluster) awaitFollowing(timeout time.Duration, query string) {
	s.t.Helper()
	s.awaitDocuments(timeout, query)
	s.awaitStore(timeout, "a store that follows", func(one api.Store) bool { return one.State == api.StoreFollowing })
	s.awaitDocuments(0, query)
}

// awaitStore waits until the status of the store meets a condition.
func (s *simStoreCluster) awaitStore(timeout time.Duration, what string, met func(api.Store) bool) (one api.Store) {
	s.t.Helper()
	s.await(timeout, what, func(status api.Status) bool {
		if len(status.Stores) == 0 {
			return false
		}
		one = status.Stores[0]
		return met(one)
	})
	return one
}

// awaitStoreError waits until the store's error contains a text.
func (s *simStoreCluster) awaitStoreError(timeout time.Duration, text string) {
	s.t.Helper()
	s.awaitStore(timeout, "a store that waits with "+text, func(one api.Store) bool {
		return one.State == api.StoreWaiting && strings.Contains(one.Error, text)
	})
}

// mustCommand sends a command that must be accepted.
func (s *simStoreCluster) mustCommand(path string, command api.Command) {
	s.t.Helper()
	if refusal := s.command(path, command); refusal != "" {
		s.t.Fatalf("%s: got %q, want the command accepted", path, refusal)
	}
}

// expectUnchanged fails the test unless the visible documents stay as they are for a while.
func (s *simStoreCluster) expectUnchanged(want map[string]string, d time.Duration) {
	s.t.Helper()
	sleep(d)
	if got := s.target.visible(true); !maps.Equal(got, want) {
		s.t.Fatalf("got %d documents, want the %d from before, unchanged", len(got), len(want))
	}
}

// startReindex starts a reindex, and waits until the new index has some documents.
func (s *simStoreCluster) startReindex() {
	s.t.Helper()
	s.mustCommand("stores/search/rebuild", api.ManageStore{})
	s.waitUntil(10*time.Second, "a new index that is loading", func() bool {
		hidden := s.target.hidden()
		return len(hidden) == 1 && hidden[0] > 0 && hidden[0] < storeRows/2
	})
}

// awaitSwitchFrom waits until another generation is served, and the index and the consumer group of
// the former generation are deleted.
func (s *simStoreCluster) awaitSwitchFrom(former string) {
	s.t.Helper()
	s.awaitStore(2*time.Minute, "another fill, and nothing left of the former one", func(one api.Store) bool {
		if found := len(s.target.visible(true)); found < storeRows {
			s.t.Fatalf("got %d documents during the reindex, want at least %d", found, storeRows)
		}
		return one.Generation != former && one.State == api.StoreFollowing && len(s.target.hidden()) == 0 &&
			len(s.kafka.groupNames()) == 1
	})
}

func (s *simStoreCluster) liveGeneration() string { return s.status().Stores[0].Generation }
