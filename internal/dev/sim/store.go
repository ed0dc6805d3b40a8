package sim

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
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

// StoreCluster is a Cluster with the store search over the table items. The store processes
// and their consumers are the real ones.
type StoreCluster struct {
	*Cluster

	Target    *Target
	Plain     string // the config file without stores
	table     string // the keys that select the store's table; "": public.items
	Processes []*StoreProcess

	// OtherEntries lists further stores in the config file, each after a comma.
	OtherEntries string

	Others   map[string]*Target // the targets of the stores besides search
	Requests RequestLog         // of all processes

	// PrepareProcess may change a process before it runs. Its goroutines must end with ctx.
	PrepareProcess func(ctx context.Context, p *StoreProcess, cfg *config.Config)
}

// StoreSetup is the initial state of a scenario. The zero value is an index of AllItems.
type StoreSetup struct {
	Kind    TargetKind
	Query   string
	NoQuery bool          // the store copies whole rows
	Rule    string        // further keys of the rule for items
	Keys    string        // a further key of the pipeline
	Rate    int           // of backfills; 0: the default
	Latency time.Duration // of a write to the target
	Loading bool          // the scenario starts before the initial load is complete
	// OneNode suits a scenario of minutes in which no node fails: Raft would be most of its cost.
	OneNode bool

	Prepare func(s *StoreCluster) // runs before the nodes and the process start
}

// StoreRows is the size of the table at the beginning. It is above record.MinDocsForDeleteGuard.
const StoreRows = 200

// RunStore runs a scenario on a cluster and one store process.
func RunStore(t *testing.T, setup StoreSetup, scenario func(s *StoreCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		keys := "tables: [{match: public.items, delay: 0" + setup.Rule + "}, {match: public.*, delay: 0}]"
		keys += "\n    " + setup.Keys
		if setup.Rate > 0 {
			keys += fmt.Sprint("\n    backfill_rate: ", setup.Rate)
		}

		members := []string{"a", "b", "c"}
		if setup.OneNode {
			members = members[:1]
		}

		s := &StoreCluster{Cluster: NewClusterOf(t, members, keys), Target: NewTarget(cmp.Or(setup.Kind, Index))}
		query := cmp.Or(setup.Query, AllItems)
		if setup.NoQuery {
			query = WholeRows
		}
		s.Plain = s.Config
		s.Target.Latency = setup.Latency
		s.Config = s.ConfigWith(query)

		s.Insert(StoreRows - 1)
		s.DB.RefreshView(StoreRows)
		if setup.Prepare != nil {
			setup.Prepare(s)
		}

		defer s.Shutdown()
		defer s.StopProcesses()
		s.Start(members...)
		s.StartProcess(query)
		s.AwaitCluster()
		if !setup.Loading {
			s.AwaitFollowing(time.Minute, query)
		}

		scenario(s)
	})
}

// RunEachTarget runs a scenario once for each kind of target.
func RunEachTarget(t *testing.T, kinds []TargetKind, scenario func(s *StoreCluster)) {
	t.Helper()
	for _, kind := range kinds {
		t.Run(kind.Name, func(t *testing.T) { RunStore(t, StoreSetup{Kind: kind}, scenario) })
	}
}

// ConfigWith returns the config file in which the store search has this query.
func (s *StoreCluster) ConfigWith(query string) string {
	kind := s.Target.Kind
	keys := cmp.Or(s.table, "table: public.items")
	if query != WholeRows {
		keys += fmt.Sprintf(", query: %q", query)
	}
	return s.Plain + fmt.Sprintf("\nstores: [{name: search, %s, %s: %s}%s]",
		keys, kind.Name, kind.Settings, s.OtherEntries)
}

// StoreProcess is a running 'kafkasync stores'.
type StoreProcess struct {
	*worker.Process
	Host

	Opened atomic.Int64 // how often the target of search was opened
	stop   func()

	ToDatabase, ToTarget Link
}

// ProcessHost returns a store process's name in the network.
func ProcessHost(number int) string { return fmt.Sprint("stores", number) }

