package store

import (
	"context"
	"errors"
	"fmt"

	"github.com/kafkasync/kafkasync"
	fixstep "github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// filler is the task that takes a generation through the stages of its fill.
type filler struct {
	gen           *generation
	ownerConflict error // what blocks createIfTargetIsOurs
	created       bool  // this process has created the generation
}

// createPlannedGeneration creates the generation for a planned initial load or reindex. The
// leader starts the backfill only afterwards.
func (f *filler) createPlannedGeneration(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	// Index settings such as the mapping are in the config file, not in Raft. So only a process
	// whose config file matches the planned definition can create the generation.
	if known.Stage != record.Planned || f.gen.def.Hash != f.gen.store.cfg.Definition.Hash {
		return nil
	}

	if err := f.createIfTargetIsOurs(ctx, answer); err != nil {
		return err
	}
	if fields := known.Widening.Widened; len(fields) > 0 && f.gen.target.Widener != nil {
		if err := f.gen.target.Widener.Widen(ctx, f.gen.name, fields); err != nil {
			return err
		}
	}
	if err := f.gen.vectors.announceCost(ctx, &answer.Record); err != nil {
		return err
	}

	f.created = true
	return f.gen.leader.Send(ctx, record.Event{Generation: f.gen.name, Created: true})
}

// sweepStaleDocsAndGoLive finishes a backfill: it removes the documents whose rows no longer
// exist and, if the generation is new, switches applications to it.
//
// Each document that the backfill has not rewritten is looked up in the database. To avoid needless
// lookups, the function first waits until all of the backfill's messages are consumed.
func (f *filler) sweepStaleDocsAndGoLive(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	isNew := known == answer.Record.Next
	if known.Stage != record.Sent || !isNew && known.Sweep == known.Swept {
		return nil
	}

	// A write-only target is reconciled by resending all rows and then sweeping the documents that
	// were not resent. Postpone the sweep while the pass runs, or while a mass delete awaits
	// approval.
	//
	// The exception is recovery from a restart of the embedded broker (known.Resending):
	// reconciliation waits for the recovery, which waits for the sweep, so postponing the sweep
	// would deadlock.
	if f.gen.target.Reader == nil && !known.Resending && known.Passes.MustPostponeSweep() {
		return nil
	}

	if err := f.gen.AwaitCommitted(ctx); err != nil {
		return err
	}
	if known.Sweep > known.Swept {
		if err := f.sweepStaleDocuments(ctx, 2*known.Sweep); err != nil {
			return fmt.Errorf("searching for documents whose rows were deleted: %w", err)
		}
		if err := f.gen.leader.Send(ctx, record.Event{Generation: f.gen.name, Swept: known.Sweep}); err != nil {
			return err
		}
	}

	// Fetch the current state before the generation goes live. Another backfill may have ended
	// meanwhile, and its stale documents must be purged first. The state shows every such backfill:
	// a consumer reports a backfill's end before it commits the offset, and all offsets are
	// committed by now.
	answer, err := f.gen.leader.Poll(ctx)
	if err != nil {
		return err
	}
	next := answer.Record.Next
	if next != nil && next.Name == f.gen.name && next.Stage == record.Sent && next.Sweep == next.Swept &&
		next.Outdated == "" && answer.InCharge {
		return f.makeLive(ctx, answer)
	}
	return nil
}

// sweepStaleDocuments removes the documents whose rows were deleted without a message. Only
// documents older than the backfill are candidates.
func (f *filler) sweepStaleDocuments(ctx context.Context, version int64) error {
	if f.gen.target.Reader == nil {
		return f.sweepStaleDocsByVersion(ctx, version)
	}
	return f.gen.view().ListBelow(ctx, version, func(ids []string) error { return f.gen.writer.Write(ctx, target.NewDocuments(ids, version)) })
}

// sweepStaleDocsByVersion deletes all documents with a lower version than the backfill's, in a
// target that cannot be read back.
//
// A rejected document keeps its old version, so it is deleted too. A broken query could thus empty
// the target, so the sweep waits while more than record.MaxListedRejections documents are rejected.
func (f *filler) sweepStaleDocsByVersion(ctx context.Context, version int64) error {
	answer, err := f.gen.leader.Poll(ctx) // fetches the rejections of all processes
	if err != nil {
		return err
	}

	switch known := answer.Record.Generation(f.gen.name); {
	case known == nil, 2*known.Swept >= version:
		// Skip the sweep. Either a reindex has replaced this generation, or the leader is resending
		// all rows to retry rejected documents, and another sweep will follow.
		return nil
	case known.MoreRejected && (known != answer.Record.Next || !known.Adopt):
		return new(kafkasync.Fault{
			Class: kafkasync.Wait,
			What: fmt.Sprintf("the purge of stale documents is postponed: more than %d documents were rejected, "+
				"and the purge would delete their last good versions", record.MaxListedRejections),
		}).WithFix("fix the cause of the rejections in the query or the target; " +
			"or, to delete the rejected documents too: " + fixstep.Command("kafkasync store rebuild "+f.gen.store.cfg.Name))
	}

	return f.gen.target.Writer.DeleteBelowVersion(ctx, f.gen.name, version)
}

// makeLive switches applications from the previous generation, if any, to this fully loaded
// one.
func (f *filler) makeLive(ctx context.Context, answer *record.Answer) error {
	if answer.Record.ReindexAwaitsPass() {
		return nil
	}

	next, former := answer.Record.Next, answer.Record.Live
	if err := f.gen.checkMark(ctx, next); err != nil {
		return err
	}

	f.gen.isLoaded.Store(true)
	documents, err := f.gen.countDocuments(ctx, answer, next)
	if err != nil {
		return err
	}

	if f.gen.target.Switch != nil {
		if err := f.checkSwitchIsSafe(ctx, next, former, documents); err != nil {
			return err
		}

		// Point the alias at the new index only once all embeddings are computed, or vector
		// searches would miss documents. Return no error while waiting, because
		// checkEmbeddingProviders already reports an outage of the embedding provider.
		pending := f.gen.vectors.pendingVectors.Load()
		waiting, err := f.gen.vectors.hasDocsAwaitingEmbedding(ctx)
		if err != nil {
			return err
		}
		if waiting && !next.Adopt {
			f.gen.vectors.awaitProgress(ctx, pending)
			return nil
		}
	}

	if next.Why != "" {
		if err := f.gen.requireOnAllServers(ctx, next); err != nil {
			return err
		}
	}

	if resetter, ok := f.gen.target.Writer.(target.ColumnResetter); ok {
		if err := resetter.ResetColumns(ctx, f.gen.name); err != nil {
			return err
		}
	}

	if err := f.saveLoadedSample(ctx, answer); err != nil {
		return err
	}

	if f.gen.target.Switch != nil {
		if err := f.moveAliasIfTargetIsOurs(ctx, answer); err != nil {
			return err
		}
	}

	if err := f.gen.leader.Send(ctx, record.Event{Generation: f.gen.name, Live: true, LoadWork: f.gen.loader.Work()}); err != nil {
		return err
	}
	f.gen.log.InfoContext(ctx, "the store is fully loaded", "table", f.gen.def.Table, "fill", f.gen.name)
	return nil
}

// checkSwitchIsSafe prevents a mistake in a changed query or mapping from replacing a
// working generation with a mostly empty one. has is the number of documents in next.
func (f *filler) checkSwitchIsSafe(ctx context.Context, next, former *record.Generation, has int64) error {
	if former == nil || next.Adopt || f.gen.store.isEphemeral() {
		return nil
	}

	name := f.gen.store.cfg.Name
	had, err := f.gen.target.Reader.Count(ctx, former.Name)
	switch {
	case err != nil && !errors.Is(err, target.ErrDataLost):
		return err
	case record.HoldSwitch.Withholds(had, has):
		what := fmt.Sprintf("the new index has only %d documents instead of %d", has, had)
		return record.NewDeleteGuardError(condition.HeldSwitch, condition.LossOf(had, has), what)
	case next.HasManyRejections(has) && !former.HasManyRejections(had) && had > 0:
		return condition.Mark(condition.HeldSwitch, condition.NeedsApproval, new(kafkasync.Fault{
			Class: kafkasync.Wait,
			What: fmt.Sprintf("searches still use the current index, because more than %d documents were rejected during the reindex",
				record.MaxListedRejections),
		}).WithFix("correct the query or the settings in the config file; "+
			"or, to switch to the new index anyway: "+fixstep.Command("kafkasync store adopt "+name)))
	case had > 0:
		return failingTenantsHold(name, next)
	}
	return nil
}
