package postgres_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// covered returns the stored coverage: "public.t", or "public.t until P" if it is interrupted.
// Dropped tables are omitted.
func covered(memory *sourcetest.FakeState) []string {
	var list []string
	for _, c := range memory.CapturedTables() {
		if c.IsDropped() {
			continue
		}
		if c.Until != "" {
			c.Table += " until " + string(c.Until)
		}
		list = append(list, c.Table)
	}
	slices.Sort(list)
	return list
}

// awaitGap waits until a table has a gap, and returns it. The test fails if there are several.
func awaitGap(t *testing.T, memory *sourcetest.FakeState, table string) source.Gap {
	t.Helper()
	var found []source.Gap
	eventually(t, func() bool {
		found = slices.DeleteFunc(memory.Gaps(), func(g source.Gap) bool { return g.Table != table })
		return len(found) > 0
	})
	if len(found) != 1 {
		t.Fatalf("got the gaps %+v, want one", found)
	}
	return found[0]
}

// lsnOf returns the LSN in a position or in Change.Place.
func lsnOf(t *testing.T, url, text string) uint64 {
	t.Helper()
	parts := strings.Split(text, ":")
	var lsn uint64
	if _, err := fmt.Sscan(query(t, url, "SELECT '"+parts[len(parts)-1]+"'::pg_lsn - '0/0'"), &lsn); err != nil {
		t.Fatalf("%q: %v", text, err)
	}
	return lsn
}

func TestCapture_InitialTablesHaveNoMissedChanges(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)", `CREATE TABLE "Odd.Name" (id int PRIMARY KEY)`)
	p := db.startStream(t, columns{"public.t": nil, `public."Odd.Name"`: nil})

	db.run(t, "INSERT INTO t VALUES (1)")
	p.wantLines(t, "public.t c id=1")
	if got, want := covered(p.memory), []string{`public."Odd.Name"`, "public.t"}; !slices.Equal(got, want) {
		t.Errorf("got %q covered, want %q", got, want)
	}
	if gaps := p.memory.Gaps(); len(gaps) != 0 {
		t.Errorf("got the gaps %+v, want none", gaps)
	}
}

// A table that is created while the WAL is read is covered within seconds, and
// the gap ends before the first change that is certain to be published.
func TestCapture_RecordsEarlierChangesOfNewTableAsMissed(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	p := db.startStream(t, columns{"public.t": nil, "public.late": nil})

	db.run(t, "BEGIN", "CREATE TABLE late (id int PRIMARY KEY)", "INSERT INTO late VALUES (1)", "COMMIT")
	gap := awaitGap(t, p.memory, "public.late")
	if gap.From != "" || gap.To == "" {
		t.Errorf("got the gap %+v, want one from the table's beginning to where its coverage begins", gap)
	}
	if got, want := covered(p.memory), []string{"public.late", "public.t"}; !slices.Equal(got, want) {
		t.Errorf("got %q covered, want %q", got, want)
	}

	db.run(t, "INSERT INTO late VALUES (2)", "INSERT INTO t VALUES (1)")
	for !slices.Contains(p.lines, "public.t c id=1") {
		p.readLines(t, len(p.lines)+1)
	}
	if !slices.Contains(p.lines, "public.late c id=2") {
		t.Errorf("got %q, want the change after the gap", p.lines)
	}
}

// A transaction that was open when the table was added to the publication may
// have written rows that the server does not send, and may commit them at any time.
func TestCapture_NewTableWaitsForOlderOpenTransactions(t *testing.T) {
	tier.Set(t, tier.Integration)
	for _, read := range []bool{true, false} {
		t.Run(fmt.Sprintf("the server decodes the table before the older transaction %t", read), func(t *testing.T) {
			testOlderTransaction(t, read)
		})
	}
}

