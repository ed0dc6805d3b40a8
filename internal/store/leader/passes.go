package leader

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/supervisor"
)

const (
	// resendEvery is the minimum time between two regular passes that send every document.
	resendEvery = time.Hour
	// maxWorkPerRow is the time for one row up to which the duration of a pass counts as work.
	maxWorkPerRow = time.Millisecond
	// caughtUp is the lag below which a process counts as having written the rows of a backfill.
	caughtUp = 2 * time.Second
)

// resend carries out the passes of a target that cannot be read back: each pass is a backfill for the served fill alone. r is the report
// of the process in charge.
func (s *Leader) resend(ctx context.Context, name string, known *record.Record, r *record.Report, m *supervisor.Pipeline) error {
	f := known.Served
	if f == nil || f.Resending || r.Verifiable || f.Definition.Queue || f.Definition.Hash != r.Definition.Hash {
		return nil
	}
	now, event := time.Now().UTC().Truncate(time.Millisecond), &record.PassEvent{ID: f.Passes.NextID()}
	if f.Passes.Current == nil {
		if !resendDue(f, cmp.Or(r.PassShare, record.DefaultShare), now) {
			return nil
		}
		// The pass is stored first, because a stored pass holds back the sweep of its backfill.
		return s.changeFill(ctx, name, known, func(_ *record.Record, f *record.Fill) { f.Passes.Apply(event, now) })
	}
	all := m.Backfills.View().Backfills
	at := slices.IndexFunc(all, func(b backfill.Backfill) bool { return b.ID == f.Passes.Current.Backfill })
	if at < 0 { // not requested yet, or forgotten while no process reported
		requested := *f
		if err := s.startBackfill(ctx, name, &requested, m); err != nil {
			return err
		}
		return s.changeFill(ctx, name, known, func(_ *record.Record, f *record.Fill) {
			if f.Passes.Current != nil {
				f.Passes.Current.Backfill = requested.Backfill
			}
		})
	}
	b := &all[at]
	if _, living := s.of(name, nil); b.State != backfill.Done || progressOf(f.Name, known, living).Behind >= caughtUp {
		return backfillError(name, b)
	}
	event.Progress, event.Ended = &record.PassProgress{Checked: b.Rows, Written: b.Rows}, true
	if known.Rows >= record.MinGuarded && 2*b.Rows < known.Rows {
		event.Progress.Held = known.Rows - b.Rows
	}
	return s.changeFill(ctx, name, known, func(stored *record.Record, f *record.Fill) {
		if f.Passes.Apply(event, now); event.Progress.Held == 0 {
			stored.Rows = b.Rows
		}
	})
}

// resendDue reports whether the next pass may start. A backfill runs at its own rate, so the share of time sets the pause after it.
func resendDue(f *record.Fill, share float64, now time.Time) bool {
	p := &f.Passes
	if !p.Due(now) || f.Sweep > f.Swept && p.Held() == 0 { // the new pass would hold back the last one's sweep
		return false
	}
	ended, pause := f.Began(), time.Duration(0) // the fill itself has sent every document
	if p.Last != nil {
		// A pass also lasts through an outage of the receiver, which is no work and must not be multiplied.
		worked := min(p.Last.Ended.Sub(p.Last.Began), time.Second+time.Duration(p.Last.Checked)*maxWorkPerRow)
		ended, pause = p.Last.Ended, time.Duration(float64(worked)*(1/share-1))
	}
	if p.Requested == nil {
		pause = max(pause, resendEvery)
	}
	return now.Sub(ended) >= pause
}

// backfillError returns why the backfill of a pass does not advance; nil if it does.
func backfillError(name string, b *backfill.Backfill) error {
	what := fmt.Sprintf("backfill %d, which reconciles the store, is in the %s state", b.ID, b.State)
	fault := &kafkasync.Fault{Class: kafkasync.Wait, What: what}
	switch {
	case b.State == backfill.Running && b.Fault != nil:
		return b.Fault
	case b.State == backfill.Running, b.State == backfill.Done:
		return nil
	case b.State == backfill.Paused:
		fault.Fix = fmt.Sprintf("kafkasync backfill resume %d", b.ID)
	default:
		fault.Fix = "kafkasync store rebuild " + name
	}
	return fault
}

// changeFill edits the served fill of known in the stored record, and updates known.
func (s *Leader) changeFill(ctx context.Context, name string, known *record.Record, edit func(*record.Record, *record.Fill)) error {
	fill := known.Served.Name
	changed, err := s.change(ctx, name, func(stored *record.Record) {
		if f := stored.Fill(fill); f != nil {
			edit(stored, f)
		}
	})
	if err == nil {
		*known = changed
	}
	return err
}
