package busy

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// shopTables replaces the shop's tables. %[1]d is the number of products, and %[2]d that of
// sellers. Seller 1 has a tenth of the products, and the others about 90 each. sellers.sales holds
// the time of its last change in milliseconds, so that a document shows how stale it is.
const shopTables = `
	DROP TABLE variants, products, categories;
	CREATE TABLE sellers (id bigint PRIMARY KEY, name text, sales bigint DEFAULT 0, last_seen_at timestamptz);
	CREATE TABLE products (id bigint PRIMARY KEY, name text, price numeric(12,2), seller_id bigint);
	CREATE TABLE variants (id bigserial PRIMARY KEY, product_id bigint, sku text);
	CREATE TABLE reports (id int PRIMARY KEY);
	INSERT INTO sellers SELECT n, 'Seller ' || n FROM generate_series(1, %[2]d) n;
	INSERT INTO products SELECT n, 'Product number ' || n, n %% 900 + 0.99, CASE n %% 10 WHEN 0 THEN 1 ELSE n %% (%[2]d - 1) + 2 END
		FROM generate_series(1, %[1]d) n;
	INSERT INTO variants (product_id, sku) SELECT n %% %[1]d + 1, 'SKU-' || n FROM generate_series(1, 2 * %[1]d) n;
	INSERT INTO reports SELECT generate_series(1, %[1]d / 10);
	CREATE INDEX ON products (seller_id);
	CREATE INDEX ON variants (product_id);
	CREATE FUNCTION slowly(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.001); RETURN $1; END';
	CREATE SCHEMA search;
	CREATE TABLE search.reports (id int PRIMARY KEY, n int);`

// bankTables are the tables that pgbench's transaction updates, with 100,000 accounts a branch.
const bankTables = `
	CREATE TABLE branches (id int PRIMARY KEY, name text, balance int DEFAULT 0);
	CREATE TABLE accounts (id int PRIMARY KEY, name text, branch_id int, balance int DEFAULT 0);
	INSERT INTO accounts SELECT id, name, (id - 1) / 100000 FROM products;
	INSERT INTO branches SELECT DISTINCT branch_id, 'Branch ' || branch_id FROM accounts;
	CREATE INDEX ON accounts (branch_id);`

const (
	fullIdentity  = "ALTER TABLE sellers REPLICA IDENTITY FULL; ALTER TABLE variants REPLICA IDENTITY FULL;"
	heavyProducts = "INSERT INTO variants (product_id, sku) SELECT 10 * (n % 5 + 1), 'SKU-' || n FROM generate_series(1, 25000) n;"
	notesTable    = "CREATE TABLE notes (id int PRIMARY KEY, name text, size int DEFAULT 1); INSERT INTO notes SELECT generate_series(1, %d);"
	touchColumns  = `
		ALTER TABLE variants ADD stock int DEFAULT 0;
		ALTER TABLE products ADD updated_at timestamptz;
		ALTER TABLE sellers ADD about text;
		UPDATE sellers SET about = (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 300) n);`
)

// The transactions of the applications. Each gets one ID.
const (
	priceSQL = "UPDATE products SET price = price + 1 WHERE id = %d"
	sellSQL  = "UPDATE sellers SET sales = extract(epoch FROM now()) * 1000 WHERE id = %d"
	touchSQL = `UPDATE variants SET stock = stock + 1 WHERE product_id = %[1]d; UPDATE products SET updated_at = now() WHERE id = %[1]d;
		UPDATE sellers SET last_seen_at = now() WHERE id = (SELECT seller_id FROM products WHERE id = %[1]d)`
	bankSQL = "UPDATE accounts SET balance = balance + 1 WHERE id = %[1]d; " +
		"UPDATE branches SET balance = balance + 1 WHERE id = (%[1]d - 1) / 100000"
)

// queries returns the query of each table that a store may index.
func queries() map[string]string {
	return map[string]string{
		"products": "SELECT p.id, p.name, p.price, s.name AS seller, s.sales, " +
			"(SELECT jsonb_agg(v.sku ORDER BY v.id) FROM variants v WHERE v.product_id = p.id) AS skus " +
			"FROM products p JOIN sellers s ON s.id = p.seller_id",
		"notes":    "SELECT id, name, repeat(md5(id::text), size) AS body FROM notes",
		"accounts": "SELECT a.id, a.name, a.balance, b.name AS branch FROM accounts a JOIN branches b ON b.id = a.branch_id",
	}
}

