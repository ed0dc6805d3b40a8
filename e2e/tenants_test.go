package e2e_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// tenantFixture is a node with one store over the tenants t_*.
type tenantFixture struct {
	*sandbox

	t          *testing.T
	db         *tenantDB
	target     tenantTarget
	baseConfig string // the config file without stores
	node       *node
}

func newTenantFixture(t *testing.T, db *tenantDB, target tenantTarget) *tenantFixture {
	s := &tenantFixture{t: t, db: db, target: target}
	s.sandbox = newSandbox(t, raceBuild, kafkaSection(devtest.Kafka(t).Brokers(), 2), db.pipeline())
	s.baseConfig = s.text(t)
	return s
}

// quietPipeline has neither background passes nor delay messages, which would hide a missed change
// and disturb a count of rows.
func (db *tenantDB) quietPipeline() string {
	const quiet = ", background_share: off, tables: [{match: 't_*.products', topic: %s, delay: 0}]}"
	return strings.TrimSuffix(db.pipeline(), "}") + fmt.Sprintf(quiet, db.role)
}

// newQuietTenantFixture runs the quietPipeline with the embedded broker.
func newQuietTenantFixture(t *testing.T, db *tenantDB, target tenantTarget) *tenantFixture {
	s := &tenantFixture{t: t, db: db, target: target}
	s.sandbox = newSandbox(t, raceBuild, "embedded", db.quietPipeline())
	s.baseConfig = s.text(t)
	return s
}

// check returns the output of 'kafkasync check' for a query, and whether it has passed.
func (f *tenantFixture) check(query string) (string, bool) {
	f.write(f.t, f.baseConfig+storesSection("{match: 't_*'}", query, f.target.entry))
	out, errs, code := f.command(f.t, "check")
	return out + errs, code == 0
}

// run starts the node, or restarts it.
func (f *tenantFixture) run(tenants, query string) {
	if f.node != nil {
		f.node.terminate(f.t)
	}
	f.write(f.t, f.baseConfig+storesSection(tenants, query, f.target.entry))
	f.node = f.start(f.t)
}

// requireDocuments checks that the target has exactly want as soon as 'store wait' returns.
func (f *tenantFixture) requireDocuments(step string, want tenantDocuments, waitFlags ...string) {
	f.t.Helper()
	began := time.Now()
	f.mustRun(f.t, append([]string{"store", "wait", "products", "--timeout", "100s"}, waitFlags...)...)

	got, err := f.target.read(f.t.Context())
	must(f.t, err)
	if problem := got.diff(want); problem != "" {
		f.t.Fatalf("%s: %s", step, problem)
	}
	f.t.Logf("%s: waited %s", step, time.Since(began).Round(100*time.Millisecond))
}

// requireEqual checks that the target equals the database, which has these tenants.
func (f *tenantFixture) requireEqual(step string, tenants ...string) {
	f.t.Helper()
	f.requireDocuments(step, f.db.documents(tenants...), "--strict")
}

func (f *tenantFixture) fill() string {
	status, err := f.fullStatus(f.t.Context())
	must(f.t, err)
	return status.Stores[0].Generation
}

// whileWriting runs a step while the application keeps changing the rows of t_a.
func (f *tenantFixture) whileWriting(step func()) {
	stop, stopped := make(chan struct{}), make(chan error)
	go func() {
		for n := 0; ; n++ {
			err := f.db.try(f.db.in("t_a",
				fmt.Sprintf("UPDATE $.products SET name = 'edit %d' WHERE id = %d", n, n%productsPerTenant+1)))
			select {
			case <-stop:
			case <-time.After(20 * time.Millisecond):
				if err == nil {
					continue
				}
			}
			stopped <- err
			return
		}
	}()

	step()
	close(stop)
	must(f.t, <-stopped)
}

