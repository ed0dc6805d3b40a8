package catchup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// maxTouchRounds is how many rounds of touch backfills 'store wait' waits for. Such a
// backfill republishes the rows affected by a change in another table, and can trigger further
// ones. Under load, some are always running, so an unlimited wait might never end.
const maxTouchRounds = 5

// awaitGenerationLoaded waits until the store's live generation is completely loaded and no reindex
// is running. The generation must have been built with the query and settings that are now in the
// config file. If a restart of the embedded Kafka broker has lost messages, the generation must
// also have been repaired.
func (cl *call) awaitGenerationLoaded(ctx context.Context) error {
	cl.live = nil
	return cl.pollUntil(ctx, "the initial load or reindex to complete", func(known *record.Record) (bool, error) {
		live, liveGeneration := cl.stores.Live(cl.name), known.Live
		ready := cl.stores.Raft.Ready() == nil
		if !ready || liveGeneration.Phase() != record.Following || known.Next != nil || liveGeneration.AdoptAlias != "" {
			return false, nil
		}

		if len(live) == 0 || cl.isConfigReloadPending(&live[0]) || live.DefinitionsDiffer() {
			return false, nil
		}
		if d := &live[0].Definition; d.Hash != liveGeneration.Definition.Hash || !d.Tenants.Equal(liveGeneration.Definition.Tenants) {
			return false, nil
		}

		cl.live = new(*liveGeneration)
		return true, nil
	})
}

// isConfigReloadPending reports whether the store process that sent r has probably not yet loaded
// the config file that this node has just reloaded. It returns false once record.ProcessTimeout has
// passed since the reload, because a process on another machine may never be told to reload.
func (cl *call) isConfigReloadPending(r *record.Report) bool {
	reloaded := cl.stores.ReloadedAt()
	return r.Started.Before(reloaded) && time.Since(reloaded) < record.ProcessTimeout
}

// awaitChangesPublished waits until the pipeline has handled all transactions that were
// committed before the call. Each change is then either in Kafka, or covered by a request to
// compare all documents with the query.
func (cl *call) awaitChangesPublished(ctx context.Context, m *supervisor.Pipeline) error {
	analysis := cl.Ask(cl.name, record.ToAnalyze) // the process checks the catalog meanwhile
	defer cl.state.withdraw(record.ToAnalyze)
	defer cl.state.notePublished()

	if err := cl.awaitLogEnd(ctx, m); err != nil {
		return err
	}
	if err := cl.awaitQueryAnalysis(ctx, analysis); err != nil {
		return err
	}
	if err := cl.awaitCensusOfDrops(ctx); err != nil {
		return err
	}
	if err := cl.awaitTenantCapture(ctx, m); err != nil {
		return err
	}
	if err := cl.awaitTouches(ctx, m, cl.live.Definition.Table); err != nil {
		return err
	}
	return cl.awaitGapRepairs(ctx, m, cl.live.Definition.Table)
}

// awaitMessagesInKafka is the wait of a verification: the steps of awaitChangesPublished that
// yield messages. A verification must also end during a reindex, a repair or an open gap, and report
// what those leave stale. It applies the messages itself, because a backlog can outlast any request.
func (cl *call) awaitMessagesInKafka(ctx context.Context) error {
	cl.live = nil
	err := cl.pollUntil(ctx, "the initial load to complete", func(known *record.Record) (bool, error) {
		if known.Live != nil && cl.stores.Raft.Ready() == nil {
			cl.live = new(*known.Live)
		}
		return cl.live != nil, nil
	})
	if err != nil {
		return err
	}

	m, err := cl.stores.Pipelines.Require(cl.stores.Raft, cl.live.Definition.Pipeline)
	if err != nil {
		return err
	}

	err = cl.runSharedPhase(ctx, &cl.state.messagesPhaseBegan, cl.called, func() error {
		defer cl.state.notePublished()
		if err := cl.awaitLogEnd(ctx, m); err != nil {
			return err
		}
		return cl.awaitTouches(ctx, m, cl.live.Definition.Table)
	})
	if err != nil {
		return err
	}
	return cl.awaitDeferredRows(ctx, m)
}

