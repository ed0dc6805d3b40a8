package node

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
	"github.com/kafkasync/kafkasync/internal/admin"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/internal/backfill/raftstore"
	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/internal/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/status"
	"github.com/kafkasync/kafkasync/internal/store/leader"
	"github.com/kafkasync/kafkasync/internal/supervisor"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/sinktest"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

const patience = 20 * time.Second

// testLog is a log in memory that also has the methods of a database.
type testLog struct {
	*sourcetest.Memory

	left []string                        // statements that Dismantle leaves to the operator
	was  []string                        // the same for an earlier slot
	gone atomic.Pointer[kafkasync.Fault] // of Guard
	back bool                            // Seek says that nothing is skipped
	heir bool                            // it has the slot of each removed pipeline

	foreign error // not nil: the slot is somebody else's

	protected atomic.Int32 // calls of KeepWritable

	unreached func() error // nil: it can be reached
}

func (l *testLog) Reach(context.Context) error {
	if l.unreached == nil {
		return nil
	}
	return l.unreached()
}

func (l *testLog) Guard(_ context.Context, at source.Position, _ time.Time) (source.Kept, error) {
	if gone := l.gone.Load(); gone != nil {
		return source.Kept{}, gone
	}
	return source.Kept{Bytes: 4096, Data: "log behind " + string(at)}, nil
}

func (l *testLog) KeepWritable(context.Context, source.Position) error {
	l.protected.Add(1)
	return nil
}

func (l *testLog) Uncovered() map[string]error  { return nil }
func (l *testLog) RetainedBytes() int64         { return 4096 }
func (l *testLog) Withdraw(table string) string { return "ALTER PUBLICATION p DROP TABLE " + table }

func (l *testLog) RequireOwnSlot(context.Context, source.Position) error { return l.foreign }

func (l *testLog) Outdated(context.Context) ([]string, error) { return l.was, nil }

func (l *testLog) Dismantle(ctx context.Context) ([]string, error) {
	_, err := l.Memory.Dismantle(ctx)
	return l.left, err
}

// HasSlotOf needs the positions of both pipelines.
func (l *testLog) HasSlotOf(_ string, at, own source.Position) bool {
	return l.heir && at != "" && own != ""
}

// DismantleRemoved finds the slot of pipeline shop.
func (l *testLog) DismantleRemoved(_ context.Context, pipeline string, at source.Position, covered []source.Coverage) (bool, []string, error) {
	return pipeline == "shop" && at != "" && len(covered) > 0, l.left, nil
}

func (l *testLog) Seek(ctx context.Context, from, to source.Position) (bool, error) {
	skips, err := l.Memory.Seek(ctx, from, to)
	return skips && !l.back, err
}

// broken makes the next calls of Next fail with its fault.
type broken struct {
	fault atomic.Pointer[kafkasync.Fault]
}

func (b *broken) hook(p sourcetest.Point) error {
	if fault := b.fault.Load(); fault != nil && p == sourcetest.BeforeNext {
		return fault
	}
	return nil
}

// world is a node with one pipeline, "shop", from a log in memory to a sink in memory.
type world struct {
	*admin.Operator

	raft     *raftstate.Node
	log      *testLog
	broken   broken
	sink     sinktest.Memory
	captured atomic.Bool // by the rules
	name     string      // of the pipeline
	slotless bool        // the database has no replication slots
	dir      string
	stop     func()
}

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{dir: t.TempDir(), name: "shop", stop: func() {}}
	w.log = &testLog{Memory: sourcetest.NewMemory(100, w.broken.hook)}
	w.captured.Store(true)
	t.Cleanup(func() { w.stop() })
	return w
}

// newStreaming returns a world whose pipeline is publishing.
func newStreaming(t *testing.T) *world {
	t.Helper()
	w := newWorld(t)
	w.start(t)
	w.until(t, pipeline.Streaming)
	return w
}

