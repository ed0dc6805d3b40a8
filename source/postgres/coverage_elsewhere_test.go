package postgres_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
)

// openSource starts a stream, and also returns its source.
func (db *database) openSource(t *testing.T, selector source.Selector) (*postgres.Source, *streamRecorder) {
	t.Helper()
	s, memory, head := db.prepareFirstStart(t, selector)
	return s, openRecorder(t, s, head, memory.AfterPipelineRestart())
}

// awaitProblem waits until the source reports a problem of the table that contains a text.
func awaitProblem(t *testing.T, s *postgres.Source, table, text string) (problem error) {
	t.Helper()
	eventually(t, func() bool {
		problem = s.CaptureProblems()[table]
		return strings.Contains(fmt.Sprint(problem), text)
	})
	return problem
}

// wantInterrupted fails the test if the table still counts as captured.
func wantInterrupted(t *testing.T, p *streamRecorder, table string) {
	t.Helper()
	captured := p.memory.CapturedTables()
	if slices.ContainsFunc(captured, func(c source.Coverage) bool { return c.Table == table && c.Until == "" }) {
		t.Errorf("got %+v, want the capture of %s to be interrupted", captured, table)
	}
}

// The gate has no Postgres 19, so this test writes the catalog rows of FOR ALL TABLES EXCEPT.
func TestCheck_ReportsTableThatPublicationExcludes(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.runSQL(t, `CREATE TABLE keyless (id int);
		CREATE PUBLICATION shop FOR TABLE products, keyless WITH (publish_via_partition_root = true);
		UPDATE pg_publication SET puballtables = true;`)

	got := p.requireProblem(t, fails, "P08", "publication shop excludes public.products")
	if want := `SET ALL TABLES EXCEPT (TABLE ONLY "public"."keyless");`; !strings.Contains(got.Fix, want) {
		t.Errorf("got the fix %q, want %q", got.Fix, want)
	}
	if all := p.problems(t); len(all) != 1 {
		t.Errorf("got %+v, want no further problem: an excluded table needs no key", all)
	}
}

func TestStream_DoesNotCaptureTableThatPublicationExcludes(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE brands (id int PRIMARY KEY)")
	db.run(t, "CREATE PUBLICATION "+quoted(db.conn.Config().Database)+" FOR TABLE brands WITH (publish_via_partition_root = true)",
		"UPDATE pg_publication SET puballtables = true") // as in the test above

	s, p := db.openSource(t, columns{"public.t": nil, "public.brands": nil})
	_ = awaitProblem(t, s, "public.brands", "excludes public.brands")
	if got := covered(p.memory); !slices.Equal(got, []string{"public.t"}) {
		t.Errorf("got %q covered, want public.t alone", got)
	}
}

func TestStream_ResendsTableAfterItsExclusionOnPostgres19(t *testing.T) {
	tier.Set(t, tier.Postgres)
	db := connectTo(t, devtest.DatabaseOnPostgres(t, devtest.SharedPostgresOfVersion(t, "19")),
		"CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE brands (id int PRIMARY KEY)", "CREATE TABLE keyless (id int)")
	publication := quoted(db.conn.Config().Database)
	db.run(t, "CREATE PUBLICATION "+publication+" FOR ALL TABLES EXCEPT (TABLE keyless) WITH (publish_via_partition_root = true)")
	s, p := db.openSource(t, columns{"public.t": nil, "public.brands": nil})

	db.run(t, "ALTER PUBLICATION "+publication+" SET ALL TABLES EXCEPT (TABLE keyless, brands)", "INSERT INTO brands VALUES (1)")
	_, fault := kafkasync.FaultOf(awaitProblem(t, s, "public.brands", "excludes public.brands"))
	wantInterrupted(t, p, "public.brands")

	db.run(t, fault.Fix, "DELETE FROM keyless") // which fails unless the table stays excluded
	awaitGap(t, p.memory, "public.brands")
	db.run(t, "INSERT INTO brands VALUES (2)")
	p.wantLines(t, "public.brands c id=2")
	eventually(t, func() bool { return len(s.CaptureProblems()) == 0 })
}

