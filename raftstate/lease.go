package raftstate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

// Lease is the exclusive right to run a pipeline. Each new lease has a higher epoch, and makes
// writes through older leases fail with ErrFenced. Until a newer lease is granted, a Lease can
// still commit positions, even after its context is canceled. Its methods may be called
// concurrently, but only one goroutine may call Commit.
type Lease struct {
	node           *Node
	pipeline       string
	epoch          uint64
	heldSince      uint64
	setupStarted   bool
	skippedChanges bool

	editingNotices wait.Mutex

	mu                                  sync.Mutex
	capturedTables                      []source.Coverage
	position                            source.Position
	sourceState                         source.Position // stored with the next commit
	history                             positionHistory
	lastStartedCommit, lastStoredCommit uint64 // numbers of the last commit started and the last confirmed
	sequenceLimit                       int64
}

func newLease(n *Node, pipeline string, r state.PipelineState) *Lease {
	return &Lease{
		node:              n,
		pipeline:          pipeline,
		epoch:             r.Epoch,
		heldSince:         n.grants.add(pipeline, r.Epoch),
		setupStarted:      r.Declared,
		skippedChanges:    r.HasSkippedChanges(),
		capturedTables:    r.Covered,
		position:          r.Position,
		sourceState:       r.SourceState,
		history:           positionHistory{earlier: cmp.Or(r.MinutesAgo, r.Position), next: r.Position, since: time.Now()},
		lastStartedCommit: r.N,
		lastStoredCommit:  r.N,
		sequenceLimit:     r.Ceiling,
	}
}

// Position returns the last position committed by this lease or an earlier one. It is "" before the
// first commit.
func (l *Lease) Position() source.Position {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.position
}

// PositionMinutesAgo returns the pipeline's position from several minutes ago, or Position if none
// is known.
func (l *Lease) PositionMinutesAgo() source.Position {
	l.mu.Lock()
	defer l.mu.Unlock()
	return cmp.Or(l.history.earlier, l.position)
}

// LeaseEpoch returns the lease's epoch, which starts at 1 and grows with each new lease of the
// pipeline.
func (l *Lease) LeaseEpoch() uint64 { return l.epoch }

// HeldSinceEpoch implements source.Lease.
func (l *Lease) HeldSinceEpoch() uint64 { return l.heldSince }

// ServerSetupStarted reports whether an earlier holder of the lease began to set up the database
// (see MarkServerSetupStarted). The result is fixed when the lease is acquired.
func (l *Lease) ServerSetupStarted() bool { return l.setupStarted }

// HasSkippedChanges reports whether part of the WAL or binlog was skipped, and the affected tables
// are not yet marked as having missed changes. The next Commit marks them. The result is fixed when
// the lease is acquired.
func (l *Lease) HasSkippedChanges() bool { return l.skippedChanges }

// SequenceNumberLimit returns the first sequence number that is not reserved yet. All numbers that
// earlier leases have used are lower.
func (l *Lease) SequenceNumberLimit() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sequenceLimit
}

// Commit returns once a quorum has stored p. Committing the last position again
// does nothing. After an error p may or may not have been stored.
func (l *Lease) Commit(ctx context.Context, p source.Position) error {
	return l.CommitWithRowCounts(ctx, p, nil)
}

// CommitWithRowCounts is Commit that also stores how many rows some tables have at p. A count that
// missed changes have frozen stays as it is.
func (l *Lease) CommitWithRowCounts(ctx context.Context, p source.Position, rows map[string]int64) error {
	if p == "" {
		return errors.New("an empty WAL or binlog position cannot be committed")
	}

	l.mu.Lock()
	if p == l.position && l.lastStartedCommit == l.lastStoredCommit && len(rows) == 0 {
		l.mu.Unlock()
		return nil
	}
	l.lastStartedCommit++
	c := state.Commit{
		Pipeline:    l.pipeline,
		Epoch:       l.epoch,
		N:           l.lastStartedCommit,
		Position:    p,
		SourceState: l.sourceState,
		MinutesAgo:  l.history.recordPosition(p, time.Now()),
		Rows:        rows,
	}
	l.mu.Unlock()

	start := time.Now()
	if _, err := l.node.propose(ctx, c); err != nil {
		return fmt.Errorf("committing the position of pipeline %q: %w", l.pipeline, err)
	}
	l.node.cfg.Observe(time.Since(start))

	l.mu.Lock()
	defer l.mu.Unlock()
	l.position = p
	l.lastStoredCommit = c.N
	return nil
}