// start runs the node, also again after stop.
func (w *world) start(t *testing.T) {
	t.Helper()
	quiet := slog.New(slog.DiscardHandler)
	raft, err := raftstate.New(raftstate.Config{ID: "a", Dir: w.dir, Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	pipe, err := pipeline.New(pipeline.Config{
		Name: w.name, Source: w.log, Router: idOnly{}, Logger: quiet, CommitEvery: time.Millisecond,
		OpenSink: func(ctx context.Context) (sink.Sink, error) { return w.sink.Open(ctx) },
	})
	if err != nil {
		t.Fatal(err)
	}
	s := supervisor.New(supervisor.Config{
		Name: w.name, Raft: raft, Run: pipe.Run, Source: w.log, Status: pipe.Status(), Logger: quiet,
		Siblings: func() supervisor.Pipelines { return w.Pipelines },
	})
	w.raft = raft
	w.Operator = &admin.Operator{Peers: raft, Membership: raft, Logger: quiet, Hold: raft.Hold, Pipelines: supervisor.Pipelines{{
		Name: w.name, Status: pipe.Status(), Source: w.log, Router: &route.Router{}, Supervisor: s, Slotless: w.slotless,
		Backfills: &raftstore.Store{Pipeline: w.name, Mode: backfill.All, Raft: raft},
		Captures:  func(string) bool { return w.captured.Load() }, Mentions: func(string) bool { return w.captured.Load() },
	}}}
	w.Stores = leader.New(&config.Config{}, raft, nil, w.Pipelines, quiet)
	late, closeRaft := context.WithCancel(context.WithoutCancel(t.Context()))
	ctx, cancel := context.WithCancel(late)
	var pipelines, state sync.WaitGroup
	state.Go(func() {
		if err := raft.Run(late); err != nil {
			t.Errorf("keeping the state: %v", err)
		}
	})
	pipelines.Go(func() { s.Run(ctx) })
	w.stop = sync.OnceFunc(func() {
		cancel()
		pipelines.Wait()
		closeRaft()
		state.Wait()
	})
}

// report is the report of the node.
func (w *world) report() *status.Collector {
	return status.New(status.Config{Peers: w.raft, CheckReady: w.raft.Ready, Delays: &lostMessages{}, Pipelines: w.Pipelines, Stores: noStores{}})
}

// until waits for a state of the pipeline.
func (w *world) until(t *testing.T, want pipeline.State) {
	t.Helper()
	w.eventually(t, "the pipeline to be "+string(want), func() bool { return w.Pipelines[0].Status.Snapshot(time.Now()).State == want })
}

func (w *world) eventually(t *testing.T, what string, is func() bool) {
	t.Helper()
	devtest.Eventually(t, patience, func() string {
		if is() {
			return ""
		}
		return fmt.Sprintf("waited in vain for %s; the pipeline is %+v", what, w.Pipelines[0].Status.Snapshot(time.Now()))
	})
}

// write commits an item and, unless the pipeline does not run, waits until its position is past it.
func (w *world) write(t *testing.T, id int64, runs bool) {
	t.Helper()
	w.log.Commit(sourcetest.Tx{{Kind: sourcetest.Insert, Row: sourcetest.Item(id, "an item")}})
	if runs {
		w.eventually(t, "the position to move", func() bool { return w.state(w.name).Position == w.log.End() })
	}
}

// lose removes the slot and waits until the pipeline has noticed and stopped.
func (w *world) lose(t *testing.T) {
	t.Helper()
	w.log.Disconnect()
	if err := w.log.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.until(t, pipeline.Stopped)
}

// breakDown makes the pipeline stop, and every further run as well. It returns the position.
func (w *world) breakDown(t *testing.T, what string) source.Position {
	t.Helper()
	w.broken.fault.Store(&kafkasync.Fault{Class: kafkasync.Stop, What: what, Risk: "it", Fix: "skip it"})
	w.write(t, 100, false) // ends the call that waits; the next one fails
	w.until(t, pipeline.Stopped)
	return w.state("shop").Position // it may have got past that, or not
}

func (w *world) published() (ids []string) {
	for _, m := range w.sink.Records() {
		ids = append(ids, string(m.Key))
	}
	return ids
}

// command executes an admin command that must succeed.
func (w *world) command(t *testing.T, o api.Order) api.Result {
	t.Helper()
	result, err := w.Operate(t.Context(), o)
	if err != nil {
		t.Fatalf("%#v: %v", o, err)
	}
	return result
}

// refused carries out a command that must be refused, and returns the refusal.
func (w *world) refused(t *testing.T, o api.Order) *api.Refusal {
	t.Helper()
	_, err := w.Operate(t.Context(), o)
	var refusal *api.Refusal
	if !errors.As(err, &refusal) {
		t.Fatalf("%#v: got %v, want a refusal", o, err)
	}
	return refusal
}

// idOnly makes one message of a change, whose key is the row's number.
type idOnly struct{ pipeline.Router }

func (idOnly) HasTouches() bool { return false }

func (idOnly) Append(dst []kafkasync.Message, _ *route.Buffer, c *source.Change) ([]kafkasync.Message, error) {
	id, err := strconv.Atoi(string(c.New[0].Bytes))
	return append(dst, kafkasync.Message{Topic: c.Table.Name, Op: c.Op, Table: c.Table.Name, Key: strconv.AppendInt(nil, int64(id), 10)}), err
}

func (w *world) state(name string) raftstate.Pipeline { return cluster.StateOf(w.Peers, name) }
