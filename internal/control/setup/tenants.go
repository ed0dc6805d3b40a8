package setup

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/worker"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// maxListedTenants is how many tenants a finding names.
const maxListedTenants = 20

// checkTenants lists a store's tenants, and warns of those for which the query fails.
func checkTenants(ctx context.Context, one *worker.Store) []kafkasync.Finding {
	reader := tenant.ReaderOf(one.Documents)
	if reader == nil {
		return nil
	}

	names, err := reader.Names(ctx)
	if err != nil {
		return []kafkasync.Finding{kafkasync.FindingOf(finding.Tenants, err)}
	}

	found := []kafkasync.Finding{finding.OK(finding.Tenants, fmt.Sprintf("%s matches %s: %s",
		one.Tenants.Match, human.Pluralize(len(names), "tenant"), human.ListUpTo(names, maxListedTenants)))}

	if slices.Contains(names, "public") {
		found = append(found, finding.Warning(finding.Tenants,
			"the schema public counts as a tenant",
			"its rows become documents",
			"unless public is a tenant's schema, add it to tenants.except"))
	}

	if lenders := slicesx.Without(reader.Lenders(), "public"); len(lenders) > 0 {
		found = append(found, finding.Warning(finding.Tenants,
			"the query uses a function or a type of "+human.DescribeTenants(lenders)+" for all tenants",
			"dropping that schema would make the query fail for all tenants",
			"move the function or the type to a schema that all tenants share"))
	}

	for _, refusal := range reader.Refusals() {
		f := finding.WarningOf(finding.Tenants, refusal.Err)
		f.What = "the query fails for " + human.DescribeTenants(refusal.Tenants) + ": " + f.What
		f.Why = "those documents are not updated until this is fixed"
		found = append(found, f)
	}
	return found
}

// parseTenantFlags reads --tenants and --except into a store's draft.
func (i *Init) parseTenantFlags(s *draftStore, supported bool) error {
	switch {
	case i.Tenants == "" && len(i.Except) > 0:
		return usageErrorf("--except needs --tenants")
	case i.Tenants == "":
		return nil
	case !supported:
		return usageErrorf("--tenants does not apply to the target %s, which cannot be read back", s.Target)
	case !strings.ContainsAny(i.Tenants, "*?"):
		return usageErrorf("--tenants needs a pattern of schemas, such as 'tenant_*'")
	case strings.ContainsAny(s.Table, ".*?"):
		return usageErrorf("with --tenants, --table must have no schema: name the table that each tenant has")
	}

	s.Tenants = &source.Tenants{Match: i.Tenants, Except: i.Except, Field: config.DefaultTenantField}
	s.Table = source.FullName(i.Tenants, s.Table)
	return nil
}

// TableKey returns the value of the store's key table.
func (s *draftStore) TableKey() string {
	if s.Tenants != nil {
		_, name := source.SplitName(s.Table)
		return name
	}
	return s.Table
}

// asConfigured returns the store as the config parser will read it, without its target.
func (s *draftStore) asConfigured(p *config.Pipeline) *config.Store {
	one := &config.Store{Name: s.Name, Pipeline: p.Name, Table: s.Table, Query: s.Query}
	if s.Tenants != nil {
		one.Tenants = new(*s.Tenants)
		one.ExcludeReservedSchemas(p)
	}
	return one
}
