package web

import (
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/source"
)

// tenantTable is one tenant's copy of a store's table.
type tenantTable struct{ pipeline, tenant, name string }

// failingTables holds the stores whose query fails for each table.
type failingTables map[tenantTable][]string

func failingTenantTables(stores []api.Store) failingTables {
	failing := failingTables{}

	for i := range stores {
		s := &stores[i]
		if s.Tenants == nil {
			continue
		}

		_, name := source.SplitName(s.Table)
		for _, tenant := range s.Tenants.Failing {
			table := tenantTable{s.Pipeline, tenant, name}
			failing[table] = append(failing[table], s.Name)
		}
	}
	return failing
}

func (f failingTables) addProblemsTo(r *tableRow) {
	tenant, name := source.SplitName(r.Table)
	for _, store := range f[tenantTable{r.Pipeline, tenant, name}] {
		r.addProblem(health.Problem{What: "the query of store " + store + " fails for this tenant: the store's page has the cause"})
	}
}
