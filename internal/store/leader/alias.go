package leader

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// aliasConflict returns the conflict that a process reports for the live generation. It returns nil
// during a reindex, whose switch decides about the aliases.
func aliasConflict(known *record.Record, live []record.Report) *record.AliasConflict {
	if known.Served == nil || known.Next != nil {
		return nil
	}
	for i := range live {
		if conflict := live[i].Generations[known.Served.Name].Alias; conflict != nil {
			return conflict
		}
	}
	return nil
}

// approveAliasMove records the operator's consent to resolve a conflict.
func (o *storeCommand) approveAliasMove(ctx context.Context, conflict *record.AliasConflict) (api.Result, error) {
	if o.leader.cfg.Ephemeral {
		return api.Result{}, api.Refuse(api.Conflict, "an ephemeral run takes no alias from another index", "",
			"give store "+o.Store+" its own index and aliases in the config file")
	}
	text := "Store " + o.Store + " " + conflict.Effect + ". Searches switch to the store's index."
	return o.applyUnlessDryRun(ctx, text, func(r *record.Record) { r.Served.AdoptAlias = conflict.Effect })
}

// failIfDisplaced returns an error if searches use another index until an operator acts.
func (w *catchUpWaiter) failIfDisplaced(known *record.Record, live []record.Report) error {
	// A drift check reads the store's index by its own name.
	if c := aliasConflict(known, live); c != nil && c.Displaced && !w.request.SkipPass {
		return w.newNeedsOperatorError(c.Fault.What, c.Fault.Fix)
	}
	return nil
}
