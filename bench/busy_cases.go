package main

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// busyTables replaces the shop's tables. %[1]d is the number of products, and %[2]d that of sellers.
// Seller 1 has a tenth of the products, and the others about 90 each. sellers.sales holds the time
// of its last change in milliseconds, so that a document shows how stale it is.
const busyTables = `
	DROP TABLE variants, products, categories;
	CREATE TABLE sellers (id bigint PRIMARY KEY, name text, sales bigint DEFAULT 0, last_seen_at timestamptz);
	CREATE TABLE products (id bigint PRIMARY KEY, name text, price numeric(12,2), seller_id bigint);
	CREATE TABLE variants (id bigserial PRIMARY KEY, product_id bigint, sku text);
	CREATE TABLE reports (id int PRIMARY KEY);
	INSERT INTO sellers SELECT n, 'Seller ' || n FROM generate_series(1, %[2]d) n;
	INSERT INTO products SELECT n, 'Product number ' || n, n %% 900 + 0.99, CASE n %% 10 WHEN 0 THEN 1 ELSE n %% (%[2]d - 1) + 2 END FROM generate_series(1, %[1]d) n;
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
	touchColumns  = `ALTER TABLE variants ADD stock int DEFAULT 0; ALTER TABLE products ADD updated_at timestamptz; ALTER TABLE sellers ADD about text;
		UPDATE sellers SET about = (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 300) n);`
	touchSQL = `UPDATE variants SET stock = stock + 1 WHERE product_id = %[1]d; UPDATE products SET updated_at = now() WHERE id = %[1]d;
		UPDATE sellers SET last_seen_at = now() WHERE id = (SELECT seller_id FROM products WHERE id = %[1]d)`
	sellSQL = "UPDATE sellers SET sales = extract(epoch FROM now()) * 1000 WHERE id = %d"
)

// busyQueries returns the query of each table that a store may index.
func busyQueries() map[string]string {
	return map[string]string{
		"products": "SELECT p.id, p.name, p.price, s.name AS seller, s.sales, (SELECT jsonb_agg(v.sku ORDER BY v.id) FROM variants v WHERE v.product_id = p.id) AS skus " +
			"FROM products p JOIN sellers s ON s.id = p.seller_id",
		"notes":    "SELECT id, name, repeat(md5(id::text), size) AS body FROM notes",
		"accounts": "SELECT a.id, a.name, a.balance, b.name AS branch FROM accounts a JOIN branches b ON b.id = a.branch_id",
	}
}

// busyCase is an application that never stops writing.
type busyCase struct {
	setup     string
	tables    []string // each gets a store; the first is measured
	writers   []busyWriter
	seller    int    // whose documents show the staleness; 0 for none
	neighbour bool   // a store with a slow query is reindexed again and again
	query     string // replaces that of busyQueries
	far       bool   // the database and OpenSearch are storeRoundTrip away from kafkasync
	kafka     bool   // as with -busy-kafka
	// single replaces the application and the usual figures with one measurement.
	single func(*busyRun, context.Context) (string, error)
}

// busyWriter runs a transaction rate times a second.
type busyWriter struct {
	rate int
	sql  func() string
}

const (
	busyCaseNames  = "spread,unread,counter,medium,heavy,pgbench,neighbour,touch,spread-far,medium-far,quiet-far,backlog,backlog-wide,hot,twelve"
	storeRoundTrip = 20 * time.Millisecond
	// busySoak names the case that runs the first seven together.
	busySoak = "all"
)

func busySellers(products int) int { return max(10, products/100) }

func busyCases(products int) map[string]busyCase {
	sellers, shop := busySellers(products), []string{"products"}
	// The lower half of the small sellers is left to the edits.
	seller := func() int { return []int{1, sellers - rand.IntN(sellers/2)}[rand.IntN(2)] }
	product := func() int { return 1 + rand.IntN(products) }
	write := func(rate int, format string, id func() int) []busyWriter {
		return []busyWriter{{rate, func() string { return fmt.Sprintf(format, id()) }}}
	}
	cases := map[string]busyCase{
		"spread":  {tables: shop, writers: write(1000, "UPDATE products SET price = price + 1 WHERE id = %d", product)},
		"unread":  {tables: shop, writers: write(20, "UPDATE sellers SET last_seen_at = now() WHERE id = %d", seller)},
		"counter": {tables: shop, setup: fullIdentity, seller: 1, writers: write(20, sellSQL, seller)},
		"medium":  {tables: shop, setup: fullIdentity, seller: sellers, writers: write(500, sellSQL, func() int { return sellers - rand.IntN(min(500, sellers/2)) })},
		"heavy": {
			tables: shop, setup: fullIdentity + heavyProducts,
			writers: write(200, "INSERT INTO variants (product_id, sku) VALUES (%d, 'new')", func() int { return 10 * (1 + rand.IntN(5)) }),
		},
		"pgbench": {
			tables: []string{"accounts"}, setup: bankTables,
			writers: write(50, "UPDATE accounts SET balance = balance + 1 WHERE id = %[1]d; UPDATE branches SET balance = balance + 1 WHERE id = (%[1]d - 1) / 100000", product),
		},
		"neighbour": {tables: shop, neighbour: true},
	}
	all := busyCase{
		tables: []string{"products", "accounts"}, seller: 1, neighbour: true, setup: bankTables + heavyProducts + "ALTER TABLE variants REPLICA IDENTITY FULL;",
		// The heavy documents change without growing, or nothing could level off.
		writers: write(200, "UPDATE variants SET sku = left(md5(sku), 8) WHERE id = %d", func() int { return 2*products + 1 + rand.IntN(25000) }),
	}
	for name := range strings.SplitSeq("spread,unread,counter,medium,pgbench", ",") {
		all.writers = append(all.writers, cases[name].writers...)
	}
	mediumFar := cases["medium"]
	mediumFar.far = true
	maps.Copy(cases, map[string]busyCase{
		busySoak: all,
		"touch": {
			tables: shop, setup: touchColumns, writers: write(50, touchSQL, product),
			query: strings.Replace(busyQueries()["products"], "s.sales,", "p.updated_at, s.about IS NULL AS plain,", 1),
		},
		"spread-far":   {tables: shop, far: true, kafka: true, writers: []busyWriter{{500, cases["spread"].writers[0].sql}}},
		"medium-far":   mediumFar,
		"quiet-far":    {tables: shop, far: true, single: (*busyRun).measureQuietEdit},
		"backlog":      {tables: shop, single: measureBacklog(max(5, products/40))},
		"backlog-wide": {tables: shop, single: measureBacklog(products / 4)},
		"hot":          {tables: []string{"notes"}, setup: fmt.Sprintf(notesTable, 1001), single: (*busyRun).measureEditBehindHotRows},
		"twelve":       {tables: slices.Repeat([]string{"notes"}, 12), kafka: true, setup: fmt.Sprintf(notesTable, products/10), single: (*busyRun).measureMemory},
	})
	return cases
}