func TestTenants_AreCreatedMigratedAndDeletedUnderWrites(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for flavour, newTarget := range map[string]func(*testing.T, *tenantDB) tenantTarget{
		"postgres": newTenantTable, "mysql": newTenantIndex, "mariadb": newTenantCache,
	} {
		t.Run(flavour, func(t *testing.T) {
			db := newTenantDB(t, flavour)
			for _, tenant := range []string{"t_a", "t_b", "t_template"} {
				db.create(tenant, tenant)
			}

			s := newTenantFixture(t, db, newTarget(t, db))
			s.run("{match: 't_*', except: [t_template]}", tenantQuery)
			s.requireEqual("the initial load", "t_a", "t_b")

			fill := s.fill()

			s.checkRowChanges()
			s.checkTenantChanges()
			s.checkRollingMigration()
			s.checkCommands()

			s.run("{match: 't_*', except: [t_a]}", tenantQuery)
			s.requireEqual("other exceptions", "t_c", "t_template")
			if now := s.fill(); now != fill {
				t.Errorf("got the fill %s, want still %s", now, fill)
			}

			s.run("{match: 't_*', except: [t_a]}", tenantQuery+" WHERE p.id > 1")
			s.awaitStores(t, "the reindex", func(all []api.Store) bool {
				return len(all) == 1 && all[0].Generation != fill
			})
			want := db.documents("t_c", "t_template")
			maps.DeleteFunc(want, func(_ string, d tenantDocument) bool { return d.ID == 1 })
			s.requireDocuments("a new query", want, "--strict")
		})
	}
}

func (f *tenantFixture) checkRowChanges() {
	f.db.exec("t_a", "UPDATE $.products SET name = 'renamed' WHERE id = 1; DELETE FROM $.products WHERE id = 2")
	f.requireEqual("rows of one tenant", "t_a", "t_b")

	f.db.exec("t_b", "UPDATE $.categories SET name = 'joined' WHERE id = 1")
	f.requireEqual("a joined row", "t_a", "t_b")

	f.db.exec("", "UPDATE shared.currencies SET symbol = 'CHF'")
	f.requireEqual("a shared row", "t_a", "t_b")
}

func (f *tenantFixture) checkTenantChanges() {
	f.whileWriting(func() { f.db.create("t_c", "t_c") })
	f.requireEqual("a new tenant", "t_a", "t_b", "t_c")

	f.db.exec("t_c", "UPDATE $.categories SET name = 'joined later' WHERE id = 0")
	f.requireEqual("a joined row of the new tenant", "t_a", "t_b", "t_c")

	f.whileWriting(func() { f.db.exec("t_b", "TRUNCATE $.products") })
	f.requireEqual("a truncate", "t_a", "t_b", "t_c")

	f.db.insertProducts("t_b", "t_b", 1, 500) // more than the delete guard lets a pass delete
	f.requireEqual("new rows", "t_a", "t_b", "t_c")

	f.whileWriting(func() { f.db.drop("t_b") })
	f.requireEqual("a deleted tenant", "t_a", "t_c")
}

// checkRollingMigration takes a column of the query from one tenant for a while.
func (f *tenantFixture) checkRollingMigration() {
	kept := f.db.documents("t_c")
	f.db.exec("t_c", "ALTER TABLE $.products RENAME COLUMN name TO title")
	f.whileWriting(func() {
		f.db.exec("t_c", "UPDATE $.products SET title = 'migrated'; DELETE FROM $.products WHERE id = 3")
	})

	maps.Copy(kept, f.db.documents("t_a"))
	f.requireDocuments("one tenant's query fails", kept)

	out, errs, code := f.command(f.t, "store", "wait", "products", "--strict")
	if code == 0 || !strings.Contains(out+errs, "t_c") {
		f.t.Errorf("a strict wait: got exit status %d and %q, want a failure that names t_c", code, out+errs)
	}
	f.awaitStores(f.t, "t_c failing", func(all []api.Store) bool {
		return slices.Equal(all[0].Tenants.Failing, []string{"t_c"})
	})
	if out, _, _ := f.command(f.t, "status"); !strings.Contains(out, "tenants fails (t_c)") {
		f.t.Errorf("got this status, want it to name t_c:\n%s", out)
	}

	f.db.exec("t_c", "ALTER TABLE $.products RENAME COLUMN title TO name; ALTER TABLE $.products ADD COLUMN stock int")
	f.requireEqual("the migration has ended", "t_a", "t_c")
}

func (f *tenantFixture) checkCommands() {
	for _, command := range []struct{ args, want []string }{
		{[]string{"check"}, []string{"t_* matches 2 tenants: t_a and t_c"}},
		{[]string{"store", "explain", "products", `["t_c",1]`}, []string{"migrated"}},
		{[]string{"store", "verify", "products"}, []string{"38"}},
	} {
		if problem := missingText(command.args[0], f.mustRun(f.t, command.args...), command.want...); problem != "" {
			f.t.Error(problem)
		}
	}
}

