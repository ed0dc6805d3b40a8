package mysql_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	gomysql "github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// The severities of a problem.
const (
	fails = kafkasync.SeverityError
	warns = kafkasync.SeverityWarning
)

// displayName returns the usual spelling of a flavour.
func displayName(flavour string) string {
	return map[string]string{mysql.MySQL: "MySQL", mysql.MariaDB: "MariaDB"}[flavour]
}

// checkTarget is a server to check, with a least-privilege user, a database with one table, and
// rules for that table.
type checkTarget struct {
	server   *devstack.MySQL
	database string
	user     string
	cfg      mysql.Config
	rules    rules
	options  mysql.CheckOptions
}

// rules is a Selector with the settings that Check looks at.
type rules struct {
	columns

	payload map[string][]string // by table; nil: the primary key
	key     map[string][]string
	match   []string // literal matches
	refresh time.Duration
	touches []string // columns by which every table touches others
	ignored []string // columns whose changes alone are ignored
	tracked []string
	changed []string // columns that the touches of every table name under changed
	where   []string // conditions by which every table is touched

	unpublished string // a table with publish: false
}

func (r rules) IsUnpublishedTable(table string) bool { return table == r.unpublished }

func (r rules) ColumnsNeedingOldValue(string) []string { return slices.Clone(r.changed) }

func (r rules) TouchWhereClauses(string) []string { return r.where }

func (r rules) ColumnsReferencingParents(string) []string { return r.touches }

func (r rules) IgnoredColumns(string, []string) []string { return r.ignored }

func (r rules) TrackedColumns(string) []string { return r.tracked }

func (r rules) PeriodicBackfillInterval(string) time.Duration { return r.refresh }

func (r rules) RepublishesUnchangedRows(string) bool { return r.refresh > 0 }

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

// newCheckTarget makes a checkTarget on a server, in which Check finds no problem.
func newCheckTarget(t *testing.T, server *devstack.MySQL) *checkTarget {
	t.Helper()
	p := &checkTarget{server: server, database: devtest.DatabaseOnMySQL(t, server)}
	id, _, _ := strings.Cut(p.database, "_")
	p.user = "cdc_" + id

	plugin, monitor := "caching_sha2_password", "REPLICATION CLIENT"
	if server.Flavour() == mysql.MariaDB {
		plugin, monitor = "mysql_native_password", "BINLOG MONITOR, REPLICATION MASTER ADMIN, REPLICA MONITOR"
	}
	if err := server.CreateUser(t.Context(), p.user, plugin, "secret"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.execAsRoot(t, "DROP USER "+p.user) })

	p.execAsRoot(t, fmt.Sprintf(`GRANT REPLICATION SLAVE, %s ON *.* TO %s; GRANT SELECT ON %s.* TO %[2]s;
		CREATE TABLE products (id BIGINT PRIMARY KEY, name VARCHAR(50), note TEXT, extra JSON)`, monitor, p.user, p.database))

	p.cfg = mysql.Config{
		Flavour: server.Flavour(), URL: "mysql://" + p.user + "@" + server.Addr() + "/?tls=disabled",
		Password: "secret", ServerID: 1 << 30,
	}
	p.options = mysql.CheckOptions{Pipeline: "shop", Application: "kafkasync test/shop"}
	p.rules = rules{payload: map[string][]string{p.table("products"): nil}}

	return p
}

func (ct *checkTarget) table(name string) string { return ct.database + "." + name }

// execAsRoot runs SQL as root.
func (ct *checkTarget) execAsRoot(t testing.TB, sql string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), time.Minute)
	defer cancel()

	if err := ct.server.Exec(ctx, ct.database, sql); err != nil {
		t.Fatalf("running %q: %v", sql, err)
	}
}

func (ct *checkTarget) check(t testing.TB) []kafkasync.Finding {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	return mysql.Check(ctx, ct.cfg, ct.rules, ct.options)
}

// problems returns the findings that are not ok.
func (ct *checkTarget) problems(t testing.TB) []kafkasync.Finding {
	t.Helper()
	return slices.DeleteFunc(ct.check(t), func(f kafkasync.Finding) bool { return f.Severity == kafkasync.SeverityOK })
}

// wantProblem returns the problem with that id whose text contains what.
func (ct *checkTarget) wantProblem(t testing.TB, severity kafkasync.Severity, id, what string) kafkasync.Finding {
	t.Helper()
	return requireFinding(t, ct.problems(t), severity, id, what)
}

func requireFinding(
	t testing.TB, all []kafkasync.Finding, severity kafkasync.Severity, id, what string,
) kafkasync.Finding {
	t.Helper()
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

// sqlOfFix returns the SQL at the start of a fix, without the trailing remarks.
func sqlOfFix(fix string) string {
	sql, _, _ := strings.Cut(fix, " -- ")
	return sql
}

func TestCheck_ListsPassedChecks(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		p := newCheckTarget(t, server)
		p.execAsRoot(t, "CREATE TABLE other (id INT PRIMARY KEY)")

		var ids []string
		for _, f := range p.check(t) {
			// Other tests on this server prepare XA transactions.
			if f.Severity != kafkasync.SeverityOK && f.ID != "M31" {
				t.Errorf("got %+v, want no problem", f)
			}
			if f.ID == "T02" && !strings.Contains(f.What, p.table("other")) {
				t.Errorf("got %q, want the table without a rule named", f.What)
			}
			ids = append(ids, f.ID)
		}

		want := []string{
			"M02", "M01", "M26", "M28", "M29", "M03", "M04", "M06", "M09", "M35", "M08", "M13", "M11", "M10", "M25", "M31",
			"T01", "T02", "M20", "T03", "M21", "M05", "M07", "M23", "M22", "M32", "M15", "M16", "M18", "M19",
		}
		if server.Flavour() == mysql.MariaDB {
			for mine, other := range map[string]string{"M06": "R02", "M08": "R03", "M23": "R09"} {
				want[slices.Index(want, mine)] = other
			}
			want = append(want, "R05")
		}

		slices.Sort(ids)
		slices.Sort(want)
		if !slices.Equal(ids, want) {
			t.Errorf("got %v, want %v", ids, want)
		}
	})
}

