package store

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// retryEvery is how often rejected documents are loaded again: the mapping may have been changed.
const retryEvery = 10 * time.Minute

// create makes the place of a new fill. Only then the leader requests the rows.
func (f *fill) create(ctx context.Context, answer *record.Answer, known *record.Fill) error {
	// Only a process with the fill's own file knows the settings of its index.
	if known.Stage != record.Planned || f.def.Hash != f.store.cfg.Definition.Hash {
		return nil
	}
	if f.target.Marker != nil {
		if err := f.createAsOwner(ctx, answer); err != nil {
			return err
		}
	}
	return f.store.tell(ctx, record.Event{Fill: f.name, Created: true})
}

// finish carries out the sweep that the consumers have read, and serves a new fill. Both wait until every partition is past the rows of the
// backfill: before that, the sweep would load again what the other partitions are about to bring.
func (f *fill) finish(ctx context.Context, answer *record.Answer, known *record.Fill) error {
	isNew := known == answer.Record.Next
	if known.Stage != record.Sent || !isNew && known.Sweep == known.Swept {
		return nil
	}
	// No pass advances during a resend, and only the sweep ends the resend.
	if f.target.Reader == nil && !known.Resending && known.Passes.HoldsSweep() {
		return nil
	}
	if err := f.barrier(ctx); err != nil {
		return err
	}
	if known.Sweep > known.Swept {
		if err := f.sweep(ctx, 2*known.Sweep); err != nil {
			return fmt.Errorf("searching for documents whose rows were deleted: %w", err)
		}
		if err := f.store.tell(ctx, record.Event{Fill: f.name, Swept: known.Sweep}); err != nil {
			return err
		}
	}
	// A process tells of a sweep before it commits the offset. So after the barrier, the leader knows the sweep of the fill's own backfill.
	answer, err := f.store.report(ctx, record.Report{})
	if err != nil {
		return err
	}
	if next := answer.Record.Next; next != nil && next.Name == f.name && next.Stage == record.Sent && next.Sweep == next.Swept && next.Outdated == "" && answer.InCharge {
		return f.serve(ctx, answer)
	}
	return nil
}

// sweep removes the documents whose rows were deleted while no message told of it. Only those from before a backfill can be among them.
func (f *fill) sweep(ctx context.Context, version int64) error {
	if f.target.Reader == nil {
		return f.sweepUnseen(ctx, version)
	}
	return f.list(ctx, version, func(ids []string) error { return f.write(ctx, withVersion(ids, version)) })
}

// sweepUnseen is sweep for a target that cannot be read back. It also deletes the refused documents, since they have kept their old
// versions. So it waits while those are many, or a mistake in the query would empty the target.
func (f *fill) sweepUnseen(ctx context.Context, version int64) error {
	answer, err := f.store.report(ctx, record.Report{}) // the refusals of all processes
	if err != nil {
		return err
	}
	switch known := answer.Record.Fill(f.name); {
	case known == nil, 2*known.Swept >= version: // meanwhile the leader has replaced the fill, or has ordered all rows again for the refused ones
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

// serve lets the applications see a complete fill in place of the former one, if there is one.
func (f *fill) serve(ctx context.Context, answer *record.Answer) error {
	next, former := answer.Record.Next, answer.Record.Served
	if err := f.checkTarget(ctx, answer, next); err != nil {
		return err
	}
	if f.target.Switch != nil {
		if err := f.maySwitch(ctx, next, former); err != nil {
			return err
		}
		if err := f.serveAsOwner(ctx, answer); err != nil {
			return err
		}
	}
	if err := f.store.tell(ctx, record.Event{Fill: f.name, Served: true, LoadWork: time.Duration(f.loadWork.Load())}); err != nil {
		return err
	}
	f.store.cfg.Logger.InfoContext(ctx, "the store is fully loaded", "table", f.def.Table, "fill", f.name)
	return nil
}

// maySwitch keeps a mistake in a changed query or mapping from emptying a search that works.
func (f *fill) maySwitch(ctx context.Context, next, former *record.Fill) error {
	if former == nil || next.Adopt || f.store.ephemeral() {
		return nil
	}
	had, err := f.target.Reader.Count(ctx, former.Name)
	name, has := f.store.cfg.Name, f.counted.Load()
	switch {
	case err != nil && !errors.Is(err, ErrLost):
		return err
	case record.Withholds(had, has, 0):
		return record.NewHold(name, fmt.Sprintf("the new index has only %d documents instead of %d", has, had))
	case next.MoreRefused && !former.MoreRefused && had > 0:
		return record.HoldError{Fault: &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  fmt.Sprintf("searches still use the current index, because more than %d documents were rejected during the reindex", record.MaxRefused),
			Fix:   "correct the query or the settings in the config file; or, to switch to the new index anyway: kafkasync store adopt " + name,
		}}
	}
	return nil
}

// retryRejected loads the rejected documents again.
func (f *fill) retryRejected(ctx context.Context, answer *record.Answer, known *record.Fill) error {
	if len(known.Refused) == 0 || answer.Now.Sub(known.Retried) < retryEvery {
		return nil
	}
	var ids []string
	for _, r := range known.Refused {
		ids = append(ids, r.ID)
	}
	if err := f.rewrite(ctx, ids); err != nil {
		return err
	}
	return f.store.tell(ctx, record.Event{Fill: f.name, Retried: true})
}
