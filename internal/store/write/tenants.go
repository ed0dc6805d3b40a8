package write

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// Tenants returns the reader of the generation's tenants; nil if it has none.
func (l *Loader) Tenants() *tenant.Reader { return tenant.ReaderOf(l.documents) }

// WithScope returns a loader for a pass over a scope. Without tenants, that is the loader itself.
func (l *Loader) WithScope(scope source.TenantScope) *Loader {
	reader := l.Tenants()
	if reader == nil {
		return l
	}
	return l.from(reader.WithScope(tenant.Scope{TenantScope: scope, OnFailures: l.reportFailingTenants}))
}

// reportFailingTenants records that tenants have missed a load, so that they get a pass later. It
// also reports those that are known to fail: their recovery may be on its way to the leader, and
// that pass could come too early for this load.
func (l *Loader) reportFailingTenants(ctx context.Context, failures []*tenant.FailedError) error {
	if l.cfg.Generation == "" { // a preview or a count
		return nil
	}

	var e record.TenantEvent
	for _, f := range failures {
		e.AddFailure(f.Tenant, f.Err)
	}
	return l.cfg.Leader.Send(ctx, record.Event{Generation: l.cfg.Generation, Tenants: &e})
}
