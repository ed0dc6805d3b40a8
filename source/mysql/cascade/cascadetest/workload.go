// Package cascadetest is a random workload for MySQL and MariaDB, in which foreign keys make many
// of the changes.
package cascadetest

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// Schema returns the statements that create the tables. They have every action, several levels, a
// self-reference, a diamond from shops to items, a composite key and a case-insensitive one.
func Schema() []string {
	const both = " ON DELETE CASCADE ON UPDATE CASCADE"
	const code = "varchar(8) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci"

	return []string{
		"CREATE TABLE shops (id int PRIMARY KEY)",
		"CREATE TABLE brands (code " + code + " PRIMARY KEY, n int)",
		"CREATE TABLE tags (brand " + code + ", id int, n int, PRIMARY KEY (brand, id), FOREIGN KEY (brand) REFERENCES brands (code)" + both + ")",
		"CREATE TABLE categories (id int PRIMARY KEY, parent_id int, n int, FOREIGN KEY (parent_id) REFERENCES categories (id) ON DELETE CASCADE)",
		"CREATE TABLE products (id int PRIMARY KEY, shop_id int, brand " + code + ", category_id int, n int, " +
			"FOREIGN KEY (shop_id) REFERENCES shops (id)" + both + ", " +
			"FOREIGN KEY (brand) REFERENCES brands (code) ON DELETE SET NULL ON UPDATE CASCADE, " +
			"FOREIGN KEY (category_id) REFERENCES categories (id) ON DELETE SET NULL ON UPDATE SET NULL)",
		"CREATE TABLE variants (product_id int, size int, n int, PRIMARY KEY (product_id, size), " +
			"FOREIGN KEY (product_id) REFERENCES products (id)" + both + ")",
		"CREATE TABLE stocks (id int PRIMARY KEY, product_id int, size int, n int, " +
			"FOREIGN KEY (product_id, size) REFERENCES variants (product_id, size)" + both + ")",
		"CREATE TABLE carts (id int PRIMARY KEY, shop_id int, n int, FOREIGN KEY (shop_id) REFERENCES shops (id) ON DELETE CASCADE ON UPDATE SET NULL)",
		"CREATE TABLE items (id int PRIMARY KEY, cart_id int, product_id int, n int, " +
			"FOREIGN KEY (cart_id) REFERENCES carts (id)" + both + ", FOREIGN KEY (product_id) REFERENCES products (id)" + both + ")",
	}
}

// Table is a table that should have a rule. Its columns begin with those of its primary key.
type Table struct {
	Name       string
	Columns    []string
	KeyColumns int
}

// Tables returns all tables but shops and carts, so that a root and a level in between have no
// rule.
func Tables() []Table {
	return []Table{
		{"brands", []string{"code", "n"}, 1},
		{"tags", []string{"brand", "id", "n"}, 2},
		{"categories", []string{"id", "parent_id", "n"}, 1},
		{"products", []string{"id", "shop_id", "brand", "category_id", "n"}, 1},
		{"variants", []string{"product_id", "size", "n"}, 2},
		{"stocks", []string{"id", "product_id", "size", "n"}, 1},
		{"items", []string{"id", "cart_id", "product_id", "n"}, 1},
	}
}

// Writer draws the transactions of one connection. Keys are few, so that they are often reused.
type Writer struct {
	random *rand.Rand
	name   string
	graph  *Graph // nil for the tables of Schema
}

// NewWriter returns one of the writers of a seed.
func NewWriter(seed uint64, number int) *Writer {
	return &Writer{random: rand.New(rand.NewPCG(seed, uint64(number))), name: fmt.Sprintf("w%d-%d", rand.Uint32(), number)}
}

// NewWriterOf returns a writer for the tables of a graph.
func NewWriterOf(g *Graph, seed uint64) *Writer {
	w := NewWriter(seed, 0)
	w.graph = g
	return w
}

// Transaction returns the next statements. Run all of them: IsExpected tells which errors belong to
// the workload.
func (w *Writer) Transaction() []string {
	var body []string
	for range 1 + w.random.IntN(6) {
		body = append(body, w.statement())
	}

	wrap := func(before []string, after ...string) []string { return append(append(before, body...), after...) }
	switch xid := "'" + w.name + "'"; w.random.IntN(30) {
	case 0:
		return wrap([]string{"BEGIN"}, "ROLLBACK")
	case 1, 2:
		return wrap([]string{"BEGIN", w.statement(), "SAVEPOINT s"}, "ROLLBACK TO s", w.statement(), "COMMIT")
	case 3:
		return wrap([]string{"XA START " + xid}, "XA END "+xid, "XA PREPARE "+xid, "XA COMMIT "+xid, "XA ROLLBACK "+xid)
	case 4:
		return []string{"SET foreign_key_checks = 0", w.delete(), "SET foreign_key_checks = 1"}
	}
	return wrap([]string{"BEGIN"}, "COMMIT")
}