// citusCatalog stands in for Citus, of which Debian has no package. It has the column that is read.
const citusCatalog = `SET allow_system_table_mods = on;
	CREATE TABLE pg_catalog.pg_dist_partition (logicalrelid regclass NOT NULL);
	GRANT SELECT ON pg_catalog.pg_dist_partition TO PUBLIC;`

func TestStream_StopsCapturingTableThatCitusDistributes(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, citusCatalog, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE early (id int PRIMARY KEY)",
		"CREATE TABLE late (id int PRIMARY KEY)", "INSERT INTO pg_dist_partition VALUES ('early')")

	s, p := db.openSource(t, columns{"public.t": nil, "public.early": nil, "public.late": nil})
	_ = awaitProblem(t, s, "public.early", "a Citus table")
	if got := covered(p.memory); !slices.Equal(got, []string{"public.late", "public.t"}) {
		t.Errorf("got %q covered, want the ordinary tables", got)
	}

	db.run(t, "INSERT INTO pg_dist_partition VALUES ('late')", "INSERT INTO t VALUES (1)")
	_ = awaitProblem(t, s, "public.late", "a Citus table")
	wantInterrupted(t, p, "public.late")
	p.wantLines(t, "public.t c id=1")
}

func TestCheck_ReportsCitusTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.runSQL(t, citusCatalog)
	p.requireNoProblems(t)

	p.runSQL(t, "INSERT INTO pg_dist_partition VALUES ('products');")
	p.requireProblem(t, fails, "P14", "a Citus table")
}

// storeOf is a selector whose table `read` has no rule, and is captured only for a store.
type storeOf struct {
	columns

	read string
}

func (s storeOf) HasConsumers(table string) bool { return table != s.read }

// wantEmptyHypertableReported checks that only the hypertable with a rule is a problem, and that
// both stay captured, as a store needs.
func wantEmptyHypertableReported(t *testing.T, db *database) {
	t.Helper()
	s, p := db.openSource(t, storeOf{columns{"public.ruled": nil, "public.stored": nil}, "public.stored"})

	got := s.CaptureProblems()
	if len(got) != 1 || !strings.Contains(fmt.Sprint(got["public.ruled"]), "hypertable") {
		t.Errorf("got the problems %v, want only that public.ruled is a hypertable", got)
	}
	if !errors.As(got["public.ruled"], new(source.RulesOnlyError)) {
		t.Errorf("got %#v, want a problem that leaves stores alone", got["public.ruled"])
	}
	if got := covered(p.memory); len(got) != 2 {
		t.Errorf("got %q covered, want both tables", got)
	}
}

const timeSeries = "CREATE TABLE ruled (at timestamptz PRIMARY KEY); CREATE TABLE stored (at timestamptz PRIMARY KEY)"

// The gate has no TimescaleDB, so a view stands in for its list of hypertables.
func TestStream_ReportsRuleForEmptyHypertable(t *testing.T) {
	tier.Set(t, tier.Integration)
	wantEmptyHypertableReported(t, newDatabase(t, timeSeries, `CREATE SCHEMA timescaledb_information;
		CREATE VIEW timescaledb_information.hypertables (hypertable_schema, hypertable_name) AS
			VALUES ('public'::name, 'ruled'::name), ('public', 'stored')`))
}

func TestStream_ReportsRuleForEmptyHypertableOfTimescaleDB(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s := startServerOfVersion(t, devstack.PostgresWithTimescale, map[string]string{
		"shared_preload_libraries": "timescaledb", "timescaledb.telemetry_level": "off",
	})

	db := connectTo(t, s.url("postgres"), "CREATE EXTENSION timescaledb", timeSeries,
		"SELECT create_hypertable('ruled', by_range('at')), create_hypertable('stored', by_range('at'))")
	wantEmptyHypertableReported(t, db)

	p := newCheckFixture(t, db.url) // its role is an ordinary one
	p.runSQL(t, "SELECT create_hypertable('products', by_range('id', 1000));")
	p.requireProblem(t, warns, "P14", "public.products is a TimescaleDB hypertable")
}