// problemCase is the cause of a problem and the finding that reports it. The finding's fix must
// resolve the problem.
type problemCase struct {
	name     string
	only     string // the flavour that it applies to; "" for both
	cause    string // SQL; %[1]s is the user, %[2]s the database
	rules    func(*checkTarget)
	severity kafkasync.Severity
	id, what string
	fix      string // used if the finding's fix cannot be run as it is
}

func TestCheck_SuggestedSQLGrantsMissingPrivilege(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		for _, c := range []problemCase{
			{
				name: "the user may not read the log", cause: "REVOKE REPLICATION SLAVE ON *.* FROM %[1]s",
				severity: fails, id: "M19", what: "REPLICATION SLAVE",
			},
			{
				name: "the user may not ask for the end of the log", only: "mysql",
				cause: "REVOKE REPLICATION CLIENT ON *.* FROM %[1]s", severity: fails,
				id: "M19", what: "REPLICATION CLIENT",
			},
			{
				name: "the user may not ask for the end of the log of a MariaDB", only: "mariadb",
				cause: "REVOKE BINLOG MONITOR ON *.* FROM %[1]s", severity: fails, id: "M19", what: "BINLOG MONITOR",
			},
			{
				name: "the user sees no table", cause: "REVOKE SELECT ON %[2]s.* FROM %[1]s",
				severity: fails, id: "T01", what: "no table is visible to user",
			},
		} {
			if c.only == "" || c.only == server.Flavour() {
				t.Run(c.name, func(t *testing.T) { newCheckTarget(t, server).wantProblemFixed(t, c) })
			}
		}
	})
}

// All problems are created at once, because a check takes a second.
func TestCheck_SuggestedSQLResolvesTableProblem(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		p := newCheckTarget(t, server)
		p.cfg.Cascades = mysql.CascadesOff

		capture := func(table string, payload ...string) func(*checkTarget) {
			return func(p *checkTarget) { p.rules.payload[p.table(table)] = payload }
		}

		p.rules.key = map[string][]string{p.table("nullable"): {"a"}}
		p.rules.match = []string{p.table("product_s"), p.table("v")}

		// Has no problem: b is its key.
		p.execAsRoot(t, "CREATE TABLE notes (a INT NULL, b INT NOT NULL, UNIQUE (a), UNIQUE (b))")
		capture("notes")(p)

		all := slices.DeleteFunc([]problemCase{
			{
				name: "a rule names no table", severity: fails, id: "T01",
				what: "there is no table", fix: "CREATE TABLE product_s (id INT PRIMARY KEY)",
			},
			{
				name: "a rule names a view", cause: "CREATE VIEW v AS SELECT 1",
				severity: fails, id: "M20", what: "is a view", fix: "DROP VIEW v; CREATE TABLE v (id INT PRIMARY KEY)",
			},
			{
				name: "no key", cause: "CREATE TABLE keyless (ID INT)", rules: capture("keyless"),
				severity: fails, id: "T03", what: "keyless has no primary key",
				fix: "ALTER TABLE keyless MODIFY ID INT NOT NULL UNIQUE",
			},
			{
				name: "a virtual key", only: mysql.MySQL,
				cause: "CREATE TABLE computed (a INT, v INT AS (a + 1) VIRTUAL NOT NULL UNIQUE)",
				rules: capture("computed"), severity: fails, id: "T03", what: "computed has no primary key",
				fix: "ALTER TABLE computed ADD COLUMN id INT PRIMARY KEY",
			},
			{
				name: "a column that is not there", rules: capture("products", "title"),
				severity: fails, id: "T03", what: "no column title",
				fix: "ALTER TABLE products ADD COLUMN title INT",
			},
			{
				name: "a key that may be NULL", cause: "CREATE TABLE nullable (a INT, b INT PRIMARY KEY)",
				rules: capture("nullable"), severity: fails, id: "M21", what: "may be NULL",
				fix: "ALTER TABLE nullable MODIFY a INT NOT NULL",
			},
			{
				name: "MyISAM", cause: "CREATE TABLE old (a INT PRIMARY KEY) ENGINE=MyISAM",
				rules: capture("old"), severity: warns, id: "M20", what: "MyISAM",
			},
			{
				name: "MEMORY", cause: "CREATE TABLE fleeting (a INT PRIMARY KEY) ENGINE=MEMORY",
				rules: capture("fleeting"), severity: warns, id: "M20", what: "in memory",
			},
			{
				name:  "a key that ignores case",
				cause: "CREATE TABLE folded (a VARCHAR(20) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci PRIMARY KEY)",
				rules: capture("folded"), severity: warns, id: "M22", what: "case-insensitive",
				fix: "ALTER TABLE folded MODIFY a VARBINARY(20)",
			},
			{
				name: "a floating key", cause: "CREATE TABLE floating (a FLOAT PRIMARY KEY)",
				rules: capture("floating"), severity: warns, id: "M22", what: "float",
				fix: "ALTER TABLE floating MODIFY a DOUBLE",
			},
			{
				name: "a compressed column", only: mysql.MariaDB,
				cause: "CREATE TABLE dense (id INT PRIMARY KEY, a TEXT COMPRESSED)",
				rules: capture("dense", "a"), severity: fails, id: "R05", what: "COMPRESSED",
			},
			{
				name: "a system-versioned table", only: mysql.MariaDB,
				cause: "CREATE TABLE dated (id INT PRIMARY KEY) WITH SYSTEM VERSIONING",
				rules: capture("dated"), severity: warns, id: "R10",
				what: "system-versioned", fix: "ALTER TABLE dated DROP SYSTEM VERSIONING",
			},
			{
				name: "a foreign key that deletes", only: mysql.MariaDB, severity: warns,
				id: "R09", what: "of_product", rules: capture("parts"),
				cause: "CREATE TABLE parts (id INT PRIMARY KEY, product BIGINT, " +
					"CONSTRAINT of_product FOREIGN KEY (product) REFERENCES products (id) ON DELETE CASCADE ON UPDATE SET NULL)",
				fix: "ALTER TABLE parts DROP FOREIGN KEY of_product",
			},
		}, func(c problemCase) bool { return c.only != "" && c.only != server.Flavour() })

		for _, c := range all {
			if c.cause != "" {
				p.execAsRoot(t, c.cause)
			}
			if c.rules != nil {
				c.rules(p)
			}
		}

		found := p.problems(t)
		for _, c := range all {
			f := requireFinding(t, found, c.severity, c.id, c.what)
			if c.fix == "" {
				c.fix = sqlOfFix(f.Fix)
			}
			p.execAsRoot(t, c.fix)
		}

		hasXA := slices.ContainsFunc(found, func(f kafkasync.Finding) bool { return f.ID == "M31" })
		if len(found) != len(all) && !hasXA {
			t.Errorf("got %+v, want %d problems", found, len(all))
		}

		p.wantNoProblem(t)
	})
}

