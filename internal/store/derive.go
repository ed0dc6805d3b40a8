package store

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// deriveEvery is the pause between two analyses of a fill's query, and so how late a replaced view is noticed.
	deriveEvery = 30 * time.Second
	// offerEvery is that pause while the leader does not store dependencies, as during a rolling upgrade.
	offerEvery = 5 * time.Second
)

// derive keeps the dependencies of the fill's query in its record. The leader does the rest: see leader/dependencies.go.
func (f *fill) derive(ctx context.Context, _ *record.Answer, known *record.Fill) error {
	if age := time.Since(f.derived); f.store.cfg.Trace == nil || age < offerEvery || age < deriveEvery && known.Trace != nil {
		return nil
	}
	f.derived = time.Now()
	trace, err := &source.Trace{}, error(nil)
	if !f.def.Queue { // its consumers load the rows
		trace, err = f.store.cfg.Trace(ctx, source.Query{Table: f.def.Table, SQL: f.def.Query})
	}
	switch {
	case err != nil && (known.Trace != nil || ctx.Err() != nil):
		f.store.cfg.Logger.DebugContext(ctx, "the store's query could not be analyzed", "fill", f.name, "err", err)
		return nil //nolint:nilerr // the stored dependencies stay, and the task that examines warns of the error
	case err != nil:
		trace = &source.Trace{Volatile: []string{shortened(fmt.Sprintf("%v: %v", ErrUnexamined, err), maxReason)}}
	}
	if record.SameTrace(known.Trace, trace) {
		return nil
	}
	if err := f.store.tell(ctx, record.Event{Fill: f.name, Trace: trace}); err != nil {
		f.derived = time.Time{}
		return err
	}
	return nil
}
