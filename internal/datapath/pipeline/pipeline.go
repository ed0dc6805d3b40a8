// Package pipeline streams changes from a database to Kafka, and checkpoints its position in the
// WAL or binlog. Three goroutines do the work:
//   - The reader reads the changes in batches, at most one batch ahead of the publisher.
//   - The publisher turns a batch into messages, gives them sequence numbers, and waits until Kafka
//     has acknowledged them. A topic with a delay is first registered in Raft.
//   - The committer commits the acknowledged position to Raft, then confirms it to the database.
//
// The package guarantees:
//   - Even after a failure, the positions satisfy confirmed <= committed <= acknowledged <= read.
//   - The publishing of a batch begins only while this node holds the pipeline's lease.
//   - The checkpoint does not pass a commit that waits for a synchronous standby.
//   - At most two batches are in memory.
//   - No message goes to a topic that another program or installation had used first.
//   - No change is skipped without a gap.
//   - No failure is retried. The caller restarts the pipeline from its checkpoint, with a new sink.
package pipeline

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

const (
	defaultCommitInterval = 200 * time.Millisecond
	// inFlightGracePeriod is how long the batch in flight may take to become durable after the
	// lease has ended. If the batch takes longer, the next run republishes it.
	inFlightGracePeriod = 5 * time.Second
	// lastCommitTimeout limits the final checkpoint of a run. With a Raft quorum, the commit takes
	// far less time.
	lastCommitTimeout = 2*time.Second + wait.MaxStall
)

// Router turns a change into its messages. *route.Router implements it.
type Router interface {
	// Append appends the change's messages to dst, without setting Seq. The messages share memory
	// with the change's batch and with buf, and are valid until buf is reset.
	Append(dst []kafkasync.Message, buf *route.Buffer, c *source.Change) ([]kafkasync.Message, error)
	touchRules
}

// Config holds the parts of a pipeline. Name, Source, OpenSink, Router and Logger must be set.
type Config struct {
	Name   string
	Source source.Source
	// OpenSink is called once for each run, and once more for each BackfillPublisher that
	// publishes.
	OpenSink func(context.Context) (sink.Sink, error)
	Router   Router
	// KeepsLastPayload reports whether a table's topic is compacted, and has a payload. It is nil
	// if no table's is.
	KeepsLastPayload func(table string) bool
	// Owner may be nil if no other program can reach the broker.
	Owner Owner

	// Topics returns the topics of the captured tables. It is called after the source has been
	// opened. If Topics is nil, the pipeline learns of a topic only at the topic's first message.
	Topics func(ctx context.Context) ([]string, error)
	// Carried groups the given tables by the Kafka topic that they publish to. The pipeline checks
	// these topics for lost messages, and marks their tables for a backfill after a loss. If
	// Carried is nil, no topic is checked.
	Carried func(tables []string) map[string][]string
	// OnlyForStores reports whether a table has a topic only because a store needs one. It may be
	// nil.
	OnlyForStores func(table string) bool
	// Children returns the tables that are captured only because they inherit from a table with a
	// rule, or had its name. It is called once the source is open, and may be nil.
	Children func() []string

	// RunBackfills, if set, runs concurrently with streaming. Backfills publish existing rows
	// through out. An error ends the run.
	RunBackfills func(ctx context.Context, out *BackfillPublisher) error
	// NewCaughtUpCheck is that of source.Server. BackfillPublisher.AwaitLogEnd needs it.
	NewCaughtUpCheck func(context.Context, source.Position) (passed func(source.Position) bool, err error)
	// NewVisibility is called once for each run. It may be nil if no batch is Synchronous.
	NewVisibility func(checkpoint func() source.Position) Visibility
	// QueueTouchQuery queues a touch backfill, which republishes rows that a change to another
	// table affects, such as the order of a changed order line. RunBackfills executes the backfill.
	// If QueueTouchQuery fails, a gap (missed changes) is recorded for the whole affected table
	// instead. After a Fault, it is not called again until the next checkpoint.
	QueueTouchQuery func(ctx context.Context, l route.TouchQuery) error
	// QueuePartitions queues a backfill of a table's partitions. It is nil if the pipeline starts
	// no backfills by itself.
	QueuePartitions func(ctx context.Context, table string, p source.Partitions) error
	Dependents      Dependents

	// SkipsOddRows makes a route.RowError, a sink.RefusedError or a topic that waits a gap of the
	// row's table, instead of a stop.
	SkipsOddRows bool
	// IsTopicMixed reports whether a table's truncate could empty the rows of another pipeline of
	// the config file. The table then gets a gap instead. It may be nil.
	IsTopicMixed func(table string) bool
	// Drops may be nil. Dropped tables then get no truncate.
	Drops Drops
	// Names may be nil. A rule then applies only to the names that it matches.
	Names Names
	// Tracking may be nil if no rule has `track`.
	Tracking Tracking
	// DelayedTopics is shared by all pipelines of a node. It may be nil.
	DelayedTopics *DelayedTopicGate
	// IsBrokerEmbedded says that Kafka's messages end with this process, so that their offsets need
	// not be stored.
	IsBrokerEmbedded bool

	CommitEvery time.Duration // checkpoint interval; default 200 ms
	// CheckTopicsEvery is the interval between checks for messages that Kafka has lost, and between
	// requests for a refused topic; default 1 minute. A loss in a topic that is being written to is
	// detected at once.
	CheckTopicsEvery time.Duration
	Logger           *slog.Logger
}

