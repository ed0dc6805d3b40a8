package setup

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/worker"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// warnIfTargetHasOtherOwner warns if a store's target, such as its index, belongs to another store,
// kafkasync installation or program.
//
// The check cannot compare owner IDs, because this installation's ID is in the Raft state. It
// assumes that the owner is someone else in only these cases:
//   - This installation has never run.
//   - The running node reports that the store is waiting for the target.
//   - The store is new, and the target has data without metadata.
func warnIfTargetHasOtherOwner(ctx context.Context, cfg *config.Config, one *worker.Store, running *api.Status) []kafkasync.Finding {
	if one.Target.Owners == nil {
		return nil
	}

	// The checks of the target (S03) and of the query report the errors.
	claims, err := one.Target.Owners.ListOwners(ctx)
	if err == nil && len(claims) == 0 {
		claims, _ = one.Target.FindKeysOfOtherProgram(ctx, one.Documents)
	}

	at := slices.IndexFunc(claims, func(c target.Ownership) bool { return c.Live && !c.Owner.Ephemeral })
	if at < 0 {
		return nil
	}

	waits := slices.ContainsFunc(running.Stores, func(s api.Store) bool {
		return s.Name == one.Name && s.State == api.StoreWaiting && s.Loading != nil &&
			(claims[at].IsOfOtherProgram() || s.Generation != claims[at].Generation)
	})
	isTaken := claims[at].IsOfOtherProgram() && isNewStore(cfg, one.Name, running)
	if !hasNeverRun(cfg, running) && !waits && !isTaken {
		return nil
	}

	conflict := claims[at].OwnershipConflictFault(one.Definition.Place, target.Owner{Store: one.Name})
	return []kafkasync.Finding{finding.WarningOf(finding.StoreTarget, conflict)}
}

// hasNeverRun reports whether the installation is known to be new.
func hasNeverRun(cfg *config.Config, running *api.Status) bool {
	nodes, err := nodeDirs(cfg.DataDir)
	return err == nil && len(nodes) == 0 && len(cfg.Cluster.Nodes) < 2 && running.Cluster.Leader == ""
}
