package e2e_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// tenantQuery reads two tables of each tenant, and one that all share.
const tenantQuery = `SELECT p.id, p.name, c.name AS category, u.symbol AS currency FROM products p ` +
	`JOIN categories c ON c.id = p.category_id JOIN shared.currencies u ON u.id = p.currency_id`

// productsPerTenant is how many products a new tenant has. All tenants have the same IDs.
const productsPerTenant = 20

// tenantDB is a database with a schema for each tenant, which kafkasync reads under an ordinary
// role. Its default schema has tables of the same names, whose rows must never be seen.
type tenantDB struct {
	t       *testing.T
	flavour string
	mysql   bool
	role    string
	url     string // of the role
	admin   string // the superuser's URL of a Postgres database

	try  func(sql string) error
	rows func(ctx context.Context, sql string) (map[int64]string, error)
}

func newTenantDB(t *testing.T, flavour string) *tenantDB {
	return newTenantDBWith(t, flavour, nil)
}

// newTenantDBWith starts MySQL or MariaDB with settings.
func newTenantDBWith(t *testing.T, flavour string, settings map[string]string) *tenantDB {
	db := &tenantDB{
		t:       t,
		flavour: flavour,
		mysql:   flavour != "postgres",
		role:    fmt.Sprintf("tenants_%d_%d", os.Getpid(), lastID.Add(1)),
	}
	if db.mysql {
		db.startMySQL(flavour, settings)
	} else {
		db.startPostgres()
	}

	db.createSchema("shared")
	db.createTable("shared", "currencies (id int PRIMARY KEY, symbol varchar(20))")
	db.exec("", "INSERT INTO shared.currencies VALUES (1, 'EUR')")

	db.createSchema("public")
	db.createTables("public", "decoy")
	return db
}

func (db *tenantDB) startPostgres() {
	db.admin = devtest.Database(db.t)
	u, err := url.Parse(db.admin)
	must(db.t, err)

	execute(db.t, db.admin, "CREATE ROLE "+db.role+" LOGIN REPLICATION",
		"GRANT CREATE ON DATABASE "+u.Path[1:]+" TO "+db.role)
	u.User = url.User(db.role)
	db.url = u.String()

	db.rows = (&pgClient{url: db.admin}).rows
	db.try = func(sql string) error { return devtest.Postgres(db.t).Exec(db.t.Context(), u.Path[1:], sql) }
}

func (db *tenantDB) startMySQL(flavour string, settings map[string]string) {
	server := startDedicatedMySQL(db.t, flavour, settings)
	db.rows = mysqlRows(server, "")
	db.try = func(sql string) error { return server.Exec(db.t.Context(), "", sql) }

	db.exec("", "CREATE USER "+db.role+
		" IDENTIFIED BY 'secret'; GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO "+db.role)
	u, err := url.Parse(server.URL("public"))
	must(db.t, err)

	u.User = url.UserPassword(db.role, "secret")
	db.url = u.String()
}

// in replaces each $ in sql by a schema.
func (db *tenantDB) in(schema, sql string) string {
	return strings.ReplaceAll(sql, "$", sqltree.Syntax{MySQL: db.mysql}.Quote(schema))
}

func (db *tenantDB) exec(schema, sql string) {
	db.t.Helper()
	if err := db.try(db.in(schema, sql)); err != nil {
		db.t.Fatalf("running %s: %v", db.in(schema, sql), err)
	}
}

// either returns the SQL for this database.
func (db *tenantDB) either(postgres, mysql string) string {
	if db.mysql {
		return mysql
	}
	return postgres
}

func (db *tenantDB) createSchema(schema string) {
	db.exec(schema, "CREATE SCHEMA IF NOT EXISTS $")
	db.grant(schema)
}

func (db *tenantDB) createTable(schema, definition string) {
	db.exec(schema, "CREATE TABLE $."+definition)
	if name, _, _ := strings.Cut(definition, " "); !db.mysql {
		db.exec(schema, "ALTER TABLE $."+name+" OWNER TO "+db.role)
	}
}

// createTables creates a tenant's tables. Each of their names begins with mark and a space.
func (db *tenantDB) createTables(schema, mark string) {
	db.createTable(schema, "categories (id int PRIMARY KEY, name varchar(100))")
	db.createTable(schema, "products (id int PRIMARY KEY, name varchar(100), category_id int, currency_id int)")
	db.exec(schema, "CREATE INDEX by_category ON $.products (category_id)")

	db.exec(schema, fmt.Sprintf("INSERT INTO $.categories VALUES (0, '%s even'), (1, '%[1]s odd')", mark))
	db.insertProducts(schema, mark, 1, productsPerTenant)
}

func (db *tenantDB) insertProducts(schema, mark string, first, last int) {
	var rows []string
	for id := first; id <= last; id++ {
		rows = append(rows, fmt.Sprintf("(%d, '%s product', %d, 1)", id, mark, id%2))
	}
	db.exec(schema, "INSERT INTO $.products (id, name, category_id, currency_id) VALUES "+strings.Join(rows, ", "))
}

func (db *tenantDB) create(tenant, mark string) {
	db.createSchema(tenant)
	db.createTables(tenant, mark)
}

func (db *tenantDB) drop(tenant string) {
	if db.mysql {
		db.exec(tenant, "DROP SCHEMA $")
	} else {
		db.exec(tenant, "DROP SCHEMA $ CASCADE")
	}
}

func (db *tenantDB) rename(tenant, to string) {
	if !db.mysql {
		db.exec(tenant, "ALTER SCHEMA $ RENAME TO "+db.in(to, "$"))
		return
	}

	db.createSchema(to)
	db.exec(tenant, "RENAME TABLE $.products TO "+db.in(to, "$.products")+
		", $.categories TO "+db.in(to, "$.categories"))
	db.drop(tenant)
}