// awaitQueryAnalysis waits until a store process has analyzed which tables the query reads, in
// response to request. The analysis is needed because the WAL does not show that a view was
// replaced. If the schema has changed, the wait continues until the pipeline tracks the query's new
// tables and a pass has been requested.
func (cl *call) awaitQueryAnalysis(ctx context.Context, request record.LeaderRequest) error {
	err := cl.pollUntil(ctx, "the analysis of the store's query", func(known *record.Record) (bool, error) {
		r := cl.stores.Live(cl.name).InCharge(known)
		return r != nil && (!r.IsSetUp() || cl.IsServed(cl.name, request, *r)), nil
	})
	if err != nil {
		return err
	}

	return cl.pollUntil(ctx, "the pipeline to track the tables that the query reads now", func(known *record.Record) (bool, error) {
		if !known.Live.HasUnhandledSchemaChange() {
			return true, nil
		}
		return false, cl.updateLiveGenerationRecord(ctx, func(*record.Generation) {})
	})
}

// updateLiveGenerationRecord applies edit to the live generation's Raft state. In the same write,
// it records whether the pipeline now tracks the query's tables. Otherwise 'store wait' would have
// to wait until the next status report records that.
func (cl *call) updateLiveGenerationRecord(ctx context.Context, edit func(*record.Generation)) error {
	return cl.stores.Update(ctx, cl.name, func(known *record.Record) {
		cl.stores.MarkTracked(cl.name, known)
		if gen := known.Generation(cl.live.Name); gen != nil {
			edit(gen)
		}
	})
}

// awaitLogEnd waits until the pipeline has published the WAL or binlog up to its current end, and
// has finished the store's lookups. The checkpoint proves both, but the lookups of any other store
// can hold the checkpoint back.
func (cl *call) awaitLogEnd(ctx context.Context, m *supervisor.Pipeline) error {
	var passed func(source.Position) bool
	ownWork := ownLookups{pipeline: m, group: cl.stores.Group(cl.name, cl.live.Name)}
	return cl.pollUntil(ctx, "pipeline "+m.Name+" to publish the latest changes", func(*record.Record) (_ bool, err error) {
		if m.Status.Snapshot(time.Now()).State != pipeline.Streaming {
			return false, nil
		}

		checkpoint := cluster.PipelineState(cl.stores.Raft, m.Name).Position
		if passed == nil {
			passed, err = m.Source.NewCaughtUpCheck(ctx, checkpoint)
			switch {
			case errors.Is(err, redial.ErrOtherServer): // the pipeline is about to follow the address, or to stop
				wait.For(ctx, time.Second)
				return false, nil
			case err != nil:
				return false, fmt.Errorf("querying the current WAL or binlog position: %w", err)
			}
		}

		m.Hurry()
		return passed(checkpoint) || ownWork.isDone(passed), nil
	})
}

// ownLookups follows the lookups that one generation has for the changes up to some position.
type ownLookups struct {
	pipeline *supervisor.Pipeline
	group    string

	epoch   uint64 // of the run that has published those changes; 0 until one has
	lastJob uint64
}

// isDone reports whether the changes are published, and the generation's lookups for them are done.
func (o *ownLookups) isDone(passed func(source.Position) bool) bool {
	status, tracker := o.pipeline.Status, o.pipeline.Dependencies

	if epoch := status.Snapshot(time.Now()).Epoch; epoch != o.epoch {
		if published := status.PublishedPosition(); published == "" || !passed(published) {
			return false
		}
		o.epoch = epoch
		o.lastJob = tracker.LastQueuedJobID()
	}

	// A new run drops the jobs, and repeats them later. So the epoch is read again after the jobs.
	return !tracker.HasJobsUpTo(o.group, o.lastJob) && status.Snapshot(time.Now()).Epoch == o.epoch
}