func TestCheck_ReportsTableThatBackfillCannotRead(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		p := newCheckTarget(t, server)
		p.execAsRoot(t, `CREATE TABLE beginnings (t VARCHAR(200) CHARACTER SET ascii COLLATE ascii_bin, PRIMARY KEY (t(5)));
			CREATE TABLE entries (code INT NOT NULL, line INT NOT NULL, ID INT); CREATE TABLE numbered LIKE entries`)
		p.rules.payload[p.table("beginnings")] = nil
		p.rules.payload[p.table("entries")] = nil
		p.rules.payload[p.table("numbered")] = nil
		p.rules.key = map[string][]string{p.table("entries"): {"code", "line"}, p.table("numbered"): {"code"}}
		p.wantNoProblem(t) // without backfills

		p.rules.refresh = time.Hour
		for _, table := range []string{"beginnings", "entries"} {
			found := p.wantProblem(t, warns, "M34", "the rows of "+p.table(table)+" cannot be read in key order")
			p.execAsRoot(t, sqlOfFix(found.Fix))
		}

		found := p.wantProblem(t, warns, "M34", "the rows of "+p.table("numbered")+" cannot be read in key order")
		_, other, _ := strings.Cut(found.Fix, "; otherwise ")
		other, _, _ = strings.Cut(other, ", which")
		p.execAsRoot(t, "ALTER TABLE numbered "+other)
		p.wantNoProblem(t)

		p.execAsRoot(t,
			fmt.Sprintf("REVOKE SELECT ON %s.* FROM %s; GRANT SELECT (id) ON products TO %[2]s; GRANT INSERT ON entries TO %[2]s; GRANT SELECT ON beginnings TO %[2]s",
				p.database, p.user))
		p.execAsRoot(t, p.wantProblem(t, warns, "M34", "is not allowed to read the rows of "+p.table("entries")).Fix)
		p.wantNoProblem(t)
	})
}

func TestCheck_SuggestsAutoIncrementColumnIfKeyIsTooLongForAnIndex(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		p := newCheckTarget(t, server)
		p.options.Backfill = true
		p.execAsRoot(t, `CREATE TABLE pages (url TEXT COLLATE utf8mb4_bin, PRIMARY KEY (url(100)));
			CREATE TABLE paths (path VARCHAR(1000) COLLATE utf8mb4_bin, PRIMARY KEY (path(100)))`)
		p.rules.payload[p.table("pages")] = nil
		p.rules.payload[p.table("paths")] = nil

		found := p.problems(t)
		for _, table := range []string{"pages", "paths"} {
			p.execAsRoot(t, sqlOfFix(requireFinding(t, found, warns, "M34", p.table(table)+" cannot be read in key order").Fix))
		}

		p.wantNoProblem(t)
	})
}

func TestCheck_SuggestedSQLGrantsAccessToHiddenColumns(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		p := newCheckTarget(t, server)
		p.execAsRoot(t, p.expand(`CREATE TABLE keyed (id INT PRIMARY KEY, name INT);
			CREATE TABLE coded (id INT PRIMARY KEY, code INT NOT NULL UNIQUE);
			REVOKE SELECT ON %[2]s.* FROM %[1]s;
			GRANT SELECT (id) ON products TO %[1]s; GRANT SELECT (name) ON keyed TO %[1]s;
			GRANT SELECT (code) ON coded TO %[1]s`))
		p.rules.payload = map[string][]string{p.table("products"): {"name"}, p.table("keyed"): nil, p.table("coded"): nil}
		p.options.Backfill = true

		s := newSource(t, p.cfg, p.rules)
		if _, err := s.PrepareFirstStart(t.Context(), sourcetest.NewState()); err != nil {
			t.Fatal(err)
		}
		wantFault(t, s.CaptureProblems()[p.table("keyed")], kafkasync.Wait, "only column-level privileges", "GRANT SELECT ON")

		r, err := s.Read(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()

		for table := range p.rules.payload {
			_, err := r.Next(t.Context(), source.Page{Table: table, Limit: 1}, new(source.Batch))
			wantFault(t, err, kafkasync.Wait, "only column-level privileges on "+table, "GRANT SELECT ON")
		}

		for _, f := range p.problems(t) {
			if strings.Contains(f.What, "only column-level privileges") {
				p.execAsRoot(t, sqlOfFix(f.Fix))
			}
		}
		p.wantNoProblem(t)
	})
}

func TestCheck_WarnsIfWhereClauseCannotRun(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		p := newCheckTarget(t, server)
		other := devtest.DatabaseOnMySQL(t, server)
		p.execAsRoot(t,
			p.expand("CREATE TABLE links (id INT); CREATE TABLE "+other+".tags (id INT); REVOKE SELECT ON %[2]s.* FROM %[1]s; GRANT SELECT ON products TO %[1]s"))
		p.rules.refresh = time.Hour
		p.rules.where = []string{"id IN (SELECT id FROM links)", "id IN (SELECT id FROM `" + other + "`.tags)"}

		found := p.problems(t)
		for _, table := range []string{"links", "tags"} {
			p.execAsRoot(t, requireFinding(t, found, warns, "M34", table).Fix)
		}
		p.wantNoProblem(t)

		p.rules.where = []string{"caption = NULL"}
		p.wantProblem(t, warns, "M34", "Unknown column 'caption'")
	})
}

