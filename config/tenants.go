package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/embedding"
	"github.com/kafkasync/kafkasync/internal/store/targets"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
)

// DefaultTenantField is the field of a document that names its tenant, unless tenants.field is set.
const DefaultTenantField = "tenant"

const tenantsFix = `write a pattern of schemas with * or ?, such as match: "tenant_*"`

// readTenants reads a store's tenants section; nil if there is none.
func (r *reader) readTenants(s *yamlMapping) *source.Tenants {
	o, ok := s.readSection("tenants")
	if !ok {
		return nil
	}

	tenants := &source.Tenants{Field: DefaultTenantField}
	if t, ok := o.readString("match"); ok {
		tenants.Match = t.value
		if !strings.ContainsAny(t.value, "*?") {
			o.reportInvalidValue("match", t, tenantsFix)
		}
	}
	if f, ok := o.get("except"); ok {
		tenants.Except = r.readColumnNames(f, "list the schemas that are no tenants, such as except: [public, tenant_template]")
	}
	if t, ok := o.readString("field"); ok {
		tenants.Field = t.value
		if !pipelineNames.MatchString(t.value) || t.value == "kafkasync" {
			o.reportInvalidValue("field", t, "use 1 to 40 characters from a-z, 0-9 and _")
		}
	}
	return tenants
}

// qualifyTenantTable returns the name of a table of all tenants.
func (r *reader) qualifyTenantTable(t scalarValue, tenants *source.Tenants) string {
	if strings.ContainsAny(t.value, ".*?") {
		r.reportProblem(t.at, fmt.Sprintf("with tenants, the table %s must have no schema and no wildcard", t.quoted),
			"name the table that each tenant has, such as table: products")
	}
	return source.FullName(tenants.Match, t.value)
}

// ExcludeReservedSchemas adds the schemas that are never tenants to the store's exceptions.
func (s *Store) ExcludeReservedSchemas(p *Pipeline) {
	reserved := []string{"information_schema", "pg_*", route.StateSchema}
	if p.MySQL.Flavour != "" {
		reserved = mysql.SystemSchemas()
	}
	if schema, _ := source.SplitName(s.TargetTableIn(p)); schema != "" {
		reserved = append(reserved, schema)
	}
	s.Tenants.Except = slicesx.SortedSet(s.Tenants.Except, reserved)
}

// checkTenants completes a store's tenants, and reports what contradicts them in the rest of the
// file.
func (r *reader) checkTenants(s *yamlMapping, one *Store, c *Config) {
	p := c.findPipeline(one.Pipeline)
	if one.Tenants == nil || p == nil || !strings.ContainsAny(one.Tenants.Match, "*?") {
		return
	}
	at := s.fields["tenants"].key
	one.ExcludeReservedSchemas(p)

	if kind, known := targets.Find(one.Target.Kind); known && !kind.Tenants {
		r.reportProblem(at, fmt.Sprintf("%s cannot have tenants, because a %s target cannot be read back, "+
			"so the documents of a dropped tenant could not be found", s.path, kind.Name),
			"use a search index, a Postgres table or Redis as the target; or define a store for each tenant")
	}
	if slices.ContainsFunc(one.Embed, func(e embedding.Config) bool { return e.To == one.Tenants.Field }) {
		r.reportProblem(at, s.path+" has a vector with the name of the tenant's field",
			"choose another name in embed's to, or in tenants.field")
	}

	if what, fix := route.TenantRuleProblem(p.Rules, one.Tenants, one.Table); what != "" {
		r.reportProblem(at, what, fix)
		return
	}

	// Without a rule, the two stores would need the table in two topics.
	if _, hasRule := route.FirstRule(p.Rules, one.Table); hasRule {
		return
	}
	for _, other := range c.Stores {
		name, tenant := one.Tenants.Generalize(other.Table)
		if other.Pipeline == one.Pipeline && other.Tenants == nil && tenant != "" && name == one.Table {
			r.reportProblem(at, fmt.Sprintf("the table %s of store %s belongs to a tenant of store %s", other.Table, other.Name, one.Name),
				fmt.Sprintf("add %s to tenants.except; or publish all tenants to one topic, with the rule {match: %q, topic: TOPIC}",
					tenant, one.Table))
		}
	}
}
