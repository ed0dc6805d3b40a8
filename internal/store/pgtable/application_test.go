package pgtable_test

import (
	"bytes"
	"context"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/pgtable"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

const createProducts = "CREATE TABLE products (id int PRIMARY KEY, name text);"

func connectTo(t *testing.T, url string) database {
	t.Helper()
	cfg, err := pgx.ParseConfig(url)
	must(t, err)
	cfg.DefaultQueryExecMode = pgx.QueryExecModeExec
	conn, err := pgx.ConnectConfig(t.Context(), cfg)
	must(t, err)
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return database{t, url, conn}
}

// newRole creates a role without privileges, and connects as that role.
func (d database) newRole(suffix string) database {
	d.Helper()
	role := d.queryText("current_database()") + "_" + suffix
	d.exec(fmt.Sprintf("CREATE ROLE %q LOGIN", role))
	address, err := url.Parse(d.url)
	must(d.T, err)
	address.User = url.User(role)
	return connectTo(d.T, address.String())
}

func (d database) role() string { return d.queryText("quote_ident(current_user)") }

// newApplication returns connections of a superuser, and of the database's ordinary owner.
func newApplication(t *testing.T) (admin, app database) {
	t.Helper()
	admin = newDatabase(t)
	app = admin.newRole("app")
	admin.exec(fmt.Sprintf("ALTER DATABASE %q OWNER TO %s", admin.queryText("current_database()"), app.role()))
	return admin, app
}

// openProducts returns the target public.products, written by d's role.
func (d database) openProducts(nameType string) products {
	cfg := pgtable.Config{URL: d.url, Table: "public.products", Columns: columns(1, "id", "integer", "name", nameType)}
	return products{d, open(d.T, cfg)}
}

func (p products) load() {
	p.Helper()
	must(p.T, p.Marker.Create(p.Context(), generation, target.Owner{}))
	p.write(product("1", 1, "1"))
}

func (p products) fit() target.Fit {
	p.Helper()
	fit, err := p.Writer.(target.FitChecker).CheckFit(p.Context())
	must(p.T, err)
	return fit
}

// run runs one of Postgres's programs as d's role.
func (d database) run(input []byte, program string, args ...string) []byte {
	d.Helper()
	var errs bytes.Buffer
	cmd := devtest.Postgres(d.T).Command(d.Context(), program, append(args, "--dbname", d.url)...)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), &errs
	out, err := cmd.Output()
	if err != nil {
		d.Fatalf("%s: %v\n%s", program, err, &errs)
	}
	return out
}

func TestTarget_LeavesNoSettingInPool(t *testing.T) {
	tier.Set(t, tier.Targets)
	devtest.InstallComponents(t, devstack.ComponentPgBouncer)
	for _, mode := range []string{"session", "transaction"} {
		t.Run(mode, func(t *testing.T) {
			cfg := devstack.PgBouncerConfig{Mode: mode}
			pooler, err := devstack.StartPgBouncer(t.Context(), devtest.Postgres(t), cfg)
			must(t, err)
			t.Cleanup(func() { must(t, pooler.Close()) })

			db := newDatabase(t)
			name := db.queryText("current_database()")
			db.exec(fmt.Sprintf(`CREATE TABLE products (id int PRIMARY KEY, name varchar(5),
					backend int DEFAULT pg_backend_pid(),
					seen text DEFAULT concat_ws(' ', current_setting('TimeZone'), current_setting('lock_timeout'),
						current_setting('synchronous_commit'), current_setting('transaction_isolation')));
				ALTER DATABASE %[1]q SET TimeZone = 'Asia/Tokyo'; ALTER DATABASE %[1]q SET synchronous_commit = off;
				ALTER DATABASE %[1]q SET default_transaction_isolation = serializable;
				ALTER DATABASE %[1]q SET default_transaction_read_only = on`, name))

			app := connectTo(t, pooler.URL(name))
			// The settings of plpgsql are listed only once it is loaded.
			const settings = "SELECT string_agg(name || '=' || setting, ' ') FROM pg_settings WHERE name !~ '^plpgsql'"
			before := app.queryText(settings)

			p := app.openProducts("text")
			err = p.Writer.TryWrite(t.Context(), product("2", 1, "too long"))
			if err == nil || !strings.Contains(err.Error(), `column "name"`) {
				t.Errorf("got %v, want an error that names the column", err)
			}
			must(t, p.Writer.TryWrite(t.Context(), product("2", 1, "pot")))

			p.load()
			if n, err := p.Reader.Count(t.Context(), generation); n != 1 || err != nil {
				t.Errorf("got %d rows and %v, want 1", n, err)
			}

			app.requireResult("SELECT seen FROM products", "UTC 10s local read committed")
			app.requireResult("SELECT backend = pg_backend_pid() FROM products", fmt.Sprint(mode == "transaction"))
			for setting := range strings.FieldsSeq(app.queryText(settings)) {
				if !strings.Contains(" "+before+" ", " "+setting+" ") {
					t.Errorf("got the changed setting %s, want none", setting)
				}
			}
			app.requireResult("SELECT count(*) FROM pg_prepared_statements", "0")
		})
	}
}

