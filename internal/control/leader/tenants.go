package leader

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate"
)

// supportsTenants reports whether a process may start or run a generation with tenants. Each node
// must confirm that before the store's first such generation.
func (l *Leader) supportsTenants(ctx context.Context, name string, r *record.Report) (bool, error) {
	supported := r.Release() >= record.TenantsSince
	if supported && r.Definition.Tenants == nil {
		return true, nil
	}

	known := l.stores.SharedRecords()[name]
	running := known != nil && known.HasTenants()

	switch {
	case running && !supported && r.Definition.Hash != "":
		// It would take partitions, and skip all of their messages.
		return false, api.Refuse(api.Conflict, "store "+name+" has tenants, which this release does not support", "",
			"upgrade or stop this process")
	case running || r.Definition.Tenants == nil:
		return true, nil
	}

	return cluster.OutdatedNodesFault(raftstate.TenantsSince, "tenants", l.pollOtherNodes(ctx)) == nil, nil
}

// agreeOnTenants reports whether all processes have the same exceptions to their tenants.
func agreeOnTenants(live record.Reports) bool {
	return !slices.ContainsFunc(live, func(r record.Report) bool { return !r.Definition.Tenants.Equal(live[0].Definition.Tenants) })
}
