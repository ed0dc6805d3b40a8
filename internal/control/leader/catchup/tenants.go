package catchup

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// awaitCensusOfDrops repeats the census if it has come before the pipeline read a tenant's drop. It
// may have taken that tenant for one whose grant is missing.
func (cl *call) awaitCensusOfDrops(ctx context.Context) error {
	known := cl.stores.SharedRecords()[cl.name]
	if known == nil || known.Live == nil || !known.Live.Tenants.HasUnlisted() {
		return nil
	}
	return cl.awaitQueryAnalysis(ctx, cl.Ask(cl.name, record.ToAnalyze))
}

// awaitTenantCapture waits until the pipeline knows the tables of the tenants that the last census
// has found. Until then, the changes of a new tenant have no messages.
func (cl *call) awaitTenantCapture(ctx context.Context, m *supervisor.Pipeline) error {
	cl.state.mu.Lock()
	listed := cl.state.listed
	cl.state.mu.Unlock()

	poller, polls := m.Source.(source.CatalogPoller)
	if cl.live.Definition.Tenants == nil || !polls {
		return nil
	}
	if poller.LastCatalogPollTime().After(listed) && !registry.IsCapturingTenants(cl.live, m) {
		return nil
	}

	began := time.Now()
	err := cl.pollUntil(ctx, "the pipeline to capture the tables of new tenants", func(known *record.Record) (bool, error) {
		return poller.LastCatalogPollTime().After(began) && !registry.IsCapturingTenants(known.Live, m), nil
	})
	if err != nil {
		return err
	}
	return cl.awaitLogEnd(ctx, m)
}

// isStuckTenant reports whether a table belongs to a tenant that 'store wait' names instead of
// waiting for it, or that no longer exists.
func isStuckTenant(gen *record.Generation, m *supervisor.Pipeline, table string) bool {
	_, owner := gen.Definition.Tenants.Generalize(table)
	_, exists := gen.Tenants.Known[owner]
	return !exists || gen.Tenants.IsFailing(owner) || registry.UncapturedTenants(gen, m)[owner] != nil
}

const whyVolatileTenants = "the documents of some tenants can change without a logged write"

// volatileTenants returns the tenants that need a new pass for each wait; nil if that is none or
// all. The record's passes follow its Trace only with the next heartbeat, so both count.
func volatileTenants(gen *record.Generation) []string {
	if gen.Trace == nil {
		return nil
	}
	return slicesx.SortedSet(gen.Passes.RegularOnly, gen.Trace.VolatileIn)
}
