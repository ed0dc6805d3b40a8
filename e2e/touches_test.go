package e2e_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// catalogue creates the tables, and the view "documents" that builds each product's document from
// them.
const catalogue = `CREATE TABLE categories (id BIGINT PRIMARY KEY, name VARCHAR(20));
	CREATE TABLE products (id BIGINT PRIMARY KEY, name VARCHAR(20), category_id BIGINT);
	CREATE TABLE variants (id BIGINT PRIMARY KEY, product_id INT, price INT);
	CREATE TABLE images (id BIGINT PRIMARY KEY, variant_id BIGINT);
	CREATE TABLE bundles (first_id BIGINT, second_id BIGINT);
	CREATE INDEX of_category ON products (category_id);
	CREATE INDEX of_product ON variants (product_id);
	CREATE INDEX of_variant ON images (variant_id);
	CREATE VIEW documents AS SELECT id, CONCAT(name, ' in ', 
		COALESCE((SELECT c.name FROM categories c WHERE c.id = p.category_id), 'none'),
		' for ', COALESCE((SELECT SUM(v.price) FROM variants v WHERE v.product_id = p.id), 0),
		' with ', (SELECT COUNT(*) FROM variants v JOIN images i ON i.variant_id = v.id WHERE v.product_id = p.id),
		' in bundles: ', (SELECT COUNT(*) FROM bundles b WHERE p.id IN (b.first_id, b.second_id))) 
		AS name FROM products p`

// catalogueRules publish only products. An image touches its variant, and through it the product.
// Bundles have no key.
const catalogueRules = `- match: %[1]s.products
  topic: '%[2]s-products'
  delay: 0
- match: %[1]s.categories
  publish: false
  touches: [{%[1]s.products: {where: category_id = $id}}]
- match: %[1]s.variants
  topic: '%[2]s-variants'
  delay: 0
  touches: [{%[1]s.products: {id: product_id}}]
- match: %[1]s.images
  publish: false
  touches: [{%[1]s.variants: {id: variant_id}}]
- match: %[1]s.bundles
  publish: false
  touches: [{%[1]s.products: {where: 'id IN ($first_id, $second_id)'}}]`

// changeCatalogue returns one random statement.
func changeCatalogue(r *rand.Rand, n int) string {
	const products, variants, categories = 200, 600, 10

	switch r.IntN(14) {
	case 0:
		return fmt.Sprintf("UPDATE categories SET name = 'category %d' WHERE id = %d", n, r.IntN(categories))
	case 1:
		return fmt.Sprintf("DELETE FROM categories WHERE id = %d", r.IntN(categories))
	case 2:
		return fmt.Sprintf("INSERT INTO categories SELECT %d, 'new %[2]d' FROM (SELECT 1 AS n) one "+
			"WHERE NOT EXISTS (SELECT 1 FROM categories WHERE id = %[1]d)", r.IntN(categories), n)
	case 3:
		return fmt.Sprintf("UPDATE products SET category_id = %d WHERE id = %d", r.IntN(categories), r.IntN(products))
	case 4:
		return fmt.Sprintf("DELETE FROM products WHERE id = %d", r.IntN(products))
	case 5:
		return fmt.Sprintf("INSERT INTO products SELECT %d, 'product %[2]d', %[3]d FROM (SELECT 1 AS n) one "+
			"WHERE NOT EXISTS (SELECT 1 FROM products WHERE id = %[1]d)", r.IntN(products), n, r.IntN(categories))
	case 6:
		return fmt.Sprintf("UPDATE variants SET product_id = %d WHERE id = %d", r.IntN(products), r.IntN(variants))
	case 7:
		return fmt.Sprintf("UPDATE variants SET product_id = NULL WHERE id = %d", r.IntN(variants))
	case 8:
		return fmt.Sprintf("DELETE FROM variants WHERE id = %d", r.IntN(variants))
	case 9:
		return fmt.Sprintf("UPDATE images SET variant_id = %d WHERE id = %d", r.IntN(variants), r.IntN(variants))
	case 10:
		return fmt.Sprintf("UPDATE variants SET price = price + 1 WHERE id %% 50 = %d", r.IntN(50))
	case 11:
		return fmt.Sprintf("INSERT INTO bundles VALUES (%d, NULL), (%d, %d)", r.IntN(products),
			r.IntN(products), r.IntN(products))
	case 12:
		return fmt.Sprintf("DELETE FROM bundles WHERE first_id %% 10 = %d", r.IntN(10))
	default:
		id := 1_000_000 + n
		return fmt.Sprintf("INSERT INTO variants VALUES (%d, %d, 7); INSERT INTO images VALUES (%[1]d, %[1]d)",
			id, r.IntN(products))
	}
}

func TestJoinedTableChange_RepublishesParentRowsSoDocumentsStayCurrent(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			p := start(t)
			r := rand.New(rand.NewPCG(tier.Seed(t), 1))

			p.exec(catalogue)
			if name == "postgres" {
				p.exec("ALTER TABLE variants REPLICA IDENTITY FULL; ALTER TABLE images REPLICA IDENTITY FULL; " +
					"ALTER TABLE bundles REPLICA IDENTITY FULL")
			}

			var rows strings.Builder
			for id := range 600 {
				fmt.Fprintf(&rows, "INSERT INTO variants VALUES (%d, %d, 5); INSERT INTO images VALUES (%[1]d, %[1]d);",
					id, id/3)
				if id < 200 {
					fmt.Fprintf(&rows, "INSERT INTO products VALUES (%d, 'product', %d);", id, id%10)
				}
				if id < 10 {
					fmt.Fprintf(&rows, "INSERT INTO categories VALUES (%d, 'category');", id)
				}
			}
			p.exec(rows.String())

			topic := devtest.Topic(t)
			sandbox := newSandbox(t, raceBuild, kafkaSection(devtest.Kafka(t).Brokers(), 2),
				withBackfill(p.pipeline(fmt.Sprintf(catalogueRules, p.schema, topic))))
			n := sandbox.start(t)
			documents := startMirrorOfView(t, p, "documents", -1, "products", topic)
			sandbox.awaitMirrors(t, documents)

			changes := envInt(t, "E2E_TOUCHES", 400)
			var script []string // one transaction on Postgres, and one for each statement elsewhere
			for i := range changes {
				script = append(script, changeCatalogue(r, i))
				if r.IntN(10) == 0 || i == changes-1 {
					p.exec(strings.Join(script, ";"))
					script = script[:0]
				}
				if i%max(changes/4, 1) == changes/8 {
					n.kill(t)
					n = sandbox.start(t)
				}
			}
			sandbox.awaitMirrors(t, documents)

			p.exec("TRUNCATE TABLE variants")
			sandbox.awaitMirrors(t, documents)
		})
	}
}
