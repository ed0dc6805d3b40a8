package postgres_test

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres"
)

// checkFixture is a database to check, with a minimally privileged role, a table that the role
// owns, and rules for the table.
type checkFixture struct {
	psql     string // path of the program
	adminURL string // URL of the database with a superuser
	role     string
	database string
	cfg      postgres.Config
	rules    rules
	options  postgres.CheckOptions
}

// rules is a Selector with the settings that Check looks at.
type rules struct {
	columns

	payload map[string][]string // by table; nil: the primary key
	key     map[string][]string
	match   []string // tables that rules name in full
	touches []string // columns by which every table touches others
	ignored []string // columns whose changes alone are ignored
	tracked []string
	reread  string // a table whose rows are published again that have not changed

	compared   []string // columns that the touches of every table name under changed
	conditions []string // by which every table is touched

	// families, unless it is nil, lets the rules follow all children but public.skipped.
	families map[string]*source.Family
}

func (r rules) SelectFamilies(all []source.Family) []source.Family {
	if r.families == nil {
		return nil
	}

	for _, family := range all {
		for i := range family.Children {
			family.Children[i].Excluded = family.Children[i].Name == "public.skipped"
		}
	}
	return all
}

func (r rules) SetFamilies(selected []source.Family) {
	for _, family := range selected {
		r.families[family.Parent] = &family
	}
}

func (r rules) FamilyOf(parent string) *source.Family { return r.families[parent] }

func (r rules) ColumnsNeedingOldValue(string) []string { return r.compared }

func (r rules) TouchWhereClauses(string) []string { return r.conditions }

func (r rules) RepublishesUnchangedRows(table string) bool { return table == r.reread }

func (r rules) ColumnsReferencingParents(string) []string { return r.touches }

func (r rules) IgnoredColumns(string, []string) []string { return r.ignored }

func (r rules) TrackedColumns(string) []string { return r.tracked }

func (r rules) Captures(table string) bool {
	_, ok := r.payload[table]
	return ok
}

func (r rules) WantedColumns(table string, columns, primaryKey []string) ([]string, error) {
	key := r.Key(table, primaryKey)
	if len(key) == 0 {
		return nil, fmt.Errorf("%s has no key", table)
	}

	wanted := slices.Clone(key)
	for _, name := range r.payload[table] {
		if !slices.Contains(wanted, name) {
			wanted = append(wanted, name)
		}
	}

	for _, name := range wanted {
		if !slices.Contains(columns, name) {
			return nil, fmt.Errorf("%s has no column %s", table, name)
		}
	}

	return wanted, nil
}

func (r rules) Key(table string, primaryKey []string) []string {
	if key := r.key[table]; key != nil {
		return key
	}
	return primaryKey
}

func (r rules) AnyRuleMatches(table string) bool { return r.Captures(table) }

func (r rules) MissingNamedTables(tables []string) []string {
	return slices.DeleteFunc(slices.Clone(r.match), func(m string) bool { return slices.Contains(tables, m) })
}

// newCheckFixture returns a fixture that passes all checks.
func newCheckFixture(t *testing.T, adminURL string) *checkFixture {
	t.Helper()
	settings, err := pgx.ParseConfig(adminURL)
	if err != nil {
		t.Fatal(err)
	}

	p := &checkFixture{
		psql: filepath.Join(devtest.Postgres(t).BinDir(), "psql"), adminURL: adminURL,
		database: settings.Database, role: settings.Database + "_cdc",
	}
	p.cfg = postgres.Config{
		URL:  fmt.Sprintf("postgres://%s@%s:%d/%s", p.role, settings.Host, settings.Port, p.database),
		Slot: p.database + "_slot", Publication: "shop",
	}
	p.rules = rules{payload: map[string][]string{"public.products": nil}}

	p.runSQL(t, fmt.Sprintf(`CREATE ROLE %[1]s LOGIN REPLICATION; GRANT CREATE ON DATABASE %[2]s TO %[1]s;
		CREATE TABLE products (id bigint PRIMARY KEY, name text NOT NULL, on_stock bool, price numeric);
		ALTER TABLE products OWNER TO %[1]s;`, p.role, p.database))
	t.Cleanup(func() {
		p.awaitSlotReleased(t)
		p.runSQL(t, fmt.Sprintf(`SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '%s';
			DROP OWNED BY %s CASCADE; DROP ROLE %[2]s;`, p.cfg.Slot, p.role))
	})
	return p
}

