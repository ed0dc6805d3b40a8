package store

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/wait"
)

// hurryEvery is how often the process in charge asks the leader while callers wait for the store.
const hurryEvery = 25 * time.Millisecond

// refreshForWaits refreshes the served index when the leader asks for it: only the processes reach the target.
func (f *fill) refreshForWaits(ctx context.Context, answer *record.Answer, _ *record.Fill) (err error) {
	s := f.store
	for !f.def.InPlace && answer.Hurry && answer.InCharge && answer.Record.Served != nil && answer.Record.Served.Name == f.name {
		if answer.Refresh != s.refreshed.Load() {
			if err := f.refresh(ctx); err != nil {
				return err
			}
			s.refreshed.Store(answer.Refresh)
		} else if !wait.For(ctx, hurryEvery) {
			return context.Cause(ctx)
		}
		if answer, err = s.report(ctx, record.Report{}); err != nil {
			return nil //nolint:nilerr // the task that reports logs the error
		}
	}
	return nil
}
