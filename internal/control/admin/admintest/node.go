// Package admintest provides a single node for tests of admin commands: real Raft, supervisor and
// pipeline, between an in-memory source and sink.
package admintest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/admin"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/installation"
	"github.com/kafkasync/kafkasync/internal/control/leader"
	"github.com/kafkasync/kafkasync/internal/control/raftstore"
	"github.com/kafkasync/kafkasync/internal/control/status"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/sinktest"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

const timeout = 20 * time.Second

// Node is a single node with real Raft and one pipeline, from an in-memory source to an in-memory
// sink. Its Operator is set by Start.
type Node struct {
	*admin.Operator

	Raft      *raftstate.Node
	Source    *Source
	NextFault atomic.Pointer[kafkasync.Fault] // if set, the error of every call of Stream.Next
	Captured  atomic.Bool                     // whether the rules capture the tables
	Name      string                          // of the pipeline; "shop" by default
	Slotless  bool                            // the database has no replication slots
	Stop      func()

	sink sinktest.Memory
	dir  string
}

// NewNode returns a node that has not been started.
func NewNode(t *testing.T) *Node {
	t.Helper()
	n := &Node{dir: t.TempDir(), Name: "shop", Stop: func() {}}
	n.Source = &Source{Memory: sourcetest.NewMemory(100, n.injectReadFault)}
	n.Captured.Store(true)
	t.Cleanup(func() { n.Stop() })
	return n
}

// NewStreamingNode returns a node whose pipeline is streaming.
func NewStreamingNode(t *testing.T) *Node {
	t.Helper()
	n := NewNode(t)
	n.Start(t)
	n.AwaitState(t, pipeline.Streaming)
	return n
}