func TestCheck_ReportsUnusableAccount(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		p := newCheckTarget(t, server)

		for _, c := range []struct{ cause, what string }{
			{"PASSWORD EXPIRE", "password has expired"},
			{"ACCOUNT LOCK", "is locked"},
		} {
			p.execAsRoot(t, "ALTER USER "+p.user+" "+c.cause)
			_, err := newSource(t, p.cfg, p.rules).PrepareFirstStart(t.Context(), sourcetest.NewState())
			wantFault(t, err, kafkasync.Wait, c.what)

			fix := p.wantProblem(t, fails, "M19", c.what).Fix
			p.execAsRoot(t, strings.NewReplacer("'...'", "'secret'", "...", p.user).Replace(sqlOfFix(fix)))
			p.wantNoProblem(t)
		}
	})
}

// An account from MySQL 8.0 keeps its mysql_native_password when an upgrade removes that plugin.
func TestCheck_AdvisesSwitchFromPluginThatIsNotLoaded(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckTarget(t, devtest.MySQL(t))
	p.execAsRoot(t, "SET sql_log_bin = 0; UPDATE mysql.user SET plugin = 'removed_password' WHERE user = '"+p.user+"'; FLUSH LOCAL PRIVILEGES")

	const what = "an authentication plugin that the server has not loaded"
	_, err := newSource(t, p.cfg, p.rules).PrepareFirstStart(t.Context(), sourcetest.NewState())
	wantFault(t, err, kafkasync.Wait, what)

	fix := p.wantProblem(t, fails, "M19", what).Fix
	p.execAsRoot(t, strings.ReplaceAll(sqlOfFix(fix), "'...'", "'secret'"))
	p.wantNoProblem(t)
}

func TestCheck_DoesNotBlockOnLockedTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		p := newCheckTarget(t, server)
		p.options.Backfill = true

		other, err := server.Connect(t.Context(), p.database)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = other.Close() }()
		if _, err := other.Execute("LOCK TABLES products WRITE"); err != nil {
			t.Fatal(err)
		}

		found := p.check(t)
		if !slices.ContainsFunc(found, func(f kafkasync.Finding) bool {
			return f.ID == "M34" && f.Severity == kafkasync.SeverityOK &&
				strings.HasPrefix(f.What, p.table("products")+" is locked")
		}) {
			t.Errorf("got %+v, want M34 to say that the table is locked", found)
		}
	})
}

func TestCheck_AcceptsOnDeleteCascadeIfTableHasPeriodicBackfill(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckTarget(t, devtest.MariaDB(t))
	p.execAsRoot(t,
		"CREATE TABLE parts (id INT PRIMARY KEY, product BIGINT, FOREIGN KEY (product) REFERENCES products (id) ON DELETE CASCADE)")
	p.rules.payload[p.table("parts")] = nil
	p.cfg.Cascades = mysql.CascadesOff

	if f := p.wantProblem(t, warns, "R09", "changes rows"); !strings.Contains(f.Fix, "refresh: 1d") {
		t.Errorf("got the fix %q, want a refresh in it", f.Fix)
	}

	p.rules.refresh = time.Hour
	p.wantNoProblem(t)
}

func TestCheck_OffersToFollowCascadesAndFindsWhatHindersIt(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckTarget(t, devtest.MariaDB(t))
	p.execAsRoot(t, fmt.Sprintf(`CREATE TABLE owners (id INT PRIMARY KEY);
		CREATE TABLE parts (id INT PRIMARY KEY, owner INT, FOREIGN KEY (owner) REFERENCES owners (id) ON DELETE CASCADE);
		REVOKE SELECT ON %s.* FROM %s; GRANT SELECT ON products TO %[2]s; GRANT SELECT ON parts TO %[2]s`, p.database, p.user))
	p.rules.payload[p.table("parts")] = nil
	p.cfg.Cascades = mysql.CascadesOff

	if f := p.wantProblem(t, warns, "R09", "changes rows"); !strings.Contains(f.Fix, "remove cascades: off") {
		t.Errorf("got the fix %q, want the key in it", f.Fix)
	}

	p.cfg.Cascades = mysql.CascadesAuto
	p.execAsRoot(t, p.wantProblem(t, warns, "R09", "cascades through "+p.table("owners")).SQL)
	p.wantNoProblem(t)
}

func TestCheck_SuggestedSQLMakesForeignKeysVisibleToUser(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckTarget(t, devtest.MariaDB(t))
	p.execAsRoot(t, fmt.Sprintf(`CREATE TABLE parts (id INT PRIMARY KEY, product BIGINT,
		FOREIGN KEY (product) REFERENCES products (id) ON DELETE CASCADE);
		REVOKE SELECT ON %s.* FROM %s; GRANT SELECT ON products TO %[2]s; GRANT SELECT (id) ON parts TO %[2]s`, p.database, p.user))
	p.rules.payload[p.table("parts")] = nil

	found := p.check(t)
	at := slices.IndexFunc(found, func(f kafkasync.Finding) bool { return f.ID == "R09" })
	if at < 0 || found[at].Severity != kafkasync.SeverityOK ||
		!strings.Contains(found[at].What, "lacks the privileges to list the foreign keys of "+p.table("parts")) {
		t.Fatalf("got %+v, want R09 to say that the user cannot list the foreign keys", found)
	}

	p.execAsRoot(t, found[at].Fix)
	p.cfg.Cascades = mysql.CascadesOff
	p.wantProblem(t, warns, "R09", "changes rows")
}

func TestCheck_AcceptsCaseSensitiveKeyCollation(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		p := newCheckTarget(t, server)
		p.execAsRoot(t,
			`CREATE TABLE sizes (a ENUM('S', 'M') COLLATE utf8mb4_general_ci, b SET('x', 'y') COLLATE utf8mb4_general_ci,
				c DOUBLE, PRIMARY KEY (a, b, c))`)
		p.rules.payload[p.table("sizes")] = nil

		p.wantNoProblem(t)
	})
}

func TestCheck_IgnoresKeyCollationOfUnpublishedTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		p := newCheckTarget(t, server)
		p.execAsRoot(t,
			`CREATE TABLE codes (a VARCHAR(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci, b FLOAT, PRIMARY KEY (a, b))`)
		p.rules.payload[p.table("codes")] = nil
		p.rules.unpublished = p.table("codes")
		p.wantNoProblem(t)
	})
}