// runSQL runs SQL as a superuser, with psql, like an operator.
func (c *checkFixture) runSQL(t testing.TB, sql string) {
	t.Helper()
	if out, err := c.trySQL(t, sql); err != nil {
		t.Fatalf("running %q: %v\n%s", sql, err, out)
	}
}

func (c *checkFixture) trySQL(t testing.TB, sql string) (string, error) {
	// Cleanup functions call this after the test's context has ended.
	cmd := exec.CommandContext(context.WithoutCancel(t.Context()), c.psql, "-X", "-q", "-v", "ON_ERROR_STOP=1", c.adminURL)
	cmd.Stdin = strings.NewReader(sql)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// awaitSlotReleased waits until no walsender holds the slot. Check itself waits only five seconds
// after reading its heartbeat.
func (c *checkFixture) awaitSlotReleased(t *testing.T) {
	t.Helper()
	eventually(t, func() bool {
		out, err := c.trySQL(t,
			fmt.Sprintf("SELECT 'still held' FROM pg_replication_slots WHERE slot_name = '%s' AND active;", c.cfg.Slot))
		if err != nil {
			t.Fatalf("querying the slot: %v\n%s", err, out)
		}
		return !strings.Contains(out, "still held")
	})
}

func (c *checkFixture) check(t testing.TB) []kafkasync.Finding {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	return postgres.Check(ctx, c.cfg, c.rules, c.options)
}

// problems returns the errors and warnings.
func (c *checkFixture) problems(t testing.TB) []kafkasync.Finding {
	t.Helper()
	return slices.DeleteFunc(c.check(t), func(f kafkasync.Finding) bool { return f.Severity == kafkasync.SeverityOK })
}

// requireProblem returns the problem with this severity and id whose text contains what.
func (c *checkFixture) requireProblem(t testing.TB, severity kafkasync.Severity, id, what string) kafkasync.Finding {
	t.Helper()
	all := c.problems(t)
	for _, f := range all {
		if f.ID == id && f.Severity == severity && strings.Contains(f.What, what) {
			if f.Fix == "" || f.Why == "" {
				t.Fatalf("got %+v, want a reason and a fix", f)
			}
			return f
		}
	}
	t.Fatalf("got %+v, want %s %s %q", all, severity, id, what)
	return kafkasync.Finding{}
}

// requireNoProblems fails the test if there are problems left.
func (c *checkFixture) requireNoProblems(t testing.TB) {
	t.Helper()
	if left := c.problems(t); len(left) > 0 {
		t.Fatalf("after the fix: got %+v, want no problem", left)
	}
}

func TestCheck_ListsPassedChecks(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.runSQL(t, "CREATE TABLE other (id int PRIMARY KEY);")

	var ids []string
	for _, f := range p.check(t) {
		if f.Severity != kafkasync.SeverityOK {
			t.Errorf("got %+v, want no problem", f)
		}
		if f.ID == "T02" && !strings.Contains(f.What, "public.other") {
			t.Errorf("got %q, want the table without a rule named", f.What)
		}
		ids = append(ids, f.ID)
	}

	want := []string{
		"P01", "P06", "P04", "P05", "P02", "P28", "P03", "P24", "P20", "P29",
		"T01", "T02", "P07", "T03", "P11", "P12", "P13", "P14", "P15", "P26", "P27", "P30", "P31", "P38",
	}
	if devtest.DefaultPostgresVersion() >= "18" {
		want = slices.Insert(want, slices.Index(want, "P29"), "P21")
	}
	if !slices.Equal(ids, want) {
		t.Errorf("got %v, want %v", ids, want)
	}

	p.createSlot(t)
	ids = nil
	for _, f := range p.check(t) {
		if f.Severity != kafkasync.SeverityOK {
			t.Errorf("with publication and slot: got %+v, want no problem", f)
		}
		ids = append(ids, f.ID)
	}

	for _, id := range []string{"P07", "P08", "P09", "P10", "P15", "P16", "P17", "P18", "P25", "P26"} {
		if !slices.Contains(ids, id) {
			t.Errorf("with publication and slot: got %v, want %s among them", ids, id)
		}
	}
}

func TestCheck_ChangesNothing(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.requireNoProblems(t)

	const made = "SELECT (SELECT count(*) FROM pg_publication) + (SELECT count(*) FROM pg_replication_slots WHERE database = current_database())"
	if got := query(t, p.adminURL, made); got != "0" {
		t.Errorf("got %s publications and slots, want none", got)
	}
}

// fixCase is a database problem that the SQL in its finding fixes.
type fixCase struct {
	name     string
	cause    string // SQL; %[1]s is our role, %[2]s the database, %[3]s the slot
	rules    func(*rules)
	severity kafkasync.Severity
	id, what string
}

func TestCheck_SuggestedFixesResolveDatabaseProblems(t *testing.T) {
	tier.Set(t, tier.Postgres)
	const (
		published = "CREATE PUBLICATION shop FOR TABLE products WITH (publish_via_partition_root = true);"
		foreign   = "CREATE TABLE orders (id int PRIMARY KEY); " // owned by the superuser
		parted    = `CREATE TABLE events (id int, day int, note text, PRIMARY KEY (id, day)) PARTITION BY RANGE (day);
			CREATE TABLE events_1 PARTITION OF events FOR VALUES FROM (1) TO (2);
			CREATE TABLE events_2 PARTITION OF events FOR VALUES FROM (2) TO (3) PARTITION BY RANGE (id);
			CREATE TABLE events_2a PARTITION OF events_2 FOR VALUES FROM (1) TO (1000);
			ALTER TABLE events OWNER TO %[1]s;`
		keyless = "CREATE TABLE notes (a int NOT NULL, b text); ALTER TABLE notes OWNER TO %[1]s; "
	)

	capture := func(table string, payload ...string) func(*rules) {
		return func(r *rules) { r.payload[table] = payload }
	}
	keyed := func(table string, key ...string) func(*rules) {
		return func(r *rules) {
			r.payload[table] = nil
			r.key = map[string][]string{table: key}
		}
	}

	for _, c := range []fixCase{
		{
			"the role cannot replicate", "ALTER ROLE %[1]s NOREPLICATION;",
			nil, fails, "P04", "lacks the replication privilege",
		},
		{
			"the role cannot connect", "REVOKE CONNECT ON DATABASE %[2]s FROM PUBLIC;",
			nil, fails, "P04", "is not allowed to connect",
		},
		{"the role cannot log in", "ALTER ROLE %[1]s NOLOGIN;", nil, fails, "P04", "log in"},
		{
			"the role cannot create a publication", "REVOKE CREATE ON DATABASE %[2]s FROM %[1]s;",
			nil, fails, "P07", "is not allowed to create it",
		},
		{
			"a table of another owner, no publication", foreign,
			capture("public.orders"), fails, "P07", "is not allowed to create it",
		},
		{
			"a publication of another owner lacks a table", foreign + published,
			capture("public.orders"), fails, "P08", "lacks public.orders",
		},
		{
			"a publication without deletes",
			published + "ALTER PUBLICATION shop SET (publish = 'insert, update, truncate');",
			nil, fails, "P07", "omits",
		},
		{
			"a publication without truncates",
			published + "ALTER PUBLICATION shop SET (publish = 'insert, update, delete');",
			nil, fails, "P07", "omits",
		},
		{
			"a publication of single partitions",
			"CREATE PUBLICATION shop FOR TABLE products;", nil, fails, "P10", "partitions",
		},
		{
			"a column list hides the payload",
			"CREATE PUBLICATION shop FOR TABLE products (id) WITH (publish_via_partition_root = true);",
			capture("public.products", "name"), fails, "P09", "omits required columns of public.products (name)",
		},
		{
			"a column list hides the key",
			"CREATE PUBLICATION shop FOR TABLE products (name) WITH (publish_via_partition_root = true);",
			nil, fails, "P09", "omits required columns of public.products (id)",
		},
		{
			"a row filter",
			"CREATE PUBLICATION shop FOR TABLE products WHERE (id > 10) WITH (publish_via_partition_root = true);",
			nil, fails, "P09", "(id > 10)",
		},
		{"no replica identity, no index", keyless, keyed("public.notes", "a"), fails, "P11", "no primary key"},
		{
			"no replica identity, a unique index", keyless + "CREATE UNIQUE INDEX ON notes (a);",
			keyed("public.notes", "a"), fails, "P11", "no primary key",
		},
		{"replica identity nothing", "ALTER TABLE products REPLICA IDENTITY NOTHING;", nil, fails, "P11", "NOTHING"},
		{
			"the index of the replica identity is gone",
			"CREATE UNIQUE INDEX n ON products (name); ALTER TABLE products REPLICA IDENTITY USING INDEX n; DROP INDEX n;",
			nil, fails, "P11", "dropped",
		},
		{
			"a deferrable primary key",
			"ALTER TABLE products DROP CONSTRAINT products_pkey; ALTER TABLE products ADD PRIMARY KEY (id) DEFERRABLE;",
			nil, fails, "P11", "deferrable",
		},
		{
			"one partition without replica identity", parted + "ALTER TABLE events_2a REPLICA IDENTITY NOTHING;",
			capture("public.events"), fails, "P11", "public.events_2a",
		},
		{
			"a table that came into the publication with the one that it inherits from",
			"CREATE TABLE archive () INHERITS (products); DROP PUBLICATION IF EXISTS shop;" + published,
			nil, fails, "P11", "public.archive",
		},
		{
			"a published table without a rule", keyless + published + "ALTER PUBLICATION shop ADD TABLE notes;",
			nil, fails, "P11", "public.notes",
		},
		{
			"the replica identity is another index",
			"CREATE UNIQUE INDEX n ON products (name); ALTER TABLE products REPLICA IDENTITY USING INDEX n;",
			nil, fails, "P12", "its replica identity lacks id",
		},
		{
			"the key is not the primary key", "", keyed("public.products", "name"),
			fails, "P12", "its replica identity lacks name",
		},
		{
			"the replica identity of one partition is another index",
			parted + "CREATE UNIQUE INDEX d ON events_1 (day); ALTER TABLE events_1 REPLICA IDENTITY USING INDEX d;",
			capture("public.events"), fails, "P12", "because of its partition public.events_1: its replica identity lacks id",
		},
		{
			"a partition that logs less than the whole table",
			parted + "ALTER TABLE events REPLICA IDENTITY FULL; ALTER TABLE events_1 REPLICA IDENTITY FULL;",
			func(r *rules) { r.payload["public.events"] = []string{"note"} },
			fails, "P12", "has fewer columns than the parent table's",
		},
		{
			"the replica identity lacks a column of touches", "", func(r *rules) { r.touches = []string{"name"} },
			fails, "P34", "lacks name, which the touches setting of the table's rule requires",
		},
		{
			"the log lacks the old rows that ignore needs", "", func(r *rules) { r.ignored = []string{"name"} },
			warns, "P35", "changed only the ignored columns (name)",
		},
		{
			"the log lacks the old rows that changed needs", "", func(r *rules) { r.compared = []string{"name"} },
			warns, "P35", "public.products has changed name",
		},
		{
			"a key that may be NULL", keyless + "ALTER TABLE notes REPLICA IDENTITY FULL;",
			keyed("public.notes", "b"), fails, "P12", `"b" of public.notes may be NULL`,
		},
		{"an unlogged table", "ALTER TABLE products SET UNLOGGED;", nil, fails, "P14", "unlogged"},
		{
			"an unlogged partition", parted + "ALTER TABLE events_1 SET UNLOGGED;",
			capture("public.events"), fails, "P14", "public.events_1",
		},
		{
			"a foreign partition",
			`CREATE TABLE logs (id int NOT NULL) PARTITION BY RANGE (id); ALTER TABLE logs OWNER TO %[1]s;
			CREATE FOREIGN DATA WRAPPER far; CREATE SERVER away FOREIGN DATA WRAPPER far;
			CREATE FOREIGN TABLE logs_1 PARTITION OF logs FOR VALUES FROM (1) TO (9) SERVER away;`,
			keyed("public.logs", "id"), warns, "P14", "public.logs_1",
		},
		{
			"no key, but a unique index", keyless + "CREATE UNIQUE INDEX n ON notes (a DESC);",
			capture("public.notes"), fails, "T03", "its unique index is not its replica identity",
		},
		{"a short wal_sender_timeout", "ALTER ROLE %[1]s SET wal_sender_timeout = '2s';", nil, warns, "P24", "2s"},
		{
			"the heartbeat's function is not ours to call",
			`DO $$ BEGIN EXECUTE (SELECT string_agg(format('REVOKE EXECUTE ON FUNCTION %%s FROM PUBLIC', oid::regprocedure), ';')
				FROM pg_proc WHERE proname = 'pg_logical_emit_message'); END $$;`, nil, fails, "P26", "lacks the privilege to write the heartbeat",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newCheckFixture(t, sharedDatabase(t))
			p.requireNoProblems(t)

			p.runSQL(t, fmt.Sprintf(c.cause+"\n--%[1]s %[2]s %[3]s", p.role, p.database, p.cfg.Slot))
			if c.rules != nil {
				c.rules(&p.rules)
			}

			p.runSQL(t, p.requireProblem(t, c.severity, c.id, c.what).Fix)
			p.requireNoProblems(t)
		})
	}
}

