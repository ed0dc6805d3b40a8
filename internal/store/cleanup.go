package store

import (
	"cmp"
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// cleanupTask runs removeReplacedGenerations. No document waits for it, so its error is a warning.
const cleanupTask = "delete old fills"

func cleanupWarning(err error) kafkasync.Fault {
	fault := *record.FaultFor(err)
	fault.Risk, fault.Fix = "the old index takes disk space; searches use the new index", cmp.Or(fault.Fix, "wait: the store keeps trying")
	return fault
}

// removeReplacedGenerations deletes the old generations after a reindex, and removes their names
// from the Raft state.
func (s *Store) removeReplacedGenerations(ctx context.Context) error {
	answer := s.leader.CachedState()
	// Do nothing while an in-place reindex is planned but has not started. The data in the target
	// is still tagged with the old generation's name, so that name must stay in the Raft state. If
	// the target records no owner, only that name proves that the data belongs to this store (see
	// generationsOfOtherStores).
	if next := answer.Record.Next; !answer.InCharge || next != nil && next.Definition.InPlace && next.Stage == record.Planned {
		return nil
	}
	for _, name := range answer.Record.Retired {
		if s.hasRunningTasks(name) { // its consumer's final commit would recreate the deleted group
			continue
		}
		if s.cfg.Target.Switch != nil {
			if err := s.removeOwnGeneration(ctx, answer, name); err != nil {
				return fmt.Errorf("deleting an old index of the store (fill %s): %w", name, err)
			}
		}
		if err := s.leader.Send(ctx, record.Event{Generation: name, Removed: true}); err != nil {
			return err
		}
	}
	return nil
}
