package config_test

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

func parseTenantStores(t *testing.T, rules, stores string) *config.Config {
	t.Helper()
	text := strings.Replace(upToStores, "[{match: public.products}]", "["+rules+"{match: public.orders}]", 1)
	return mustParse(t, text+stores)
}

func TestTenants_ExcludeReservedSchemasAndTheTarget(t *testing.T) {
	cfg := parseTenantStores(t, "", `  - {name: s, tenants: {match: "*", except: [public, "test_*"]}, table: products, `+
		`postgres: {url: "postgres://cdc@127.0.0.1/shop", table: search.products}}`)
	if cfg.StoresProblem != nil {
		t.Fatal(cfg.StoresProblem)
	}

	store := cfg.Stores[0]
	expect(t, "the table", store.Table, "*.products")
	expect(t, "the field", store.Tenants.Field, "tenant")

	reserved := []string{"public", "test_1", "search", "kafkasync", "pg_catalog", "pg_temp_3", "information_schema"}
	for _, schema := range reserved {
		expect(t, schema, store.Tenants.Has(schema), false)
	}
	expect(t, "acme", store.Tenants.Has("acme"), true)
}

const (
	redisTarget = "redis: {url: redis://r, prefix: 'p:'}"
	tenantStore = "tenants: {match: 't_*'}, table: products, " + redisTarget
)

func TestTenants_MistakesAreExplained(t *testing.T) {
	for _, tt := range []struct{ rules, store, want string }{
		{"", "tenants: {match: acme}, table: products, " + redisTarget, "with * or ?"},
		{"", "tenants: {except: [a]}, table: products, " + redisTarget, "with * or ?"},
		{"", "tenants: {match: 't_*', field: 'a b'}, table: products, " + redisTarget, "a-z, 0-9 and _"},
		{"", "tenants: {match: 't_*'}, table: t_a.products, " + redisTarget, "must have no schema"},
		{"", "table: 't_*.products', " + redisTarget, `write tenants: {match: "t_*"}`},
		{"", "tenants: {match: 't_*'}, table: products, http: {url: http://s}", "cannot be read back"},
		{
			"",
			"tenants: {match: 't_*'}, table: products, redstream: {url: redis://r, stream: b, consumers: [c]}",
			"cannot be read back",
		},

		{"{match: t_a.products, topic: a}, ", tenantStore, "only some of the store's tenants"},
		{"{match: 't_a*.tags', skip: true}, ", tenantStore, "only some of the store's tenants"},
		{"{match: 't_*.products', topic: '{schema}.{table}'}, ", tenantStore, "one topic for all tenants"},
		{"{match: 't_*.*', skip: true}, ", tenantStore, "one topic for all tenants"},
		{
			"",
			tenantStore + "}\n  - {name: one, table: t_a.products, redis: {url: redis://r, prefix: 'q:'}",
			"belongs to a tenant of store s",
		},
	} {
		cfg := parseTenantStores(t, tt.rules, "  - {name: s, "+tt.store+"}")
		expectError(t, tt.rules+tt.store, cfg.StoresProblem, tt.want)
	}
}

func TestTenants_AllowRulesThatTreatAllTenantsAlike(t *testing.T) {
	for _, rules := range []string{
		"{match: 't_*.products', topic: products}, ",
		"{match: '*.products', topic: products}, ",
		"{match: 'audit_*.*', skip: true}, ",
	} {
		if problem := parseTenantStores(t, rules, "  - {name: s, "+tenantStore+"}").StoresProblem; problem != nil {
			t.Errorf("%s: got %v, want no problem", rules, problem)
		}
	}
}