// awaitTouches waits for the touch backfills, which republish rows of a table after a change in
// another table.
func (cl *call) awaitTouches(ctx context.Context, m *supervisor.Pipeline, table string) error {
	open := func(b backfill.Backfill) bool { return registry.IsOpenTouchOf(m, &b, table) }
	for range maxTouchRounds {
		listed := slicesx.Filter(m.Backfills.View().Backfills, open)
		if len(listed) == 0 {
			break
		}

		err := cl.pollUntil(ctx, "the query that finds the rows affected by changes to related tables", func(*record.Record) (bool, error) {
			return !slices.ContainsFunc(m.Backfills.View().Backfills, func(b backfill.Backfill) bool {
				return open(b) && slices.ContainsFunc(listed, func(l backfill.Backfill) bool { return l.ID == b.ID })
			}), nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// awaitGapRepairs waits for the backfills that repair gaps (missed changes) in a table.
func (cl *call) awaitGapRepairs(ctx context.Context, m *supervisor.Pipeline, table string) error {
	return cl.pollUntil(ctx, "the backfill that resends the missed changes of "+table, func(known *record.Record) (bool, error) {
		var d record.Definition
		if known.Live != nil {
			d = known.Live.Definition
		}

		closed := true
		for _, g := range m.Backfills.View().Gaps {
			switch name, owner := d.Tenants.Generalize(g.Table); {
			case name != table || !d.NeedsRepairOf(g):
			case owner != "" && isStuckTenant(known.Live, m, g.Table):
			case !m.Backfills.Mode.ShouldStartBackfillFor(g):
				return false, cl.newNeedsOperatorError(g.Table+" has an open gap (missed changes)",
					source.BackfillCommand(m.Name, g.Table))
			default:
				closed = false
			}
		}
		return closed, nil
	})
}

// awaitChangesSearchable waits until searches reflect the messages that Kafka has now. The leader
// has no connection to the target, so it asks the 'kafkasync stores' processes to catch up and to
// refresh the index.
func (cl *call) awaitChangesSearchable(ctx context.Context) error {
	for before, after := int64(0), int64(-1); before != after; {
		err := cl.pollUntil(ctx, "the purge of stale documents (sweep) after a backfill", func(known *record.Record) (bool, error) {
			gen := known.Live
			before = gen.Sweep
			return gen.Sweep == gen.Swept || gen.Passes.MustPostponeSweep() && gen.Definition.InPlace && !cl.request.Strict, nil
		})
		if err != nil {
			return err
		}

		request := cl.Ask(cl.name, record.ToCatchUp)
		err = cl.pollUntil(ctx, "the 'kafkasync stores' processes to apply the pending Kafka messages", func(*record.Record) (bool, error) {
			return cl.IsServed(cl.name, request, cl.stores.Live(cl.name)...), nil
		})
		if err != nil {
			return err
		}

		// Repeat the wait if the store has read a backfill's final message while catching up, which
		// changes Live.Sweep. The store then sweeps stale documents, and searches see those deletes
		// only after another index refresh.
		known, err := cl.stores.Record(cl.name)
		if err != nil || known.Live == nil {
			return cmp.Or(err, errGenerationReplaced)
		}
		after = known.Live.Sweep
	}
	return nil
}

// awaitDeferredRows waits until Kafka has the messages for the store's rows that were deferred when
// its changes counted as published. It releases those rows, unless a pass is waiting.
func (cl *call) awaitDeferredRows(ctx context.Context, m *supervisor.Pipeline) error {
	cl.state.mu.Lock()
	until := cl.state.published
	cl.state.mu.Unlock()
	group := cl.stores.Group(cl.name, cl.live.Name)
	return cl.pollUntil(ctx, "the lookups of deferred rows", func(*record.Record) (bool, error) {
		return !m.Dependencies.HasDeferredRows(group, until, !cl.request.SkipPass), nil
	})
}
