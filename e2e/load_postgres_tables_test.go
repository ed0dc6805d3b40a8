package e2e_test

import (
	"fmt"
	"strings"
)

const schema = `
CREATE TABLE ledger (id bigint PRIMARY KEY);
CREATE TABLE items (id bigint PRIMARY KEY, n bigint NOT NULL DEFAULT 0);
CREATE TABLE lines (region text, line bigint, n bigint NOT NULL DEFAULT 0, PRIMARY KEY (region, line));
CREATE TABLE "Order Items" ("SKU" text PRIMARY KEY, n bigint NOT NULL DEFAULT 0);
CREATE TABLE scratch (id bigint PRIMARY KEY);
CREATE TABLE wide (id int PRIMARY KEY, n bigint NOT NULL DEFAULT 0);
INSERT INTO wide SELECT generate_series(1, 2000);
CREATE TABLE devices (id uuid PRIMARY KEY, n bigint NOT NULL DEFAULT 0);
CREATE TABLE numbers (id int PRIMARY KEY, n bigint NOT NULL DEFAULT 0);
CREATE TABLE docs (id bigint PRIMARY KEY, body text NOT NULL, n bigint NOT NULL DEFAULT 0);
ALTER TABLE docs ALTER body SET STORAGE EXTERNAL;
CREATE TABLE entries (code text NOT NULL, line int NOT NULL, body text, n bigint NOT NULL DEFAULT 0);
ALTER TABLE entries ALTER body SET STORAGE EXTERNAL, REPLICA IDENTITY FULL;
CREATE TABLE coded (code text NOT NULL UNIQUE, n bigint NOT NULL DEFAULT 0);
ALTER TABLE coded REPLICA IDENTITY USING INDEX coded_code_key;
CREATE SCHEMA "Shop Floor";
CREATE TABLE "Shop Floor"."Work Orders" ("Tag" text, "No" bigint, n bigint NOT NULL DEFAULT 0,
	PRIMARY KEY ("No", "Tag"));
CREATE SCHEMA leaves;
CREATE TABLE sales (id bigint PRIMARY KEY, n bigint NOT NULL DEFAULT 0) PARTITION BY RANGE (id);
CREATE TABLE leaves.sales_0 PARTITION OF sales FOR VALUES FROM (0) TO (5000);
CREATE TABLE stock (region text, line bigint, n bigint NOT NULL DEFAULT 0, PRIMARY KEY (region, line))
	PARTITION BY LIST (region);
CREATE TABLE leaves.stock_eu PARTITION OF stock FOR VALUES IN ('eu', 'asia');
CREATE TABLE leaves.stock_us PARTITION OF stock FOR VALUES IN ('us');
CREATE TABLE bent (id bigint PRIMARY KEY, first text DEFAULT 'x', note text DEFAULT 'y', n bigint NOT NULL DEFAULT 0);
CREATE TABLE swapped (id bigint PRIMARY KEY, n bigint NOT NULL DEFAULT 0);
CREATE TABLE reborn (id bigint PRIMARY KEY, n bigint NOT NULL DEFAULT 0);`

// tables returns the table rules for the load's topics.
func (l *load) tables() string {
	return strings.NewReplacer("{p}", l.topics).Replace(`
- {match: public.Order Items, topic: '{p}-orders'}
- {match: Shop Floor.*, topic: '{p}-works'}
- {match: public.entries, key: [code, line], topic: '{p}-entries'}
- {match: public.coded, key: [code], topic: '{p}-coded'}
- {match: public.*, topic: '{p}-{table}'}`)
}

// loadTable holds the SQL fragments for writing to one table. Row numbers are unique across tables.
type loadTable struct {
	name    string // suffix of its topic
	table   string
	columns string // the columns of an INSERT
	values  string // their values for row number $1
	at      string // the column that rows are searched and rekeyed by
	value   string // its value for row number $1
	key     string // the message key of row r
}

