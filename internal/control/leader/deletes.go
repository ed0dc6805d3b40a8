package leader

import (
	"context"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// approveDeletes approves the hold behind the deletes in s.Only, and none of the store's others.
func (s *storeCommand) approveDeletes(ctx context.Context, holds []record.Hold) (api.Result, error) {
	kinds := map[condition.Kind][]record.HoldKind{
		condition.HeldDeletes: {record.HoldDeletes},
		condition.HeldQuery:   {record.HoldQuery},
		condition.HeldSweep:   {record.HoldResend, record.HoldSweep},
		condition.HeldSwitch:  {record.HoldSwitch},
	}[s.Only.Condition]

	at := slices.IndexFunc(holds, func(h record.Hold) bool { return slices.Contains(kinds, h.Kind) })
	if at < 0 {
		return api.Result{}, api.Refuse(api.Conflict, "the deletes of store "+s.Store+" cannot be approved before its reindex is decided", "",
			"'"+source.DeletesCommand+"' lists what the store withholds")
	}

	hold := holds[at]
	hold.MaxDeletes = s.Only.Deletes

	text := "This approves the deletes of " + s.Only.What() + "."
	if hold.Kind == record.HoldSwitch || hold.Kind == record.HoldQuery {
		text += " " + s.effectOf(hold)
	}
	return s.applyUnlessDryRun(ctx, text, func(r *record.Record) { r.Approve(hold, time.Now().UTC().Truncate(time.Millisecond)) })
}
