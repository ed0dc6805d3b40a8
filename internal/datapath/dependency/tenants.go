package dependency

import (
	"maps"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// maxResolvedTables bounds the memory that the tables of dropped tenants take.
const maxResolvedTables = 100_000

// tenantTables holds the tables of the generations that have tenants. Such a generation depends on
// general tables, such as tenant_*.categories. At its first change, a tenant's table gets a copy of
// its group's dependencies, so its lookups, old values and failures are its own.
type tenantTables struct {
	generations []*trackedGeneration
	general     map[string]*trackedTable

	mu       sync.Mutex
	resolved map[string]*trackedTable // by the table's own name; nil for one that no store reads
}

// tableNamed returns a table that stores read, or nil.
func (g *trackedGenerations) tableNamed(name string) *trackedTable {
	t := g.tenants
	if len(t.generations) == 0 {
		return g.byTable[name]
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	table, known := t.resolved[name]
	if !known {
		if len(t.resolved) >= maxResolvedTables {
			clear(t.resolved)
		}
		table = t.resolve(name, g.byTable[name])
		t.resolved[name] = table
	}
	return table
}

// tablesInUse returns the tables that may have had changes, by name. Some entries are nil.
func (g *trackedGenerations) tablesInUse() map[string]*trackedTable {
	g.tenants.mu.Lock()
	defer g.tenants.mu.Unlock()

	all := maps.Clone(g.byTable)
	maps.Copy(all, g.tenants.resolved)
	return all
}

// resolve adds the dependencies that a table has as a tenant's to those that it has by its name.
func (t *tenantTables) resolve(name string, named *trackedTable) *trackedTable {
	table := &trackedTable{memory: &tableMemory{}}
	for _, gen := range t.generations {
		general, owner := gen.Tenants.Generalize(name)
		if owner == "" || t.general[general] == nil {
			continue
		}

		if general == gen.Table {
			table.rootOf = append(table.rootOf, gen.rootUsage)
		}
		for _, e := range t.general[general].edges {
			if e.gen == gen && e.group == gen.Trace.GroupOf(owner) {
				table.edges = append(table.edges, e.forTenant(name, owner))
			}
		}
	}

	if len(table.edges)+len(table.rootOf) == 0 {
		return named
	}
	if named != nil {
		table.edges = append(table.edges, named.edges...)
		table.rootOf = append(table.rootOf, named.rootOf...)
	}
	return table
}

// forTenant returns the dependency on one tenant's table.
func (d *tableDependency) forTenant(table, owner string) *tableDependency {
	own := &tableDependency{table: table, tenant: owner, reads: d.reads, filters: d.filters, gen: d.gen, usage: d.usage, scans: d.scans}
	_, root := source.SplitName(d.gen.Table)
	own.root = source.FullName(owner, root)

	if d.lookup != nil {
		own.lookup = tenant.Lookup(d.lookup, owner)
	}
	if d.workerBuilder != nil {
		own.streamBuilder = d.streamBuilder.ForTable(own.root)
		own.workerBuilder = d.workerBuilder.ForTable(own.root)
	}

	own.prepare()
	return own
}

// dependencyOf returns the dependency that deferred rows belong to; nil if it no longer exists.
func (g *trackedGenerations) dependencyOf(id lookupID) *tableDependency {
	table := g.tableNamed(id.Table)
	if table == nil {
		return nil
	}
	if at := slices.IndexFunc(table.edges, func(e *tableDependency) bool { return e.id == id }); at >= 0 {
		return table.edges[at]
	}
	return nil
}

// scopeOf returns the documents that a change to a table can affect.
func (gen *Generation) scopeOf(table string) source.TenantScope {
	_, owner := gen.Tenants.Generalize(table)
	return source.ScopeOf(owner, false)
}

// droppedTenant returns the tenant that DDL has left without documents, or "".
func (gen *Generation) droppedTenant(a *source.Alteration) string {
	if gen.Tenants.Has(a.DroppedSchema) {
		return a.DroppedSchema
	}
	if name, owner := gen.Tenants.Generalize(a.Table); a.Dropped && name == gen.Table {
		return owner
	}
	return ""
}

// describableRoot returns the table from which a generation's messages take their key: its root
// table, or that of a tenant.
func (gen *Generation) describableRoot() string {
	if gen.Tenants == nil || gen.Trace == nil {
		return gen.Table
	}
	_, root := source.SplitName(gen.Table)
	return source.FullName(gen.Sample, root)
}

// nameOf returns the name by which the generation's Trace knows a table.
func (gen *Generation) nameOf(table string) string {
	name, _ := gen.Tenants.Generalize(table)
	return name
}
