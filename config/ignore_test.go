package config_test

import "testing"

func TestParse_ReadsIgnoredColumns(t *testing.T) {
	c := mustParse(t, `kafka: {brokers: ["127.0.0.1:9092"]}
pipelines:
  - name: shop
    source: {postgres: {url: "postgres://cdc@db/shop"}}
    tables: [{match: public.products, ignore: [updated_at, views]}, {match: public.*}]
`)
	rules := c.Pipelines[0].Rules
	expect(t, "ignore", rules[0].Ignore, []string{"updated_at", "views"})
	expect(t, "ignore by default", rules[1].Ignore, []string(nil))
}