func TestTenants_KeepTheirDocumentsDuringReindex(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for _, flavour := range []string{"postgres", "mariadb"} {
		t.Run(flavour, func(t *testing.T) {
			db := newTenantDB(t, flavour)
			tenants := []string{"t_a", "t_b", "t_late", "t_revoked"}
			for _, tenant := range tenants {
				db.create(tenant, tenant)
				db.exec(tenant, "ALTER TABLE $.products ADD COLUMN stock int")
			}
			db.exec("t_late", "ALTER TABLE $.products DROP COLUMN stock")

			s := newTenantFixture(t, db, newTenantIndex(t, db))
			s.run("{match: 't_*'}", tenantQuery)
			s.requireEqual("the initial load", tenants...)
			fill := s.fill()
			want := db.documents(tenants...)

			db.revoke("t_revoked")
			s.run("{match: 't_*'}", tenantQuery+" WHERE p.stock IS NULL")

			// awaitWhole fails as soon as a search misses a document.
			awaitWhole := func(what string, met func(*api.Store) bool) {
				s.awaitStores(t, what, func(all []api.Store) bool {
					done := len(all) == 1 && met(&all[0])
					got, err := s.target.read(t.Context())
					must(t, err)
					if problem := got.diff(want); problem != "" {
						t.Fatalf("before %s: %s", what, problem)
					}
					return done
				})
			}
			awaitWhole("the hold", func(one *api.Store) bool {
				return strings.Contains(one.Error, "failing tenants t_late and t_revoked")
			})

			db.exec("t_late", "ALTER TABLE $.products ADD COLUMN stock int")
			db.grant("t_revoked")
			awaitWhole("the switch", func(one *api.Store) bool {
				return one.Generation != fill && one.State == api.StoreFollowing
			})
		})
	}
}

func TestTenants_WithKeysOfTheirOwnTypes(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	db := newTenantDB(t, "postgres")
	for _, tenant := range []string{"t_a", "t_b"} {
		db.createSchema(tenant)
		db.exec(tenant, "CREATE TYPE $.kind AS ENUM ('pot', 'cup')")
		db.createTable(tenant, "products (kind $.kind, id int, name text, PRIMARY KEY (kind, id))")
		db.exec(tenant, "INSERT INTO $.products VALUES ('pot', 1, '"+tenant+"')")
	}

	s := newTenantFixture(t, db, newTenantCache(t, db))
	s.run("{match: 't_*'}", "SELECT * FROM products")
	s.requireDocuments("the initial load", tenantDocuments{
		`["t_a","pot",1]`: {Tenant: "t_a", ID: 1, Name: "t_a"},
		`["t_b","pot",1]`: {Tenant: "t_b", ID: 1, Name: "t_b"},
	}, "--strict")
}

