package pipeline_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func discardLogger() *slog.Logger { return slog.New(slog.DiscardHandler) }

// after waits in the synctest bubble's time.
func after(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// pointFunc is called before and after each call that has an effect outside the process.
type pointFunc func(name string) error

func noCrash(string) error { return nil }

// fakeCluster holds the state that Raft stores of one pipeline. It survives runs.
type fakeCluster struct {
	mu        sync.Mutex
	epoch     uint64
	position  source.Position
	intact    source.Position
	declared  bool
	covered   []source.Coverage
	gaps      []source.Gap // all that were ever registered
	ceiling   int64
	commits   int
	pairs     []kafkasync.Pair
	topics    []sink.Topic
	routes    map[string]string
	queryOnly []string
	truncated []string
	rows      map[string]source.RowCount
	rowWrites int // counts that were written
	point     pointFunc
	onCommits func(source.Position) // called with each position before it is committed
}

func newFakeCluster(point pointFunc) *fakeCluster {
	return &fakeCluster{rows: map[string]source.RowCount{}, point: point, onCommits: func(source.Position) {}}
}

// grant returns a new lease, which fences the one before.
func (c *fakeCluster) grant() *fakeLease {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.epoch++
	return &fakeLease{c: c, epoch: c.epoch, intact: c.intact}
}

type fakeLease struct {
	source.MigrationState // only a real source uses it

	c     *fakeCluster
	epoch uint64

	mu     sync.Mutex
	intact source.Position
}

// apply changes the cluster's state, if the lease is the newest one.
func (l *fakeLease) apply(ctx context.Context, name string, change func()) error {
	if err := l.c.point(name + ", before"); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	l.c.mu.Lock()
	fenced := l.epoch != l.c.epoch
	if !fenced {
		change()
	}
	l.c.mu.Unlock()

	if fenced {
		return errors.New("another lease has been granted")
	}
	return l.c.point(name + ", after")
}

func (l *fakeLease) read() (c fakeCluster) {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	return fakeCluster{
		position: l.c.position, declared: l.c.declared, ceiling: l.c.ceiling, covered: l.c.covered,
		commits: l.c.commits,
	}
}

func (l *fakeLease) Position() source.Position  { return l.read().position }
func (l *fakeLease) HasSkippedChanges() bool    { return false }
func (l *fakeLease) ServerSetupStarted() bool   { return l.read().declared }
func (l *fakeLease) SequenceNumberLimit() int64 { return l.read().ceiling }
func (l *fakeLease) LeaseEpoch() uint64         { return l.epoch }
func (l *fakeLease) HeldSinceEpoch() uint64     { return l.epoch }
func (l *fakeLease) ClusterID() string          { return "world" }
func (l *fakeLease) CapturedTables() []source.Coverage {
	return slices.Clone(l.read().covered)
}

func (l *fakeLease) SaveCapturedTables(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	return l.apply(ctx, "Cover", func() { l.c.covered, l.c.gaps = covered, append(l.c.gaps, gaps...) })
}

func (l *fakeLease) SourceSpecificState() source.Position {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.intact
}

func (l *fakeLease) PositionMinutesAgo() source.Position { return l.read().position }

func (l *fakeLease) SetSourceSpecificState(p source.Position) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.intact = p
}

func (l *fakeLease) VerifyLease(ctx context.Context) error { return l.apply(ctx, "Verify", func() {}) }

func (l *fakeLease) Commit(ctx context.Context, p source.Position) error {
	return l.CommitWithRowCounts(ctx, p, nil)
}

func (l *fakeLease) CommitWithRowCounts(ctx context.Context, p source.Position, rows map[string]int64) error {
	l.c.onCommits(p)
	intact := l.SourceSpecificState()

	return l.apply(ctx, "Commit", func() {
		l.c.position, l.c.intact, l.c.commits = p, intact, l.c.commits+1
		for table, n := range rows {
			l.c.rows[table] = source.RowCount{Rows: n, Measured: l.c.rows[table].Measured}
			l.c.rowWrites++
		}
	})
}

func (l *fakeLease) RowCount(table string) source.RowCount {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	return l.c.rows[table]
}

func (l *fakeLease) SaveRowCounts(ctx context.Context, counts map[string]source.RowCount) error {
	return l.apply(ctx, "Count", func() { maps.Copy(l.c.rows, counts) })
}

func (l *fakeLease) MarkServerSetupStarted(ctx context.Context) error {
	return l.apply(ctx, "Declare", func() { l.c.declared = true })
}

func (*fakeLease) SlotClaim() source.SlotClaim                           { return source.SlotClaim{} }
func (*fakeLease) SaveSlotClaim(context.Context, source.SlotClaim) error { return nil }

func (l *fakeLease) ReserveSequenceNumbersUpTo(ctx context.Context, ceiling int64) error {
	return l.apply(ctx, "Raise", func() { l.c.ceiling = max(l.c.ceiling, ceiling) })
}

