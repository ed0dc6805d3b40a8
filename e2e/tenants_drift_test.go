package e2e_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// pricedQuery reads a parent table, which needs a lookup, and a child table, which needs an index.
const pricedQuery = `SELECT p.id AS id, p.name AS name, c.name AS category, ` +
	`(SELECT max(concat(x.currency)) FROM prices x WHERE x.product_id = p.id) AS currency ` +
	`FROM products p JOIN categories c ON c.id = p.category_id`

// pricedProducts is so many that the rows read tell a lookup from a pass.
const pricedProducts = 2000

// createPriced creates a tenant for pricedQuery. Each product has its own owner, category and
// price, and each text has the tenant's name.
func (db *tenantDB) createPriced(tenant string) {
	db.createSchema(tenant)
	db.createTable(tenant, "owners (id int PRIMARY KEY)")
	db.createTable(tenant, "categories (id int PRIMARY KEY, name varchar(100))")
	db.createTable(tenant, "products (id int PRIMARY KEY, name varchar(100), category_id int, owner_id int)")
	db.createTable(tenant, "prices (id int PRIMARY KEY, product_id int, currency varchar(20))")

	var ids []string
	for id := range pricedProducts {
		ids = append(ids, fmt.Sprintf("(%d)", id+1))
	}
	db.exec(tenant, "INSERT INTO $.owners VALUES "+strings.Join(ids, ", "))
	db.exec(tenant, fmt.Sprintf(`INSERT INTO $.categories SELECT id, '%s' FROM $.owners;
		INSERT INTO $.products SELECT id, '%[1]s', id, id FROM $.owners;
		INSERT INTO $.prices SELECT id, id, '%[1]s CHF' FROM $.owners;
		CREATE INDEX by_owner ON $.products (owner_id);
		CREATE INDEX by_category ON $.products (category_id);
		CREATE INDEX by_product ON $.prices (product_id)`, tenant))
	db.analyze(tenant)
}

func (db *tenantDB) analyze(tenant string) {
	for _, table := range []string{"categories", "products", "prices"} {
		db.exec(tenant, db.either("ANALYZE $.", "ANALYZE TABLE $.")+table)
	}
}

// growPrices makes the table too large to scan. The new rows belong to no product.
func (db *tenantDB) growPrices(tenant string) {
	db.exec(tenant, "INSERT INTO $.prices (id) SELECT -(a.id * 100 + b.id) FROM $.owners a, $.owners b "+
		"WHERE b.id <= 10")
	db.analyze(tenant)
}

func (db *tenantDB) dropIndex(tenant, table, index string) {
	db.exec(tenant, db.either("DROP INDEX $."+index, "DROP INDEX "+index+" ON $."+table))
}

func (db *tenantDB) pricedDocuments(tenants ...string) tenantDocuments {
	id := db.either("p.id::bigint", "p.id") // a prepared statement must keep its types
	return db.documentsOf(`SELECT `+id+`, concat_ws('|', p.name, c.name, max(concat(x.currency))) FROM $.products p
		JOIN $.categories c ON c.id = p.category_id JOIN $.prices x ON x.product_id = p.id
		GROUP BY p.id, p.name, c.name`,
		tenants...)
}

// productsRead returns how many rows the server has read of each tenant's products.
func (db *tenantDB) productsRead(tenants ...string) map[string]int {
	sql := map[string]string{
		"postgres": "seq_tup_read + idx_tup_fetch), 0)) FROM pg_stat_user_tables " +
			"WHERE relname = 'products' AND schemaname",
		"mysql": "count_fetch), 0)) FROM performance_schema.table_io_waits_summary_by_table " +
			"WHERE object_name = 'products' AND object_schema",
		"mariadb": "rows_read), 0)) FROM information_schema.table_statistics " +
			"WHERE table_name = 'products' AND table_schema",
	}[db.flavour]
	if !db.mysql {
		sleep(db.t, 12*time.Second) // an idle backend reports its counts after 10 s, and nothing shows that it has
	}

	read := map[string]int{}
	for _, tenant := range tenants {
		rows, err := db.rows(db.t.Context(), "SELECT 1, concat(coalesce(sum("+sql+" = '"+tenant+"'")
		must(db.t, err)

		read[tenant], err = strconv.Atoi(rows[1])
		must(db.t, err)
	}
	return read
}

// newCountingTenantDB starts a database on which productsRead works.
func newCountingTenantDB(t *testing.T, flavour string) *tenantDB {
	settings := map[string]map[string]string{"mysql": {"performance_schema": "ON"}, "mariadb": {"userstat": "ON"}}
	return newTenantDBWith(t, flavour, settings[flavour])
}

// The drifts that decide what a store can do for a tenant.
const (
	driftCascade       = "a cascade"
	driftLarge         = "many prices"
	driftNoChildIndex  = "no index of prices"
	driftNoParentIndex = "no index of products"
)

