package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// startFullBackfill starts a backfill of the whole table for the generation gen. Other consumer
// groups do not apply its messages. Such a backfill serves a reindex, retries a large number of
// rejected documents, or repairs a write-only target. recordBackfill saves the backfill's ID in the
// generation's Raft state.
func (c *storeCoordinator) startFullBackfill(
	ctx context.Context, gen *record.Generation, recordBackfill func(*record.Generation, uint64),
) error {
	group := c.stores.Group(c.name, gen.Name)
	started, err := c.pipeline.Backfills.StartFor(ctx, c.backfillKind(gen), group, gen.Definition.Table, gen.Definition.Tenants)
	if err != nil {
		return err
	}
	return c.updateGenerationState(ctx, gen.Name, func(_ *record.Record, gen *record.Generation) { recordBackfill(gen, started.ID) })
}

// backfillKind returns the kind of a generation's backfills. After a failed restore, their sweep
// must not delete the documents that the pipeline's delete guard has kept.
func (c *storeCoordinator) backfillKind(gen *record.Generation) backfill.Kind {
	isLoading := c.known.Next != nil && c.known.Next.Name == gen.Name
	startsEmpty := !gen.Definition.InPlace || gen.Why == ""
	needsNoGuard := startsEmpty || gen.Adopt

	if isLoading && needsNoGuard {
		return backfill.Load
	}
	return backfill.Rebuild
}

// pollBackfill returns the backfill with the given ID if it is done, an error if it is
// stuck, and nil while it runs. It starts a new backfill if the ID is unknown: the backfill never
// started, or was dropped from the list while no store process was running.
func (c *storeCoordinator) pollBackfill(
	ctx context.Context, gen *record.Generation, id uint64, recordBackfill func(*record.Generation, uint64),
) (*backfill.Backfill, error) {
	all := c.pipeline.Backfills.View().Backfills
	at := slices.IndexFunc(all, func(b backfill.Backfill) bool { return b.ID == id })
	if at < 0 {
		return nil, c.startFullBackfill(ctx, gen, recordBackfill)
	}

	b := &all[at]
	fix := "kafkasync store rebuild " + c.name
	switch {
	case b.State == backfill.Done:
		return b, nil
	case b.State == backfill.Running && b.Fault != nil:
		return nil, b.Fault
	case b.State == backfill.Running:
		return nil, nil
	case b.State == backfill.Paused:
		fix = fmt.Sprintf("kafkasync backfill resume %d", b.ID)
	}

	what := fmt.Sprintf("backfill %d, which loads the store's rows, is in the %s state", b.ID, b.State)
	return nil, new(kafkasync.Fault{Class: kafkasync.Wait, What: what}).WithFix(step.Command(fix))
}

// resendIfTooManyRejections resends all rows if the target has rejected more documents than the
// Raft state can list, because the unlisted ones cannot be retried by ID. The listed ones are
// retried periodically. The resend starts only once those retries have succeeded, which shows that
// the cause is fixed. A live generation that can be compared with the query gets a pass instead.
func (c *storeCoordinator) resendIfTooManyRejections(ctx context.Context, gen *record.Generation) error {
	if !gen.MoreRejected || len(gen.Rejected) > 0 {
		return nil
	}

	loading := gen == c.known.Next
	if !loading && c.canCompare(gen) {
		return c.updateGenerationState(ctx, gen.Name, func(_ *record.Record, gen *record.Generation) {
			gen.ForgetUnlistedRejections()
			gen.RequestPassFor(record.PassForRejections)
		})
	}

	return c.startFullBackfill(ctx, gen, func(gen *record.Generation, id uint64) {
		gen.ForgetUnlistedRejections()
		gen.Retrying = !loading
		gen.Backfill = id
		gen.Swept = gen.Sweep // this backfill's sweep replaces any postponed sweep
		if loading {
			gen.Stage = record.Backfilling
		}
	})
}

// canCompare reports whether the reporting process can run a pass over a generation.
func (c *storeCoordinator) canCompare(gen *record.Generation) bool {
	return c.report.Verifiable && c.report.Definition.Place == gen.Definition.Place
}

