package config_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

func parseTenantStores(t *testing.T, rules, stores string) *config.Config {
	t.Helper()
	text := strings.Replace(oneTable, "[{match: public.products}]", "["+rules+"{match: public.orders}]", 1)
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
	for _, schema := range []string{"public", "test_1", "search", "kafkasync", "pg_catalog", "pg_temp_3", "information_schema"} {
		expect(t, schema, store.Tenants.Has(schema), false)
	}
	expect(t, "acme", store.Tenants.Has("acme"), true)
}

func TestTenants_MistakesAreExplained(t *testing.T) {
	const (
		redis = "redis: {url: redis://r, prefix: 'p:'}"
		valid = "tenants: {match: 't_*'}, table: products, " + redis
	)

	for _, tt := range []struct{ rules, store, want string }{
		{"", "tenants: {match: acme}, table: products, " + redis, "with * or ?"},
		{"", "tenants: {except: [a]}, table: products, " + redis, "with * or ?"},
		{"", "tenants: {match: 't_*', field: 'a b'}, table: products, " + redis, "a-z, 0-9 and _"},
		{"", "tenants: {match: 't_*'}, table: t_a.products, " + redis, "must have no schema"},
		{"", "table: 't_*.products', " + redis, `write tenants: {match: "t_*"}`},
		{"", "tenants: {match: 't_*'}, table: products, http: {url: http://s}", "cannot be read back"},
		{"", "tenants: {match: 't_*'}, table: products, redstream: {url: redis://r, stream: b, consumers: [c]}", "cannot be read back"},
		{"{match: t_a.products, topic: a}, ", valid, "only some of the store's tenants"},
		{"{match: 't_a*.tags', skip: true}, ", valid, "only some of the store's tenants"},
		{"{match: 't_*.products', topic: '{schema}.{table}'}, ", valid, "one topic for all tenants"},
		{"{match: 't_*.*', skip: true}, ", valid, "one topic for all tenants"},
		{"", valid + "}\n  - {name: one, table: t_a.products, redis: {url: redis://r, prefix: 'q:'}", "belongs to a tenant of store s"},
	} {
		cfg := parseTenantStores(t, tt.rules, "  - {name: s, "+tt.store+"}")
		if got := fmt.Sprint(cfg.StoresProblem); !strings.Contains(got, tt.want) {
			t.Errorf("%s%s: got %s, want %q", tt.rules, tt.store, got, tt.want)
		}
	}

	for _, rules := range []string{"{match: 't_*.products', topic: products}, ", "{match: '*.products', topic: products}, ", "{match: 'audit_*.*', skip: true}, "} {
		if problem := parseTenantStores(t, rules, "  - {name: s, "+valid+"}").StoresProblem; problem != nil {
			t.Errorf("%s: got %v, want no problem", rules, problem)
		}
	}
}
