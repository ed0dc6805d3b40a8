package leader

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// addDamageStatus adds the result of the spot checks of the live generation to a store's status.
func addDamageStatus(one *api.Store, known *record.Record, live []record.Report) {
	gen := known.Served
	if gen == nil {
		return
	}

	var r record.Report
	if len(live) > 0 {
		process := chooseProcessInCharge(live, known)
		r = live[slices.IndexFunc(live, func(r record.Report) bool { return r.Process == process })]
	}

	one.Damage = api.NewDamageStatus(gen, r.SpotCheck, time.Now())
	one.SpotChecks = api.NewSpotCheckStatus(gen, &r, time.Now())
}

// awaitSpotCheck makes a strict wait notice damage that is older than the call, but that no
// periodic spot check has found yet. It must not hold the turn of the waits: a spot check that
// misses documents starts a wait of its own.
func (w *catchUpWaiter) awaitSpotCheck(ctx context.Context) error {
	if !w.request.Strict || w.request.SkipPass {
		return nil
	}

	token := w.sendRequestToProcesses(&w.state.spotCheck)
	return w.pollUntil(ctx, "a spot check of the target", func(known *record.Record) (bool, error) {
		r := w.reportOfProcessInCharge(known)
		if r == nil || r.SpotCheck == nil {
			return r != nil, nil
		}

		// A concurrent wait may have replaced the request. A higher ID than the latest is from a former
		// leader, whose clock was ahead.
		w.mu.Lock()
		defer w.mu.Unlock()
		return token <= r.SpotCheck.Request && r.SpotCheck.Request <= w.state.spotCheck, nil
	})
}

// describeDroppedDocuments returns the exception of a 'store wait' for unrepairable damage, if any.
func (w *catchUpWaiter) describeDroppedDocuments(known *record.Record) []string {
	r := w.reportOfProcessInCharge(known)
	if r == nil || r.SpotCheck == nil || r.SpotCheck.Dropped.Missing == 0 {
		return nil
	}
	return []string{fmt.Sprintf("documents that the target does not keep, such as %q", r.SpotCheck.Dropped.Examples)}
}
