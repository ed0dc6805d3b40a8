package store

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// retryInterval is how often rejected documents are retried, in case the mapping was fixed.
const retryInterval = 10 * time.Minute

// createInTarget creates the index or key space for a planned initial load or reindex. The leader
// starts the backfill only afterwards.
func (f *generation) createInTarget(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	// The index settings, such as the mapping, are only in the config file, and not in Raft. A
	// process whose config file differs from the planned definition therefore cannot create the
	// index.
	if known.Stage != record.Planned || f.def.Hash != f.store.cfg.Definition.Hash {
		return nil
	}
	if f.target.Marker != nil {
		if err := f.createIndexIfTargetIsOurs(ctx, answer); err != nil {
			return err
		}
	}
	return f.store.sendEvent(ctx, record.Event{Generation: f.name, Created: true})
}

// purgeAndSwitchAfterLoad finishes a backfill: it removes the documents whose rows no longer exist
// and, if the index is new, switches applications to it.
//
// Both steps wait until every partition has consumed the backfill. The purge reloads each document
// that is older than the backfill to see whether its row exists, so an earlier purge would
// needlessly reload all documents that the backfill has not rewritten yet.
func (f *generation) purgeAndSwitchAfterLoad(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	isNew := known == answer.Record.Next
	if known.Stage != record.Sent || !isNew && known.Sweep == known.Swept {
		return nil
	}
	// If the target cannot be read back, postpone the purge while a reconciliation is running or
	// withholds deletes. The exception is the backfill after a restart of the embedded broker
	// (Resending), where waiting would deadlock: reconciliation pauses until that backfill is
	// finished, and only the purge finishes it.
	if f.target.Reader == nil && !known.Resending && known.Passes.BlocksStaleDocumentPurge() {
		return nil
	}
	if err := f.awaitConsumerBarrier(ctx); err != nil {
		return err
	}
	if known.Sweep > known.Swept {
		if err := f.purgeStaleDocuments(ctx, 2*known.Sweep); err != nil {
			return fmt.Errorf("searching for documents whose rows were deleted: %w", err)
		}
		if err := f.store.sendEvent(ctx, record.Event{Generation: f.name, Swept: known.Sweep}); err != nil {
			return err
		}
	}
	// Fetch the leader's current state, to see whether another purge is pending. The last message
	// of a backfill requests a purge, and a process passes that request to the leader before it
	// commits the offset. All offsets are committed by now, so the leader has every request.
	answer, err := f.store.report(ctx, record.Report{})
	if err != nil {
		return err
	}
	if next := answer.Record.Next; next != nil && next.Name == f.name && next.Stage == record.Sent && next.Sweep == next.Swept && next.Outdated == "" && answer.InCharge {
		return f.switchToNewGeneration(ctx, answer)
	}
	return nil
}

// purgeStaleDocuments removes the documents whose rows were deleted without a message. Only
// documents older than the backfill are candidates.
func (f *generation) purgeStaleDocuments(ctx context.Context, version int64) error {
	if f.target.Reader == nil {
		return f.purgeWriteOnlyTarget(ctx, version)
	}
	return f.listIDsBelowVersion(ctx, version, func(ids []string) error { return f.write(ctx, documentsAtVersion(ids, version)) })
}

// purgeWriteOnlyTarget deletes all documents with a lower version than the backfill's, in a target
// that cannot be read back.
//
// That includes each document whose new content could not be built or written, because such a
// rejected document keeps its old version. A mistake in the query could thus empty the target, so
// the purge is postponed while more than record.MaxRefused documents are rejected.
func (f *generation) purgeWriteOnlyTarget(ctx context.Context, version int64) error {
	answer, err := f.store.report(ctx, record.Report{}) // fetches the rejections of all processes
	if err != nil {
		return err
	}
	switch known := answer.Record.Generation(f.name); {
	case known == nil, 2*known.Swept >= version:
		// The purge is obsolete. Either a reindex has replaced this index meanwhile, or the leader
		// has started another backfill to retry the rejected documents.
		return nil
	case known.MoreRefused && (known != answer.Record.Next || !known.Adopt):
		return &kafkasync.Fault{
			Class: kafkasync.Wait,
			What: fmt.Sprintf("the purge of stale documents is postponed: more than %d documents were rejected, "+
				"and the purge would delete their last good versions",
				record.MaxRefused),
			Fix: "fix the cause of the rejections in the query or the target; or, to delete the rejected documents too: kafkasync store rebuild " + f.store.cfg.Name,
		}
	}
	return f.target.Writer.DeleteOlder(ctx, f.name, version)
}

// switchToNewGeneration switches applications from the previous index generation, if any, to this
// fully loaded one.
func (f *generation) switchToNewGeneration(ctx context.Context, answer *record.Answer) error {
	next, former := answer.Record.Next, answer.Record.Served
	if err := f.checkForDataLoss(ctx, answer, next); err != nil {
		return err
	}
	if f.target.Switch != nil {
		if err := f.checkSafeToSwitch(ctx, next, former); err != nil {
			return err
		}
		// Switch only once all embeddings are computed, or vector searches would miss documents.
		// Waiting is not an error here: if the embedding provider is down, maintainEmbedder reports
		// that.
		if waiting, err := f.hasPendingVectors(ctx); err != nil || waiting && !next.Adopt {
			return err
		}
		if err := f.moveAliasIfTargetIsOurs(ctx, answer); err != nil {
			return err
		}
	}
	if err := f.store.sendEvent(ctx, record.Event{Generation: f.name, Served: true, LoadWork: time.Duration(f.loadWork.Load())}); err != nil {
		return err
	}
	f.store.cfg.Logger.InfoContext(ctx, "the store is fully loaded", "table", f.def.Table, "fill", f.name)
	return nil
}

// checkSafeToSwitch prevents a mistake in a changed query or mapping from replacing a working index
// with a mostly empty one.
func (f *generation) checkSafeToSwitch(ctx context.Context, next, former *record.Generation) error {
	if former == nil || next.Adopt || f.store.isEphemeral() {
		return nil
	}
	had, err := f.target.Reader.Count(ctx, former.Name)
	name, has := f.store.cfg.Name, f.documentCount.Load()
	switch {
	case err != nil && !errors.Is(err, ErrLost):
		return err
	case record.WouldDeleteMost(had, has, 0):
		return record.NewDeleteGuardError(name, fmt.Sprintf("the new index has only %d documents instead of %d", has, had))
	case next.MoreRefused && !former.MoreRefused && had > 0:
		return record.HoldError{Fault: &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  fmt.Sprintf("searches still use the current index, because more than %d documents were rejected during the reindex", record.MaxRefused),
			Fix:   "correct the query or the settings in the config file; or, to switch to the new index anyway: kafkasync store adopt " + name,
		}}
	}
	return nil
}

// retryRejected reloads and rewrites the rejected documents every retryInterval.
func (f *generation) retryRejected(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if len(known.Refused) == 0 || answer.Now.Sub(known.Retried) < retryInterval {
		return nil
	}
	var ids []string
	for _, r := range known.Refused {
		ids = append(ids, r.ID)
	}
	if err := f.reloadAndWrite(ctx, ids); err != nil {
		return err
	}
	return f.store.sendEvent(ctx, record.Event{Generation: f.name, Retried: true})
}