func testOlderTransaction(t *testing.T, read bool) {
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE late (id int PRIMARY KEY)")
	wanted := columns{"public.t": nil}
	p := db.startStream(t, wanted)
	db.closeRecorder(t, p)

	open, err := pgx.Connect(t.Context(), db.url)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = open.Close(context.WithoutCancel(t.Context())) }()
	if _, err := open.Exec(t.Context(), "BEGIN; INSERT INTO late VALUES (0)"); err != nil {
		t.Fatal(err)
	}

	wanted["public.late"] = nil
	p = db.resumeStream(t, wanted, p)
	if read {
		db.run(t, "INSERT INTO late VALUES (1)")
		p.wantLines(t, "public.late c id=1") // published although the table is not covered yet
	} else {
		eventually(t, func() bool { return query(t, db.url, "SELECT count(*) FROM pg_publication_rel") == "2" })
	}

	if got, want := covered(p.memory), []string{"public.t"}; !slices.Equal(got, want) {
		t.Errorf("got %q covered while an older transaction is open, want %q", got, want)
	}

	var end string // after the commit, the WAL may already have grown beyond the gap
	_, err = open.Exec(t.Context(), "INSERT INTO late VALUES (2)")
	must(t, err)
	must(t, open.QueryRow(t.Context(), "SELECT pg_current_wal_insert_lsn()::text").Scan(&end))
	_, err = open.Exec(t.Context(), "COMMIT")
	must(t, err)

	gap := awaitGap(t, p.memory, "public.late")
	if lsnOf(t, db.url, string(gap.To)) <= lsnOf(t, db.url, end) {
		t.Errorf("got the gap %+v, want it to end after the older transaction, at %s", gap, end)
	}

	// After decoding the older transaction, the server must not have cached that the table is not
	// published.
	db.run(t, "INSERT INTO late VALUES (3)", "INSERT INTO t VALUES (1)")
	for !slices.Contains(p.lines, "public.t c id=1") {
		p.readLines(t, len(p.lines)+1)
	}
	if !slices.Contains(p.lines, "public.late c id=3") {
		t.Errorf("got %q, want the change after the gap", p.lines)
	}
}

// On an idle server, the end of a snapshot (pg_snapshot_xmax) is the id of the open transaction
// itself, not a higher one. So this test needs a server of its own.
func TestCapture_NewTableWaitsForOpenTransactionOnIdleServer(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	server := startServer(t, map[string]string{"autovacuum": "off"})
	if err := server.CreateDatabase(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}

	db := connectTo(t, server.url("shop"), "CREATE TABLE t (id int PRIMARY KEY)", "CREATE ROLE cdc LOGIN REPLICATION",
		"CREATE PUBLICATION shop FOR TABLE t WITH (publish_via_partition_root = true)")

	reader := *db
	// Use a role that cannot add the table.
	reader.url = strings.Replace(db.url, "postgres@", "cdc@", 1)
	s := reader.newSource(t, columns{"public.t": nil, "public.late": nil})
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}

	db.run(t, "CREATE TABLE late (id int PRIMARY KEY)")
	p := openRecorder(t, s, head, memory.AfterPipelineRestart())
	open := connectTo(t, db.url)
	db.run(t, "BEGIN", "ALTER PUBLICATION shop ADD TABLE late")
	open.run(t, "BEGIN", "INSERT INTO late VALUES (1)") // the server does not send this row
	db.run(t, "COMMIT")

	eventually(t, func() bool {
		const waiting = "the table is in the publication, and will be captured once"
		problem := fmt.Sprint(s.CaptureProblems()["public.late"])
		return slices.Contains(covered(p.memory), "public.late") || strings.Contains(problem, waiting)
	})

	// After the commit, the WAL may already have grown beyond the gap.
	end := query(t, db.url, "SELECT pg_current_wal_insert_lsn()")
	open.run(t, "COMMIT")
	gap := awaitGap(t, p.memory, "public.late")
	if lsnOf(t, db.url, string(gap.To)) <= lsnOf(t, db.url, end) {
		t.Errorf("got the gap %+v, want it to end after the transaction that was open, at %s", gap, end)
	}
}

func TestCapture_RecordsMissedChangesAfterTableLeavesPublication(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE u (id int PRIMARY KEY)")
	p := db.startStream(t, columns{"public.t": nil, "public.u": nil})
	publication := pgx.Identifier{db.conn.Config().Database}.Sanitize()

	db.run(t, "INSERT INTO t VALUES (1)", "INSERT INTO u VALUES (1)")
	p.wantLines(t, "public.t c id=1", "public.u c id=1")

	// In one transaction, because a refresh in between would add the table itself, and end the gap
	// before missing is read.
	db.run(t,
		"BEGIN",
		"ALTER PUBLICATION "+publication+" DROP TABLE t",
		"INSERT INTO t VALUES (2)",
		"ALTER PUBLICATION "+publication+" ADD TABLE t")
	missing := query(t, db.url, "SELECT pg_current_wal_insert_lsn()")
	db.run(t, "COMMIT")
	db.wantGapUpTo(t, p.memory, missing)

	if got, want := covered(p.memory), []string{"public.t", "public.u"}; !slices.Equal(got, want) {
		t.Errorf("got %q covered, want %q", got, want)
	}
	if gaps := p.memory.Gaps(); len(gaps) != 1 {
		t.Errorf("got the gaps %+v, want none of public.u", gaps)
	}
}