func TestTenants_QueryThatCanReachAnotherTenantIsRefused(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for _, flavour := range []string{"postgres", "mysql", "mariadb"} {
		t.Run(flavour, func(t *testing.T) {
			db := newTenantDB(t, flavour)
			function := "CREATE FUNCTION shared.peek() RETURNS bigint LANGUAGE plpgsql " +
				"STABLE AS 'BEGIN RETURN (SELECT count(*) FROM products); END'"
			if db.mysql {
				function = "CREATE FUNCTION shared.peek() RETURNS bigint READS SQL DATA " +
					"RETURN (SELECT count(*) FROM t_a.products); " +
					"GRANT EXECUTE ON shared.* TO " + db.role
			}

			for _, tenant := range []string{"t_a", "t_b"} {
				db.create(tenant, tenant)
				db.exec(tenant, "CREATE VIEW $.labels AS SELECT * FROM t_a.categories; "+
					"GRANT SELECT ON $.labels TO "+db.role)
			}
			db.exec("", "CREATE VIEW shared.labels AS SELECT * FROM t_a.categories; "+
				"GRANT SELECT ON shared.labels TO "+db.role)
			db.exec("", function)
			if db.mysql {
				db.exec("", "GRANT SHOW VIEW ON *.* TO "+db.role)
			}

			s := newTenantFixture(t, db, newTenantCache(t, db))
			const join = "SELECT p.id, c.name FROM products p JOIN %s c ON c.id = p.category_id"
			refusals := map[string]string{
				fmt.Sprintf(join, "t_a.categories"):                          "names the tenant t_a",
				fmt.Sprintf(join, "shared.labels"):                           "reaches the tenant t_a",
				fmt.Sprintf(join, "shared.labels l ON true JOIN categories"): "reaches the tenant t_a",
				fmt.Sprintf(join, "labels"):                                  "labels is a view",

				"SELECT id, shared.peek() AS n FROM products": "every table that the query reads must be known",
				"SELECT id, name AS tenant FROM products":     "a column named tenant",
			}
			if !db.mysql {
				db.createTable("shared", "parted (id int PRIMARY KEY, name text) PARTITION BY RANGE (id)")
				db.createTable("t_a", "part PARTITION OF shared.parted DEFAULT")
				db.exec("", "CREATE MATERIALIZED VIEW shared.copied AS TABLE t_a.categories; "+
					"GRANT SELECT ON shared.copied TO "+db.role)

				refusals[fmt.Sprintf(join, "shared.parted")] = "reaches the tenant t_a"
				refusals[fmt.Sprintf(join, "shared.copied")] = "a materialized view"

				db.exec("", "CREATE VIEW shared.here AS SELECT 1 AS id, current_schema AS name; "+
					"GRANT SELECT ON shared.here TO "+db.role)
				refusals[fmt.Sprintf(join, "shared.here")] = "the search path does not name the tenant"
				refusals["SELECT id, current_schemas(false) FROM products"] = "the search path does not name the tenant"
			}

			for query, want := range refusals {
				s.write(t, s.baseConfig+storesSection("{match: 't_*'}", query, s.target.entry))
				if out, errs, code := s.command(t, "check"); code == 0 || !strings.Contains(out+errs, want) {
					t.Errorf("%s: got exit status %d, want an error with %q:\n%s", query, code, want, out+errs)
				}
			}
		})
	}
}

func TestTenants_HaveEmbeddingsAndSpotChecks(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	db := newTenantDB(t, "postgres")
	for _, tenant := range []string{"t_a", "t_b"} {
		db.create(tenant, tenant)
		db.insertProducts(tenant, tenant, productsPerTenant+1, 300)
	}

	_, embed := startProvider(t, embedDimensions)
	cache, entry := startDedicatedCache(t)
	s := newTenantFixture(t, db, tenantTarget{entry: entry + ", " + embed})
	s.run("{match: 't_*', field: shop}", "SELECT id, name AS text FROM products")
	s.mustRun(t, "store", "wait", "products", "--strict", "--timeout", "100s")

	const id = `["t_b",7]`
	var doc map[string]any
	must(t, json.Unmarshal([]byte(cache.Get(t.Context(), "p:"+id).Val()), &doc))
	if problem := takeVectors(map[string]map[string]any{id: doc}, "small"); problem != "" || doc["shop"] != "t_b" {
		t.Fatalf("got %v, want the document of the shop t_b: %s", doc, problem)
	}

	s.awaitStores(t, "spot checks", func(all []api.Store) bool {
		return all[0].SpotChecks != nil && all[0].SpotChecks.Sampled > 0
	})
	lost := cache.Keys(t.Context(), `p:\["t_b"*`).Val()
	must(t, cache.Del(t.Context(), lost...).Err())

	s.awaitStores(t, "damage that is repaired", func(all []api.Store) bool {
		return all[0].SpotChecks != nil && all[0].SpotChecks.DamageFound > 0 &&
			cache.Exists(t.Context(), lost...).Val() == 300
	})
}

func TestInit_WritesWorkingStoreWithTenants(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	db := newTenantDB(t, "postgres")
	for _, tenant := range []string{"t_a", "t_b", "t_template"} {
		db.create(tenant, tenant)
	}

	index := searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(devtest.Topic(t))}
	s := &tenantFixture{
		t:       t,
		db:      db,
		target:  tenantsIn(index),
		sandbox: &sandbox{binary: binary(t, raceBuild), dir: t.TempDir()},
	}
	s.file = filepath.Join(s.dir, "kafkasync.yaml")
	must(t, os.WriteFile(filepath.Join(s.dir, "products.sql"), []byte(tenantQuery), 0o600))

	s.mustRun(t, "init", "--database", db.url, "--brokers", "embedded", "--listen", devtest.FreeAddress(t),
		"--store", "opensearch="+index.url, "--index", index.alias,
		"--tenants", "t_*", "--except", "t_template", "--table", "products", "--query", "products.sql")
	s.start(t)
	s.requireEqual("the initial load", "t_a", "t_b")
}