// drifts returns the ways in which a tenant can come to differ.
func (db *tenantDB) drifts() map[string]func(tenant string) {
	run := func(postgres, mysql string) func(string) {
		return func(tenant string) {
			db.exec(tenant, strings.ReplaceAll(db.either(postgres, mysql), "TENANT", tenant))
		}
	}
	const cascade = "ALTER TABLE $.products ADD FOREIGN KEY (owner_id) REFERENCES $.owners (id) ON DELETE CASCADE"
	const restrict = "ALTER TABLE $.prices ADD owner_id int, ADD FOREIGN KEY (owner_id) REFERENCES $.owners (id)"

	return map[string]func(string){
		driftLarge:         db.growPrices,
		driftNoChildIndex:  func(tenant string) { db.dropIndex(tenant, "prices", "by_product") },
		driftNoParentIndex: func(tenant string) { db.dropIndex(tenant, "products", "by_category") },
		driftCascade:       run(cascade, cascade),
		"a foreign key":    run(restrict, restrict),
		"bigint keys": run(
			"ALTER TABLE $.products ALTER id TYPE bigint, ALTER category_id TYPE bigint; "+
				"ALTER TABLE $.categories ALTER id TYPE bigint",
			"ALTER TABLE $.products MODIFY id bigint, MODIFY category_id bigint; "+
				"ALTER TABLE $.categories MODIFY id bigint"),
		"own types": run(
			`CREATE DOMAIN $.number AS int; ALTER TABLE $.categories ALTER id TYPE $.number;
			CREATE TYPE $.coin AS ENUM ('TENANT CHF', 'TENANT EUR');
			ALTER TABLE $.prices ALTER currency TYPE $.coin USING currency::$.coin`,
			"ALTER TABLE $.prices MODIFY currency ENUM ('TENANT CHF', 'TENANT EUR')"),
		"another column order": run(
			"ALTER TABLE $.products DROP name, ADD name text DEFAULT 'TENANT moved'",
			"ALTER TABLE $.products MODIFY name varchar(100) FIRST; "+
				"ALTER TABLE $.categories MODIFY name varchar(100) FIRST"),
		"capitals": run(
			`ALTER TABLE $.categories ADD "Name" text DEFAULT 'unread'`,
			"ALTER TABLE $.categories RENAME COLUMN id TO ID, RENAME COLUMN name TO Name; "+
				"ALTER TABLE $.products RENAME COLUMN name TO NAME"),
	}
}

// driftRun is a store whose tenants drift apart.
type driftRun struct {
	*tenantFixture

	random  *rand.Rand
	tenants []string
	drifted map[string][]string // by tenant
	edited  int                 // the last product
}

// E2E_TENANT_ROUNDS=5 is the thorough run.
func TestTenants_ThatDriftApartAreServedAsIfAlone(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for _, flavour := range []string{"postgres", "mysql", "mariadb"} {
		t.Run(flavour, func(t *testing.T) {
			db := newCountingTenantDB(t, flavour)
			r := &driftRun{
				tenantFixture: newQuietTenantFixture(t, db, newTenantCache(t, db)),
				random:        tier.Random(t),
				tenants:       []string{"t_a", "t_b", "t_c", "t_d", "t_e", "t_f"},
				drifted:       map[string][]string{},
			}
			for _, tenant := range r.tenants {
				db.createPriced(tenant)
			}

			r.driftAtRandom()
			r.run("{match: 't_*'}", pricedQuery)
			r.settle("the initial load")

			for range envInt(t, "E2E_TENANT_ROUNDS", 1) {
				r.driftAtRandom()
				r.drift(r.randomTenantExceptFirst(), driftLarge, driftNoChildIndex)
				r.settle("the drift")

				r.checkEditsReadFewRows()
				r.deleteOwners()
				r.checkSingleSchemaStoresAgree()
				r.repair()
			}
		})
	}
}

// randomTenantExceptFirst spares one tenant, so that the query always works for some.
func (r *driftRun) randomTenantExceptFirst() string {
	return r.tenants[1+r.random.IntN(len(r.tenants)-1)]
}

func (r *driftRun) has(tenant string, drifts ...string) bool {
	return slicesx.ContainsAll(r.drifted[tenant], drifts)
}

func (r *driftRun) failing() []string {
	return slicesx.Filter(r.tenants, func(tenant string) bool { return r.has(tenant, driftLarge, driftNoChildIndex) })
}

func (r *driftRun) healthy() []string { return slicesx.Without(r.tenants, r.failing()...) }

func (r *driftRun) drift(tenant string, drifts ...string) {
	for _, name := range slicesx.Without(drifts, r.drifted[tenant]...) {
		r.t.Logf("%s gets %s", tenant, name)
		r.db.drifts()[name](tenant)
		r.drifted[tenant] = append(r.drifted[tenant], name)
	}
	r.db.analyze(tenant)
}

// driftAtRandom gives each drift to some tenant, and edits that tenant before the store can know.
func (r *driftRun) driftAtRandom() {
	names := slices.Sorted(maps.Keys(r.db.drifts()))
	for _, n := range r.random.Perm(len(names)) {
		tenant := r.randomTenantExceptFirst()
		r.drift(tenant, names[n])
		r.edit(tenant)
	}
}

