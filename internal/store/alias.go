package store

import (
	"context"
	"errors"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// checkAlias detects that applications no longer see the live generation, such as after
// its alias was deleted or moved. It takes an alias from another index once an operator consents.
func (m *monitor) checkAlias(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if m.gen.target.Switch == nil || !answer.InCharge || known != answer.Record.Served {
		m.gen.aliasConflict.Store(nil)
		return nil
	}
	next := ""
	if answer.Record.Next != nil {
		next = answer.Record.Next.Name
	}
	err := m.gen.target.Switch.Watch(ctx, m.gen.name, next)
	conflict, found := errors.AsType[target.AliasConflictError](err)
	// During a reindex, Resolve could take the alias from the next generation, which may go live
	// between the two calls.
	if found && next == "" && known.AdoptAlias == conflict.Effect {
		found, err = false, conflict.Resolve(ctx)
	}
	switch {
	case found:
		m.gen.aliasConflict.Store(&record.AliasConflict{Fault: *conflict.Fault, Effect: conflict.Effect, Displaced: conflict.Displaced})
	case err != nil:
		return err
	default:
		m.gen.aliasConflict.Store(nil)
	}
	if known.AdoptAlias != "" { // used or obsolete; a later rollback must not be undone
		if err := m.gen.store.commitEventViaLeader(ctx, record.Event{Generation: m.gen.name, AliasAdopted: known.AdoptAlias}); err != nil {
			return err
		}
	}
	if found && conflict.Displaced {
		return conflict
	}
	return nil
}

// aliasWarnings returns the conflict over a further alias, which does not block the store.
func (gen *generation) aliasWarnings() []kafkasync.Fault {
	if c := gen.aliasConflict.Load(); c != nil && !c.Displaced {
		return []kafkasync.Fault{c.Fault}
	}
	return nil
}