// IsExpected reports whether the workload causes the server's error with this code: a duplicate
// key, a violated foreign key, too deep a cascade, a deadlock, and what follows from its rollback.
func IsExpected(code uint16) bool {
	switch code {
	case 1062, 1761, 1762, 1451, 1452, 3008, 6575, 1213, 1305, 1397, 1399, 1402, 1614:
		return true
	}
	return false
}

func (w *Writer) statement() string {
	if w.graph != nil {
		return w.graph.Statement(w.random)
	}

	switch n := w.random.IntN(20); {
	case n < 14:
		return "INSERT IGNORE " + w.insert()
	case n < 16:
		return w.fill(w.pick(
			"UPDATE products SET n = n + 1, category_id = (SELECT MAX(id) FROM categories WHERE id <= ?c) WHERE id = ?p",
			"UPDATE items SET cart_id = ?c WHERE id = ?r",
			"UPDATE items SET product_id = ?p, n = n + 1 WHERE id = ?r",
			"UPDATE stocks SET n = n + 1 WHERE product_id = ?p",
			"UPDATE products SET brand = ?b WHERE id = ?p",
		))
	case n < 18:
		return w.fill(w.pick(
			"UPDATE shops SET id = ?s WHERE id = ?s",
			"UPDATE brands SET code = ?b WHERE code = ?b",
			"UPDATE brands SET code = LOWER(code) WHERE code = ?b",
			"UPDATE products SET id = ?p WHERE id = ?p",
			"UPDATE variants SET size = ?z WHERE product_id = ?p AND size = ?z",
			"UPDATE carts SET id = ?c WHERE id = ?c",
			"UPDATE categories SET id = ?c WHERE id = ?c",
		))
	case n < 19:
		return "REPLACE " + w.insert()
	}
	return w.delete()
}

func (w *Writer) insert() string {
	return w.fill(w.pick(
		"shops VALUES (?s)",
		"brands VALUES (?b, 0)",
		"tags VALUES (?b, ?z, 0), (?b, ?z, 0)",
		"categories VALUES (?c, NULL, 0), (?c, ?c, 0), (?c, ?c, 0)",
		"products VALUES (?p, ?s, ?b, ?c, 0), (?p, ?s, ?b, NULL, 0), (?p, ?s, NULL, NULL, 0)",
		"variants VALUES (?p, ?z, 0), (?p, ?z, 0), (?p, ?z, 0)",
		"stocks VALUES (?r, ?p, ?z, 0), (?r, ?p, ?z, 0), (?r, ?p, ?z, 0)",
		"carts VALUES (?c, ?s, 0), (?c, ?s, 0)",
		"items VALUES (?r, ?c, ?p, 0), (?r, ?c, ?p, 0), (?r, ?c, ?p, 0)",
	))
}

func (w *Writer) delete() string {
	if w.graph != nil {
		t := pick(w.random, w.graph.tables)
		return "DELETE FROM " + t.name + t.someRows(w.random)
	}

	return w.fill(w.pick(
		"DELETE FROM shops WHERE id = ?s",
		"DELETE FROM brands WHERE code = ?b",
		"DELETE FROM categories WHERE id = ?c",
		"DELETE FROM products WHERE id IN (?p, ?p)",
		"DELETE FROM variants WHERE product_id = ?p",
		"DELETE FROM carts WHERE id = ?c",
		"DELETE FROM items WHERE id = ?r",
	))
}

func (w *Writer) pick(choices ...string) string { return choices[w.random.IntN(len(choices))] }

// fill replaces each placeholder with a random key of its kind.
func (w *Writer) fill(template string) string {
	sizes := map[byte]int{'s': 8, 'c': 16, 'p': 30, 'z': 3, 'r': 300}

	parts := strings.Split(template, "?")
	for i, part := range parts[1:] {
		key := w.pick("'ae'", "'AE'", "'äé'", "'b'", "'B '", "'c'", "'Ç'", "'d'", "'e'", "'É'", "'f'", "'g'")
		if part[0] != 'b' {
			key = fmt.Sprint(1 + w.random.IntN(sizes[part[0]]))
		}
		parts[i+1] = key + part[1:]
	}

	return strings.Join(parts, "")
}