// MarkServerSetupStarted records that the setup of the source database is about to start, and waits
// for a quorum.
func (l *Lease) MarkServerSetupStarted(ctx context.Context) error {
	if _, err := l.node.propose(ctx, state.MarkDatabaseSetupStarted{Pipeline: l.pipeline, Epoch: l.epoch}); err != nil {
		return fmt.Errorf("recording that the database setup of pipeline %q has started: %w", l.pipeline, err)
	}
	return nil
}

// put writes to one of the pipeline's buckets, unless a newer lease was granted.
func (l *Lease) put(ctx context.Context, c state.Put) error { return l.node.putFenced(ctx, c, l.epoch) }

// patch is put for a value that grows with the number of tables.
func (l *Lease) patch(ctx context.Context, c state.Put) error {
	c.Epoch = l.epoch
	_, err := l.node.proposeAsPatch(ctx, c)
	return err
}

// SlotClaim returns what this lease or an earlier one saved with SaveSlotClaim.
func (l *Lease) SlotClaim() source.SlotClaim {
	return bucketValue(l.node.machine, state.SlotClaimsBucket(), l.pipeline)
}

// SaveSlotClaim stores which replication slot is the pipeline's own, and waits for a quorum. The
// zero value withdraws the claim.
func (l *Lease) SaveSlotClaim(ctx context.Context, claim source.SlotClaim) error {
	if err := l.put(ctx, state.SlotClaimsBucket().Put(l.pipeline, claim)); err != nil {
		return fmt.Errorf("recording the replication slot of pipeline %q: %w", l.pipeline, err)
	}
	return nil
}

// ReserveSequenceNumbersUpTo reserves the sequence numbers below limit for this pipeline's messages
// (their "seq" header), and waits for a quorum. The next leader starts at limit, so it never reuses
// a number. The call does nothing if those numbers are already reserved.
func (l *Lease) ReserveSequenceNumbersUpTo(ctx context.Context, limit int64) error {
	if limit <= l.SequenceNumberLimit() {
		return nil
	}

	r, err := l.node.propose(ctx, state.ReserveSequenceNumbers{Pipeline: l.pipeline, Epoch: l.epoch, Ceiling: limit})
	if err != nil {
		return fmt.Errorf("reserving sequence numbers for pipeline %q up to %d: %w", l.pipeline, limit, err)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.sequenceLimit = max(l.sequenceLimit, r.Ceiling)
	return nil
}

// ClusterID returns the cluster's ID.
func (l *Lease) ClusterID() string { return l.node.machine.clusterID() }

// CapturedTables returns the pipeline's captured tables. The caller may change the list.
func (l *Lease) CapturedTables() []source.Coverage {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.capturedTables)
}

