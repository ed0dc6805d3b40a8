package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// resendAllRows starts a backfill of the whole table that only the consumer group of index f
// applies. It is used for a reindex, after too many rejected documents, and to reconcile or repair
// a write-only target such as an HTTP endpoint. recordBackfill saves the backfill's ID in the
// index's Raft state.
func (d *storeCoordinator) resendAllRows(ctx context.Context, f *record.Generation, recordBackfill func(*record.Generation, uint64)) error {
	if err := d.pipeline.Backfills.RequireReady(ctx); err != nil {
		return err
	}
	request := api.StartBackfill{For: record.GroupName(d.cfg.Name, d.name, f.Name)}
	started, err := d.pipeline.Backfills.Start(ctx, []string{f.Definition.Table}, request)
	if err != nil {
		return err
	}
	return d.updateGeneration(ctx, f.Name, func(_ *record.Record, f *record.Generation) { recordBackfill(f, started[0].ID) })
}

// awaitResend checks the backfill with the given ID, without blocking. It returns the backfill if
// it is done, an error if it is stuck, and nil while it runs. If there is no such backfill, it
// starts a new one. Either the backfill was never started, or it ended and was dropped from the
// list while no store process was running.
func (d *storeCoordinator) awaitResend(ctx context.Context, f *record.Generation, id uint64, recordBackfill func(*record.Generation, uint64)) (*backfill.Backfill, error) {
	all := d.pipeline.Backfills.View().Backfills
	at := slices.IndexFunc(all, func(b backfill.Backfill) bool { return b.ID == id })
	if at < 0 {
		return nil, d.resendAllRows(ctx, f, recordBackfill)
	}
	b, fix := &all[at], "kafkasync store rebuild "+d.name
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
	return nil, &kafkasync.Fault{Class: kafkasync.Wait, What: what, Fix: fix}
}

// resendAfterMassRejection resends all rows if the target has rejected more documents than the Raft
// state can list, because the unlisted ones cannot be retried by ID. The listed ones are retried
// periodically. The resend starts only once those retries have succeeded, which shows that the
// cause is fixed.
func (d *storeCoordinator) resendAfterMassRejection(ctx context.Context, f *record.Generation) error {
	if !f.MoreRefused || len(f.Refused) > 0 {
		return nil
	}
	loading := f == d.known.Next
	return d.resendAllRows(ctx, f, func(f *record.Generation, id uint64) {
		f.MoreRefused, f.Backfill = false, id
		f.Swept = f.Sweep // the sweep after these rows replaces a postponed sweep
		if loading {
			f.Stage = record.Backfilling
		}
	})
}

// cancelBackfills cancels the backfills of replaced index generations. Nobody consumes
// them, and they would slow down the current generation's backfill.
func (s *Leader) cancelBackfills(ctx context.Context, name string, generations []string, m *supervisor.Pipeline) error {
	for _, b := range m.Backfills.View().Backfills {
		obsolete := slices.ContainsFunc(generations, func(generation string) bool { return b.For == record.GroupName(s.cfg.Name, name, generation) })
		if !obsolete || b.State != backfill.Running && b.State != backfill.Paused {
			continue
		}
		b.State, b.Ended = backfill.Canceled, time.Now()
		b.SetFault(nil)
		switch _, err := m.Backfills.Save(ctx, b, nil); {
		case errors.Is(err, backfill.ErrChanged): // the backfill has just saved its progress
			return s.cancelBackfills(ctx, name, generations, m)
		case err != nil:
			return err
		}
	}
	return nil
}

const (
	// resendInterval is the minimum time between two periodic resends of all rows to a write-only
	// target.
	resendInterval = time.Hour
	// maxWorkPerRow limits the pause after a resend of all rows. The pause is proportional to how
	// long the resend took, but at most this much time is counted for each row.
	maxWorkPerRow = time.Millisecond
	// caughtUp is the consumer lag below which the store is taken to have written all rows of a
	// finished backfill.
	caughtUp = 2 * time.Second
)

// reconcileByResending keeps a write-only target, such as an HTTP endpoint, equal to the query. Its
// documents cannot be read back and compared, so each reconciliation resends all rows.
func (d *storeCoordinator) reconcileByResending(ctx context.Context) error {
	f, r := d.known.Served, d.report
	if f == nil || f.Resending || r.Verifiable || f.Definition.Queue || f.Definition.Hash != r.Definition.Hash {
		return nil
	}
	now, event := time.Now().UTC().Truncate(time.Millisecond), &record.PassEvent{ID: f.Passes.NextID()}
	if f.Passes.Current == nil {
		if !isFullResendDue(f, cmp.Or(r.PassShare, record.DefaultShare), now) {
			return nil
		}
		// Record the reconciliation now, and start its backfill on the next call. The purge of
		// stale documents after the backfill waits for the mass-delete check only if a running
		// reconciliation is recorded.
		return d.updateGeneration(ctx, f.Name, func(_ *record.Record, f *record.Generation) { f.Passes.Apply(event, now) })
	}
	b, err := d.awaitResend(ctx, f, f.Passes.Current.Backfill, func(f *record.Generation, id uint64) {
		if f.Passes.Current != nil {
			f.Passes.Current.Backfill = id
		}
	})
	if _, live := d.stateOf(d.name, nil); b == nil || mergeProgress(f.Name, d.known, live).Behind >= caughtUp {
		return err
	}
	event.Progress, event.Ended = &record.PassProgress{Checked: b.Rows, Written: b.Rows}, true
	if !d.cfg.Ephemeral && record.WouldDeleteMost(d.known.Rows, b.Rows, record.MinGuarded) {
		event.Progress.Held = d.known.Rows - b.Rows
	}
	return d.updateGeneration(ctx, f.Name, func(stored *record.Record, f *record.Generation) {
		if f.Passes.Apply(event, now); event.Progress.Held == 0 {
			stored.Rows = b.Rows
		}
	})
}

// isFullResendDue reports whether all rows may be resent to a write-only target again. timeShare is
// the fraction of the time that such resends may take. A backfill cannot be slowed to that
// fraction, so the pause after it is made long enough: at 5%, a resend of one minute is followed by
// a pause of 19 minutes.
func isFullResendDue(f *record.Generation, timeShare float64, now time.Time) bool {
	p := &f.Passes
	// Let the purge of stale documents after the last resend finish first, because a new resend
	// would postpone that purge.
	if !p.Due(now) || f.Sweep > f.Swept && p.WithheldDeletes() == 0 {
		return false
	}
	ended, pause := f.Began(), time.Duration(0) // the generation itself has sent every document
	if p.Last != nil {
		// Cap the duration of the last resend. It includes any time in which the target was down,
		// which must not lengthen the pause before the next resend.
		worked := min(p.Last.Ended.Sub(p.Last.Began), time.Second+time.Duration(p.Last.Checked)*maxWorkPerRow)
		ended, pause = p.Last.Ended, time.Duration(float64(worked)*(1/timeShare-1))
	}
	if p.Requested == nil {
		pause = max(pause, resendInterval)
	}
	return now.Sub(ended) >= pause
}