func (db *tenantDB) grant(schema string) {
	if db.mysql {
		db.exec(schema, "GRANT SELECT ON $.* TO "+db.role)
	} else {
		db.exec(schema, "GRANT USAGE ON SCHEMA $ TO "+db.role)
	}
}

func (db *tenantDB) revoke(schema string) {
	if db.mysql {
		db.exec(schema, "REVOKE SELECT ON $.* FROM "+db.role)
	} else {
		db.exec(schema, "REVOKE USAGE ON SCHEMA $ FROM "+db.role)
	}
}

// pipeline returns an entry of the config file's pipelines, which has no rules.
func (db *tenantDB) pipeline() string {
	return fmt.Sprintf("- {name: %s, source: {%s: {url: %q}}}", db.role, db.flavour, db.url)
}

// storesSection returns the config of one store, named products.
func storesSection(tenants, query, target string) string {
	return fmt.Sprintf("stores:\n- {name: products, tenants: %s, table: products, query: %q, "+
		"reconcile_share: 50%%, %s}\n", tenants, query, target)
}

// tenantDocument is a result row of tenantQuery, with its tenant.
type tenantDocument struct {
	Tenant   string `json:"tenant"`
	ID       int64  `json:"id"`
	Name     string `json:"name"`
	Category string `json:"category"`
	Currency string `json:"currency"`
}

// tenantDocuments are keyed by the documents' IDs.
type tenantDocuments map[string]tenantDocument

func tenantDocumentID(tenant string, id int64) string {
	text, _ := json.Marshal([]any{tenant, id}) // a string and a number cannot fail
	return string(text)
}

// documents returns what a store must hold for some tenants.
func (db *tenantDB) documents(tenants ...string) tenantDocuments {
	return db.documentsOf("SELECT p.id, concat_ws('|', p.name, c.name, u.symbol) FROM $.products p "+
		"JOIN $.categories c ON c.id = p.category_id JOIN shared.currencies u ON u.id = p.currency_id", tenants...)
}

// documentsOf runs a query for some tenants. It returns the ID, and the other fields between bars.
func (db *tenantDB) documentsOf(sql string, tenants ...string) tenantDocuments {
	want := tenantDocuments{}
	for _, tenant := range tenants {
		rows, err := db.rows(db.t.Context(), db.in(tenant, sql))
		must(db.t, err)

		for id, row := range rows {
			values := strings.Split(row, "|")
			want[tenantDocumentID(tenant, id)] = tenantDocument{tenant, id, values[0], values[1], values[2]}
		}
	}
	return want
}

// diff describes how the documents differ from want; "" if they do not.
func (docs tenantDocuments) diff(want tenantDocuments) string {
	both := maps.Clone(want)
	maps.Copy(both, docs)

	var wrong []string
	for _, id := range slices.Sorted(maps.Keys(both)) {
		if docs[id] != want[id] {
			wrong = append(wrong, fmt.Sprintf("%s: got %v, want %v", id, docs[id], want[id]))
		}
	}
	if len(wrong) == 0 {
		return ""
	}
	return fmt.Sprintf("%d of %d documents are wrong, such as %s",
		len(wrong), len(both), strings.Join(wrong[:min(3, len(wrong))], "; "))
}

// tenantTarget is a target, and a way to read it.
type tenantTarget struct {
	entry string // in the config file
	read  func(context.Context) (tenantDocuments, error)
}

func newTenantCache(t *testing.T, _ *tenantDB) tenantTarget {
	cache, entry := startDedicatedCache(t)

	// A script sees one state of the server.
	const script = `local all = {}
		for _, key in ipairs(redis.call('KEYS', 'p:\\[*')) do
			table.insert(all, cjson.encode(key:sub(3)) .. ':' .. redis.call('GET', key))
		end
		return '{' .. table.concat(all, ',') .. '}'`

	return tenantTarget{entry: entry, read: func(ctx context.Context) (docs tenantDocuments, _ error) {
		text, err := cache.Eval(ctx, script, nil).Text()
		if err != nil {
			return nil, err
		}
		return docs, json.Unmarshal([]byte(text), &docs)
	}}
}

func newTenantIndex(t *testing.T, _ *tenantDB) tenantTarget {
	return tenantsIn(searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(devtest.Topic(t))})
}

func tenantsIn(index searchIndex) tenantTarget {
	return tenantTarget{
		entry: fmt.Sprintf("opensearch: {url: %q, index: %s}", index.url, index.alias),
		read: func(ctx context.Context) (docs tenantDocuments, _ error) {
			all, err := index.all(ctx)
			if err != nil {
				return nil, err
			}

			text, err := json.Marshal(all)
			if err != nil {
				return nil, err
			}
			return docs, json.Unmarshal(text, &docs)
		},
	}
}

// newTenantTable creates the target in the tenants' own database, in a schema that matches t_*.
func newTenantTable(_ *testing.T, db *tenantDB) tenantTarget {
	db.exec("", "CREATE SCHEMA t_search; CREATE TABLE t_search.products "+
		"(tenant text, id int, name text, category text, currency text, PRIMARY KEY (tenant, id))")

	return tenantTarget{
		entry: fmt.Sprintf("postgres: {url: %q, table: t_search.products}", db.admin),
		read: func(ctx context.Context) (tenantDocuments, error) {
			rows, err := db.rows(ctx, "SELECT row_number() OVER (), to_json(p)::text FROM t_search.products p")

			docs := tenantDocuments{}
			for _, row := range rows {
				var d tenantDocument
				if err := json.Unmarshal([]byte(row), &d); err != nil {
					return nil, err
				}
				docs[tenantDocumentID(d.Tenant, d.ID)] = d
			}
			return docs, err
		},
	}
}