// Pipeline streams the changes of one source's tables to Kafka, and keeps a checkpoint.
type Pipeline struct {
	cfg           Config
	log           *slog.Logger
	status        *Status
	checkpointNow chan struct{} // see RequestCheckpoint

	topics   atomic.Pointer[topicMonitor] // of the current run, or nil
	refusals sink.Refusals
}

// New validates the configuration; it starts nothing.
func New(cfg Config) (*Pipeline, error) {
	switch {
	case cfg.Name == "":
		return nil, errors.New("pipeline: the name must be set")
	case cfg.Source == nil || cfg.OpenSink == nil || cfg.Router == nil || cfg.Logger == nil:
		return nil, fmt.Errorf("pipeline %s: source, sink, router and logger must be set", cfg.Name)
	case cfg.CommitEvery < 0:
		return nil, fmt.Errorf("pipeline %s: the checkpoint interval must be positive, but is %v", cfg.Name, cfg.CommitEvery)
	case cfg.CommitEvery == 0:
		cfg.CommitEvery = defaultCommitInterval
	}

	if cfg.CheckTopicsEvery <= 0 {
		cfg.CheckTopicsEvery = time.Minute
	}
	if cfg.Topics == nil {
		cfg.Topics = func(context.Context) ([]string, error) { return nil, nil }
	}
	if cfg.Children == nil {
		cfg.Children = func() []string { return nil }
	}
	if cfg.OnlyForStores == nil {
		cfg.OnlyForStores = func(string) bool { return false }
	}
	if cfg.Carried == nil {
		cfg.Carried = func([]string) map[string][]string { return nil }
	}
	if cfg.IsTopicMixed == nil {
		cfg.IsTopicMixed = func(string) bool { return false }
	}
	if cfg.NewVisibility == nil {
		cfg.NewVisibility = func(func() source.Position) Visibility { return alwaysVisible{} }
	}
	if cfg.DelayedTopics == nil {
		cfg.DelayedTopics = &DelayedTopicGate{}
	}
	if cfg.Owner == nil {
		cfg.Owner = soleOwner{}
	}
	if cfg.Drops == nil {
		cfg.Drops = noDrops{}
	}
	if cfg.Names == nil {
		cfg.Names = fixedNames{}
	}
	if cfg.Tracking == nil {
		cfg.Tracking = noTracking{}
	}
	if cfg.Dependents == nil {
		cfg.Dependents = noopDependencyTracker{}
	}

	return &Pipeline{
		cfg:           cfg,
		log:           cfg.Logger.With("pipeline", cfg.Name),
		status:        NewStatus(cfg.Name),
		checkpointNow: make(chan struct{}, 1),
	}, nil
}