// Start runs the node. It may be called again after Stop.
func (n *Node) Start(t *testing.T) {
	t.Helper()
	quiet := slog.New(slog.DiscardHandler)
	raft, err := raftstate.New(raftstate.Config{ID: "a", Dir: n.dir, Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}

	pipe, err := pipeline.New(pipeline.Config{
		Name:        n.Name,
		Source:      n.Source,
		Router:      idRouter{},
		Logger:      quiet,
		CommitEvery: time.Millisecond,
		OpenSink:    func(ctx context.Context) (sink.Sink, error) { return n.sink.Open(ctx) },
	})
	if err != nil {
		t.Fatal(err)
	}

	s := supervisor.New(supervisor.Config{
		Name:     n.Name,
		Raft:     raft,
		Run:      pipe.Run,
		Source:   n.Source,
		Status:   pipe.Status(),
		Logger:   quiet,
		Siblings: func() supervisor.Pipelines { return n.Pipelines },
	})

	name := installation.NewName(installation.NameConfig{})
	n.Raft = raft
	n.Operator = &admin.Operator{
		Peers:      raft,
		Membership: raft,
		Name:       name,
		Logger:     quiet,
		Hold:       raft.HoldLease,
		Pipelines: supervisor.Pipelines{{
			Name:       n.Name,
			Status:     pipe.Status(),
			Source:     n.Source,
			Router:     &route.Router{},
			Supervisor: s,
			Slotless:   n.Slotless,
			Backfills:  &raftstore.Repository{Pipeline: n.Name, Mode: backfill.All, Raft: raft},
			Captures:   func(string) bool { return n.Captured.Load() },
			Unmentioned: func(tables []string) []string {
				if n.Captured.Load() {
					return nil
				}
				return tables
			},
		}},
	}
	n.Stores = leader.New(&config.Config{}, name, raft, nil, n.Pipelines, quiet)
	n.ClusterStatus = n.NewStatusCollector().ClusterStatus

	late, closeRaft := context.WithCancel(context.WithoutCancel(t.Context()))
	ctx, cancel := context.WithCancel(late)
	var pipelines, state sync.WaitGroup
	state.Go(func() {
		if err := raft.Run(late); err != nil {
			t.Errorf("keeping the state: %v", err)
		}
	})
	pipelines.Go(func() { s.Run(ctx) })

	n.Stop = sync.OnceFunc(func() {
		cancel()
		pipelines.Wait()
		closeRaft()
		state.Wait()
	})
}

// NewStatusCollector returns a status collector for the node.
func (n *Node) NewStatusCollector() *status.Collector {
	return status.New(status.Config{
		Peers:      n.Raft,
		CheckReady: n.Raft.Ready,
		Delays:     &FakeDelayers{},
		Pipelines:  n.Pipelines,
		Stores:     NoStores{},
	})
}

// AwaitState waits until the pipeline is in the wanted state.
func (n *Node) AwaitState(t *testing.T, want pipeline.State) {
	t.Helper()
	n.Eventually(t, "the pipeline to be "+string(want), func() bool { return n.Pipelines[0].Status.Snapshot(time.Now()).State == want })
}

// Eventually waits until a condition holds.
func (n *Node) Eventually(t *testing.T, what string, is func() bool) {
	t.Helper()
	devtest.Eventually(t, timeout, func() string {
		if is() {
			return ""
		}
		return fmt.Sprintf("waited in vain for %s; the pipeline is %+v", what, n.Pipelines[0].Status.Snapshot(time.Now()))
	})
}

// CommitRow commits a row to the in-memory source. If awaitCheckpoint is set, it then waits until
// the pipeline's checkpoint is past the row.
func (n *Node) CommitRow(t *testing.T, id int64, awaitCheckpoint bool) {
	t.Helper()
	n.Source.Commit(sourcetest.Tx{{Kind: sourcetest.Insert, Row: sourcetest.ItemRow(id, "an item")}})
	if awaitCheckpoint {
		n.Eventually(t, "the position to move", func() bool { return n.State(n.Name).Position == n.Source.EndPosition() })
	}
}

// LoseSlot drops the slot, and waits until the pipeline has stopped.
func (n *Node) LoseSlot(t *testing.T) {
	t.Helper()
	n.Source.LoseSlot()
	n.AwaitState(t, pipeline.Stopped)
}

// InjectFatalError makes the pipeline stop with a fatal error, now and after every restart. It
// returns the stopped pipeline's last checkpoint.
func (n *Node) InjectFatalError(t *testing.T, what string) source.Position {
	t.Helper()
	n.NextFault.Store(&kafkasync.Fault{Class: kafkasync.Stop, What: what, Risk: "it", Fix: "skip it"})
	n.CommitRow(t, 100, false) // ends the blocked call of Next; the next call fails
	n.AwaitState(t, pipeline.Stopped)
	return n.State("shop").Position // may be before or after that row
}

// PublishedKeys returns the keys of the published messages.
func (n *Node) PublishedKeys() (ids []string) {
	for _, m := range n.sink.Records() {
		ids = append(ids, string(m.Key))
	}
	return ids
}

// MustExecute executes an admin command that must succeed.
func (n *Node) MustExecute(t *testing.T, o api.Command) api.Result {
	t.Helper()
	result, err := n.ExecuteCommand(t.Context(), o)
	if err != nil {
		t.Fatalf("%#v: %v", o, err)
	}
	return result
}

// ExpectRefusal executes an admin command that must be rejected, and returns the refusal.
func (n *Node) ExpectRefusal(t *testing.T, o api.Command) *api.Refusal {
	t.Helper()
	_, err := n.ExecuteCommand(t.Context(), o)
	var refusal *api.Refusal
	if !errors.As(err, &refusal) {
		t.Fatalf("%#v: got %v, want a refusal", o, err)
	}
	return refusal
}

// idRouter turns each change into one message, whose key is the row's id.
type idRouter struct{ pipeline.Router }

func (idRouter) HasTouchRules() bool { return false }

func (idRouter) Append(dst []kafkasync.Message, _ *route.Buffer, c *source.Change) ([]kafkasync.Message, error) {
	id, err := strconv.Atoi(string(c.New[0].Bytes))
	return append(dst, kafkasync.Message{
		Topic: c.Table.Name,
		Op:    c.Op,
		Table: c.Table.Name,
		Key:   strconv.AppendInt(nil, int64(id), 10),
	}), err
}

// State returns a pipeline's Raft state.
func (n *Node) State(name string) raftstate.Pipeline { return cluster.PipelineState(n.Peers, name) }

// NoStores implements status.Stores for a node without stores.
type NoStores struct{}

// AddStoresToStatus adds nothing.
func (NoStores) AddStoresToStatus(*api.Status) {}

// ChartSamples returns nil.
func (NoStores) ChartSamples(time.Time) map[string]pipeline.MetricsSample { return nil }

// FakeDelayers is a fake of the components that resend messages after a delay. It sends nothing,
// and only holds a count of lost delay messages that no operator has acknowledged.
type FakeDelayers struct{ Unacknowledged uint64 }

// Status returns nil.
func (*FakeDelayers) Status() []api.Delay { return nil }

// AcknowledgeLostMessages returns d.Unacknowledged, and resets it to 0.
func (d *FakeDelayers) AcknowledgeLostMessages() (lost uint64) {
	lost = d.Unacknowledged
	d.Unacknowledged = 0
	return lost
}

// injectReadFault is a hook that makes the source's Next fail with n.NextFault, if that is set.
func (n *Node) injectReadFault(p sourcetest.HookPoint) error {
	if fault := n.NextFault.Load(); fault != nil && p == sourcetest.BeforeNext {
		return fault
	}
	return nil
}