// wantProblemFixed causes a problem, expects its finding, and applies the fix.
func (ct *checkTarget) wantProblemFixed(t *testing.T, c problemCase) {
	t.Helper()
	if c.cause != "" {
		ct.execAsRoot(t, ct.expand(c.cause))
	}
	if c.rules != nil {
		c.rules(ct)
	}

	found := ct.wantProblem(t, c.severity, c.id, c.what)
	ct.execAsRoot(t, sqlOfFix(found.Fix))

	// The server also counts the XA transactions of other tests.
	left := slices.DeleteFunc(ct.problems(t), func(f kafkasync.Finding) bool { return f.ID == "M31" })
	if len(left) > 0 {
		t.Fatalf("after %q: got %+v, want no problem", found.Fix, left)
	}
}

// expand replaces %[1]s with the user, and %[2]s with the database.
func (ct *checkTarget) expand(sql string) string {
	return strings.NewReplacer("%[1]s", ct.user, "%[2]s", ct.database).Replace(sql)
}

func TestCheck_SuggestedSQLCorrectsServerSetting(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	payload := func(columns ...string) func(*checkTarget) {
		return func(p *checkTarget) { p.rules.payload[p.table("products")] = columns }
	}
	keyByName := func(p *checkTarget) { p.rules.key = map[string][]string{p.table("products"): {"name"}} }

	onPrivateServers(t, nil, func(t *testing.T, server *devstack.MySQL) {
		for _, c := range []problemCase{
			{name: "statements", cause: "SET GLOBAL binlog_format = STATEMENT", severity: fails, id: "M04", what: "STATEMENT"},
			{name: "mixed", cause: "SET GLOBAL binlog_format = MIXED", severity: fails, id: "M04", what: "MIXED"},
			{
				name: "no metadata", only: mysql.MySQL, cause: "SET GLOBAL binlog_row_metadata = MINIMAL",
				severity: warns, id: "M06", what: "MINIMAL",
			},
			{
				name: "no metadata of a MariaDB", only: mysql.MariaDB,
				cause: "SET GLOBAL binlog_row_metadata = NO_LOG", severity: warns, id: "R02", what: "NO_LOG",
			},
			{
				name: "minimal rows without a payload", cause: "SET GLOBAL binlog_row_image = MINIMAL",
				rules: payload("name"), severity: warns, id: "M05", what: "column name",
			},
			{
				name:  "minimal rows without a key",
				cause: "SET GLOBAL binlog_row_image = MINIMAL; ALTER TABLE products MODIFY name VARBINARY(50) NOT NULL",
				rules: keyByName, severity: fails, id: "M05", what: "key column name",
			},
			{
				name: "minimal rows without a column of touches", cause: "SET GLOBAL binlog_row_image = MINIMAL",
				rules: func(p *checkTarget) {
					payload("name")(p)
					p.rules.touches = []string{"name"}
				},
				severity: fails, id: "M05", what: "which is used under touches:",
			},
			{
				name: "minimal rows without a column that is compared", cause: "SET GLOBAL binlog_row_image = MINIMAL",
				rules: func(p *checkTarget) {
					payload("name")(p)
					p.rules.changed = []string{"name"}
				},
				severity: warns, id: "M05", what: "listed under changed:",
			},
			{
				name: "minimal rows with ignored columns", cause: "SET GLOBAL binlog_row_image = MINIMAL",
				rules:    func(p *checkTarget) { p.rules.ignored = []string{"name"} },
				severity: warns, id: "M05", what: "changed only the ignored columns (name)",
			},
			{
				name: "minimal rows without a tracked column", cause: "SET GLOBAL binlog_row_image = MINIMAL",
				rules:    func(p *checkTarget) { p.rules.tracked = []string{"name"} },
				severity: fails, id: "T06", what: "tracked column name",
			},
			{
				name: "partial updates of a tracked column", only: mysql.MySQL, cause: "SET GLOBAL binlog_row_value_options = PARTIAL_JSON",
				rules:    func(p *checkTarget) { p.rules.tracked = []string{"extra"} },
				severity: fails, id: "T06", what: "tracked column extra",
			},
			{
				name: "rows without large columns", cause: "SET GLOBAL binlog_row_image = NOBLOB",
				rules: payload("name", "note"), severity: warns, id: "M05", what: "column note",
			},
			{
				name: "partial JSON updates", only: mysql.MySQL,
				cause: "SET GLOBAL binlog_row_value_options = PARTIAL_JSON",
				rules: payload("extra"), severity: fails, id: "M07", what: "column extra",
			},
			{
				name: "no GTIDs", only: mysql.MySQL,
				cause:    "SET GLOBAL gtid_mode = ON_PERMISSIVE; SET GLOBAL gtid_mode = OFF_PERMISSIVE; SET GLOBAL gtid_mode = OFF",
				severity: warns, id: "M08", what: "gtid_mode",
			},
			{
				name: "GTIDs out of order", only: mysql.MariaDB, cause: "SET GLOBAL gtid_strict_mode = OFF",
				severity: warns, id: "R03", what: "gtid_strict_mode",
			},
			{
				name: "a log of two days", cause: "SET GLOBAL binlog_expire_logs_seconds = 172800",
				severity: warns, id: "M13", what: "only 48h0m0s",
			},
			{
				name: "a log of a minute", cause: "SET GLOBAL binlog_expire_logs_seconds = 60",
				severity: fails, id: "M13", what: "only 1m0s",
			},
		} {
			if c.only == "" || c.only == server.Flavour() {
				t.Run(c.name, func(t *testing.T) { newCheckTarget(t, server).wantProblemFixed(t, c) })
			}
		}

		t.Run("a log that a provider purges", func(t *testing.T) {
			p := newCheckTarget(t, server)
			db := &database{server: server, name: p.database}
			db.connect(t)

			// Date the next file long after the server's start.
			db.run(t, "SET timestamp = UNIX_TIMESTAMP() + 600")
			purgeBinlog(t, db)

			p.wantProblem(t, warns, "M13", "has binlog files for only the last")
		})
	})
}