// RequestCheckpoint asks for a checkpoint ahead of the next regular one. It does not block.
func (p *Pipeline) RequestCheckpoint() {
	wait.Notify(p.checkpointNow)
}

// Status returns the pipeline's status, which covers all of its runs.
func (p *Pipeline) Status() *Status { return p.status }

// Run streams changes under one lease, starting at the lease's position, until ctx is canceled or
// an error occurs. It returns the cause of ctx, or the first error. ctx must be canceled when the
// lease ends. Reading then stops at once, the batch in flight gets 5 s to become durable, and the
// final checkpoint another 4 s. Run must not be called concurrently.
func (p *Pipeline) Run(ctx context.Context, lease Lease) error {
	p.status.setStarting() // first, or the new epoch would show with the last run's state
	p.status.beginRun(lease.LeaseEpoch(), lease.Position(), time.Now())

	err := p.run(ctx, lease)
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		// Libraries return "context canceled", which hides the real reason.
		err = context.Cause(ctx)
	}

	if errors.Is(err, source.ErrRestart) {
		p.status.SetState(Starting, nil)
		return err
	}

	shown := err
	if ctx.Err() != nil && errors.Is(err, context.Cause(ctx)) {
		shown = nil // the caller ended the run, so this is no failure
	}
	p.status.SetState(Waiting, shown)
	return err
}

func (p *Pipeline) run(ctx context.Context, held Lease) error {
	fresh := held.Position() == ""
	lease := &runLease{Lease: held, router: p.cfg.Router, drops: p.cfg.Drops, dependents: p.cfg.Dependents, queuePartitions: p.cfg.QueuePartitions}
	lease.rows = newRowCounter(held)
	lease.RenameObserver, lease.names = p.cfg.Names, p.cfg.Names
	if !fresh {
		lease.restarted = time.Now()
	}

	if err := p.cfg.Names.Load(lease); err != nil {
		return err
	}
	if err := p.cfg.Dependents.SelectTablesToCapture(ctx, lease); err != nil {
		return err
	}

	out, err := p.cfg.OpenSink(ctx)
	if err != nil {
		return fmt.Errorf("opening the sink: %w", err)
	}
	defer p.closeOrWarn("sink", out)
	defer p.status.watchSink(out)()

	if fresh {
		// Check this before creating a slot, which would retain WAL while the pipeline waits.
		if err := p.requireName(ctx, out); err != nil {
			return err
		}
	}
	from, err := p.ensureStartPosition(ctx, lease)
	if err != nil {
		return err
	}
	if err := p.cfg.Names.Settle(ctx); err != nil {
		return err
	}

	stream, err := p.cfg.Source.Open(ctx, from, lease)
	if err != nil {
		p.newTopicMonitor(lease, out, fresh).checkWithoutSource(ctx)
		return fmt.Errorf("opening the source: %w", err)
	}
	defer p.closeOrWarn("source", stream)
	p.status.setStream(stream, time.Now())
	defer func() { p.status.setStream(nil, time.Now()) }()

	// Like the tables of stores, children come and go without an edit of the config file.
	if err := lease.SaveQueryOnlyTables(ctx, slicesx.SortedSet(lease.QueryOnlyTables(), p.cfg.Children())); err != nil {
		return err
	}

	known := p.newTopicMonitor(lease, out, fresh)
	if err := p.prepareTopics(ctx, lease, out, known); err != nil {
		return err
	}

	p.cfg.Dependents.BeginTracking(ctx)
	p.status.SetState(Streaming, nil)
	return p.streamChanges(ctx, lease, from, stream, out, known)
}

// prepareTopics creates, checks and claims the topics of the captured tables.
func (p *Pipeline) prepareTopics(ctx context.Context, lease Lease, out sink.Sink, known *topicMonitor) error {
	topics, err := p.cfg.Topics(ctx)
	if err != nil {
		return fmt.Errorf("resolving the topic names: %w", err)
	}

	if err := p.requireName(ctx, out); err != nil {
		return err
	}
	if err := known.gate.create(ctx, out, topics); err != nil {
		return fmt.Errorf("preparing the topics: %w", err)
	}
	if err := known.checkTopicsAtStart(ctx); err != nil {
		return err
	}
	return p.claimAtStart(ctx, lease, out, known.fetchedIDs)
}

