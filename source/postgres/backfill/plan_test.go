package backfill

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
)

// The category's rows are at the end of the key range, but the planner assumes that they are spread
// evenly.
func TestReader_SelectiveConditionUsesIndex(t *testing.T) {
	tier.Set(t, tier.Integration)
	conn := pgtest.Connect(t,
		`CREATE TABLE items (id int PRIMARY KEY, category int)`,
		`INSERT INTO items SELECT n, CASE WHEN n > 18000 THEN 7 ELSE n % 7 END FROM generate_series(1, 20000) n`,
		`CREATE INDEX by_category ON items (category)`,
		`ANALYZE items`)

	reader := &Reader{conn: conn, selector: pgtest.Select(pgtest.Columns{"public.items": {"id"}}), plans: map[string]*pagePlan{}}
	plan, err := reader.getOrBuildPlan(t.Context(), "public.items")
	if err != nil {
		t.Fatal(err)
	}

	sql, _, err := plan.pageSQL(rowSet{from: "items"}, source.Page{Table: "public.items", Where: "category = 7", Indexed: true, Limit: 50})
	if err != nil {
		t.Fatal(err)
	}

	rows, err := conn.Query(t.Context(), "EXPLAIN "+sql)
	if err != nil {
		t.Fatal(err)
	}
	lines, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if how := strings.Join(lines, "\n"); err != nil || !strings.Contains(how, "by_category") ||
		strings.Contains(how, "items_pkey") {
		t.Errorf("got %v and\n%s\nwant the index by_category", err, how)
	}
}

func TestReader_PlansManyTablesLikeEachAlone(t *testing.T) {
	tier.Set(t, tier.Integration)
	conn := pgtest.Connect(t,
		`CREATE DOMAIN code AS bigint`,
		`CREATE TABLE items (id code PRIMARY KEY)`,
		`CREATE TABLE bare (id int)`,
		`CREATE SCHEMA "T.1"`,
		`CREATE TABLE "T.1".items (id int PRIMARY KEY) PARTITION BY RANGE (id)`,
		`CREATE TABLE "T.1".part PARTITION OF "T.1".items DEFAULT`,
		`INSERT INTO "T.1".items VALUES (1), (2)`,
		`ANALYZE "T.1".part`)
	selector := pgtest.Select(pgtest.Columns{"public.items": {"id"}, `"T.1".items`: {"id"}, "public.bare": {"id"}})

	together := &Reader{conn: conn, selector: selector, plans: map[string]*pagePlan{}}
	together.PlanTables(t.Context(), []string{"public.bare", "public.gone", "public.items", `"T.1".items`})

	for table, rows := range map[string]int64{"public.items": -1, `"T.1".items`: 2} {
		alone := &Reader{conn: conn, selector: selector, plans: map[string]*pagePlan{}}
		want, err := alone.getOrBuildPlan(t.Context(), table)
		if err != nil {
			t.Fatal(err)
		}

		got := together.plans[table]
		if got == nil || got.shape != want.shape || !reflect.DeepEqual(got.table, want.table) || got.total != rows {
			t.Errorf("%s: got %+v, want %+v with %d rows", table, got, want, rows)
		}
	}
}

// Servers may translate their messages.
func TestReader_RecognizesRowLevelSecurityErrorWithLocalizedMessage(t *testing.T) {
	refused := &pgconn.PgError{
		Code:    "42501",
		Message: "Policy für Sicherheit auf Zeilenebene für Tabelle »t« würde Auswirkung auf die Anfrage haben",
		Routine: "check_enable_rls",
	}

	err := new(pagePlan).classifyReadError(refused, source.Page{Table: "public.t"}, "cdc")
	if !strings.Contains(err.Error(), `ALTER ROLE "cdc" BYPASSRLS`) {
		t.Errorf("got %v, want the statement that shows the rows", err)
	}
}

func TestReader_AdvisesRaisingMaxLocksWhenPostgresRunsOutOfLocks(t *testing.T) {
	refused := &pgconn.PgError{
		Code: "53200", Message: "out of shared memory", Hint: "You might need to increase max_locks_per_transaction.",
	}
	err := new(pagePlan).classifyReadError(refused, source.Page{Table: "public.t", Where: "id > 1"}, "cdc")
	if kafkasync.ClassOf(err) != kafkasync.Wait || !errors.Is(err, source.ErrExhausted) ||
		!strings.Contains(err.Error(), "raise max_locks_per_transaction") {
		t.Errorf("got %v, want a fault of class wait that names the setting", err)
	}
}