// singleKeyTable returns a table with a single key column.
func singleKeyTable(name, table, column, value string) *loadTable {
	return &loadTable{name, table, column, value, column, value, "r." + column + "::text"}
}

const (
	regions = `(ARRAY['eu', 'us', 'a "quoted" \ one', 'Köln/東京'])[1 + ($1 % 4)::int]`
	body    = "repeat(md5($1::text), 200)" // about 6 kB, so it is TOASTed
)

func loadTables() []*loadTable {
	docs := singleKeyTable("docs", "docs", "id", "$1")
	docs.columns, docs.values = "id, body", "$1, "+body

	return []*loadTable{
		singleKeyTable("items", "items", "id", "$1"),
		singleKeyTable("orders", `"Order Items"`, `"SKU"`, regions+" || ' ' || $1"),
		singleKeyTable("devices", "devices", "id", "md5($1::text)::uuid"),
		singleKeyTable("numbers", "numbers", "id", "$1"),
		singleKeyTable("coded", "coded", "code", "'c' || $1"),
		singleKeyTable("sales", "sales", "id", "$1"),
		singleKeyTable("bent", "bent", "id", "$1"),
		singleKeyTable("swapped", "swapped", "id", "$1"),
		singleKeyTable("reborn", "reborn", "id", "$1"),
		docs,
		{
			"lines", "lines", "region, line", regions + ", $1", "line", "$1",
			`'[' || to_json(r.region)::text || ',' || r.line || ']'`,
		},
		{
			"stock", "stock", "region, line", "(ARRAY['eu', 'us', 'asia'])[1 + ($1 % 3)::int], $1", "line", "$1",
			`'[' || to_json(r.region)::text || ',' || r.line || ']'`,
		},
		{
			"entries", "entries", "code, line, body", "'e' || $1 % 7, $1, " + body, "line", "$1",
			`'[' || to_json(r.code)::text || ',' || r.line || ']'`,
		},
		{
			"works", `"Shop Floor"."Work Orders"`, `"Tag", "No"`, regions + ", $1", `"No"`, "$1",
			`'[' || r."No" || ',' || to_json(r."Tag")::text || ']'`,
		},
	}
}

// sqlWithBigintParams formats a statement and casts its parameters, whose inferred type would
// otherwise depend on their use.
func sqlWithBigintParams(format string, args ...any) string {
	return strings.NewReplacer("$1", "$1::bigint", "$2", "$2::bigint").Replace(fmt.Sprintf(format, args...))
}

func (l *loadTable) insert() string {
	return sqlWithBigintParams("INSERT INTO %s AS r (%s) VALUES (%s) RETURNING %s", l.table, l.columns, l.values, l.key)
}

// near finds the first row from number $1 on.
func (l *loadTable) near() string {
	return fmt.Sprintf("(SELECT %s FROM %s WHERE %[1]s >= %[3]s ORDER BY 1 LIMIT 1)", l.at, l.table, l.value)
}

func (l *loadTable) update() string {
	return sqlWithBigintParams("UPDATE %s AS r SET n = r.n + 1 WHERE r.%s = %s RETURNING %s",
		l.table, l.at, l.near(), l.key)
}

func (l *loadTable) remove() string {
	return sqlWithBigintParams("DELETE FROM %s AS r WHERE r.%s = %s RETURNING %s", l.table, l.at, l.near(), l.key)
}

// rekey gives a row near $1 the number $2, and returns its key before and after.
func (l *loadTable) rekey() string {
	return sqlWithBigintParams(`WITH old AS (SELECT * FROM %s WHERE %s = %s FOR UPDATE)
		UPDATE %[1]s AS r SET %[2]s = %[4]s FROM old WHERE r.%[2]s = old.%[2]s RETURNING %[5]s, %[6]s`,
		l.table, l.at, l.near(), strings.ReplaceAll(l.value, "$1", "$2"), strings.ReplaceAll(l.key,
			"r.", "old."), l.key)
}