// StartProcess starts a further store process, in which the store search has this query.
func (s *StoreCluster) StartProcess(query string) {
	s.T.Helper()
	cfg, err := config.Parse("kafkasync.yaml", []byte("data_dir: "+s.Dir+s.ConfigWith(query)), os.LookupEnv)
	if err != nil {
		s.T.Fatal(err)
	}

	host := ProcessHost(len(s.Processes))
	addresses := slicesx.Map(s.members, func(id string) string { return id + ":7480" })
	nodes, err := client.NewWithDialer(cfg.HTTP, Dialer{&s.Network, host}, addresses...)
	if err != nil {
		s.T.Fatal(err)
	}

	p := &StoreProcess{}
	direct := *nodes.HTTP
	nodes.HTTP.Transport = loggedTransport{direct.Transport, &s.Requests}
	process, err := worker.NewProcess(cfg, nodes, slog.New(slog.NewTextHandler(&s.Log, nil)).With("on", host))
	if err != nil {
		s.T.Fatal(err)
	}

	p.Process = process
	process.Parts = worker.ExternalSystems{
		NewLoader: func(*config.Config, config.Pipeline, source.Selector, func() source.Position, *slog.Logger) (
			database.Loader, error,
		) {
			return database.Loader{Loader: linkedLoader{s.DB, &p.ToDatabase}, Tracer: s.DB}, nil
		},
		OpenTarget: func(kind targets.Kind, _ targets.Config, name string) (targets.Opened, error) {
			if other := s.Others[name]; other != nil {
				return targets.Opened{Target: other.connect(p.alive), Place: cmp.Or(other.Place, name)}, nil
			}
			p.Opened.Add(1)
			target := s.Target.connect(p.alive)
			target.Writer = linkedWriter{target.Writer, &p.ToTarget}
			return targets.Opened{Target: target, Place: kind.Name}, nil
		},
		Kafka: s.Kafka.client(p.alive),
	}

	ctx, cancel := context.WithCancel(s.T.Context())
	if s.PrepareProcess != nil {
		s.PrepareProcess(ctx, p, cfg)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := process.Run(ctx); err != nil {
			s.T.Errorf("process %s: %v", host, err)
		}
	}()

	p.stop = func() {
		cancel()
		<-ended
		direct.CloseIdleConnections()
	}
	s.Processes = append(s.Processes, p)
}

// KillProcess ends the newest process without a last write, commit or report.
func (s *StoreCluster) KillProcess() { s.KillProcessNumber(len(s.Processes) - 1) }

// KillProcessNumber is KillProcess for any of Processes.
func (s *StoreCluster) KillProcessNumber(number int) {
	s.Processes[number].Killed.Store(true)
	s.Network.Isolate(ProcessHost(number), true)
	s.Processes[number].stop()
}

// StopProcesses stops all store processes, and fails the test if one has misused Kafka's API.
func (s *StoreCluster) StopProcesses() {
	for _, p := range s.Processes {
		p.stop()
	}
	for _, wrong := range s.Kafka.Topics.APIViolations() {
		s.T.Error(wrong)
	}
}

// Deploy replaces the process with one that has another query.
func (s *StoreCluster) Deploy(query string) {
	s.T.Helper()
	s.StopProcesses()
	s.StartProcess(query)
}

// CrashLeader ends the leader without a handover.
func (s *StoreCluster) CrashLeader() {
	s.T.Helper()
	s.Kill(s.Status().Cluster.Leader)
}

// Steps returns a step for each item from first to last.
func Steps(kind sourcetest.Kind, first, last int64, name string) (tx sourcetest.Tx) {
	for id := first; id <= last; id++ {
		tx = append(tx, sourcetest.Step{Kind: kind, Row: sourcetest.ItemRow(id, name)})
	}
	return tx
}

// ChangeRows inserts three rows, updates five and deletes the row with an ID above 5.
func (s *StoreCluster) ChangeRows(deleted int64) {
	s.Insert(3)
	s.DB.Commit(Steps(sourcetest.Update, 1, 5, fmt.Sprint("change ", deleted)))
	s.DB.Commit(Steps(sourcetest.Delete, deleted, deleted, ""))
}

// StartReindex starts a reindex, and waits until the new index has some documents.
func (s *StoreCluster) StartReindex() {
	s.T.Helper()
	s.MustCommand("stores/search/rebuild", api.ManageStore{})
	s.WaitUntil(10*time.Second, "a new index that is loading", func() bool {
		hidden := s.Target.Hidden()
		return len(hidden) == 1 && hidden[0] > 0 && hidden[0] < StoreRows/2
	})
}

// LiveGeneration returns the generation that the first store serves.
func (s *StoreCluster) LiveGeneration() string { return s.Status().Stores[0].Generation }