func TestCapture_RecordsMissedChangesAfterTableIsRecreated(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE u (id int PRIMARY KEY)")
	p := db.startStream(t, columns{"public.t": nil, "public.u": nil})

	db.run(t, "DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
	if gap := awaitGap(t, p.memory, "public.t"); gap.Kind != source.GapRecreated {
		t.Errorf("got the kind %q, want %q", gap.Kind, source.GapRecreated)
	}

	db.run(t, "INSERT INTO t VALUES (2)")
	p.readLines(t, 1)
	if last := p.lines[len(p.lines)-1]; last != "public.t c id=2" {
		t.Errorf("got %q, want the change after the gap", p.lines)
	}

	// Consumers still have the rows of u, so the new one has a gap although it is empty, also after
	// a restart.
	db.run(t, "DROP TABLE u")
	eventually(t, func() bool { return slices.Equal(covered(p.memory), []string{"public.t"}) })
	db.closeRecorder(t, p)

	p = db.resumeStream(t, columns{"public.t": nil, "public.u": nil}, p)
	db.run(t, "CREATE TABLE u (id int PRIMARY KEY)")
	if gap := awaitGap(t, p.memory, "public.u"); gap.Kind != source.GapRecreated || gap.To == "" {
		t.Errorf("got the gap %+v, want one because of %q", gap, source.CauseRecreated)
	}
}

// A publication that leaves out operations interrupts the coverage of all tables.
func TestCapture_RecordsMissedChangesIfPublicationOmitsOperations(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE u (id int PRIMARY KEY)")
	wanted := columns{"public.t": nil, "public.u": nil}
	p := db.startStream(t, wanted)
	publication := pgx.Identifier{db.conn.Config().Database}.Sanitize()

	db.run(t, "ALTER PUBLICATION "+publication+" SET (publish = 'insert')")
	err := p.readUntilError(t)
	if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), "omits some of the operations") {
		t.Fatalf("got %v, want to wait for the publication", err)
	}

	db.closeRecorder(t, p)
	db.run(t, "INSERT INTO t VALUES (1)", "DELETE FROM t")
	s := db.newSource(t, wanted)
	if _, err := s.Open(t.Context(), p.pos, p.memory.AfterPipelineRestart()); kafkasync.ClassOf(err) != kafkasync.Wait {
		t.Errorf("got %v, want to wait for the publication again", err)
	}

	db.run(t, "ALTER PUBLICATION "+publication+" SET (publish = 'insert, update, delete, truncate')")
	p = openRecorder(t, s, p.pos, p.memory.AfterPipelineRestart())
	for _, table := range []string{"public.t", "public.u"} {
		awaitGap(t, p.memory, table)
	}

	if got, want := covered(p.memory), []string{"public.t", "public.u"}; !slices.Equal(got, want) {
		t.Errorf("got %q covered, want %q", got, want)
	}
}

// The coverage is also interrupted if the publication was restored before the next refresh, or
// while no stream was open.
func TestCapture_RecordsMissedChangesIfPublicationBrieflyOmitsOperations(t *testing.T) {
	tier.Set(t, tier.Integration)
	for _, reading := range []bool{true, false} {
		t.Run(fmt.Sprintf("while it is read %t", reading), func(t *testing.T) {
			db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
			wanted := columns{"public.t": nil}
			p := db.startStream(t, wanted)
			db.run(t, "INSERT INTO t VALUES (1)")
			p.wantLines(t, "public.t c id=1")

			if !reading {
				db.closeRecorder(t, p)
			}
			publication := pgx.Identifier{db.conn.Config().Database}.Sanitize()
			// In one transaction, because a refresh in between would see the change and end the
			// stream.
			db.run(t, "BEGIN", "ALTER PUBLICATION "+publication+" SET (publish = 'insert')", "DELETE FROM t")
			missing := query(t, db.url, "SELECT pg_current_wal_lsn()")
			db.run(t, "ALTER PUBLICATION "+publication+" SET (publish = 'insert, update, delete, truncate')", "COMMIT")

			if !reading {
				p = db.resumeStream(t, wanted, p)
			}
			db.wantGapUpTo(t, p.memory, missing)
		})
	}
}

func TestCapture_RenamedTableStaysCapturedOnlyIfNewNameIsConfigured(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE u (id int PRIMARY KEY)")
	p := db.startStream(t, columns{"public.t": nil, "public.t2": nil, "public.u": nil})

	db.run(t, "ALTER TABLE t RENAME TO t2", "ALTER TABLE u RENAME TO other", "INSERT INTO t2 VALUES (1)")
	p.wantLines(t, "public.t2 c id=1")
	eventually(t, func() bool { return slices.Equal(covered(p.memory), []string{"public.t2"}) })
}

// A new table is published without our help if its whole schema is.
func TestCoverage_CapturesNewTableInPublishedSchema(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	name := pgx.Identifier{db.conn.Config().Database}.Sanitize()
	db.run(t, "CREATE PUBLICATION "+name+" FOR TABLES IN SCHEMA public WITH (publish_via_partition_root = true)")
	p := db.startStream(t, columns{"public.t": nil, "public.late": nil})

	db.run(t, "CREATE TABLE late (id int PRIMARY KEY)")
	eventually(t, func() bool { return slices.Equal(covered(p.memory), []string{"public.late", "public.t"}) })

	db.run(t, "INSERT INTO late VALUES (1)")
	p.wantLines(t, "public.late c id=1")
}