// cancelBackfills cancels the backfills of the given obsolete generations. Nobody consumes them,
// and they would slow down the current generation's backfill.
func (l *Leader) cancelBackfills(ctx context.Context, name string, generations []string, m *supervisor.Pipeline) error {
	for _, b := range m.Backfills.View().Backfills {
		obsolete := slices.ContainsFunc(generations, func(generation string) bool { return b.For == l.stores.Group(name, generation) })
		if !obsolete || !b.IsUnfinished() {
			continue
		}

		b.State = backfill.Canceled
		b.Ended = time.Now()
		b.SetFault(nil)
		switch _, err := m.Backfills.Save(ctx, b, nil); {
		case errors.Is(err, backfill.ErrChanged): // the backfill has just saved its progress
			return l.cancelBackfills(ctx, name, generations, m)
		case err != nil:
			return err
		}
	}
	return nil
}

// caughtUpLag is the consumer lag below which the store is taken to have written all rows of a
// finished backfill.
const caughtUpLag = 2 * time.Second

// reconcileWriteOnlyTarget keeps a write-only target, such as an HTTP endpoint, equal to the query.
// Its documents cannot be read back and compared, so each pass resends all rows.
func (c *storeCoordinator) reconcileWriteOnlyTarget(ctx context.Context) error {
	gen := c.known.Live
	r := c.report
	if gen == nil || gen.Resending || r.Verifiable || gen.Definition.Queue || gen.Definition.Hash != r.Definition.Hash {
		return nil
	}

	now := time.Now().UTC().Truncate(time.Millisecond)
	event := &record.PassEvent{ID: gen.Passes.CurrentOrNextID()}
	if gen.Passes.Current == nil {
		if !isTimeToResendAllRows(gen, cmp.Or(r.PassShare, record.DefaultReconcileShare), now) {
			return nil
		}
		// Mark the pass as running now, and start the backfill in the next call. The order matters,
		// because a backfill ends by deleting the documents that were not resent. A running pass
		// postpones those deletes until they have been checked against the delete guard.
		return c.updateGenerationState(ctx, gen.Name, func(_ *record.Record, gen *record.Generation) { gen.Passes.Apply(event, now) })
	}

	b, err := c.pollBackfill(ctx, gen, gen.Passes.Current.Backfill, func(gen *record.Generation, id uint64) {
		if gen.Passes.Current != nil {
			gen.Passes.Current.Backfill = id
		}
	})
	if live := c.stores.Live(c.name); b == nil || live.Progress(c.known, gen.Name).Lag >= caughtUpLag {
		return err
	}

	event.Progress = &record.PassProgress{Checked: b.Rows, Written: b.Rows}
	event.Ended = true
	if had := c.expectedRows(gen); !c.cfg.Ephemeral && record.HoldDeletes.Withholds(had, b.Rows) {
		event.Progress.Held = had - b.Rows
	}
	return c.updateGenerationState(ctx, gen.Name, func(stored *record.Record, gen *record.Generation) {
		gen.Passes.Apply(event, now)
		if event.Progress.Held == 0 {
			stored.Rows = b.Rows
		}
	})
}

// isTimeToResendAllRows reports whether all rows may be resent to a write-only target again.
// Resends may run for at most the fraction timeShare of the time. A backfill cannot be slowed to
// meet that limit, so a pause follows each resend instead. At 5%, for example, a resend of one
// minute is followed by a pause of 19 minutes.
func isTimeToResendAllRows(gen *record.Generation, timeShare float64, now time.Time) bool {
	p := &gen.Passes
	// After all rows were resent, the store deletes the documents whose rows no longer exist. Wait
	// for those deletes, because resending the rows again would postpone them.
	if !p.IsDue(now) || gen.Sweep > gen.Swept && p.DeletesAwaitingApproval() == 0 {
		return false
	}

	ended := gen.LoadStartTime() // the load was the last resend
	var pause time.Duration
	if p.Last != nil {
		ended = p.Last.Ended
		pause = time.Duration(float64(p.Last.ResendWork()) * (1/timeShare - 1))
	}
	if p.Requested == nil {
		pause = max(pause, record.ResendInterval)
	}
	return now.Sub(ended) >= pause
}
