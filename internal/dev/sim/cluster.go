package sim

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/delayer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/control/node"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/dev/simnet"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// Cluster is a cluster of whole nodes in simulated time, with the intervals of production. Raft,
// HTTP, the supervisor, the pipeline, the router and backfills are the real ones; the database,
// Kafka and the network are in memory.
type Cluster struct {
	T       *testing.T
	members []string // the IDs of the config file's nodes
	Network simnet.Network
	DB      *Database
	Kafka   *Kafka
	Hosts   map[string]*Host         // by node, since its last start
	Nodes   map[string]*node.Node    // likewise
	Paths   map[string]*DatabasePath // by node; a node without one has a perfect path
	Config  string
	Token   string // of the config file, and of the operator's requests
	Dir     string
	Running map[string]func() error // by ID: stops the node, and returns the error of Run
	Log     LockedBuffer
	LastID  int64 // of the rows written

	PrepareNode func(parts *node.Dependencies) // may change the parts of a node before it starts
}

// Token is the token with which every cluster starts.
const Token = "token-of-the-simulation"

// Run runs a scenario on three nodes, whose pipeline shop is streaming. options are additional
// config keys of the pipeline.
func Run(t *testing.T, options string, scenario func(s *Cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := NewCluster(t, "tables: [{match: public.*, delay: 0}]\n    "+options)
		defer s.Shutdown()
		s.Start("a", "b", "c")
		s.AwaitCluster()
		scenario(s)
	})
}

// NewCluster starts nothing. keys are those of the pipeline shop besides its source.
func NewCluster(t *testing.T, keys string) *Cluster {
	return NewClusterOf(t, []string{"a", "b", "c"}, keys)
}

// NewClusterOf is NewCluster with other nodes than a, b and c.
func NewClusterOf(t *testing.T, members []string, keys string) *Cluster {
	s := &Cluster{
		T: t, Dir: t.TempDir(), Running: map[string]func() error{}, Kafka: NewKafka(), DB: NewDatabase(),
		members: members, Token: Token,
	}
	s.Hosts = map[string]*Host{}
	s.Nodes = map[string]*node.Node{}

	var nodes strings.Builder
	for _, id := range members {
		fmt.Fprintf(&nodes, "\n    - {id: %[1]s, raft: \"%[1]s:7400\", http: \"%[1]s:7480\"}", id)
	}
	s.Config = `
kafka: {brokers: ["kafka:9092"]}
http: {token: ` + Token + `}
cluster:
  nodes:` + nodes.String() + `
pipelines:
  - name: shop
    source: {postgres: {url: "postgres://cdc@db/shop"}}
    ` + keys

	// The sweep of a table that is empty after a loss waits for an hour.
	s.Insert(1)
	s.DB.Commit(sourcetest.Tx{{Kind: sourcetest.Insert, Row: sourcetest.OrderLineRow(1, 1, "a line")}})
	return s
}

// AwaitCluster waits until all nodes vote, and the pipeline streams.
func (s *Cluster) AwaitCluster() {
	s.T.Helper()
	s.Await(time.Minute, "all nodes as voters, and a pipeline that streams", func(status api.Status) bool {
		hasNoVote := func(n api.Node) bool { return n.Role != "leader" && n.Role != "follower" }
		nodes := status.Cluster.Nodes
		return IsStreaming(status) && len(nodes) == len(s.members) && !slices.ContainsFunc(nodes, hasNoVote)
	})
}

// Start starts nodes with the current Config, on the data that they have stored.
func (s *Cluster) Start(ids ...string) {
	s.T.Helper()
	for _, id := range ids {
		cfg, err := config.Parse("kafkasync.yaml", []byte("data_dir: "+s.Dir+s.Config), os.LookupEnv)
		if err == nil {
			err = cfg.UseNode(id)
		}
		if err != nil {
			s.T.Fatal(err)
		}

		n, err := node.New(cfg, s.Parts(cfg), slog.New(slog.NewTextHandler(&s.Log, nil)).With("on", id))
		if err != nil {
			s.T.Fatal(err)
		}

		s.Nodes[id] = n

		ctx, cancel := context.WithCancel(s.T.Context())
		ended := make(chan error, 1)
		go func() { ended <- n.Run(ctx) }()
		s.Running[id] = func() error {
			cancel()
			return <-ended
		}
	}
	synctest.Wait()
}

