package store

import (
	"cmp"
	"context"
	"errors"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// FitChecker is a Writer whose schema the user manages, so that a migration of the source or the
// target can make the two diverge.
type FitChecker interface {
	// CheckFit compares the target with the query in the config file. It changes nothing.
	CheckFit(ctx context.Context) (Fit, error)
}

// Fit is the result of a FitChecker. Both fields are nil if all is well.
type Fit struct {
	// Mismatch says why writes fail or change values. Writer.TryWrite fails for the same reason.
	Mismatch *kafkasync.Fault
	// Hazard says how the target can harm the application, although writes work.
	Hazard *kafkasync.Fault
}

// ErrQueryColumns marks an error of a target that the query or the source database has caused.
var ErrQueryColumns = errors.New("reading the columns of the query")

// recheckTarget notices the migrations of either side that affect a FitChecker. It requests a pass
// if the target has changed, and keeps the Fit for the status report.
func (a *analyzer) recheckTarget(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	s := a.gen.store
	checker, ok := a.gen.target.Writer.(FitChecker)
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
	if fit.Mismatch != nil && !errors.Is(watchErr, ErrDataLost) { // it explains the other errors
		return nil
	}
	return watchErr
}

// currentFit returns the latest result of recheckTarget, which only the process in charge renews.
func (s *Store) currentFit() Fit {
	if !s.answer.Load().InCharge {
		return Fit{}
	}
	return *cmp.Or(s.fit.Load(), &Fit{})
}

// addTo adds f to a status report. Any other error stays, because it is more recent.
func (f Fit) addTo(r *record.Report) {
	r.Mismatch, r.LastError = f.Mismatch, cmp.Or(r.LastError, f.Mismatch)
	if f.Hazard != nil {
		r.Warnings = append(r.Warnings, *f.Hazard)
	}
}