func TestCheck_ReportsSettingsThatNeedRestart(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	hidden := problemCase{
		severity: fails, id: "M15", what: "hidden.notes",
		cause: "CREATE DATABASE hidden; CREATE TABLE hidden.notes (id INT PRIMARY KEY); GRANT SELECT ON hidden.* TO %[1]s",
		rules: func(p *checkTarget) { p.rules.payload["hidden.notes"] = nil },
	}

	for _, c := range []struct {
		flavour  string
		settings map[string]string
		has      []problemCase
	}{
		{
			mysql.MySQL,
			map[string]string{"skip_log_bin": "1"},
			[]problemCase{{severity: fails, id: "M03", what: "writes no binary log"}},
		},
		{
			mysql.MariaDB,
			map[string]string{"skip_log_bin": "1"},
			[]problemCase{{severity: fails, id: "M03", what: "writes no binary log"}},
		},
		{mysql.MySQL, map[string]string{"server_id": "0"}, []problemCase{{severity: fails, id: "M09", what: "server_id"}}},
		{mysql.MariaDB, map[string]string{"binlog_ignore_db": "hidden"}, []problemCase{hidden}},
		{mysql.MariaDB, map[string]string{"wsrep_on": "ON", "log_slave_updates": "OFF"}, []problemCase{
			{severity: fails, id: "R08", what: "log_slave_updates"}, {severity: warns, id: "R08", what: "wsrep_gtid_mode"},
		}},
		{mysql.MySQL, map[string]string{
			"binlog_ignore_db":           "hidden",
			"gtid_mode":                  "OFF",
			"innodb_native_foreign_keys": "ON",
		}, []problemCase{
			hidden,
			{
				severity: fails, id: "M08", what: "gtid_mode", // and two hosts
				rules: func(p *checkTarget) { p.cfg.URL = strings.Replace(p.cfg.URL, "@", "@127.0.0.1:1,", 1) },
			},
			{
				severity: warns, id: "M23", what: "of_product",
				cause: "CREATE TABLE parts (id INT PRIMARY KEY, product BIGINT, CONSTRAINT of_product FOREIGN KEY (product) REFERENCES products (id) ON DELETE CASCADE)",
				rules: func(p *checkTarget) {
					p.rules.payload[p.table("parts")] = nil
					p.cfg.Cascades = mysql.CascadesOff
				},
			},
		}},
	} {
		t.Run(fmt.Sprint(c.flavour, c.settings), func(t *testing.T) {
			p := newCheckTarget(t, startServer(t, displayName(c.flavour), c.settings))
			for _, one := range c.has {
				if one.cause != "" {
					p.execAsRoot(t, p.expand(one.cause))
				}
				if one.rules != nil {
					one.rules(p)
				}
			}

			all := p.problems(t)
			for _, one := range c.has {
				requireFinding(t, all, one.severity, one.id, one.what)
			}
		})
	}
}

func TestCheck_ReportsBadPasswordWrongServerTypeAndUnreachableAddress(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		p := newCheckTarget(t, server)

		p.cfg.Password = "wrong"
		f := p.wantProblem(t, fails, "M19", "rejects user")
		if !strings.Contains(f.Fix, "password") || strings.Contains(f.Why+f.What, "wrong") {
			t.Errorf("got %+v, want a fix that names the password, without its value", f)
		}

		p.cfg.Password = "secret"
		p.cfg.Flavour = map[string]string{mysql.MySQL: mysql.MariaDB, mysql.MariaDB: mysql.MySQL}[server.Flavour()]
		found := p.problems(t)
		if len(found) != 1 || found[0].ID != "M02" || !strings.Contains(found[0].Fix, "write "+server.Flavour()) {
			t.Errorf("got %+v, want M02 alone", found)
		}

		p.cfg.Flavour = server.Flavour()
		p.cfg.URL = "mysql://cdc@127.0.0.1:1/"
		found = p.problems(t)
		if len(found) != 1 || found[0].ID != "M19" || !strings.Contains(found[0].What, "nothing is listening") {
			t.Errorf("got %+v, want M19 alone", found)
		}
	})
}

func TestCheck_ReportsLoadBalancer(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onPrivateServers(t, nil, func(t *testing.T, other *devstack.MySQL) {
		server := flavours[displayName(other.Flavour())](t)
		p := newCheckTarget(t, server)
		if err := other.CreateUser(t.Context(), p.user, passwordPlugin(other), "secret"); err != nil {
			t.Fatal(err)
		}

		balancer := newProxy(t, server.Addr(), other.Addr())
		p.cfg.URL = strings.Replace(p.cfg.URL, server.Addr(), balancer.addr(), 1)
		p.wantProblem(t, fails, "M29", "reach different servers")

		p.cfg.URL = strings.Replace(p.cfg.URL, balancer.addr(), newProxy(t, server.Addr()).addr(), 1)
		p.wantNoProblem(t)
	})
}

func TestCheck_ReportsClockSkew(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onPrivateServers(t, nil, func(t *testing.T, server *devstack.MySQL) {
		p := newCheckTarget(t, server)
		p.wantNoProblem(t)

		for _, wrong := range []string{"+ 100", "- 100"} {
			// The server runs init_connect for every user who is not an administrator.
			p.execAsRoot(t, "SET GLOBAL init_connect = 'SET timestamp = UNIX_TIMESTAMP() "+wrong+"'")
			p.wantProblem(t, warns, "M28", "differ by 1m")
		}

		reader := p.cfg
		reader.ServerID++
		clock := newDatabase(t, server).startStreamOf(t, newSource(t, reader, p.rules)).stream
		eventually(t, func() bool { return clock.ClockOffset() < -99*time.Second && clock.ClockOffset() > -time.Hour })

		p.execAsRoot(t, "SET GLOBAL init_connect = ''")
		p.wantNoProblem(t)
	})
}

func TestCheck_ReportsWhetherConnectionIsEncrypted(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	p := newCheckTarget(t, startServerWith(t, "MySQL", devstack.MySQLConfig{TLS: []string{"127.0.0.1"}}))

	for url, want := range map[string]string{
		"?tls=disabled": "the connection is not encrypted",
		"?tls=required": "the connection is encrypted",
	} {
		p.cfg.URL = "mysql://" + p.user + "@" + p.server.Addr() + "/" + url
		i := slices.IndexFunc(p.check(t), func(f kafkasync.Finding) bool { return f.ID == "M26" })
		if i < 0 || p.check(t)[i].What != want {
			t.Errorf("%s: got %+v, want %s", url, p.check(t), want)
		}
	}
}

