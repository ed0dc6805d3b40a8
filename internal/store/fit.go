package store

import (
	"cmp"
	"context"
	"errors"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// recheckTarget notices the migrations of either side that affect a FitChecker. It requests a pass
// if the target has changed, and keeps the Fit for the status report.
func (a *analyzer) recheckTarget(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	s := a.gen.store
	checker, ok := a.gen.target.Writer.(target.FitChecker)
	if !ok || a.gen.def.Hash != s.cfg.Definition.Hash { // probeTarget checks a changed query
		return nil
	}
	// Watch comes first, because it makes grants that CheckFit would report as missing.
	watchErr := (&monitor{gen: a.gen}).reconcileAfterExternalChange(ctx, answer, known)
	fit, err := checker.CheckFit(ctx)
	if err != nil {
		return err
	}
	s.fit.Store(&fit)
	if fit.Mismatch != nil && !errors.Is(watchErr, target.ErrDataLost) { // it explains the other errors
		return nil
	}
	return watchErr
}

// currentFit returns the latest result of recheckTarget, which only the process in charge renews.
func (s *Store) currentFit() target.Fit {
	if !s.answer.Load().InCharge {
		return target.Fit{}
	}
	return *cmp.Or(s.fit.Load(), &target.Fit{})
}

// addFit adds f to a status report. Any other error stays, because it is more recent.
func addFit(r *record.Report, f target.Fit) {
	r.Mismatch, r.LastError = f.Mismatch, cmp.Or(r.LastError, f.Mismatch)
	if f.Hazard != nil {
		r.Warnings = append(r.Warnings, *f.Hazard)
	}
}