// Parts connects a node to the simulated servers, from a new Host.
func (s *Cluster) Parts(cfg *config.Config) node.Dependencies {
	host := &Host{}
	s.Hosts[cfg.NodeID] = host

	// Only the settings are those of production. A dependency that has no fake stays nil, so no
	// command can open a real client.
	production := node.ProductionDependencies(cfg)
	parts := node.Dependencies{Raft: production.Raft, Timing: production.Timing}
	parts.NewSource = func(*config.Config, config.Pipeline, source.Selector, bool, *slog.Logger) (database.Source,
		error,
	) {
		if path := s.Paths[cfg.NodeID]; path != nil {
			return linkedSource{s.DB, path}, nil
		}
		return HostedSource{s.DB, host}, nil
	}
	parts.OpenSink = func(ctx context.Context, _ kafka.Options, _ *pipeline.Status) (sink.Sink, error) {
		return s.Kafka.OpenSink(ctx, host)
	}
	parts.NewDelayer = func(c delayer.Config) (*delayer.Delayer, error) { return s.Kafka.newDelayer(c, host) }
	parts.ReachKafka = s.Kafka.reach
	parts.Groups, parts.StoreGroups = s.Kafka, s.Kafka
	parts.Topics = &grouptest.Scanner{Kafka: s.Kafka.Topics}
	if !cfg.Embedded {
		parts.Records = s.Kafka.Reader
	}
	parts.ListenHTTP = func(ctx context.Context) (net.Listener, error) {
		return s.Network.Listen(ctx, cfg.NodeID+":7480")
	}
	parts.Raft.NewListener = s.Network.Listen
	parts.Raft.Dial = s.Network.Dialer(cfg.NodeID)

	if s.PrepareNode != nil {
		s.PrepareNode(&parts)
	}
	return parts
}

// Stop shuts a node down, and returns the error with which the node has ended.
func (s *Cluster) Stop(id string) error {
	stop := s.Running[id]
	delete(s.Running, id)
	return stop()
}

// Kill ends a node without a last message, checkpoint or handover.
func (s *Cluster) Kill(id string) {
	s.T.Helper()
	s.Hosts[id].Killed.Store(true)
	s.Network.Isolate(id, true)

	if err := s.Stop(id); err != nil {
		s.T.Fatalf("node %s: %v", id, err)
	}
}

// Revive starts nodes that were killed.
func (s *Cluster) Revive(ids ...string) {
	s.T.Helper()
	for _, id := range ids {
		s.Network.Isolate(id, false)
	}
	s.Start(ids...)
}

// Shutdown stops the nodes, and prints their log if the test has failed.
func (s *Cluster) Shutdown() {
	for id := range s.Running {
		if err := s.Stop(id); err != nil {
			s.T.Errorf("node %s: %v", id, err)
		}
	}
	Sleep(time.Minute) // the connections of Raft end with their timeouts

	// The leader validates each record that it stores.
	for line := range strings.Lines(s.Log.String()) {
		if strings.Contains(line, registry.InvalidRecordMessage) {
			s.T.Errorf("got %s, want every record to keep its invariants", line)
		}
	}

	if s.T.Failed() {
		s.T.Log(s.Log.String())
	}
}

// Sleep lets simulated time pass.
func Sleep(d time.Duration) {
	time.Sleep(d) //nolint:forbidigo // the bubble's time
}

// Insert commits rows, one in each transaction.
func (s *Cluster) Insert(rows int) {
	for range rows {
		s.LastID++
		s.DB.Commit(sourcetest.Tx{{Kind: sourcetest.Insert, Row: sourcetest.ItemRow(s.LastID, "an item")}})
	}
}

// Unpublished returns the IDs of the rows that have no message.
func (s *Cluster) Unpublished() (ids []int64) {
	published := map[string]bool{}
	for _, m := range s.Kafka.Records() {
		published[m.Topic+" "+string(m.Key)] = true
	}
	for id := int64(1); id <= s.LastID; id++ {
		if !published[fmt.Sprint("items ", id)] {
			ids = append(ids, id)
		}
	}
	return ids
}

// AwaitPublished waits until Kafka has a message for every row.
func (s *Cluster) AwaitPublished(timeout time.Duration) {
	s.T.Helper()
	s.Await(timeout, "a message for every row, and no gap", func(status api.Status) bool {
		return len(s.Unpublished()) == 0 && len(status.Gaps) == 0
	})
}

// LoseSlot drops the replication slot, and then writes rows that only a backfill can publish.
func (s *Cluster) LoseSlot() {
	s.T.Helper()
	s.LoseSlotBefore(func() { s.Insert(3) })
}

// LoseSlotBefore drops the replication slot, calls write, and waits until the loss is reported.
func (s *Cluster) LoseSlotBefore(write func()) {
	s.T.Helper()
	s.DB.LoseSlot()
	write()
	s.Await(10*time.Second, "the loss", func(status api.Status) bool {
		return strings.Contains(status.Pipelines[0].Error, "the slot does not exist")
	})
}

// LockedBuffer collects the logs of all hosts.
type LockedBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *LockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *LockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}