func TestAdvice_KeepsIndexesAndRows(t *testing.T) {
	tier.Set(t, tier.Integration)
	admin, app := newApplication(t)
	writer := admin.newRole("writer")
	app.exec(`CREATE TABLE parents (id int PRIMARY KEY); INSERT INTO parents VALUES (7);
		CREATE SCHEMA types; CREATE TYPE types.digit AS ENUM ('1', '7');
		CREATE SCHEMA other; CREATE TYPE other.code AS ENUM ('1', '7')`)
	const fitting = "(id int PRIMARY KEY, name text DEFAULT '7'"

	for _, c := range []struct{ table, nameType, what string }{
		{"(id int PRIMARY KEY GENERATED ALWAYS AS IDENTITY, name text DEFAULT '7')", "text", "is generated"},
		{"(id int PRIMARY KEY, name int GENERATED ALWAYS AS (id) STORED)", "bigint", "is generated"},
		{"(id int PRIMARY KEY, name int DEFAULT 7)", "jsonb", "has the type"},
		{"(id int PRIMARY KEY, name types.digit DEFAULT '7')", "other.code", "has the type"},
		{"(id int PRIMARY KEY, name types.digit DEFAULT '7')", "text", "lacks privileges"},
		{
			"(own int PRIMARY KEY, id int UNIQUE, name text); INSERT INTO products VALUES (7, 7, '7')",
			"text",
			"the primary key must be",
		},
		{"(id int PRIMARY KEY REFERENCES parents, name text DEFAULT '7')", "text", "changes to public.parents fail"},
		{
			"(id int PRIMARY KEY REFERENCES parents ON DELETE CASCADE, name text DEFAULT '7')",
			"text",
			"changes to public.parents fail",
		},
		{fitting + " UNIQUE)", "text", "exchange their values"},
		{fitting + ", EXCLUDE (name WITH =))", "text", "exchange their values"},
		{fitting + ", n serial)", "text", "lacks privileges"},
		{fitting + "); ALTER TABLE products ENABLE ROW LEVEL SECURITY", "text", "row security"},
		{
			fitting + ") PARTITION BY LIST (id); CREATE UNLOGGED TABLE part PARTITION OF products DEFAULT",
			"text",
			"part is unlogged",
		},
	} {
		t.Log(c.table)
		app.exec("DROP SCHEMA IF EXISTS kafkasync CASCADE; DROP TABLE IF EXISTS products; " +
			"CREATE TABLE products " + c.table +
			"; CREATE INDEX ON products (name, id); " +
			"INSERT INTO products (id) OVERRIDING SYSTEM VALUE SELECT 7 WHERE NOT EXISTS (TABLE products)")
		const indexes = "SELECT array_agg(indexname ORDER BY indexname) FROM pg_indexes WHERE tablename = 'products'"
		before := app.queryText(indexes)
		p := writer.openProducts(c.nameType)

		app.applyFix(p.Target, c.what)
		p.load()

		app.requireResult(indexes, before)
		app.requireResult("SELECT string_agg(concat(id, ' ', name), ', ' ORDER BY id) FROM products", "1 1, 7 7")
		if fit := p.fit(); fit != (target.Fit{}) {
			t.Errorf("got %+v, want no problem", fit)
		}
	}
}

