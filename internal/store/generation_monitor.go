package store

import (
	"context"
	"errors"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

const (
	// checkInterval is how often the target's watermark (see Marker) is checked and its documents
	// are counted.
	checkInterval = 5 * time.Second
	// An idle store checks its target less often: the interval is checkCost times the number of
	// stores in the process, up to maxCheckInterval. Each check sends three requests to the target.
	checkCost, maxCheckInterval = 200 * time.Millisecond, 30 * time.Second
	// markInterval is how often the watermark is raised. A restored backup of the target is
	// detected only if it is older than the last raise.
	markInterval = time.Minute
	// countPause is the minimum time between two counts of a table, as a multiple of their
	// duration.
	countPause = 50
)

// delayChecksIfIdle postpones the checks of an idle store in a process with many stores. The delay
// ends once the store has work or an error.
func (f *generation) delayChecksIfIdle(ctx context.Context, _ *record.Answer, _ *record.Generation) error {
	s := f.store
	rest := min(time.Duration(len(s.loaded.Load().siblings))*checkCost, maxCheckInterval) - checkInterval
	if !f.monitored || rest <= 0 {
		f.monitored = true
		return nil
	}
	timer := time.NewTimer(wait.ClockAlignedPause(rest))
	defer timer.Stop()
	written := s.written.Load()
	for step := s.wakeTasks.Next(); s.written.Load() == written && s.isIdle(s.answer.Load()); step = s.wakeTasks.Next() {
		select {
		case <-step:
		case <-timer.C:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// checkForDataLoss detects data loss in the target. The process in charge also raises the
// watermark, and counts the documents.
func (f *generation) checkForDataLoss(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if known.Stage == record.Planned {
		return nil
	}
	if f.target.Marker != nil && known.Outdated == "" {
		next := known.Mark
		if answer.InCharge && answer.Now.Sub(known.Marked) >= markInterval {
			next++
		}
		if err := f.target.Marker.CheckAndRaiseMark(ctx, f.name, known.Mark, next); err != nil {
			return err
		}
		if next > known.Mark {
			if err := f.store.sendEvent(ctx, record.Event{Generation: f.name, Mark: next}); err != nil {
				return err
			}
		}
	}
	if f.target.Reader == nil || !answer.InCharge {
		return nil
	}
	// A table is counted by a scan, which must not keep its database busy.
	began := time.Now()
	if next := f.nextCount.Load(); f.target.Watcher != nil && next != nil && began.Before(*next) {
		return nil
	}
	n, err := f.target.Reader.Count(ctx, f.name)
	if err == nil || errors.Is(err, ErrLost) {
		f.documentCount.Store(n)
		f.nextCount.Store(new(began.Add(countPause * time.Since(began))))
	}
	return err
}

// reconcileIfTargetChanged requests a reconciliation pass after a change to the target that the
// watermark does not reveal, such as a TRUNCATE.
func (f *generation) reconcileIfTargetChanged(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if f.target.Watcher == nil || !answer.InCharge || known.Stage == record.Planned || known.Outdated != "" {
		return nil
	}
	return f.target.Watcher.Watch(ctx, f.name, func(why string) error {
		return f.store.sendEvent(ctx, record.Event{Generation: f.name, RequestPass: why})
	})
}

// checkAlias detects that applications no longer see the live index, such as after its alias was
// deleted or moved.
func (f *generation) checkAlias(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if f.target.Switch == nil || !answer.InCharge || known != answer.Record.Served {
		return nil
	}
	next := ""
	if answer.Record.Next != nil {
		next = answer.Record.Next.Name
	}
	return f.target.Switch.Watch(ctx, f.name, next)
}

// mappingCheck is the result of checkMapping. It is kept per index generation, so its warnings
// disappear after the reindex that they recommend.
type mappingCheck struct {
	at       time.Time
	warnings []kafkasync.Fault
}

// checkMapping compares the field types of the live index with the columns of its query.
func (f *generation) checkMapping(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	last := f.mapping.Load()
	if f.target.Mapper == nil || known != answer.Record.Served || f.def.Hash != f.store.cfg.Definition.Hash ||
		f.store.whyQueryBlocked(f.def.Query) != nil || last != nil && time.Since(last.at) < checkQueryInterval {
		return nil //nolint:nilerr // checkQuery reports why the query is blocked
	}
	found, err := f.target.Mapper.CheckMapping(ctx)
	if err != nil {
		return err
	}
	check := &mappingCheck{at: time.Now()}
	for _, one := range found {
		check.warnings = append(check.warnings, kafkasync.Fault{Class: kafkasync.Wait, What: one.What, Risk: one.Why, Fix: one.Fix})
	}
	f.mapping.Store(check)
	return nil
}
