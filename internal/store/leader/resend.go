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

// resendAllRows sends all rows to one generation, using a backfill addressed to the generation's
// consumer group. A reindex, too many rejected documents, and the pass or repair of an HTTP store
// all use this function. recordBackfill stores the backfill's ID in the generation.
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

// awaitResend returns the backfill if it is done, an error if it is stuck, and nil while it runs.
// It calls resendAllRows if the backfill was never started, or its record expired while no process
// was reporting.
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
// state can list. It waits until the listed documents are accepted, which shows that the cause is
// fixed.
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
	// resendInterval is the minimum time between two periodic reconciliation passes that send every
	// document.
	resendInterval = time.Hour
	// maxWorkPerRow caps, per row, how much of a reconciliation pass's duration counts as work when
	// the pause before the next pass is computed.
	maxWorkPerRow = time.Millisecond
	// caughtUp is the lag below which a process counts as having written the rows of a backfill.
	caughtUp = 2 * time.Second
)

// reconcileByResending runs the reconciliation passes of a target that cannot be read back: each
// pass resends all rows.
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
		// Store the pass first, because a stored pass postpones the purge (sweep) that follows its
		// backfill.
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

// isFullResendDue reports whether the next reconciliation by backfill may start. A backfill cannot
// be slowed to the store's share of time, so the pause after it enforces that share.
func isFullResendDue(f *record.Generation, runShared float64, now time.Time) bool {
	p := &f.Passes
	// A new pass would postpone the purge (sweep) that the last pass has left pending.
	if !p.Due(now) || f.Sweep > f.Swept && p.WithheldDeletes() == 0 {
		return false
	}
	ended, pause := f.Began(), time.Duration(0) // the generation itself has sent every document
	if p.Last != nil {
		// A pass's duration includes outages of the receiver, which are not work and must not
		// lengthen the pause.
		worked := min(p.Last.Ended.Sub(p.Last.Began), time.Second+time.Duration(p.Last.Checked)*maxWorkPerRow)
		ended, pause = p.Last.Ended, time.Duration(float64(worked)*(1/runShared-1))
	}
	if p.Requested == nil {
		pause = max(pause, resendInterval)
	}
	return now.Sub(ended) >= pause
}
