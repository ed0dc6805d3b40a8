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

// warnIfTargetHasOtherOwner warns if a store's target, such as its index, belongs to another store
// or kafkasync installation.
//
// The check cannot compare owner IDs, because this installation's ID is in the Raft state. It
// assumes that the owner is someone else in only two cases:
//   - This installation has never run.
//   - The running node reports that the store is waiting for the target.
func warnIfTargetHasOtherOwner(ctx context.Context, cfg *config.Config, one *worker.Store, running *api.Status) []kafkasync.Finding {
	if one.Target.Owners == nil {
		return nil
	}

	claims, _ := one.Target.Owners.ListOwners(ctx) // the target check (S03) reports this error
	at := slices.IndexFunc(claims, func(c target.Ownership) bool { return c.Live && !c.Owner.Ephemeral })
	if at < 0 {
		return nil
	}

	waits := slices.ContainsFunc(running.Stores, func(s api.Store) bool {
		return s.Name == one.Name && s.State == api.StoreWaiting && s.Loading != nil && s.Generation != claims[at].Generation
	})
	if !hasNeverRun(cfg, running) && !waits {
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