// To find the age of the oldest binlog file, Check opens a second connection.
func TestCheck_ReadsPurgedBinlogOverTLS(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	p := newCheckTarget(t, startServerWith(t, "MySQL", devstack.MySQLConfig{TLS: []string{"127.0.0.1"}}))
	p.execAsRoot(t, "ALTER USER "+p.user+" REQUIRE SSL")
	p.cfg.URL = "mysql://" + p.user + "@" + p.server.Addr() + "/?tls=required"

	// Date the next file long after the server's start.
	db := &database{server: p.server, name: p.database}
	db.connect(t)
	db.run(t, "SET timestamp = UNIX_TIMESTAMP() + 600")
	purgeBinlog(t, db)

	p.wantProblem(t, warns, "M13", "has binlog files for only the last")
}

// RDS uses a table and a procedure instead of server variables.
func TestCheck_ReportsRDSRetention(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	p := newCheckTarget(t, startServerWith(t, "MySQL", devstack.MySQLConfig{Dir: filepath.Join(t.TempDir(), "rdsdbdata")}))
	p.execAsRoot(t, `CREATE TABLE mysql.rds_configuration (name VARCHAR(100) PRIMARY KEY, value VARCHAR(100));
		INSERT INTO mysql.rds_configuration VALUES ('binlog retention hours', NULL);
		CREATE PROCEDURE mysql.rds_set_configuration (n VARCHAR(100), v INT)
			UPDATE mysql.rds_configuration SET value = v WHERE name = n`)

	wantRisk := func(want string) {
		t.Helper()
		kept, err := newSource(t, p.cfg, p.rules).CheckLogRetained(t.Context(), "mysql:", time.Now().Add(-time.Hour))
		if err != nil || !strings.Contains(kept.Risk(), want) {
			t.Errorf("got %+v (%v) while the pipeline is paused, want %q", kept, err, want)
		}
	}

	p.wantNoProblem(t)
	wantRisk("The retention period is unknown")

	all := p.check(t)
	hint := slices.IndexFunc(all, func(f kafkasync.Finding) bool { return f.ID == "M14" })
	if hint < 0 || !strings.Contains(all[hint].What, "lacks the privilege to check") {
		t.Fatalf("got %+v, want M14 to say which privilege is missing", all)
	}

	p.execAsRoot(t, sqlOfFix(all[hint].Fix))
	wantRisk("after they were written")

	p.wantProblemFixed(t, problemCase{severity: fails, id: "M14", what: "deletes binlog files within minutes"})
	wantRisk("older than 7 days")

	p.wantProblemFixed(t, problemCase{
		severity: warns, id: "M14", what: "only 12 hours",
		cause: "CALL mysql.rds_set_configuration('binlog retention hours', 12)",
	})
}

// documentedSemiSyncSettings returns the semi-sync settings from docs/get-started/mysql.md, but
// disabled, because commits would block on a server without a replica.
func documentedSemiSyncSettings(t *testing.T) map[string]string {
	t.Helper()
	text, err := os.ReadFile("../../docs/get-started/mysql.md")
	if err != nil {
		t.Fatal(err)
	}

	settings := map[string]string{"plugin_load_add": ""}
	for block := range strings.SplitSeq(string(text), "```") {
		if !strings.HasPrefix(block, "ini\n") || !strings.Contains(block, "rpl_semi_sync") {
			continue
		}
		for line := range strings.SplitSeq(strings.TrimPrefix(block, "ini\n"), "\n") {
			line, _, _ = strings.Cut(line, "#")
			if name, value, ok := strings.Cut(line, " = "); ok {
				settings[name] = strings.Trim(strings.TrimSpace(value), `"`)
			}
		}
	}

	for name, value := range settings {
		if value == "ON" {
			settings[name] = "OFF"
		}
	}
	return settings
}

func TestCheck_ReportsSemiSync(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	start := func(t *testing.T, flavour string) *devstack.MySQL {
		t.Helper()
		if flavour == "MariaDB" {
			return startServer(t, flavour, nil)
		}
		return startServer(t, flavour, documentedSemiSyncSettings(t))
	}

	onEachFlavour(t, func(t *testing.T, server *devstack.MySQL) {
		p := newCheckTarget(t, server)
		prefix := map[string]string{
			mysql.MySQL:   "rpl_semi_sync_source",
			mysql.MariaDB: "rpl_semi_sync_master",
		}[server.Flavour()]

		wantM33 := func(want string) {
			t.Helper()
			all := p.check(t)
			if !slices.ContainsFunc(all, func(f kafkasync.Finding) bool {
				return f.ID == "M33" && f.Severity == kafkasync.SeverityOK && strings.Contains(f.What, want)
			}) {
				t.Errorf("got %+v, want M33 to say %q", all, want)
			}
		}

		p.wantNoProblem(t) // with a single server, M33 does not matter
		p.cfg.URL = strings.Replace(p.cfg.URL, "@", "@127.0.0.1:1,", 1)
		wantM33("does not wait for a replica")

		p.execAsRoot(t, "SET GLOBAL "+prefix+"_wait_point = AFTER_COMMIT; SET GLOBAL "+prefix+"_enabled = ON")
		defer p.execAsRoot(t, "SET GLOBAL "+prefix+"_enabled = OFF") // before a commit waits for a replica
		found := p.wantProblem(t, warns, "M33", "commits each transaction before a replica has acknowledged it")
		p.execAsRoot(t, sqlOfFix(found.Fix))
		wantM33("only after a replica has received it")
	}, start)
}

