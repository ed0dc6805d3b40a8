package node_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/control/node"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/dev/simnet"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// simCluster is a cluster of whole nodes in simulated time, with the intervals of production. Raft,
// HTTP, the supervisor, the pipeline, the router and backfills are the real ones; the database,
// Kafka and the network are in memory.
type simCluster struct {
	t       *testing.T
	members []string // the IDs of the config file's nodes
	network simnet.Network
	db      *simDatabase
	kafka   *simKafka
	hosts   map[string]*simHost      // by node, since its last start
	nodes   map[string]*node.Node    // likewise
	paths   map[string]*databasePath // by node; a node without one has a perfect path
	config  string
	token   string // of the config file, and of the operator's requests
	dir     string
	running map[string]func() error // by ID: stops the node, and returns the error of Run
	log     lockedBuffer
	lastID  int64 // of the rows written

	prepareNode func(parts *node.Dependencies) // may change the parts of a node before it starts
}

const simToken = "token-of-the-simulation"

// simulate runs a scenario on three nodes, whose pipeline shop is streaming. options are additional
// config keys of the pipeline.
func simulate(t *testing.T, options string, scenario func(s *simCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := newSimCluster(t, "tables: [{match: public.*, delay: 0}]\n    "+options)
		defer s.close()
		s.start("a", "b", "c")
		s.awaitCluster()
		scenario(s)
	})
}

// newSimCluster starts nothing. keys are those of the pipeline shop besides its source.
func newSimCluster(t *testing.T, keys string) *simCluster {
	return newSimClusterOf(t, []string{"a", "b", "c"}, keys)
}

func newSimClusterOf(t *testing.T, members []string, keys string) *simCluster {
	s := &simCluster{
		t: t, dir: t.TempDir(), running: map[string]func() error{}, kafka: newSimKafka(), db: newSimDatabase(),
		members: members, token: simToken,
	}
	s.hosts = map[string]*simHost{}
	s.nodes = map[string]*node.Node{}

	var nodes strings.Builder
	for _, id := range members {
		fmt.Fprintf(&nodes, "\n    - {id: %[1]s, raft: \"%[1]s:7400\", http: \"%[1]s:7480\"}", id)
	}
	s.config = `
kafka: {brokers: ["kafka:9092"]}
http: {token: ` + simToken + `}
cluster:
  nodes:` + nodes.String() + `
pipelines:
  - name: shop
    source: {postgres: {url: "postgres://cdc@db/shop"}}
    ` + keys

	// The sweep of a table that is empty after a loss waits for an hour.
	s.insert(1)
	s.db.Commit(sourcetest.Tx{{Kind: sourcetest.Insert, Row: sourcetest.OrderLineRow(1, 1, "a line")}})
	return s
}

func (s *simCluster) awaitCluster() {
	s.t.Helper()
	s.await(time.Minute, "all nodes as voters, and a pipeline that streams", func(status api.Status) bool {
		hasNoVote := func(n api.Node) bool { return n.Role != "leader" && n.Role != "follower" }
		nodes := status.Cluster.Nodes
		return isStreaming(status) && len(nodes) == len(s.members) && !slices.ContainsFunc(nodes, hasNoVote)
	})
}

func (s *simCluster) start(ids ...string) {
	s.t.Helper()
	for _, id := range ids {
		cfg, err := config.Parse("kafkasync.yaml", []byte("data_dir: "+s.dir+s.config), os.LookupEnv)
		if err == nil {
			err = cfg.UseNode(id)
		}
		if err != nil {
			s.t.Fatal(err)
		}

		n, err := node.New(cfg, s.parts(cfg), slog.New(slog.NewTextHandler(&s.log, nil)).With("on", id))
		if err != nil {
			s.t.Fatal(err)
		}

		s.nodes[id] = n

		ctx, cancel := context.WithCancel(s.t.Context())
		ended := make(chan error, 1)
		go func() { ended <- n.Run(ctx) }()
		s.running[id] = func() error {
			cancel()
			return <-ended
		}
	}
	synctest.Wait()
}

func (s *simCluster) parts(cfg *config.Config) node.Dependencies {
	host := &simHost{}
	s.hosts[cfg.NodeID] = host

	parts := node.ProductionDependencies(cfg)
	parts.NewSource = func(*config.Config, config.Pipeline, source.Selector, bool, *slog.Logger) (database.Source,
		error,
	) {
		if path := s.paths[cfg.NodeID]; path != nil {
			return linkedSource{s.db, path}, nil
		}
		return hostedSource{s.db, host}, nil
	}
	parts.OpenSink = func(ctx context.Context, _ kafka.Options, _ *pipeline.Status) (sink.Sink, error) {
		return s.kafka.openSink(ctx, host)
	}
	parts.ReachKafka = s.kafka.reach
	parts.Groups, parts.StoreGroups = s.kafka, s.kafka
	parts.Topics = &grouptest.Scanner{Kafka: s.kafka.topics}
	parts.KafkaClusterID = nil
	parts.FindWriters = func(context.Context, []kafka.Topic) kafka.OtherWriters { return nil }
	parts.ListenHTTP = func(ctx context.Context) (net.Listener, error) {
		return s.network.Listen(ctx, cfg.NodeID+":7480")
	}
	parts.Raft.NewListener = s.network.Listen
	parts.Raft.Dial = s.network.Dialer(cfg.NodeID)

	if s.prepareNode != nil {
		s.prepareNode(&parts)
	}
	return parts
}

