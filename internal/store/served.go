package store

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// watch notices that applications no longer see the served fill, such as after its alias was deleted or moved.
func (f *fill) watch(ctx context.Context, answer *record.Answer, known *record.Fill) error {
	if f.target.Switch == nil || known != answer.Record.Served {
		return nil
	}
	next := ""
	if answer.Record.Next != nil {
		next = answer.Record.Next.Name
	}
	return f.target.Switch.Watch(ctx, f.name, next)
}

// mappingCheck is the result of checkMapping. It belongs to a fill, so its warnings end with the reindex that they advise.
type mappingCheck struct {
	at       time.Time
	warnings []kafkasync.Fault
}

// checkMapping compares the field types of the served fill with the columns of its query.
func (f *fill) checkMapping(ctx context.Context, answer *record.Answer, known *record.Fill) error {
	last := f.mapping.Load()
	if f.target.Mapper == nil || known != answer.Record.Served || f.def.Hash != f.store.cfg.Definition.Hash ||
		f.store.mayRun(f.def.Query) != nil || last != nil && time.Since(last.at) < examineEvery {
		return nil //nolint:nilerr // the task that examines reports why the query must not run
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
