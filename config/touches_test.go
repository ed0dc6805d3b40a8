package config_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
)

func TestParse_ReadsTouchRules(t *testing.T) {
	c := mustParse(t, `kafka: {brokers: ["127.0.0.1:9092"]}
pipelines:
  - name: shop
    source: {mysql: {url: "mysql://cdc@db"}}
    tables:
      - match: shop.products
      - match: shop.variants
        touches:
          - shop.products: {id: product_id, tenant: tenant}
      - match: shop.categories
        publish: no
        touches: [{shop.products: {where: category_id = $id, changed: [name]}}]
`)

	p := c.Pipelines[0]
	expect(t, "touches", p.Rules[1].Touches, []route.TouchRule{{
		Table:   "shop.products",
		Columns: []route.Column{{Name: "id", Source: "product_id"}, {Name: "tenant", Source: "tenant"}},
	}})
	expect(t, "condition", p.Rules[2].Touches, []route.TouchRule{{
		Table: "shop.products", Where: "category_id = $id", Changed: []string{"name"},
	}})

	unpublished := []bool{p.Rules[0].Unpublished, p.Rules[1].Unpublished, p.Rules[2].Unpublished}
	expect(t, "unpublished", unpublished, []bool{false, false, true})
	expect(t, "MySQL encoding", p.Encoding.MySQL, true)
}

func TestParse_AcceptsQuotedTableNameInTouchRule(t *testing.T) {
	c := mustParse(t, `kafka: {brokers: ["127.0.0.1:9092"]}
pipelines:
  - name: shop
    source: {postgres: {url: "postgres://cdc@db/shop"}}
    tables:
      - match: public.variants
        touches:
          - public."Product": {id: productId}
          - '"public"."v1.orders"': {id: order_id}
      - match: public.*
`)

	var names []string
	for _, touch := range c.Pipelines[0].Rules[0].Touches {
		names = append(names, touch.Table)
	}
	expect(t, "names as the log has them", names, []string{"public.Product", `public."v1.orders"`})
}