// A table that was published before its first row has missed nothing. A gap would cause a needless
// backfill.
func TestCapture_NewEmptyTableHasNoMissedChanges(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	p := db.startStream(t, columns{"public.t": nil, "public.late": nil, "public.parted": nil, "public.filled": nil})

	db.run(t, "CREATE TABLE late (id int PRIMARY KEY)", "CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY LIST (id)",
		"BEGIN",
		"CREATE TABLE parted_1 PARTITION OF parted FOR VALUES IN (1)",
		"CREATE TABLE filled (id int PRIMARY KEY)",
		"INSERT INTO filled VALUES (1)",
		"COMMIT")
	eventually(t, func() bool { return len(covered(p.memory)) == 4 })
	awaitGap(t, p.memory, "public.filled")
	if gaps := p.memory.Gaps(); len(gaps) != 1 {
		t.Errorf("got the gaps %+v, want none of the empty tables", gaps)
	}

	db.run(t, "INSERT INTO late VALUES (1)", "INSERT INTO parted VALUES (1)")
	p.wantLines(t, "public.late c id=1", "public.parted c id=1")
}

func TestCapture_RecordsMissedChangesIfTableIsUnpublishedBetweenRuns(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	wanted := columns{"public.t": nil}
	p := db.startStream(t, wanted)
	publication := pgx.Identifier{db.conn.Config().Database}.Sanitize()
	db.closeRecorder(t, p)

	db.run(t,
		"ALTER PUBLICATION "+publication+" DROP TABLE t",
		"INSERT INTO t VALUES (3)",
		"ALTER PUBLICATION "+publication+" ADD TABLE t")
	missing := query(t, db.url, "SELECT pg_current_wal_lsn()")
	db.wantGapUpTo(t, db.resumeStream(t, wanted, p).memory, missing)
}

// wantGapUpTo waits until public.t has a gap, and checks that the gap contains the LSN at.
func (db *database) wantGapUpTo(t *testing.T, memory *sourcetest.FakeState, at string) {
	t.Helper()
	gap := awaitGap(t, memory, "public.t")
	if gap.From != "" || lsnOf(t, db.url, string(gap.To)) < lsnOf(t, db.url, at) {
		t.Errorf("got the gap %+v, want one of the whole table that ends after %s", gap, at)
	}
}

// A change of the publication between an inventory and the addition of another table must be found
// by the next refresh.
func TestCapture_RecordsMissedChangesIfTableIsUnpublishedWhileAnotherIsAdded(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE left_at (lsn pg_lsn)")
	p := db.startStream(t, columns{"public.t": nil, "public.late": nil})
	publication := pgx.Identifier{db.conn.Config().Database}.Sanitize()

	db.run(t, `CREATE FUNCTION take_out() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
			IF NOT EXISTS (SELECT FROM left_at) THEN
				INSERT INTO left_at VALUES (pg_current_wal_insert_lsn());
				ALTER PUBLICATION `+publication+` DROP TABLE t;
				INSERT INTO t VALUES (1);
			END IF;
		END $$`,
		"CREATE EVENT TRIGGER take_out ON ddl_command_end WHEN TAG IN ('ALTER PUBLICATION') EXECUTE FUNCTION take_out()",
		"CREATE TABLE late (id int PRIMARY KEY)")

	awaitGap(t, p.memory, "public.t")
	db.wantGapUpTo(t, p.memory, query(t, db.url, "SELECT lsn FROM left_at"))
}

func TestCapture_DistinguishesTableNamesThatContainDots(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t,
		`CREATE SCHEMA "public.v1"`,
		`CREATE TABLE "public.v1".orders (id int PRIMARY KEY)`,
		`CREATE TABLE "v1.orders" (id int PRIMARY KEY)`)
	rules, err := route.New("shop", []route.Rule{{Match: "public.*"}}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}
	p := db.startStream(t, rules)

	db.run(t,
		`INSERT INTO "public.v1".orders VALUES (1)`,
		`INSERT INTO "v1.orders" VALUES (2)`,
		`TRUNCATE "v1.orders"`,
		`CREATE TABLE "v2.items" (id int PRIMARY KEY)`)
	p.wantLines(t, `public."v1.orders" c id=2`, `public."v1.orders" t`)

	want := []string{`public."v1.orders"`, `public."v2.items"`}
	// This shows that the new table was added to the publication.
	eventually(t, func() bool { return slices.Equal(covered(p.memory), want) })
}