// SaveCapturedTables atomically replaces the list of captured tables and adds gaps (ranges of
// missed changes). It waits for a quorum.
func (l *Lease) SaveCapturedTables(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	if err := l.forgetNoticesOfRemovedTables(ctx, covered); err != nil {
		return err
	}

	r, err := l.node.proposeAsPatch(ctx,
		state.SetCapturedTables{Pipeline: l.pipeline, Epoch: l.epoch, Covered: covered, Gaps: l.sparingRecreated(gaps)})
	if err != nil {
		return fmt.Errorf("storing the captured tables of pipeline %q: %w", l.pipeline, err)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.capturedTables = r.Covered
	return nil
}

// sparingRecreated returns a copy of gaps, none of which replaces the open gap of a recreated table.
// The sweep would otherwise no longer wait for the restore that is loading that table. The state
// machine cannot have this rule, because it must replay the logs of releases that lacked it.
func (l *Lease) sparingRecreated(gaps []source.Gap) []source.Gap {
	if len(gaps) == 0 {
		return nil
	}

	recreatedAt := map[string]source.Position{}
	for _, p := range l.node.Status().Pipelines {
		for _, g := range p.Gaps {
			if p.Name == l.pipeline && g.Kind == source.GapRecreated {
				recreatedAt[g.Table] = g.To
			}
		}
	}

	gaps = slices.Clone(gaps)
	for i := range gaps {
		if g := &gaps[i]; g.From == "" && g.Guarded() && g.Kind != source.GapRecreated {
			g.From = recreatedAt[g.Table]
		}
	}
	return gaps
}

// RegisterDelayedTopic records that messages in p.Topic may ask to be resent after
// p.Delay, and returns once a quorum has stored that. Call it before publishing the first such
// message.
//
// The delayer starts reading at the offsets p.Ends. Registering the same topic and delay again
// does not move that start, unless the topic was recreated. Call Node.RegisterDelayRules first: a
// topic that no node's rules mention counts as unused, and may be unregistered during this call.
func (l *Lease) RegisterDelayedTopic(ctx context.Context, p kafkasync.Pair) error {
	if _, err := l.node.propose(ctx, state.RegisterDelayedTopic{Pipeline: l.pipeline, Epoch: l.epoch, Pair: p}); err != nil {
		return fmt.Errorf("recording that pipeline %q publishes to topic %q with a delay of %s: %w", l.pipeline, p.Topic, p.Delay, err)
	}
	return nil
}

// DelayedTopics returns the topics of all pipelines that are registered for delay
// messages.
func (l *Lease) DelayedTopics() []kafkasync.Pair {
	topics, _ := l.node.DelayedTopics()
	return topics
}

// SourceSpecificState returns a value that the database source keeps with the checkpoint: the last
// binlog file position on MySQL, and the name of the replication slot on Postgres. It is "" if
// unknown.
func (l *Lease) SourceSpecificState() source.Position {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sourceState
}

// SetSourceSpecificState sets the value that the database source keeps with the checkpoint, such as
// the name of its replication slot. The value is written to Raft by the next Commit that moves the
// position.
func (l *Lease) SetSourceSpecificState(p source.Position) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sourceState = p
}

// VerifyLease confirms with a quorum that, at the time of the call, this node was the leader and no
// newer lease of the pipeline had been granted.
func (l *Lease) VerifyLease(ctx context.Context) error {
	// Checking that this node is the leader is not enough. This node may have lost leadership,
	// another leader may have granted a lease, and this node may have been reelected without having
	// applied that grant yet. The barrier waits for all earlier entries.
	if err := l.node.Barrier(ctx); err != nil {
		return fmt.Errorf("verifying the lease of pipeline %q: %w", l.pipeline, err)
	}

	if current := l.node.machine.epoch(l.pipeline); current != l.epoch {
		return fmt.Errorf("the lease has epoch %d, but pipeline %q is at epoch %d: %w", l.epoch, l.pipeline, current, ErrFenced)
	}
	return nil
}

// SkipChangesUpTo moves the pipeline's checkpoint to resumeAt without reading the changes in
// between. Each captured table is marked as having missed those changes, with the given cause. If
// resumeAt is "", the database is set up again as on a first start, for example with a new
// replication slot, and the missed range ends wherever reading then begins.
//
// Afterwards, the lease may only be used to start the pipeline.
func (l *Lease) SkipChangesUpTo(ctx context.Context, resumeAt source.Position, cause string) error {
	if err := l.SaveDefinitions(ctx, ""); err != nil { // the skipped log may have DDL
		return err
	}

	l.SetSourceSpecificState("") // the state machine clears it too, and a later commit must not restore it
	if _, err := l.node.propose(ctx, state.SkipChanges{Pipeline: l.pipeline, Epoch: l.epoch, Position: resumeAt, Cause: cause}); err != nil {
		return fmt.Errorf("skipping changes of pipeline %q: %w", l.pipeline, err)
	}
	return nil
}