func (l *fakeLease) RegisterDelayedTopic(ctx context.Context, pair kafkasync.Pair) error {
	return l.apply(ctx, "Use", func() { l.c.pairs = append(l.c.pairs, pair) })
}

func (l *fakeLease) DelayedTopics() []kafkasync.Pair {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	return slices.Clone(l.c.pairs)
}

func (l *fakeLease) TopicOffsets() []sink.Topic {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	return l.c.topics
}

func (l *fakeLease) SaveTopicOffsets(ctx context.Context, topics []sink.Topic) error {
	return l.apply(ctx, "KeepTopics", func() { l.c.topics = topics })
}

func (l *fakeLease) UpdateTopicOffsets(ctx context.Context, topics []sink.Topic) error {
	return l.apply(ctx, "UpdateTopics", func() { l.c.topics = state.UpdateTopicOffsets{Topics: topics}.Merge(l.c.topics) })
}

func (l *fakeLease) Routes() map[string]string {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	return l.c.routes
}

func (l *fakeLease) SaveRoutes(ctx context.Context, topicByTable map[string]string) error {
	return l.apply(ctx, "KeepRoutes", func() { l.c.routes = topicByTable })
}

func (l *fakeLease) QueryOnlyTables() []string {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	return l.c.queryOnly
}

func (l *fakeLease) SaveQueryOnlyTables(ctx context.Context, tables []string) error {
	return l.apply(ctx, "KeepQueryOnly", func() { l.c.queryOnly = tables })
}

func (l *fakeLease) TruncatedTables() []string {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	return l.c.truncated
}

func (l *fakeLease) SaveTruncatedTables(ctx context.Context, tables []string) error {
	return l.apply(ctx, "KeepTruncates", func() { l.c.truncated = tables })
}

// knows reports whether the cluster knows the pair of a message that carries a delay.
func (c *fakeCluster) knows(m *kafkasync.Message) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return m.Delay == 0 || slices.ContainsFunc(c.pairs, func(p kafkasync.Pair) bool {
		return p.Topic == m.Topic && p.Delay == m.Delay
	})
}

// router makes one message of each change, and an additional tombstone of a delete.
type router struct {
	pipeline.Router // for what only touches need

	refuse string // the Place of the change at which it fails
}

func (router) HasTouchRules() bool { return false }

func (r router) Append(dst []kafkasync.Message, _ *route.Buffer, c *source.Change) ([]kafkasync.Message, error) {
	if r.refuse != "" && c.Place == r.refuse {
		return dst, errRefused
	}

	row := c.New
	if row == nil {
		row = c.Old
	}

	m := kafkasync.Message{
		Topic: c.Table.Name, Op: c.Op, Table: c.Table.Name, Committed: c.Committed, Pos: c.Place,
		Delay: time.Minute,
	}
	if row != nil {
		m.Key, m.Value = row[0].Bytes, row[0].Bytes
	}

	dst = append(dst, m)
	if c.Op == kafkasync.Deleted {
		m.Value = nil
		dst = append(dst, m)
	}
	return dst, nil
}

// carried implements Config.Carried for router: each table has a topic of the same name.
func carried(tables []string) map[string][]string {
	topics := map[string][]string{}
	for _, table := range tables {
		topics[table] = []string{table}
	}
	return topics
}

var errRefused = errors.New("this change has no key")

// sinkFunc is a sink that consists of its Publish function.
type sinkFunc func(context.Context, []kafkasync.Message) error

func (f sinkFunc) Publish(ctx context.Context, msgs []kafkasync.Message) error { return f(ctx, msgs) }
func (f sinkFunc) EnsureTopicsExist(context.Context, []string) error           { return nil }
func (f sinkFunc) SetKnownEndOffsets([]sink.Topic)                             {}
func (f sinkFunc) AckedEndOffsets() []sink.Topic                               { return nil }
func (f sinkFunc) FetchTopics(context.Context, []string) ([]sink.Topic, error) { return nil, nil }
func (f sinkFunc) Close() error                                                { return nil }

func (f sinkFunc) PrepareDelayedTopics(context.Context, []kafkasync.Pair) error { return nil }

func (f sinkFunc) open(context.Context) (sink.Sink, error) { return f, nil }

func newPipeline(t testing.TB, src source.Source, open func(context.Context) (sink.Sink, error)) *pipeline.Pipeline {
	t.Helper()
	p, err := pipeline.New(pipeline.Config{
		Name: "shop", Source: src, OpenSink: open, Router: router{},
		Carried: carried, Logger: discardLogger(),
	})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func insert(id int64) sourcetest.Tx {
	return sourcetest.Tx{{Kind: sourcetest.Insert, Row: sourcetest.ItemRow(id, fmt.Sprint("item ", id))}}
}
