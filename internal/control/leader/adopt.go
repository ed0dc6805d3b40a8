package leader

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// adopt implements 'store adopt', which approves the first of a store's holds.
func (o *storeCommand) adopt(ctx context.Context) (api.Result, error) {
	holds := o.known.Holds(o.live, o.leader.pendingApprovalFault(o.Store, &o.known) != nil)
	if len(holds) == 0 {
		return api.Result{}, api.Refuse(api.Conflict, "store "+o.Store+" is not waiting for a confirmation", "",
			"'kafkasync store list' shows the state of the store")
	}
	hold := holds[0]
	text := fmt.Sprintf("This approves %s. %s", hold.Kind, o.effectOf(hold))
	switch {
	case hold.Kind == record.HoldOwner && o.leader.cfg.Ephemeral:
		return api.Result{}, api.Refuse(api.Conflict, "an ephemeral run never replaces a normal run's documents", "",
			"give store "+o.Store+" its own index or prefix in the config file")
	case hold.Kind == record.HoldAlias && o.leader.cfg.Ephemeral:
		return api.Result{}, api.Refuse(api.Conflict, "an ephemeral run takes no alias from another index", "",
			"give store "+o.Store+" its own index and aliases in the config file")
	case hold.Kind == record.HoldOwner && !o.DryRun:
		err := o.leader.allowOverwritingTarget(ctx, o.Store, o.known.Next.Definition.Place)
		return api.Result{Done: err == nil, Text: text}, err
	}
	return o.applyUnlessDryRun(ctx, text, func(r *record.Record) { r.Approve(hold, time.Now().UTC().Truncate(time.Millisecond)) })
}

// effectOf tells the operator what happens once a hold is approved.
func (o *storeCommand) effectOf(hold record.Hold) string {
	switch hold.Kind {
	case record.HoldOwner:
		d := &o.known.Next.Definition
		effect := "Searches switch to the new index once it is complete. The other owner's index is kept: delete it if it is not needed."
		if d.InPlace {
			effect = "The other owner's data is overwritten, and the other owner can no longer write."
		}
		return fmt.Sprintf("Store %s takes over its target (%s). %s", o.Store, d.Place, effect)
	case record.HoldQuery:
		return fmt.Sprintf("Store %s is being reindexed with the new query. Documents that the new query does not return will be deleted.", o.Store)
	case record.HoldAlias:
		return "Store " + o.Store + " " + hold.Subject + ". Searches switch to the store's index."
	case record.HoldSwitch:
		return fmt.Sprintf("Once the new index of store %s is complete, searches switch to the new index, regardless of how many documents it has. "+
			"If an existing index has the same name as the store's alias (the index setting), that index is deleted.", o.Store)
	case record.HoldDeletes, record.HoldResend, record.HoldSweep:
	}
	return fmt.Sprintf("Store %s will delete every document that its query does not return, even if this removes most of the documents.", o.Store)
}

// pendingApprovalFault returns the error that explains why an action, such as a mass delete, is
// blocked until an operator runs 'store adopt'. It returns nil if no action is blocked.
func (s *Leader) pendingApprovalFault(name string, known *record.Record) *kafkasync.Fault {
	h, live := s.storeStateAndLiveReports(name, nil)
	s.mu.Lock()
	defer s.mu.Unlock()
	// An action that the operator has just approved still shows as blocked until the store process
	// sends its next status report. Ignore such outdated errors.
	foreign := known.Next != nil && !s.mayOverwriteForeignTarget(name, known)
	adopted := known.NewestGeneration() != nil && known.NewestGeneration().Adopt
	if hold, ok := errors.AsType[record.NeedsApprovalError](h.lastError); ok && !adopted {
		return hold.Fault
	}
	for _, r := range live {
		if r.Shrinks && known.Adopted != r.Definition.Hash || r.Held && !r.Shrinks && !adopted || r.Foreign && foreign {
			return r.LastError
		}
	}
	return nil
}

// failIfDisplaced returns an error if searches use another index until an operator acts.
func (w *catchUpWaiter) failIfDisplaced(known *record.Record, live []record.Report) error {
	// A drift check reads the store's index by its own name.
	if c := known.AliasConflict(live); c != nil && c.Displaced && !w.request.SkipPass {
		return w.newNeedsOperatorError(c.Fault.What, c.Fault.Fix)
	}
	return nil
}