// ensureStartPosition returns the WAL or binlog position to read from. When the pipeline starts for
// the first time, it sets up the source and commits the current position right away. Without that
// commit, a restart after a crash would pick a later position and lose the changes in between.
func (p *Pipeline) ensureStartPosition(ctx context.Context, lease Lease) (source.Position, error) {
	if from := lease.Position(); from != "" {
		return from, nil
	}

	head, err := p.cfg.Source.PrepareFirstStart(ctx, lease)
	if err != nil {
		return "", fmt.Errorf("preparing the source: %w", err)
	}
	if head == "" {
		return "", errors.New("preparing the source: the database reports no WAL or binlog position")
	}

	// Record that the tables need an initial backfill before committing the position. In the
	// opposite order, a crash in between would leave the existing rows unpublished forever. Both
	// steps must happen in the same run.
	if !lease.HasSkippedChanges() {
		if err := markTablesForInitialBackfill(ctx, lease, head); err != nil {
			return "", err
		}
	}

	if err := lease.Commit(ctx, head); err != nil {
		return "", fmt.Errorf("saving the initial WAL or binlog position: %w", err)
	}
	p.status.recordCheckpoint(head)
	return head, nil
}

// markTablesForInitialBackfill records missed changes (a gap) for each captured table, so that a
// backfill publishes the rows that exist at the initial position.
func markTablesForInitialBackfill(ctx context.Context, lease Lease, head source.Position) error {
	covered := lease.CapturedTables()
	gaps := slicesx.Map(covered, func(c source.Coverage) source.Gap {
		return source.Gap{Table: c.Table, To: head, Kind: source.GapInitial, Cause: source.CauseInitialSnapshot}
	})
	if len(gaps) == 0 {
		return nil
	}

	if err := lease.SaveCapturedTables(ctx, covered, gaps); err != nil {
		return fmt.Errorf("recording which tables need an initial backfill: %w", err)
	}
	return nil
}

// closeOrWarn closes a component at the end of a run, and only logs an error, because the run's
// result is known already.
func (p *Pipeline) closeOrWarn(what string, c io.Closer) {
	if err := c.Close(); err != nil {
		p.log.Warn("a pipeline component could not be closed", "part", what, "err", err)
	}
}

// Checkpoint is a pipeline's position in its source, stored in the cluster. Only the node that
// holds the pipeline's lease has a Checkpoint.
type Checkpoint interface {
	// Position returns the WAL or binlog position that any node committed last, or "" before the
	// first commit.
	Position() source.Position
	// HasSkippedChanges reports whether the pipeline was told to skip a part of the WAL or binlog,
	// and the skip is not yet recorded. The next call of Commit records it, by marking the
	// pipeline's tables as having missed changes.
	HasSkippedChanges() bool
	// LeaseEpoch returns the lease's fencing token, which grows each time the lease is granted.
	LeaseEpoch() uint64
	// Commit returns once a quorum has stored p. Committing the same position twice is harmless. It
	// fails if another lease has been granted since.
	Commit(ctx context.Context, p source.Position) error
}

// SequenceReservation holds the range of sequence numbers that is reserved for this lease.
type SequenceReservation interface {
	// SequenceNumberLimit returns the first sequence number that no lease has reserved.
	SequenceNumberLimit() int64
	// ReserveSequenceNumbersUpTo returns once a quorum has stored the new upper limit.
	ReserveSequenceNumbersUpTo(ctx context.Context, ceiling int64) error
}

// Lease is the part of the cluster's state that a run uses. *raftstate.Lease implements it.
type Lease interface {
	Checkpoint
	source.PipelineState
	SequenceReservation
	DelayedTopicStore
	TopicStateStore
	TruncateStore
	RowCountStore
}