// edit changes three documents of a tenant, each through another table.
func (r *driftRun) edit(tenant string) {
	r.edited += 3
	r.db.exec(tenant, fmt.Sprintf(`UPDATE $.products SET name = '%s edited' WHERE id = %d;
		UPDATE $.categories SET name = '%[1]s edited' WHERE id = %[2]d + 1;
		INSERT INTO $.prices (id, product_id, currency) VALUES (10000 + %[2]d, %[2]d + 2, '%[1]s EUR')`,
		tenant, r.edited))
}

// wait returns when all passes have run. It fails unless exactly the failing tenants are left out.
func (r *driftRun) wait(step string) {
	out, errs, code := r.command(r.t, "store", "wait", "products", "--strict", "--timeout", "200s")

	named := slicesx.Filter(r.tenants, func(tenant string) bool {
		return code != 0 && strings.Contains(out+errs, tenant)
	})
	if !slices.Equal(named, r.failing()) || code != 0 && !strings.Contains(out+errs, "scans all rows") {
		r.t.Fatalf("%s: got exit status %d, want exactly the tenants %v to fail:\n%s",
			step, code, r.failing(), out+errs)
	}
}

// compare checks the documents of the healthy tenants, and that no document has another's values.
func (r *driftRun) compare(step string) {
	got, err := r.target.read(r.t.Context())
	must(r.t, err)

	for id, d := range got {
		isOwn := func(value string) bool { return strings.HasPrefix(value, d.Tenant) }
		if !slicesx.All([]string{d.Name, d.Category, d.Currency}, isOwn) {
			r.t.Fatalf("%s: a document holds another tenant's value: %s is %v", step, id, d)
		}
	}

	failing := r.failing()
	maps.DeleteFunc(got, func(_ string, d tenantDocument) bool { return slices.Contains(failing, d.Tenant) })
	if problem := got.diff(r.db.pricedDocuments(r.healthy()...)); problem != "" {
		r.t.Fatalf("%s: %s", step, problem)
	}
}

func (r *driftRun) settle(step string) {
	r.wait(step)
	r.compare(step)
}

// checkEditsReadFewRows spares only the tenants for which a store of their own would read more too.
func (r *driftRun) checkEditsReadFewRows() {
	before := r.db.productsRead(r.tenants...)
	for _, tenant := range r.tenants {
		r.edit(tenant)
	}
	r.wait("edits")
	after := r.db.productsRead(r.tenants...)
	r.compare("edits")

	for _, tenant := range r.healthy() {
		read := after[tenant] - before[tenant]
		r.t.Logf("three edits have read %d products of %s, which has %q", read, tenant, r.drifted[tenant])

		readsAllAlone := r.has(tenant, driftNoParentIndex) || r.db.mysql && r.has(tenant, driftCascade)
		if read == 0 || read > pricedProducts/20 && !readsAllAlone {
			r.t.Errorf("three edits: got %d products of %s read, want a few", read, tenant)
		}
	}
}

// deleteOwners deletes a product in each tenant that has the cascade.
func (r *driftRun) deleteOwners() {
	for _, tenant := range r.tenants {
		r.db.exec(tenant, fmt.Sprintf("DELETE FROM $.owners WHERE id = %d", r.edited))
	}
	r.settle("deleted owners")

	for _, tenant := range r.tenants { // a later foreign key needs the row
		r.db.exec(tenant, fmt.Sprintf("INSERT INTO $.owners VALUES (%d)", r.edited))
	}
}

// checkSingleSchemaStoresAgree checks a store over each single schema.
func (r *driftRun) checkSingleSchemaStoresAgree() {
	qualify := strings.NewReplacer("FROM ", "FROM $.", "JOIN ", "JOIN $.")
	alone := newQuietTenantFixture(r.t, r.db, r.target)

	for _, tenant := range r.tenants {
		query := r.db.in(tenant, qualify.Replace(pricedQuery))
		entry := strings.Replace(r.target.entry, "'p:'", "'alone:'", 1)
		alone.write(r.t, alone.baseConfig+fmt.Sprintf("stores:\n- {name: alone, table: %s.products, query: %q, %s}\n",
			tenant, query, entry))

		out, _, _ := alone.command(r.t, "check")
		if got, want := strings.Contains(out, "scans all rows"), slices.Contains(r.failing(), tenant); got != want {
			r.t.Errorf("a store over %s alone is blocked: got %t, want %t:\n%s", tenant, got, want, out)
		}
	}
}

func (r *driftRun) repair() {
	for _, tenant := range r.failing() {
		r.db.exec(tenant, "CREATE INDEX by_product ON $.prices (product_id)")
		r.db.analyze(tenant)
		r.drifted[tenant] = slicesx.Without(r.drifted[tenant], driftNoChildIndex)
	}
	r.settle("the indexes are back")
}