func TestAdvice_CoversChangedRoleAndRestore(t *testing.T) {
	tier.Set(t, tier.Integration)
	admin, app := newApplication(t)
	first := admin.newRole("first").openProducts("text")
	first.exec("ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC")
	app.applyFix(first.Target, "the table does not exist")
	first.load()

	dump := app.run(nil, "pg_dump", "--format", "custom", "--schema", "kafkasync")
	admin.exec("GRANT " + first.role() + " TO " + app.role()) // as for the creator of a role
	second := admin.newRole("second").openProducts("text")
	app.applyFix(second.Target, "belongs to role "+first.role())
	second.write(product("2", 1, "pot"))
	second.load()

	app.exec("DROP SCHEMA kafkasync CASCADE")
	app.run(dump, "pg_restore", "--no-owner", "--no-privileges")
	app.applyFix(second.Target, "belongs to role "+app.role())
	second.write(product("3", 1, "pan"))
	must(t, second.Marker.Create(t.Context(), generation+"1", target.Owner{}))
	app.requireResult(allProducts, "1 1, 2 pot, 3 pan")
}

func TestStateTables_DoNotBreakDumps(t *testing.T) {
	tier.Set(t, tier.Integration)
	admin, app := newApplication(t)
	backup := admin.newRole("backup")
	reader := admin.newRole("reader")
	p := admin.newRole("writer").openProducts("text")
	app.exec(createProducts + "CREATE TABLE secrets (); GRANT SELECT ON products, secrets TO " + backup.role() +
		"; GRANT SELECT ON products TO " + reader.role())
	admin.applyFix(p.Target, "lacks privileges")
	p.load()

	app.run(nil, "pg_dump")
	backup.run(nil, "pg_dump")
	reader.requireResult("SELECT bool_or(has_table_privilege(oid, 'SELECT')) "+
		"FROM pg_class WHERE relkind = 'r' AND relname LIKE 'store%'", "false")

	// An earlier release has loaded the table. The store grants what it can, and warns of the rest.
	admin.exec("REVOKE ALL ON ALL TABLES IN SCHEMA kafkasync FROM " + app.role() +
		"; REVOKE ALL ON SCHEMA kafkasync FROM " + app.role())
	p = p.openProducts("text")
	p.requirePassRequested(false, "an upgrade")
	fit := p.fit()
	if fit.Mismatch != nil || fit.Hazard == nil || strings.Contains(fit.Hazard.Fix, "GRANT SELECT") {
		t.Fatalf("got %+v, want only a warning about the schema", fit)
	}

	_, sql, _ := strings.Cut(fit.Hazard.Fix, "\n")
	admin.exec(sql)
	app.run(nil, "pg_dump")
}

func TestStateTables_WaitForSubscribers(t *testing.T) {
	tier.Set(t, tier.Integration)
	admin, app := newApplication(t)
	replica := newDatabase(t)
	p := admin.newRole("writer").openProducts("text")
	app.exec(createProducts)
	admin.exec("CREATE PUBLICATION warehouse FOR ALL TABLES")
	app.applyFix(p.Target, "lacks privileges") // nothing subscribes yet
	app.requireResult("SELECT count(*) FROM pg_tables WHERE schemaname = 'kafkasync'", "0")

	slot := admin.queryText("SELECT slot_name " +
		"FROM pg_create_logical_replication_slot('feed_' || pg_backend_pid(), 'pgoutput')")
	replica.exec(createProducts + fmt.Sprintf("CREATE SUBSCRIPTION %s CONNECTION '%s' PUBLICATION warehouse "+
		"WITH (create_slot = false, copy_data = false)", slot, admin.url))
	defer replica.exec("DROP SUBSCRIPTION " + slot)

	err := p.Marker.Create(t.Context(), generation, target.Owner{})
	if err == nil {
		t.Fatal("got no error, want to wait for the subscriber")
	}

	_, fault := kafkasync.FaultOf(err)
	for line := range strings.Lines(fault.Fix) {
		if strings.HasPrefix(line, "CREATE") {
			replica.exec(line)
		}
	}

	app.applyFix(p.Target, "the publication warehouse")
	p.load()
	devtest.Until(t, time.Minute, "the subscriber has the row", func() bool {
		return replica.queryText(allProducts) == "1 1"
	})
}

func TestCheckFit_OnlyWarnsLoadedStoreOfHazard(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newProducts(t, createProducts+"CREATE TABLE parents (id int PRIMARY KEY)", "integer")
	p.exec("ALTER TABLE products ADD FOREIGN KEY (id) REFERENCES parents")
	must(t, p.Marker.Create(t.Context(), generation+"1", target.Owner{}))
	fit := p.fit()
	if fit.Mismatch != nil || fit.Hazard == nil ||
		!strings.Contains(fit.Hazard.Fix, "DROP CONSTRAINT products_id_fkey") {
		t.Errorf("got %+v, want only a warning about the foreign key", fit)
	}
}