// stop shuts a node down, and returns the error with which the node has ended.
func (s *simCluster) stop(id string) error {
	stop := s.running[id]
	delete(s.running, id)
	return stop()
}

// kill ends a node without a last message, checkpoint or handover.
func (s *simCluster) kill(id string) {
	s.t.Helper()
	s.hosts[id].killed.Store(true)
	s.network.Isolate(id, true)

	if err := s.stop(id); err != nil {
		s.t.Fatalf("node %s: %v", id, err)
	}
}

// revive starts nodes that were killed.
func (s *simCluster) revive(ids ...string) {
	s.t.Helper()
	for _, id := range ids {
		s.network.Isolate(id, false)
	}
	s.start(ids...)
}

func (s *simCluster) close() {
	for id := range s.running {
		if err := s.stop(id); err != nil {
			s.t.Errorf("node %s: %v", id, err)
		}
	}
	sleep(time.Minute) // the connections of Raft end with their timeouts

	// The leader validates each record that it stores.
	for line := range strings.Lines(s.log.String()) {
		if strings.Contains(line, registry.InvalidRecordMessage) {
			s.t.Errorf("got %s, want every record to keep its invariants", line)
		}
	}

	if s.t.Failed() {
		s.t.Log(s.log.String())
	}
}

func sleep(d time.Duration) {
	time.Sleep(d) //nolint:forbidigo // the bubble's time
}

// request sends an HTTP request to a node, and decodes the response into answer.
func (s *simCluster) request(id, method, path string, body, answer any) {
	s.t.Helper()
	if err := json.Unmarshal(s.rawRequest(id, method, path, body), answer); err != nil {
		s.t.Fatal(err)
	}
}

func (s *simCluster) rawRequest(id, method, path string, body any) []byte {
	s.t.Helper()
	text, err := json.Marshal(body)
	if err != nil {
		s.t.Fatal(err)
	}

	req, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+id+":7480"+path, bytes.NewReader(text))
	if err != nil {
		s.t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+s.token)

	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		return s.network.Dialer("")(ctx, address)
	}
	resp, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		s.t.Fatal(err)
	}
	defer resp.Body.Close()

	answer, err := io.ReadAll(resp.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	return answer
}

func (s *simCluster) statusOf(id string) (status api.Status) {
	s.t.Helper()
	s.request(id, http.MethodGet, "/api/status", nil, &status)
	return status
}

// status returns the status from the first node that knows a leader, or from the last node.
func (s *simCluster) status() (status api.Status) {
	s.t.Helper()
	for _, id := range slices.Sorted(maps.Keys(s.running)) {
		status = s.statusOf(id)
		if status.Cluster.Leader != "" {
			break
		}
	}
	return status
}

// command sends an operator's command to a follower, if the cluster has any. It returns the error
// of a refusal, or "".
func (s *simCluster) command(path string, command api.Command) string {
	s.t.Helper()
	nodes := slices.Sorted(maps.Keys(s.running))
	if len(s.members) > 1 {
		leader := s.status().Cluster.Leader
		nodes = slices.DeleteFunc(nodes, func(id string) bool { return id == leader })
	}

	var failure api.Failure
	s.request(nodes[0], http.MethodPost, "/api/"+path, command, &failure)
	return failure.Error
}

// await polls the status until it meets a condition, and returns how long that took.
func (s *simCluster) await(timeout time.Duration, what string, met func(api.Status) bool) time.Duration {
	s.t.Helper()
	for began := time.Now(); ; sleep(250 * time.Millisecond) {
		status := s.status()
		if met(status) {
			return time.Since(began)
		}
		if time.Since(began) > timeout {
			s.t.Fatalf("got %+v after %s, want %s", status, timeout, what)
		}
	}
}

func isStreaming(status api.Status) bool { return status.Pipelines[0].State == "streaming" }

func healthy(status api.Status) bool {
	return strings.HasPrefix(health.Evaluate(&status, time.Now()).Text, "All is well")
}

// insert commits rows, one in each transaction.
func (s *simCluster) insert(rows int) {
	for range rows {
		s.lastID++
		s.db.Commit(sourcetest.Tx{{Kind: sourcetest.Insert, Row: sourcetest.ItemRow(s.lastID, "an item")}})
	}
}

// unpublished returns the IDs of the rows that have no message.
func (s *simCluster) unpublished() (ids []int64) {
	published := map[string]bool{}
	for _, m := range s.kafka.Records() {
		published[m.Topic+" "+string(m.Key)] = true
	}
	for id := int64(1); id <= s.lastID; id++ {
		if !published[fmt.Sprint("items ", id)] {
			ids = append(ids, id)
		}
	}
	return ids
}

// awaitPublished waits until Kafka has a message for every row.
func (s *simCluster) awaitPublished(timeout time.Duration) {
	s.t.Helper()
	s.await(timeout, "a message for every row, and no gap", func(status api.Status) bool {
		return len(s.unpublished()) == 0 && len(status.Gaps) == 0
	})
}

// loseSlot drops the replication slot, and then writes rows that only a backfill can publish.
func (s *simCluster) loseSlot() {
	s.t.Helper()
	s.loseSlotBefore(func() { s.insert(3) })
}

func (s *simCluster) loseSlotBefore(write func()) {
	s.t.Helper()
	s.db.LoseSlot()
	write()
	s.await(10*time.Second, "the loss", func(status api.Status) bool {
		return strings.Contains(status.Pipelines[0].Error, "the slot does not exist")
	})
}

type lockedBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}