// application is a case: a schema, and writers that never stop.
type application struct {
	setup   string
	tables  []string // each gets a store; the first is measured
	query   string   // replaces that of queries
	writers []writer

	seller    int  // whose documents show the staleness; 0 for none
	neighbour bool // a store with a slow query is reindexed again and again
	far       bool // the database and OpenSearch are farRoundTrip away from kafkasync
	kafka     bool // as with -busy-kafka

	delay      time.Duration // of the first table's delay messages; 0 for the default
	plainEdits bool          // no edit changes a seller

	// single replaces the writers and the usual figures with one measurement.
	single func(*trial, context.Context) (string, error)
}

// writer runs a transaction rate times a second, each time with a new ID.
type writer struct {
	rate int
	sql  string
	id   func() int
}

const (
	caseNames = "spread,unread,counter,medium,heavy,pgbench,neighbour,touch,spread-far,medium-far,quiet-far,backlog,backlog-wide,hot,twelve"
	// soakCase names the case that runs the first seven together.
	soakCase = "all"

	farRoundTrip = 20 * time.Millisecond
)

func sellerCount(products int) int { return max(10, products/100) }

func applications(products int) map[string]application {
	sellers := sellerCount(products)
	catalog := []string{"products"}

	// The lower half of the small sellers is left to the edits.
	seller := func() int { return []int{1, sellers - rand.IntN(sellers/2)}[rand.IntN(2)] }
	smallSeller := func() int { return sellers - rand.IntN(min(500, sellers/2)) }
	product := func() int { return 1 + rand.IntN(products) }
	heavyProduct := func() int { return 10 * (1 + rand.IntN(5)) }
	heavyVariant := func() int { return 2*products + 1 + rand.IntN(25000) }

	spread := writer{1000, priceSQL, product}
	unread := writer{20, "UPDATE sellers SET last_seen_at = now() WHERE id = %d", seller}
	counter := writer{20, sellSQL, seller}
	medium := writer{500, sellSQL, smallSeller}
	heavy := writer{200, "INSERT INTO variants (product_id, sku) VALUES (%d, 'new')", heavyProduct}
	pgbench := writer{50, bankSQL, product}
	// In the soak the heavy documents change without growing, or nothing could level off.
	steadyHeavy := writer{200, "UPDATE variants SET sku = left(md5(sku), 8) WHERE id = %d", heavyVariant}

	return map[string]application{
		"spread":    {tables: catalog, writers: []writer{spread}},
		"unread":    {tables: catalog, writers: []writer{unread}},
		"counter":   {tables: catalog, setup: fullIdentity, seller: 1, writers: []writer{counter}},
		"medium":    {tables: catalog, setup: fullIdentity, seller: sellers, writers: []writer{medium}},
		"heavy":     {tables: catalog, setup: fullIdentity + heavyProducts, writers: []writer{heavy}},
		"pgbench":   {tables: []string{"accounts"}, setup: bankTables, writers: []writer{pgbench}},
		"neighbour": {tables: catalog, neighbour: true},
		soakCase: {
			tables:    []string{"products", "accounts"},
			setup:     bankTables + heavyProducts + "ALTER TABLE variants REPLICA IDENTITY FULL;",
			seller:    1,
			neighbour: true,
			writers:   []writer{steadyHeavy, spread, unread, counter, medium, pgbench},
		},

		"touch": {
			tables:  catalog,
			setup:   touchColumns,
			query:   strings.Replace(queries()["products"], "s.sales,", "p.updated_at, s.about IS NULL AS plain,", 1),
			writers: []writer{{50, touchSQL, product}},
		},
		"spread-far": {tables: catalog, far: true, kafka: true, writers: []writer{{500, priceSQL, product}}},
		"medium-far": {tables: catalog, far: true, setup: fullIdentity, seller: sellers, writers: []writer{medium}},

		"quiet-far":    {tables: catalog, far: true, single: (*trial).measureQuietEdit},
		"backlog":      {tables: catalog, single: measureBacklog(max(5, products/40))},
		"backlog-wide": {tables: catalog, single: measureBacklog(products / 4)},
		"hot":          {tables: []string{"notes"}, setup: fmt.Sprintf(notesTable, 1001), single: (*trial).measureEditBehindHotRows},
		"twelve": {
			tables: slices.Repeat([]string{"notes"}, 12),
			setup:  fmt.Sprintf(notesTable, products/10),
			kafka:  true,
			single: (*trial).measureMemory,
		},
	}
}