func TestCheck_ReportsErrorAndRemedyForEachMisconfiguredTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.runSQL(t, "CREATE TABLE notes (a int NOT NULL UNIQUE, b text); CREATE TABLE tags (id int PRIMARY KEY, name text NOT NULL UNIQUE); "+
		"CREATE UNLOGGED TABLE cache (id int PRIMARY KEY);")

	router, err := route.New("shop", []route.Rule{
		{Match: "public.prodcuts"},
		{Match: "public.products", Payload: []route.Column{{Name: "title", Source: "title"}}},
		{Match: "public.tags", Key: []string{"name"}},
		{Match: "public.*"},
	}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	var got []string
	for _, f := range postgres.Check(t.Context(), p.cfg, router, p.options) {
		if f.Severity == kafkasync.SeverityError {
			got = append(got, f.ID+" "+f.What+" -> "+f.Fix)
		}
	}

	want := []string{
		"T01 there is no table public.prodcuts in database " + p.database + ` -> set match: public.products in the table rule, or create the table public.prodcuts`,
		// Without public.cache: the server would refuse the statement with an unlogged table.
		"P07 publication shop does not exist, and role " + p.role + ` is not allowed to create it: the role does not own public.tags -> ` +
			`CREATE PUBLICATION "shop" FOR TABLE ONLY "public"."products", ONLY "public"."tags" ` +
			`WITH (publish = 'insert, update, delete, truncate', publish_via_partition_root = true); -- run this as a superuser, or as a role that owns the tables and has CREATE on the database`,
		`P14 public.cache cannot be published: it is an unlogged table -> ` +
			faults.AdviseSkipping(router, "public.cache", "make it logged (ALTER TABLE ... SET LOGGED), which writes it to the WAL once").Text.String(),
		`T03 public.notes has no primary key, and its unique index is not its replica identity -> ` +
			`BEGIN; ALTER TABLE "public"."notes" REPLICA IDENTITY USING INDEX "notes_a_key"; ALTER PUBLICATION "shop" ADD TABLE ONLY "public"."notes"; COMMIT; ` +
			`-- the index becomes the key, unless you set key: in the table's rule; or set skip: true there`,
		`T03 public.products has no column "title", which its table rule (match: public.products) refers to -> ` +
			`correct key:, payload:, touches: or changed: in the table rule; the table's columns are id, name, on_stock, price`,
		`P12 public.tags cannot be published: its replica identity lacks name -> ` +
			`ALTER TABLE "public"."tags" REPLICA IDENTITY FULL; -- writes the full old row to the WAL`,
	}

	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestCheck_SuggestedSQLFixesUpdatesBrokenByPublishingAllTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.runSQL(t, `CREATE TABLE audit (line text); INSERT INTO audit VALUES ('x');
		CREATE PUBLICATION shop FOR ALL TABLES WITH (publish_via_partition_root = true);`)

	const update = "UPDATE audit SET line = 'y';"
	if out, err := p.trySQL(t, update); err == nil || !strings.Contains(out, "replica identity") {
		t.Fatalf("got %v %s, want the application's update refused", err, out)
	}

	p.runSQL(t, p.requireProblem(t, kafkasync.SeverityError, "P11", "public.audit").Fix)
	p.runSQL(t, update)
	p.requireNoProblems(t)
}

