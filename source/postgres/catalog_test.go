package postgres

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/postgres/slot"
)

func all(string) bool { return true }

func TestListTables_OmitsViewsAndTemporaryTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	conn := pgtest.Connect(t,
		`CREATE SCHEMA "my shop"`,
		`CREATE TABLE "my shop"."Order.Lines" (line int, "order" uuid, gone int,
			sum int GENERATED ALWAYS AS (line * 2) STORED, note varchar(20) NOT NULL, PRIMARY KEY ("order", line))`,
		`ALTER TABLE "my shop"."Order.Lines" DROP COLUMN gone`,
		`CREATE TEMP TABLE passing (id int)`,
		`CREATE VIEW v AS SELECT 1`,
		`CREATE TABLE parent (id int PRIMARY KEY)`,
		`CREATE TABLE child () INHERITS (parent)`,
	)

	_, found, err := catalog.List(t.Context(), conn, all)
	if err != nil {
		t.Fatal(err)
	}
	wantNames := []string{`my shop."Order.Lines"`, "public.child", "public.parent"}
	if got := catalog.Names(found); !slices.Equal(got, wantNames) {
		t.Fatalf("got %v, want %v", got, wantNames)
	}

	lines := found[0]
	if got, want := lines.PrimaryKey(), []string{"order", "line"}; !slices.Equal(got, want) {
		t.Errorf("got the primary key %v, want it in the order of the key, %v", got, want)
	}
	if got, want := lines.QuotedName(), `"my shop"."Order.Lines"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}

	var columns []string
	for _, c := range lines.Columns {
		text := c.Name + " " + c.TypeName
		if c.NotNull {
			text += " not null"
		}
		if c.Generated != 0 {
			text += " generated " + string(c.Generated)
		}
		columns = append(columns, text)
	}
	want := []string{
		"line integer not null", "order uuid not null",
		"sum integer generated s", "note character varying(20) not null",
	}
	if !slices.Equal(columns, want) {
		t.Errorf("got %q, want %q", columns, want)
	}

	if !lines.HasUsableReplicaIdentity() || found[1].HasUsableReplicaIdentity() || !found[2].HasUsableReplicaIdentity() {
		t.Error("got a usable replica identity on the child or none on a table with a key, want none inherited")
	}

	if _, none, err := catalog.List(t.Context(), conn, func(string) bool { return false }); err != nil || len(none) != 0 {
		t.Errorf("got %v, %v, want no table", none, err)
	}
}

func TestTable_NeedsReplicaIdentityOnEveryPartition(t *testing.T) {
	tier.Set(t, tier.Integration)
	conn := pgtest.Connect(t,
		`CREATE TABLE e (id int, day int, PRIMARY KEY (id, day)) PARTITION BY RANGE (day)`,
		`CREATE TABLE e_1 PARTITION OF e FOR VALUES FROM (1) TO (2)`,
		`CREATE TABLE e_2 PARTITION OF e FOR VALUES FROM (2) TO (3) PARTITION BY RANGE (id)`,
		`CREATE SCHEMA old`,
		`CREATE TABLE old.e_2a PARTITION OF e_2 FOR VALUES FROM (1) TO (9)`,
		// The replica identities of partitioned tables themselves are never used.
		`ALTER TABLE e REPLICA IDENTITY NOTHING`, `ALTER TABLE e_2 REPLICA IDENTITY NOTHING`,
	)

	inspect := func() catalog.Table {
		t.Helper()
		_, found, err := catalog.List(t.Context(), conn, all)
		if err != nil || len(found) != 1 || found[0].Name != "public.e" {
			t.Fatalf("got %+v, %v, want only the root", found, err)
		}
		return found[0]
	}

	e := inspect()
	var leaves []string
	for _, l := range e.Leaves {
		leaves = append(leaves, l.Name)
	}
	if want := []string{"old.e_2a", "public.e_1"}; !slices.Equal(leaves, want) {
		t.Errorf("got the leaves %v, want %v", leaves, want)
	}
	if got := e.IdentityColumns(); !e.HasUsableReplicaIdentity() || !slices.Equal(got, []string{"id", "day"}) {
		t.Errorf("got usable %v, identity %v, want the key", e.HasUsableReplicaIdentity(), got)
	}

	for _, change := range []string{
		`ALTER TABLE e_1 REPLICA IDENTITY FULL`,
		`CREATE UNIQUE INDEX one ON old.e_2a (day)`, `ALTER TABLE old.e_2a REPLICA IDENTITY USING INDEX one`,
	} {
		if _, err := conn.Exec(t.Context(), change); err != nil {
			t.Fatal(err)
		}
	}
	e = inspect()
	if !e.HasUsableReplicaIdentity() || !slices.Equal(e.IdentityColumns(), []string{"day"}) {
		t.Errorf("got usable %v, identity %v, want what all leaves have: day",
			e.HasUsableReplicaIdentity(), e.IdentityColumns())
	}

	if _, err := conn.Exec(t.Context(), `ALTER TABLE old.e_2a REPLICA IDENTITY NOTHING`); err != nil {
		t.Fatal(err)
	}
	e = inspect()
	if e.HasUsableReplicaIdentity() {
		t.Error("got a usable replica identity, want none because one leaf lacks it")
	}
}

func TestListTables_ToleratesConcurrentDDL(t *testing.T) {
	tier.Set(t, tier.Integration)
	conn := pgtest.Connect(t, `CREATE TABLE e (id int PRIMARY KEY) PARTITION BY RANGE (id)`,
		`CREATE TABLE e_1 PARTITION OF e FOR VALUES FROM (1) TO (2)`)

	other, err := pgx.ConnectConfig(t.Context(), conn.Config())
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close(t.Context(), other)

	tx, err := other.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := tx.Exec(t.Context(), `LOCK TABLE e, e_1 IN ACCESS EXCLUSIVE MODE`); err != nil {
		t.Fatal(err)
	}

	// A query that waited for the lock would fail here.
	if _, err := conn.Exec(t.Context(), `SET lock_timeout = '100ms'`); err != nil {
		t.Fatal(err)
	}
	if _, found, err := catalog.List(t.Context(), conn, all); err != nil || len(found) != 1 || len(found[0].Leaves) != 1 {
		t.Errorf("got %+v, %v, want the table and its partition", found, err)
	}

	if err := tx.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func TestFindSlot_ReadsStateOrReturnsNil(t *testing.T) {
	tier.Set(t, tier.Integration)
	conn := pgtest.Connect(t)
	name := conn.Config().Database
	if s, err := slot.Find(t.Context(), conn, name); s != nil || err != nil {
		t.Errorf("got %v, %v, want no slot and no error", s, err)
	}

	_, err := conn.Exec(t.Context(), `SELECT pg_create_logical_replication_slot(current_database()::name, 'pgoutput')`)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if _, err := conn.Exec(t.Context(), `SELECT pg_drop_replication_slot(current_database()::name)`); err != nil {
			t.Error(err)
		}
	}()

	s, err := slot.Find(t.Context(), conn, name)
	if err != nil || s == nil {
		t.Fatalf("got %v, %v, want the slot", s, err)
	}
	if s.Plugin != "pgoutput" || s.Database != name || s.Temporary || s.TwoPhase || s.ActivePID != 0 ||
		s.WALStatus != "reserved" || s.WhyUnreadable() != "" {
		t.Errorf("got %+v, want a healthy slot of ours", s)
	}
	if s.Restart == 0 || s.ConfirmedFlush < s.Restart {
		t.Errorf("got restart %s and confirmed %s, want both set and in this order", s.Restart, s.ConfirmedFlush)
	}
}

// afterQuery is a pgx.QueryTracer that calls a function once, after the first query with some text.
type afterQuery struct {
	text    string
	then    func()
	matches bool
}

func (a *afterQuery) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	a.matches = a.then != nil && strings.Contains(data.SQL, a.text)
	return ctx
}

func (a *afterQuery) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {
	if a.matches {
		a.then()
		a.then = nil
	}
}

func TestList_PartitionDroppedMeanwhileKeepsItsKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	application := pgtest.Connect(t,
		"CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id)", "CREATE TABLE low PARTITION OF t DEFAULT")

	settings := application.Config()
	tracer := &afterQuery{text: "WITH RECURSIVE tree", then: func() { pgtest.Exec(t, application, "DROP TABLE low") }}
	settings.Tracer = tracer
	conn, err := pgx.ConnectConfig(t.Context(), settings)
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close(t.Context(), conn)

	_, found, err := catalog.List(t.Context(), conn, func(name string) bool { return name == "public.t" })
	if err != nil || tracer.then != nil {
		t.Fatalf("got %v, want a listing during which the partition is dropped", err)
	}
	if keyless := found[0].RelationWithBadIdentity(); keyless != nil {
		t.Errorf("got %s without a replica identity, want all partitions with their keys", keyless.Name)
	}
}