// MoveToServer commits a position on another server, without a gap. It first forgets what is valid
// only on the previous one.
func (l *Lease) MoveToServer(ctx context.Context, p source.Position) error {
	for _, c := range []state.Put{
		state.DefinitionsBucket().Put(l.pipeline, ""),
		state.DefinitionsHorizonBucket().Put(l.pipeline, ""),
		state.HorizonsBucket().Put(l.pipeline, nil),
	} {
		if err := l.put(ctx, c); err != nil {
			return fmt.Errorf("forgetting the previous server of pipeline %q: %w", l.pipeline, err)
		}
	}

	l.mu.Lock()
	l.history = positionHistory{}
	l.mu.Unlock()

	return l.Commit(ctx, p)
}

// SetPipelinePausedSince pauses the pipeline by storing the start time of the pause, and waits for
// a quorum. The zero time resumes the pipeline. The change takes effect with the next lease.
func (l *Lease) SetPipelinePausedSince(ctx context.Context, since time.Time) error {
	if err := l.put(ctx, state.PauseTimesBucket().Put(l.pipeline, since)); err != nil {
		return fmt.Errorf("recording whether pipeline %q is paused: %w", l.pipeline, err)
	}
	return nil
}

// SlotOverflowTimes returns one time for each restart of the pipeline that followed its
// replication slot exceeding the WAL retention limit. It covers all nodes.
func (l *Lease) SlotOverflowTimes() []time.Time {
	return bucketValue(l.node.machine, state.SlotOverflowsBucket(), l.pipeline)
}

// SaveSlotOverflowTimes stores the list that SlotOverflowTimes returns, and waits for a
// quorum.
func (l *Lease) SaveSlotOverflowTimes(ctx context.Context, times []time.Time) error {
	if err := l.put(ctx, state.SlotOverflowsBucket().Put(l.pipeline, times)); err != nil {
		return fmt.Errorf("recording that pipeline %q resumes after its slot exceeded the WAL retention limit: %w", l.pipeline, err)
	}
	return nil
}

// TruncatedTables returns what this lease or an earlier one saved with SaveTruncatedTables.
func (l *Lease) TruncatedTables() []string {
	return bucketValue(l.node.machine, state.TruncatesBucket(), l.pipeline)
}

// SaveTruncatedTables stores the recently truncated tables, and waits for a quorum.
func (l *Lease) SaveTruncatedTables(ctx context.Context, tables []string) error {
	return l.put(ctx, state.TruncatesBucket().Put(l.pipeline, tables))
}

// DeletePipelineState deletes the pipeline's state except for its epoch and sequence number limit,
// so that epochs and sequence numbers keep increasing if it starts again. The lease must not be
// used afterwards.
func (l *Lease) DeletePipelineState(ctx context.Context) error {
	l.SetSourceSpecificState("")
	commands := []state.Command{state.DropPipeline{Pipeline: l.pipeline, Epoch: l.epoch}}
	// Also delete the pipeline's entries in the state buckets, such as its pause time. Otherwise a
	// later pipeline with the same name could start paused.
	for _, put := range l.node.machine.putsToDeletePipeline(l.pipeline) {
		put.Epoch = l.epoch
		commands = append(commands, put)
	}

	for _, c := range commands {
		if _, err := l.node.propose(ctx, c); err != nil {
			return fmt.Errorf("dropping pipeline %q: %w", l.pipeline, err)
		}
	}
	return nil
}

// SaveBackfill stores the backfill f, and in the same step removes the ranges of missed changes
// that are now repaired. It returns the stored backfill once a quorum has it. An f.ID of 0 creates
// a backfill; an empty f.Data deletes one. It fails with ErrBackfillChanged if f.Revision is stale.
//
// Only the leader may call it.
func (n *Node) SaveBackfill(ctx context.Context, pipeline string, f Backfill, repaired []source.Gap) (Backfill, error) {
	r, err := n.propose(ctx, state.SaveBackfill{Pipeline: pipeline, ID: f.ID, Revision: f.Revision, Data: f.Data, Closed: repaired})
	if err != nil {
		return Backfill{}, fmt.Errorf("storing a backfill of pipeline %q: %w", pipeline, err)
	}

	f.Revision++
	if f.ID == 0 && f.Data != "" {
		f = r.CreatedBackfill()
	}
	return f, nil
}