func TestCheck_ReportsServerIDConflict(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		p := newCheckTarget(t, server)
		rows, err := server.Query(t.Context(), "", "SELECT @@global.server_id")
		if err != nil {
			t.Fatal(err)
		}
		var id uint32
		if _, err := fmt.Sscan(rows[0][0], &id); err != nil {
			t.Fatal(err)
		}

		p.cfg.ServerID = id - 2
		p.options.Nodes = 3
		p.wantProblem(t, fails, "M10", "the database server both use the server_id")

		p.options.Nodes = 2
		p.wantNoProblem(t)

		// A reader may use one of the pipeline's server ids only under the pipeline's own name,
		// which the server truncates.
		taken := p.cfg.ServerID + 1
		p.options.Application = "kafkasync test/" + strings.Repeat("shop", 20)
		ours := p.startBinlogReader(t, taken, p.options.Application[:60])
		p.wantNoProblem(t)
		ours.Close()

		p.startBinlogReader(t, taken, "kafkasync other/shop")
		p.wantProblem(t, fails, "M10", `"kafkasync other/shop"`)
	})
}

// startBinlogReader starts a binlog reader with a server id and name. It runs until the test ends.
func (ct *checkTarget) startBinlogReader(t *testing.T, id uint32, name string) *replication.BinlogSyncer {
	t.Helper()
	host, port, err := net.SplitHostPort(ct.server.Addr())
	if err != nil {
		t.Fatal(err)
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		t.Fatal(err)
	}

	reader := replication.NewBinlogSyncer(replication.BinlogSyncerConfig{
		ServerID: id, Flavor: ct.server.Flavour(), Host: host,
		Port: uint16(number), User: ct.user, Password: "secret", Localhost: name,
		Logger: slog.New(slog.DiscardHandler),
	})

	if _, err := reader.StartSync(gomysql.Position{Pos: 4}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(reader.Close)
	return reader
}

// wantNoProblem fails if there is a problem, except for XA transactions of other tests on the
// server.
func (ct *checkTarget) wantNoProblem(t *testing.T) {
	t.Helper()
	left := slices.DeleteFunc(ct.problems(t), func(f kafkasync.Finding) bool { return f.ID == "M31" })
	if len(left) > 0 {
		t.Errorf("got %+v, want no problem", left)
	}
}

func TestCheck_ValidatesCheckpoint(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	for _, flavour := range []string{mysql.MySQL, mysql.MariaDB} {
		t.Run(flavour, func(t *testing.T) {
			p := newCheckTarget(t, startServer(t, displayName(flavour), nil))
			var at source.Position
			p.options.Checkpoint = func(context.Context) (source.Position, error) { return at, nil }
			p.wantNoProblem(t)

			at = map[string]source.Position{
				mysql.MySQL: "mysql:3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23", mysql.MariaDB: "mariadb:0-77-100000",
			}[flavour]
			found := p.wantProblem(t, fails, "M16", "")
			if !strings.Contains(found.Fix, "kafkasync recover shop --new-slot") ||
				flavour == mysql.MariaDB && !strings.Contains(found.Fix, "while the pipeline waits") {
				t.Errorf("got %+v, want a fix that says how to recover", found)
			}

			at = source.Position("nonsense")
			f := p.problems(t)
			if len(f) != 1 || f[0].ID != "M16" || !strings.Contains(f[0].What, "a different kind of database") {
				t.Errorf("got %+v, want a position that cannot be read", f)
			}
		})
	}
}

func TestCheck_RequiresReplicaToLogUpdates(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	for _, flavour := range []string{mysql.MySQL, mysql.MariaDB} {
		t.Run(flavour, func(t *testing.T) {
			primary := startServer(t, displayName(flavour), nil)
			p := newCheckTarget(t, primary)

			setting := map[string]string{mysql.MySQL: "log_replica_updates", mysql.MariaDB: "log_slave_updates"}[flavour]
			replica, err := primary.StartReplica(t.Context(), devstack.MySQLConfig{Settings: map[string]string{setting: "OFF"}})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				if err := replica.Close(); err != nil {
					t.Error(err)
				}
			})

			p.cfg.URL = strings.Replace(p.cfg.URL, primary.Addr(), replica.Addr(), 1)
			p.wantProblem(t, fails, "M11", "does not log replicated changes")

			p.cfg.URL = strings.Replace(p.cfg.URL, replica.Addr(), replica.Addr()+","+primary.Addr(), 1)
			p.wantProblem(t, fails, "M11", "the standby at "+replica.Addr())

			p.cfg.URL = strings.Replace(p.cfg.URL, ","+primary.Addr(), ",127.0.0.1:1", 1)
			p.wantProblem(t, fails, "M19", "nothing is listening")

			wantWritableRead(t, primary, replica)
		})
	}
}

// By default, MariaDB does not log replicated changes.
func TestCheck_RequiresLogReplicaUpdatesOnServerThatMayBecomeReplica(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	p := newCheckTarget(t, startServer(t, "MariaDB", map[string]string{"log_slave_updates": "OFF"}))
	p.wantNoProblem(t)

	alone := p.cfg.URL
	p.cfg.URL = strings.Replace(alone, "@", "@127.0.0.1:1,", 1)
	p.wantProblem(t, warns, "M11", "becomes a replica, it will not log replicated changes: log_slave_updates is OFF")

	p.cfg.URL = alone
	// One of several primaries.
	p.execAsRoot(t, "CHANGE MASTER 'east' TO MASTER_HOST = '127.0.0.1', MASTER_PORT = 1")
	p.wantProblem(t, fails, "M11", "does not log replicated changes")
}

func TestCheck_ReportsXATransactions(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	p := newCheckTarget(t, startServer(t, displayName(mysql.MySQL), nil))
	p.execAsRoot(t,
		"XA START 'one'; INSERT INTO products (id) VALUES (1); XA END 'one'; XA PREPARE 'one'; XA COMMIT 'one'")
	p.wantProblem(t, warns, "M31", "1 were prepared")
}

func TestCheck_SuggestsNarrowerGrantsIfUserHasAllPrivileges(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		p := newCheckTarget(t, server)
		p.execAsRoot(t, "GRANT ALL PRIVILEGES ON *.* TO "+p.user)

		i := slices.IndexFunc(p.check(t), func(f kafkasync.Finding) bool {
			return f.ID == "M32" && strings.Contains(f.What, "has all privileges") && f.Fix != ""
		})
		if i < 0 {
			t.Errorf("got %+v, want M32 with narrower grants", p.check(t))
		}
	})
}
