package compare

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// harmlessDeletes can never be more than half of the documents that the delete guard protects.
const harmlessDeletes = record.MinDocsForDeleteGuard / 2

// tenantGuard guards each tenant, and applies the delete guard to the tenants of a pass together.
// It counts documents only once a pass has more than harmlessDeletes, because counting lists the
// target.
type tenantGuard struct {
	deletes  map[string]int64 // that the pass has wanted so far, by tenant
	removals map[string]int64 // those of them that are for the old copies of rejected documents
	total    int64
	had      map[string]int64 // the documents in the target; nil until they are counted
	withheld map[string]bool  // by the tenants whose rows were counted
	deleted  int64            // PassProgress.Deleted when had was counted
	// lost is the documents without a row in the tenants that have lost over half. Unlike the table
	// scan, it includes the rows that have vanished behind the cursor.
	lost int64
}

// withScope returns the config for a pass over a scope.
func (c *Config) withScope(scope source.TenantScope) *Config {
	scoped := *c
	scoped.Loader = c.Loader.WithScope(scope)
	return &scoped
}

// inScope removes the IDs of the tenants that the scan leaves alone.
func (s *scan) inScope(ids []string) []string {
	if s.scope.Only == nil {
		return ids
	}
	return slices.DeleteFunc(ids, func(id string) bool { return !s.scope.Includes(tenant.Of(id)) })
}

// isDrop reports whether a delete is for an emptied tenant, which no guard withholds.
func (p *pass) isDrop(id string) bool { return p.isEmptied(tenant.Of(id)) }

// isEmptied reports whether a tenant was emptied before the pass began, or since.
func (p *pass) isEmptied(name string) bool {
	next := p.cfg.state().Passes.Requested
	return p.scope.Empties(name) || next != nil && next.Empties(name)
}

// learnOfDrops waits for a census and for the pipeline, if there are so many deletes that a
// guard may withhold them. The pass can notice a drop or a truncate before either has.
func (p *pass) learnOfDrops(ctx context.Context, unwanted []string) {
	if known := &p.cfg.Leader.CachedState().Record; known.Next != nil || known.Live.Phase() != record.Following {
		return // a catch-up would wait for this very pass, or for the reindex
	}

	var deletes int64
	for _, id := range unwanted {
		if !p.isDrop(id) && !p.tenants.withheld[tenant.Of(id)] {
			deletes++
		}
	}

	if deletes > 0 && p.tenants.total+deletes > harmlessDeletes {
		_ = p.cfg.CatchUp(ctx) // without the news, the guard only withholds more
	}
}

// guardTenants decides for each tenant with unwanted documents whether their deletes are withheld.
func (p *pass) guardTenants(ctx context.Context, unwanted []string) error {
	g := &p.tenants
	if p.cfg.Loader.Tenants() == nil || !p.isGuarded() {
		return nil
	}
	if g.deletes == nil {
		g.deletes = map[string]int64{}
		g.removals = map[string]int64{}
		g.withheld = map[string]bool{}
	}

	p.learnOfDrops(ctx, unwanted)
	for _, id := range unwanted {
		if !p.isDrop(id) {
			g.deletes[tenant.Of(id)]++
			g.total++
		}
	}
	if g.total <= harmlessDeletes {
		return nil
	}
	if err := p.countDocumentsOfTenants(ctx); err != nil {
		return err
	}

	for name, deletes := range g.deletes {
		if _, decided := g.withheld[name]; decided || deletes <= harmlessDeletes || name == "" || p.isEmptied(name) {
			continue
		}

		own := scan{cfg: p.cfg.withScope(source.ScopeOf(name, false)), pacer: p.pacer}
		half := (g.had[name] + 1) / 2
		left, err := own.countOnPrimary(ctx, half, func(d documentState) bool { return d.exists })
		if err != nil {
			return err
		}
		if left < half {
			g.lost += g.had[name] - left
		}

		g.withheld[name] = left < record.FewestLeftToTenant(g.had[name])
		if g.withheld[name] {
			p.progress.HeldTenants = slicesx.SortedSet(p.progress.HeldTenants, []string{name})
		}
	}
	return nil
}

// guardTenantsOfOldCopies is guardTenants for rejected documents. The query still returns them, so
// a count of its rows would allow any number of deletes.
func (p *pass) guardTenantsOfOldCopies(ctx context.Context, ids []string) error {
	g := &p.tenants
	if err := p.guardTenants(ctx, ids); err != nil || g.removals == nil {
		return err
	}

	for _, id := range ids {
		g.removals[tenant.Of(id)]++
	}
	for name, removals := range g.removals {
		if had, isCounted := g.had[name]; isCounted && max(0, had-removals) < record.FewestLeftToTenant(had) {
			g.withheld[name] = true
			p.progress.HeldTenants = slicesx.SortedSet(p.progress.HeldTenants, []string{name})
		}
	}
	return nil
}

func (p *pass) countDocumentsOfTenants(ctx context.Context) error {
	if p.tenants.had != nil {
		return nil
	}

	had := map[string]int64{}
	err := forEachPage(ctx, "", p.listTarget, func(ids []string, _ string) error {
		for _, id := range ids {
			had[tenant.Of(id)]++
		}
		return nil
	})
	if err == nil {
		p.tenants.had = had
		p.tenants.deleted = p.progress.Deleted
	}
	return err
}

// isWithheld reports whether the guard of a document's tenant withholds its delete.
func (g *tenantGuard) isWithheld(d *target.Document) bool {
	return len(g.withheld) > 0 && g.withheld[tenant.Of(d.ID)]
}

// orphansOfTenants estimates the documents that the complete table scan has not found, among the
// tenants that it has read. It returns 0 while there have been too few deletes to matter.
func (p *pass) orphansOfTenants() int64 {
	known := &p.cfg.state().Tenants

	var scanned int64
	for name, documents := range p.tenants.had {
		if !p.isEmptied(name) && !known.IsFailing(name) {
			scanned += documents
		}
	}

	orphans := max(scanned-p.progress.Checked, p.tenants.lost)
	return max(0, orphans-(p.progress.Deleted-p.tenants.deleted))
}
