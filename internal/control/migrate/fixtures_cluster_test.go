package migrate_test

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/klauspost/compress/zstd"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/migrate"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/dev/simnet"
	"github.com/kafkasync/kafkasync/raftstate"
)

// fixture is a folder of testdata. The program internal/dev/fixtures writes and describes it.
type fixture struct {
	Shortest, Middle, Longest string            // the nodes, by the length of their logs
	Reports                   map[string]report // by the node that has won the next election
	Groups                    []string          // the stores' consumer groups

	Began, Ended time.Time // of the release's run
	Drops        []recordedDrop
	DeadLetters  *recordedLetters `json:"dead_letters"`

	minor  int // of the release's version
	dir    string
	config *config.Config
}

func (f *fixture) wasRunningAt(at time.Time) bool { return !at.Before(f.Began) && !at.After(f.Ended) }

// report is what the release itself has read from its directories.
type report struct {
	ClusterID string `json:"cluster_id"`
	Pipelines []reportedPipeline
	Gaps      []reportedGap
	Backfills []reportedBackfill
	Delays    []reportedDelay

	ExpiredConsumers []api.ExpiredConsumer `json:"expired_consumers"`
}

type reportedPipeline struct {
	Name        string
	Position    string
	PausedSince time.Time `json:"paused_since"`
	Tables      []string
}

type reportedGap struct {
	Pipeline, Table, From, To, Cause string

	Turn reportedTurn // zero unless the gap is routine
}

type reportedTurn struct{ Since time.Time }

type reportedBackfill struct {
	ID              uint64
	Pipeline, Table string
	For             string
	State           backfill.State
	Rows            int64
}

type reportedDelay struct {
	Topic   string
	DelayMS int64 `json:"delay_ms"`
}

// forEachFixture runs a test for each release.
func forEachFixture(t *testing.T, test func(*testing.T, *fixture)) {
	t.Helper()
	dirs, err := filepath.Glob("testdata/v*")
	if err != nil || len(dirs) == 0 {
		t.Fatalf("got the fixtures %v and %v", dirs, err)
	}

	for _, dir := range dirs {
		t.Run(filepath.Base(dir), func(t *testing.T) {
			t.Parallel()
			test(t, readFixture(t, dir))
		})
	}
}

func readFixture(t *testing.T, dir string) *fixture {
	t.Helper()
	f := &fixture{dir: dir}
	if _, err := fmt.Sscanf(filepath.Base(dir), "v0.%d.", &f.minor); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(readFile(t, dir, "fixture.json"), f); err != nil {
		t.Fatal(err)
	}

	// The path is relative to the working directory, which parallel tests cannot change.
	text := bytes.ReplaceAll(readFile(t, dir, "kafkasync.yaml"), []byte("settings.json"), []byte(filepath.Join(dir, "settings.json")))

	var err error
	if f.config, err = config.Parse("kafkasync.yaml", text, os.LookupEnv); err != nil {
		t.Fatal(err)
	}
	return f
}

func readFile(t *testing.T, dir, name string) []byte {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return content
}

// cluster runs today's Raft nodes on a copy of a fixture's directories, in simulated time.
type cluster struct {
	t       *testing.T
	fixture *fixture
	dir     string
	network simnet.Network
	nodes   map[string]*raftstate.Node
}

func newCluster(t *testing.T, f *fixture) *cluster {
	t.Helper()
	c := &cluster{t: t, fixture: f, dir: t.TempDir(), nodes: map[string]*raftstate.Node{}}
	if err := unpack(readFile(t, f.dir, "data.tar.zst"), c.dir); err != nil {
		t.Fatal(err)
	}
	return c
}

func unpack(archive []byte, dir string) error {
	decompressor, err := zstd.NewReader(bytes.NewReader(archive))
	if err != nil {
		return err
	}
	defer decompressor.Close()

	files := tar.NewReader(decompressor)
	for {
		header, err := files.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		path := filepath.Join(dir, header.Name)
		content, err := io.ReadAll(files)
		if err := errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, content, 0o600)); err != nil {
			return err
		}
	}
}

// start starts nodes, and waits until all running nodes have applied the leader's log.
func (c *cluster) start(ids ...string) {
	c.t.Helper()
	for _, id := range ids {
		c.run(id)
	}

	for range 60 {
		c.pass(time.Second)
		if c.hasConverged() {
			return
		}
	}

	for id, n := range c.nodes {
		c.t.Logf("node %s: %v: %+v", id, n.Ready(), n.Status())
	}
	c.t.Fatal("the nodes did not converge")
}

func (c *cluster) run(id string) {
	c.t.Helper()
	cfg := raftstate.Config{
		ID:                id,
		Dir:               filepath.Join(c.dir, id),
		ElectionTimeout:   c.fixture.config.Cluster.ElectionTimeout,
		SnapshotThreshold: 1,
		Migration:         migrate.Plan,
		Logger:            slog.New(slog.NewTextHandler(c.t.Output(), &slog.HandlerOptions{Level: slog.LevelError})),
		NewListener:       c.network.Listen,
		Dial:              c.network.Dialer(id),
	}
	for _, n := range c.fixture.config.Cluster.Nodes {
		cfg.Peers = append(cfg.Peers, raftstate.Peer{ID: n.ID, Address: n.Raft})
		if n.ID == id {
			cfg.Address = n.Raft
		}
	}

	n, err := raftstate.New(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	c.nodes[id] = n

	ended := make(chan error, 1)
	go func() { ended <- n.Run(c.t.Context()) }()
	c.t.Cleanup(func() {
		if err := <-ended; err != nil {
			c.t.Errorf("running node %s: %v", id, err)
		}
	})
}

func (c *cluster) pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func (c *cluster) hasConverged() bool {
	for _, n := range c.nodes {
		status := n.Status()
		leader := c.nodes[status.Leader]
		if leader == nil || n.Ready() != nil || status.Applied != leader.Status().Applied {
			return false
		}
	}
	return true
}

// barrier does what a leader does before its first write, which includes the migration.
func (c *cluster) barrier(leader string) {
	c.t.Helper()
	if err := c.nodes[leader].Barrier(c.t.Context()); err != nil {
		c.t.Fatalf("passing a barrier on node %s: %v", leader, err)
	}
}

// snapshot returns the newest snapshot in a node's directory.
func (c *cluster) snapshot(id string) []byte {
	c.t.Helper()
	store, err := raft.NewFileSnapshotStore(filepath.Join(c.dir, id), 1, io.Discard)
	if err != nil {
		c.t.Fatal(err)
	}
	all, err := store.List()
	if err != nil || len(all) == 0 {
		c.t.Fatalf("node %s: got the snapshots %v and %v, want one", id, all, err)
	}

	_, file, err := store.Open(all[0].ID)
	if err != nil {
		c.t.Fatal(err)
	}
	defer file.Close()

	encoded, err := io.ReadAll(file)
	if err != nil {
		c.t.Fatal(err)
	}
	return encoded
}
