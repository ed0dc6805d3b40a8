package e2e_test

import (
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// runAdvice runs the statements of some kinds that a command has printed.
func (db *tenantDB) runAdvice(out, kinds string) {
	for _, sql := range slicesx.Distinct(regexp.MustCompile(`(`+kinds+`) [^;\n]*;`).FindAllString(out, -1)) {
		db.exec("", sql)
	}
}

func TestTenants_CheckJudgesEachGroupAndAdvisesEveryTenant(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for _, flavour := range []string{"postgres", "mysql", "mariadb"} {
		t.Run(flavour, func(t *testing.T) {
			db := newTenantDB(t, flavour)
			tenants := []string{"t_a", "t_b", "t_c", "t_d", "t_e", "t_f", "t_g"}
			for _, tenant := range tenants {
				db.createPriced(tenant)
				db.dropIndex(tenant, "prices", "by_product")
			}

			// The first by name shows nothing, and the largest has the index.
			db.exec("t_a", "TRUNCATE $.prices")
			db.analyze("t_a")
			db.growPrices("t_f")
			db.growPrices("t_g")
			db.exec("t_g", "CREATE INDEX by_product ON $.prices (product_id); "+
				"INSERT INTO $.categories SELECT -id, '' FROM $.owners")

			s := newQuietTenantFixture(t, db, newTenantCache(t, db))
			out, passed := s.check(pricedQuery)
			problem := missingText("check", out, "in the tenant t_f, the query scans all rows")
			if problem != "" || passed {
				t.Fatalf("got passed = %t, want an error: %s", passed, problem)
			}
			if got := len(regexp.MustCompile(`product_id.\);`).FindAllString(out, -1)); got != 6 {
				t.Fatalf("got %d indexes advised, want one for each of the 6 tenants that lack it:\n%s", got, out)
			}

			db.runAdvice(out, "CREATE INDEX|ALTER TABLE")
			out, passed = s.check(pricedQuery)
			if !passed || regexp.MustCompile(`(?m)^S0[78]`).MatchString(out) {
				t.Fatalf("got passed = %t after the advice, want no further advice:\n%s", passed, out)
			}
		})
	}
}

// MySQL hides the tenants that have no grant.
func TestTenants_CheckPrintsGrantsOfEveryTenant(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	db := newTenantDB(t, "postgres")
	tenants := awkwardTenants()
	for _, tenant := range tenants {
		db.create(tenant, "any")
	}

	s := newQuietTenantFixture(t, db, newTenantCache(t, db))

	for _, denied := range [][]string{tenants[1:], tenants} {
		for _, tenant := range denied {
			db.revoke(tenant)
		}

		out, _ := s.check(tenantQuery)
		db.runAdvice(out, "GRANT")
		if out, passed := s.check(tenantQuery); !passed || strings.Contains(out, "GRANT") {
			t.Fatalf("got passed = %t after the grants for %v, want no further advice:\n%s", passed, denied, out)
		}
	}
}

func TestTenants_NewIndexStartsNoPass(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for _, flavour := range []string{"postgres", "mariadb"} {
		t.Run(flavour, func(t *testing.T) {
			db := newCountingTenantDB(t, flavour)
			db.createPriced("t_a")
			db.createPriced("t_b")
			db.dropIndex("t_b", "prices", "by_product")
			want := db.pricedDocuments("t_a", "t_b")

			s := newQuietTenantFixture(t, db, newTenantCache(t, db))
			s.run("{match: 't_*'}", pricedQuery)
			s.requireDocuments("the initial load", want, "--strict")

			s.checkNoPass("a new index", want, func() {
				db.exec("t_b", "CREATE INDEX by_product ON $.prices (product_id)")
			})
		})
	}
}

// checkNoPass checks that a step reads hardly any products of t_a and t_b.
func (f *tenantFixture) checkNoPass(step string, want tenantDocuments, run func()) {
	before := f.db.productsRead("t_a", "t_b")
	run()
	f.requireDocuments(step, want, "--strict")

	for tenant, read := range f.db.productsRead("t_a", "t_b") {
		read -= before[tenant]
		if read >= pricedProducts/2 {
			f.t.Errorf("%s: got %d products of %s read, want no pass", step, read, tenant)
		}
	}
}

func TestTenants_QuerySeesItsOwnSchema(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for _, flavour := range []string{"postgres", "mysql", "mariadb"} {
		t.Run(flavour, func(t *testing.T) {
			db := newTenantDBWith(t, flavour, map[string]string{"lower_case_table_names": "1"})
			tenants := []string{"t_a", "t_ü'b"}
			for _, tenant := range tenants {
				db.create(tenant, "any")
				db.exec(tenant, "UPDATE $.products SET name = '"+strings.ReplaceAll(tenant, "'", "''")+"'")
			}

			// The condition on the name would also be part of the lookup.
			s := newQuietTenantFixture(t, db, newTenantCache(t, db))
			s.run("{match: 't_*'}",
				fmt.Sprintf("SELECT p.id, %s AS name, c.name AS category, u.symbol AS currency FROM Products p "+
					"JOIN CATEGORIES c ON c.id = p.category_id AND p.name = %[1]s "+
					"JOIN Shared.Currencies u ON u.id = p.currency_id",
					db.either("current_schema()", "DATABASE()")))
			s.requireEqual("the initial load", tenants...)

			for _, tenant := range tenants {
				db.exec(tenant, "UPDATE $.categories SET name = 'renamed'")
			}
			s.requireEqual("joined rows", tenants...)
		})
	}
}

func TestTenants_TargetTableDependsOnNoTenant(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	db := newTenantDB(t, "postgres")
	for _, tenant := range []string{"t_a", "t_b", "t_c"} {
		db.create(tenant, "any")
		db.exec(tenant, "CREATE TYPE $.kind AS ENUM ('any even', 'any odd'); "+
			"ALTER TABLE $.categories ALTER name TYPE $.kind USING name::$.kind")
	}
	db.exec("t_c", "ALTER TABLE $.products ALTER id TYPE bigint; UPDATE $.products SET id = id + 5000000000")

	s := newQuietTenantFixture(t, db, newTenantTable(t, db))
	db.exec("", "DROP TABLE t_search.products")

	out, _ := s.check(tenantQuery + " WHERE 'any odd'::t_b.kind IS NOT NULL")
	if !strings.Contains(out, "a type of the tenant t_b") {
		t.Errorf("check: got this output, want a warning about the type of t_b:\n%s", out)
	}

	out, _ = s.check(tenantQuery)
	db.runAdvice(out, "CREATE TABLE")
	s.run("{match: 't_*'}", tenantQuery)
	s.requireEqual("the initial load", "t_a", "t_b", "t_c")

	db.drop("t_a")
	db.drop("t_b")
	s.requireEqual("dropped tenants", "t_c")
}

func TestTenants_DropCountsAfterRevoke(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for _, flavour := range []string{"mysql", "mariadb"} {
		t.Run(flavour, func(t *testing.T) {
			db := newTenantDB(t, flavour)
			for _, tenant := range []string{"t_a", "t_b", "t_c"} {
				db.create(tenant, tenant)
			}

			s := newQuietTenantFixture(t, db, newTenantCache(t, db))
			s.run("{match: 't_*'}", tenantQuery)
			s.requireEqual("the initial load", "t_a", "t_b", "t_c")

			db.exec("t_b", "UPDATE $.products SET name = 'last'")
			db.drop("t_b")
			db.revoke("t_b")
			db.revoke("t_c")
			db.drop("t_c")
			s.requireEqual("dropped tenants", "t_a")

			db.create("t_b", "again")
			s.requireEqual("a tenant that is back", "t_a", "t_b")

			db.revoke("t_b")
			s.requireDocuments("a revoke without a drop", db.documents("t_a", "t_b"))
			s.awaitStores(t, "t_b failing", func(all []api.Store) bool {
				return slices.Equal(all[0].Tenants.Failing, []string{"t_b"})
			})
		})
	}
}

func TestTenants_GuardHoldsOnlyNearlyAllAndNamesTenant(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	db := newTenantDB(t, "mariadb")
	tenants := []string{"t_a", "t_b", "t_c", "t_d", "t_e"}
	for _, tenant := range tenants {
		db.createPriced(tenant)
	}
	db.drifts()[driftCascade]("t_d")
	db.drifts()[driftCascade]("t_e")

	s := newQuietTenantFixture(t, db, newTenantCache(t, db))
	s.baseConfig = strings.Replace(s.baseConfig, "background_share:", "cascades: off, background_share:", 1) // leaves the deletes to a pass
	s.run("{match: 't_*'}", pricedQuery)
	s.requireDocuments("the initial load", db.pricedDocuments(tenants...), "--strict")

	db.exec("t_d", fmt.Sprintf("DELETE FROM $.owners WHERE id > %d", pricedProducts/10))
	s.requireDocuments("a tenth remains", db.pricedDocuments(tenants...), "--strict")

	db.exec("t_e", fmt.Sprintf("DELETE FROM $.owners WHERE id >= %d", pricedProducts/10))
	for _, args := range [][]string{
		{"store", "wait", "products", "--strict"},
		{"status"},
		{"store", "adopt", "products", "--yes"},
	} {
		if out, errs, _ := s.command(t, args...); !strings.Contains(out+errs, "of the tenant t_e") {
			t.Errorf("%v: got this output, want it to name the tenant whose deletes wait:\n%s", args, out+errs)
		}
	}
	s.requireDocuments("the approval", db.pricedDocuments(tenants...), "--strict")
}

func TestTenants_AreRestoredAsTheGuideSays(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	db := newTenantDB(t, "postgres")
	app := db.role + "_app"
	address, err := url.Parse(db.url)
	must(t, err)
	address.User = url.User(app)

	db.exec("", fmt.Sprintf("CREATE ROLE %s LOGIN ROLE %s", app, db.role))
	for _, tenant := range []string{"t_a", "t_b"} {
		db.create(tenant, tenant)
	}
	for _, schema := range []string{"t_a", "t_b", "shared"} {
		db.exec(schema, "ALTER SCHEMA $ OWNER TO "+app)
	}
	db.exec("", "REASSIGN OWNED BY "+db.role+" TO "+app)

	s := newQuietTenantFixture(t, db, newTenantCache(t, db))
	s.run("{match: 't_*'}", tenantQuery)
	s.requireEqual("the initial load", "t_a", "t_b")

	dump := filepath.Join(t.TempDir(), "nightly.dump")
	asApplication := func(line string) {
		placeholders := strings.NewReplacer(`"$DATABASE_URL"`, address.String(),
			"tenant_7", "t_a", "nightly.dump", dump)
		args := strings.Fields(placeholders.Replace(line))
		program := filepath.Join(devtest.Postgres(t).BinDir(), args[0])
		out, err := exec.CommandContext(t.Context(), program, args[1:]...).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", line, err, out)
		}
	}

	asApplication(`pg_dump --format custom --file nightly.dump "$DATABASE_URL"`)
	want := db.documents("t_a", "t_b")

	db.exec("t_a", "UPDATE $.categories SET name = 'spoiled'; DELETE FROM $.products WHERE id < 5")
	db.insertProducts("t_a", "spoiled", 100, 110)
	s.requireEqual("the mistake", "t_a", "t_b")

	guide, err := os.ReadFile("../docs/guides/tenants.md")
	must(t, err)
	asApplication(string(regexp.MustCompile(`(?m)^pg_restore .*`).Find(guide)))
	s.requireDocuments("the restore", want, "--strict")

	db.exec("t_a", "UPDATE $.categories SET name = 'later'; UPDATE $.products SET name = 'later'")
	s.requireEqual("changes after the restore", "t_a", "t_b")
}