func TestCheck_SuggestedFixesResolveConfigProblems(t *testing.T) {
	tier.Set(t, tier.Integration)
	for _, c := range []struct {
		name         string
		cause        string
		misconfigure func(*checkFixture)
		id, what     string
		fix          string // part of the finding's fix
		correct      func(*checkFixture)
	}{
		{
			"a table misspelt", "", func(p *checkFixture) { p.rules.match = []string{"public.prodcuts"} },
			"T01", "no table public.prodcuts", "match: public.products in the table rule,",
			func(p *checkFixture) { p.rules.match = []string{"public.products"} },
		},
		{
			"a table that is not there yet", "", func(p *checkFixture) { p.rules.match = []string{"sales.invoices"} },
			"T01", "no table sales.invoices", "remove the rule", func(p *checkFixture) { p.rules.match = nil },
		},
		{
			"a partition",
			"CREATE TABLE e (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE e_1 PARTITION OF e FOR VALUES FROM (1) TO (9);",
			func(p *checkFixture) { p.rules.match = []string{"public.e_1"} },
			"T01", "partition of public.e", "match: public.e", func(p *checkFixture) { p.rules.match = []string{"public.e"} },
		},
		{
			"a view", "CREATE VIEW v AS SELECT 1;", func(p *checkFixture) { p.rules.match = []string{"public.v"} },
			"P14", "public.v is a view", "remove the rule", func(p *checkFixture) { p.rules.match = nil },
		},
		{
			"no table", "", func(p *checkFixture) { p.rules.payload = nil },
			"T01", "matches a rule", "match",
			func(p *checkFixture) { p.rules.payload = map[string][]string{"public.products": nil} },
		},
		{
			"a column that is not there", "", func(p *checkFixture) { p.rules.payload["public.products"] = []string{"title"} },
			"T03", "no column title", "id, name, on_stock, price",
			func(p *checkFixture) { p.rules.payload["public.products"] = []string{"name"} },
		},
		{
			"a generated column", "ALTER TABLE products ADD twice bigint GENERATED ALWAYS AS (id * 2) STORED;",
			func(p *checkFixture) { p.rules.payload["public.products"] = []string{"twice"} },
			"P13", "generated columns of public.products (twice)", "remove twice from",
			func(p *checkFixture) { p.rules.payload["public.products"] = nil },
		},
		{
			"a physical slot", "SELECT pg_create_physical_replication_slot('%[1]s');", nil,
			"P15", "a physical slot", "names that are not in use", func(p *checkFixture) { p.cfg.Slot += "_2" },
		},
		{
			"a slot of another plugin", "SELECT pg_create_logical_replication_slot('%[1]s', 'test_decoding');", nil,
			"P15", "test_decoding", "names that are not in use", func(p *checkFixture) {
				// P26 would warn of the slot. The cleanup needs one of its name.
				p.runSQL(t, fmt.Sprintf("SELECT pg_drop_replication_slot('%s');", p.cfg.Slot))
				p.runSQL(t, fmt.Sprintf("SELECT pg_create_logical_replication_slot('%s', 'pgoutput');", p.cfg.Slot))
				p.cfg.Slot += "_2"
			},
		},
		{
			"a slot of two-phase commit", "SELECT pg_create_logical_replication_slot('%[1]s', 'pgoutput', false, true);", nil,
			"P15", "two_phase", "names that are not in use", func(p *checkFixture) { p.cfg.Slot += "_2" },
		},
		{
			"a role that is not there", "",
			func(p *checkFixture) { p.cfg.URL = strings.Replace(p.cfg.URL, p.role, "nobody_here", 1) },
			"P04", "no role nobody_here", "CREATE ROLE",
			func(p *checkFixture) { p.cfg.URL = strings.Replace(p.cfg.URL, "nobody_here", p.role, 1) },
		},
		{
			"a database that is not there", "", func(p *checkFixture) { p.cfg.URL += "_x" },
			"P04", "no database", "correct the database",
			func(p *checkFixture) { p.cfg.URL = strings.TrimSuffix(p.cfg.URL, "_x") },
		},
		{
			"a host that is not there", "",
			func(p *checkFixture) { p.cfg.URL = strings.Replace(p.cfg.URL, "127.0.0.1", "db.invalid", 1) },
			"P04", "db.invalid cannot be resolved", "correct the host",
			func(p *checkFixture) { p.cfg.URL = strings.Replace(p.cfg.URL, "db.invalid", "127.0.0.1", 1) },
		},
		{
			"TLS that the server does not have", "", func(p *checkFixture) { p.cfg.URL += "?sslmode=require" },
			"P04", "TLS", "set sslmode=disable",
			func(p *checkFixture) { p.cfg.URL = strings.TrimSuffix(p.cfg.URL, "?sslmode=require") },
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newCheckFixture(t, sharedDatabase(t))
			p.runSQL(t, fmt.Sprintf(c.cause+"\n--%[1]s", p.cfg.Slot))
			if strings.Contains(c.cause, "_slot") {
				// A slot without a publication would be another problem.
				p.runSQL(t, "CREATE PUBLICATION shop FOR TABLE products WITH (publish_via_partition_root = true);")
				slot := p.cfg.Slot
				t.Cleanup(func() { p.runSQL(t, fmt.Sprintf("SELECT pg_drop_replication_slot('%s');", slot)) })
			}

			if c.misconfigure != nil {
				c.misconfigure(p)
			}
			if f := p.requireProblem(t, kafkasync.SeverityError, c.id, c.what); !strings.Contains(f.Fix, c.fix) {
				t.Errorf("got the fix %q, want %q in it", f.Fix, c.fix)
			}

			c.correct(p)
			p.requireNoProblems(t)
		})
	}
}
