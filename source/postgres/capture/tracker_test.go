package capture

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// trackerFixture is a Tracker without a stream, so that the test decides when it refreshes.
type trackerFixture struct {
	*Tracker

	conn   *pgx.Conn
	state  *State
	memory *sourcetest.FakeState
}

// newTrackerFixture opens a Tracker for a new pipeline, in a database of its own.
func newTrackerFixture(t *testing.T, selector source.Selector, schema ...string) *trackerFixture {
	t.Helper()
	ctx := t.Context()
	conn := pgtest.Connect(t, schema...)
	memory := sourcetest.NewState()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	// A first start, without the slot, which the tracker does not use.
	id, err := server.Identify(ctx, conn.PgConn())
	check(err)
	publisher := NewPublisher(server.Config{Slot: "shop", Publication: "shop"}, conn.Config(), selector)
	found, err := publisher.TablesToPublishAtFirstStart(ctx, conn, nil)
	check(err)
	check(publisher.Ensure(ctx, conn, found, nil))
	check(publisher.SaveInitialCapturedTables(ctx, conn, memory, found, id.Position))

	state := NewState(publisher, &server.Dialer{Settings: conn.Config()}, slog.New(slog.DiscardHandler), false)
	ct := &trackerFixture{Tracker: state.NewTracker(memory), conn: conn, state: state, memory: memory}
	_, err = ct.Start(ctx, conn, id.Position)
	check(err)
	ct.NewDecoder(conn.Config()) // lets the skipped tables query the catalog
	return ct
}

func (f *trackerFixture) run(t *testing.T, statements ...string) {
	t.Helper()
	pgtest.Exec(t, f.conn, statements...)
}

func (f *trackerFixture) refreshOnce(t *testing.T) {
	t.Helper()
	if err := f.Poll(t.Context(), f.conn); err != nil {
		t.Fatal(err)
	}

	const reached = math.MaxUint64 // there is no stream to wait for
	if err := f.Migrations.Judge(t.Context(), f.conn, reached); err != nil {
		t.Fatal(err)
	}
}

// refreshUntil refreshes until done returns true. A table joins only after older transactions have
// ended, including the server's own maintenance. The periodic retry is disabled, so only catalog
// changes have an effect.
func (f *trackerFixture) refreshUntil(t *testing.T, done func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for !done() {
		f.retryAt = time.Now().Add(time.Hour)
		f.refreshOnce(t)
		if !wait.For(ctx, 10*time.Millisecond) {
			t.Fatalf("timed out: got %+v covered, the gaps %+v and the problems %q",
				f.memory.CapturedTables(), f.memory.Gaps(), f.problems)
		}
	}
}

// covers reports whether exactly these tables are covered, without an interruption.
func (f *trackerFixture) covers(names ...string) bool {
	covered := map[string]bool{}
	for _, c := range f.memory.CapturedTables() {
		if !c.IsDropped() {
			covered[c.Table] = c.Until == "" && !covered[c.Table]
		}
	}
	for _, name := range names {
		if !covered[name] {
			return false
		}
	}
	return len(covered) == len(names)
}

// refreshUntil shows that none of these tables waits for publishRetryInterval.
func TestCoverageTracker_CapturesTableOnceItGetsPrimaryKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	ct := newTrackerFixture(t, pgtest.Select(pgtest.Columns{"public.t": nil, "public.bare": nil, "public.other": nil}),
		"CREATE TABLE t (id int PRIMARY KEY)")

	ct.run(t, "CREATE TABLE bare (id int)", "CREATE TABLE other (id int PRIMARY KEY)")
	ct.refreshUntil(t, func() bool { return ct.covers("public.other", "public.t") })

	ct.run(t, "ALTER TABLE bare ADD PRIMARY KEY (id)")
	ct.refreshUntil(t, func() bool { return ct.covers("public.bare", "public.other", "public.t") })

	ct.run(t, "ALTER TABLE t DROP CONSTRAINT t_pkey")
	ct.refreshUntil(t, func() bool { return !ct.lastInventory.byName("public.t").Published })
	ct.run(t, "ALTER TABLE t ADD PRIMARY KEY (id)")
	ct.refreshUntil(t, func() bool { return ct.covers("public.bare", "public.other", "public.t") })
}

// A publication holds a partitioned table with all of its partitions. Without a key, one of them
// makes UPDATE fail.
func TestCoverageTracker_UnpublishesTableWithKeylessPartition(t *testing.T) {
	tier.Set(t, tier.Integration)
	router, err := route.New("shop", []route.Rule{
		{Match: "public.t", Key: []string{"id"}, Payload: []route.Column{{Name: "id", Source: "id"}}},
		{Match: "public.*"},
	}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	ct := newTrackerFixture(t, router,
		"CREATE TABLE other (id int PRIMARY KEY)",
		"CREATE TABLE t (id int NOT NULL, at int) PARTITION BY RANGE (at)",
		"CREATE TABLE a PARTITION OF t (PRIMARY KEY (id)) FOR VALUES FROM (0) TO (10)")

	ct.run(t, "CREATE TABLE b PARTITION OF t FOR VALUES FROM (10) TO (20)", "INSERT INTO t VALUES (1, 1), (2, 12)")
	const update = "UPDATE t SET id = id + 10"
	if _, err := ct.conn.Exec(t.Context(), update); err == nil {
		t.Fatal("got no error from the application's update, want it to fail before the next refresh")
	}

	ct.refreshOnce(t)
	ct.run(t, update)
	why := fmt.Sprint(ct.state.Problems()["public.t"])
	if ct.lastInventory.byName("public.t").Published || !strings.Contains(why, "public.b") {
		t.Errorf("got %+v and the reason %q, want the table out of the publication because of its partition",
			ct.lastInventory.entries, why)
	}

	ct.run(t, "ALTER TABLE b ADD PRIMARY KEY (id)")
	ct.refreshUntil(t, func() bool { return ct.covers("public.other", "public.t") })
	if gaps := ct.memory.Gaps(); len(gaps) != 1 || gaps[0].Table != "public.t" || gaps[0].To == "" {
		t.Errorf("got the gaps %+v, want one of public.t that ends", gaps)
	}
}

// A new table is in the publication at once, but counts as captured only after older transactions.
func TestCoverageTracker_UnpublishesStoreTargetThatWasNotCapturedYet(t *testing.T) {
	tier.Set(t, tier.Integration)
	router, err := route.New("shop", []route.Rule{{Match: "public.*"}}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	ct := newTrackerFixture(t, router, "CREATE TABLE t (id int PRIMARY KEY)")
	ct.run(t,
		"CREATE TABLE copy (id int PRIMARY KEY)",
		"ALTER PUBLICATION "+server.QuoteName(ct.publisher.Name)+" ADD TABLE copy")
	router.SetTablesNeededByStores(route.StoreRequirements{
		Rule: route.DefaultRuleForStoreTables("shop"), Targets: []string{"public.copy"},
	})

	if _, err := ct.Start(t.Context(), ct.conn, ct.startPosition); err != nil {
		t.Fatal(err)
	}

	ct.refreshOnce(t)
	if ct.lastInventory.byName("public.copy").Published || !ct.covers("public.t") {
		t.Errorf("got %+v, want only public.t in the publication", ct.lastInventory.entries)
	}
}

// Migrations fill a new table and give it the name of the old one. The WAL does not hold the rows
// of the new table under that name.
func TestRename_RecordsGapIfAnotherTableTakesCapturedName(t *testing.T) {
	tier.Set(t, tier.Integration)
	all := pgtest.Columns{"public.t": nil, "public.old": nil, "public.fresh": nil}
	for _, c := range []struct {
		name    string
		rules   pgtest.Columns
		migrate []string // between two refreshes each
		covered []string
		gaps    []string
	}{
		{
			"swapped", all,
			[]string{"BEGIN; ALTER TABLE t RENAME TO old; ALTER TABLE fresh RENAME TO t; COMMIT"},
			[]string{"public.old", "public.t"},
			[]string{"public.old", "public.t"},
		},
		{
			"swapped in two steps", all,
			[]string{"ALTER TABLE t RENAME TO old", "ALTER TABLE fresh RENAME TO t"},
			[]string{"public.old", "public.t"},
			[]string{"public.old", "public.t"},
		},
		{"dropped", all, []string{"DROP TABLE t; ALTER TABLE fresh RENAME TO t"}, []string{"public.t"}, []string{"public.t"}},
		{
			"dropped in two steps", all,
			[]string{"DROP TABLE t", "ALTER TABLE fresh RENAME TO t"},
			[]string{"public.t"},
			[]string{"public.t"},
		},
		{
			"by an empty one", all,
			[]string{"TRUNCATE fresh; DROP TABLE t; ALTER TABLE fresh RENAME TO t"},
			[]string{"public.t"},
			[]string{"public.t"},
		},
		{
			"by an empty one that was not covered",
			pgtest.Columns{"public.t": nil},
			[]string{"TRUNCATE fresh; ALTER TABLE t RENAME TO old; ALTER TABLE fresh RENAME TO t"},
			[]string{"public.t"},
			[]string{"public.t"},
		},
		{
			"exchanged", all,
			[]string{"ALTER TABLE t RENAME TO old; ALTER TABLE fresh RENAME TO t; ALTER TABLE old RENAME TO fresh"},
			[]string{"public.fresh", "public.t"},
			[]string{"public.fresh", "public.t"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			ct := newTrackerFixture(t, pgtest.Select(c.rules),
				"CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)",
				"CREATE TABLE fresh (id int PRIMARY KEY); INSERT INTO fresh VALUES (2)")

			for _, statements := range c.migrate {
				ct.run(t, statements)
				ct.refreshOnce(t)
			}
			ct.refreshUntil(t, func() bool { return ct.covers(c.covered...) })

			var found []string
			for _, g := range ct.memory.Gaps() {
				if g.From != "" || g.To == "" {
					t.Errorf("got the gap %+v, want one of all rows that ends", g)
				}
				found = append(found, g.Table)
			}
			slices.Sort(found)
			if !slices.Equal(found, c.gaps) {
				t.Errorf("got gaps of %q, want %q", found, c.gaps)
			}
		})
	}
}

// An application archives its events table and creates a new one, which keeps the topic.
func TestCoverageTracker_ExcludesRenamedTableOnTopicConflict(t *testing.T) {
	tier.Set(t, tier.Integration)
	for _, c := range []struct {
		name    string
		migrate []string // between two refreshes each
		// Rows that are read between the first statement and the refresh could get into a wrong
		// topic.
		early   bool
		covered []string
	}{
		{
			"rotated",
			[]string{"ALTER TABLE events SET SCHEMA archive; CREATE TABLE events (id int PRIMARY KEY)"},
			true,
			[]string{"public.events", "archive.b"},
		},
		{
			"rotated in two steps",
			[]string{"ALTER TABLE events SET SCHEMA archive", "CREATE TABLE events (id int PRIMARY KEY)"},
			false,
			[]string{"public.events", "archive.b"},
		},
		{"there and back, before another table gets the second name", []string{
			"ALTER TABLE events SET SCHEMA archive",
			"ALTER TABLE archive.events SET SCHEMA public",
			"CREATE TABLE archive.events (id int PRIMARY KEY)",
		}, false, []string{"public.events", "archive.b"}},
		{"loaded and swapped again and again", []string{
			"CREATE TABLE archive.events (id int, CONSTRAINT k PRIMARY KEY (id)); ALTER TABLE events RENAME TO old; ALTER TABLE archive.events SET SCHEMA public",
			"CREATE TABLE archive.events (id int PRIMARY KEY)",
		}, false, []string{"public.events", "public.old", "archive.b"}},
		{"onto a topic", []string{"ALTER TABLE archive.b RENAME TO events"}, true, []string{"public.events"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			rules, err := route.New("shop", []route.Rule{{Match: "*.*"}}, route.Encoding{})
			if err != nil {
				t.Fatal(err)
			}
			ct := newTrackerFixture(t, rules,
				"CREATE TABLE events (id int PRIMARY KEY); CREATE SCHEMA archive; CREATE TABLE archive.b (id int PRIMARY KEY)")

			var moved uint32
			for i, statements := range c.migrate {
				ct.run(t, statements)
				const sql = "SELECT coalesce(to_regclass('archive.events')::oid, 0)"
				if err := ct.conn.QueryRow(t.Context(), sql).Scan(&moved); err != nil {
					t.Fatal(err)
				}
				skips, err := ct.Skipped.ShouldSkipRowsOfTable(t.Context(), moved, "archive.events")
				if i == 0 && (skips || (err != nil) != c.early) {
					t.Errorf("got %t, %v for its first row, want an error: %t", skips, err, c.early)
				}
				ct.refreshOnce(t)
			}

			ct.refreshUntil(t, func() bool { return ct.covers(c.covered...) })
			if _, err := ct.Start(t.Context(), ct.conn, ct.startPosition); err != nil || !ct.covers(c.covered...) {
				t.Errorf("got %v and %+v covered in the next run, want %q", err, ct.memory.CapturedTables(), c.covered)
			}
			if skips, err := ct.Skipped.ShouldSkipRowsOfTable(t.Context(), moved, "archive.events"); err != nil || !skips {
				t.Errorf("got %t, %v for its rows, want them skipped", skips, err)
			}
			why := fmt.Sprint(ct.state.Problems()["archive.events"])
			if !strings.Contains(why, "topic events would be shared by public.events and archive.events") {
				t.Errorf("got the reason %q, want the topic", why)
			}
		})
	}
}

func TestCoverageTracker_RenamedEmptyTableHasNoMissedChanges(t *testing.T) {
	tier.Set(t, tier.Integration)
	ct := newTrackerFixture(t, pgtest.Select(pgtest.Columns{"public.t": nil, "public.other": nil}), "CREATE TABLE t (id int PRIMARY KEY)")

	ct.run(t, "ALTER TABLE t RENAME TO other")
	ct.refreshOnce(t)
	if gaps := ct.memory.Gaps(); !ct.covers("public.other") || len(gaps) != 0 {
		t.Errorf("got %+v covered and the gaps %+v, want the new name and no gap", ct.memory.CapturedTables(), gaps)
	}
}

// Earlier releases kept the dropped table in the coverage next to the one that took its name, so
// its gap could never end.
func TestCoverageTracker_ForgetsDroppedTableWhoseNameWasReused(t *testing.T) {
	tier.Set(t, tier.Integration)
	ct := newTrackerFixture(t, pgtest.Select(pgtest.Columns{"public.t": nil}),
		"CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")

	stored := append([]source.Coverage{
		{Table: "public.t", ID: "t1.2@3", Until: ct.startPosition.BeginningOfSameTimeline()},
	},
		ct.memory.CapturedTables()...)
	if err := ct.memory.SaveCapturedTables(t.Context(), stored, nil); err != nil {
		t.Fatal(err)
	}

	if _, err := ct.Start(t.Context(), ct.conn, ct.startPosition); err != nil {
		t.Fatal(err)
	}
	if gaps := ct.memory.Gaps(); !ct.covers("public.t") || len(gaps) != 1 || gaps[0].To == "" {
		t.Errorf("got %+v covered and the gaps %+v, want one of each", ct.memory.CapturedTables(), gaps)
	}
}

func TestCoverageTracker_RecordsMissedChangesAfterTableRewrite(t *testing.T) {
	tier.Set(t, tier.Integration)
	rules := pgtest.Columns{
		"public.t": nil, "public.parts": nil, "public.blank": nil,
		"public.moved": nil, "public.emptied": nil, "public.wider": nil,
		"public.half": nil, "public.guarded": nil, "public.hidden": nil,
	}

	ct := newTrackerFixture(t, pgtest.Select(rules),
		"CREATE TABLE t (id int PRIMARY KEY, v int)",
		"INSERT INTO t VALUES (1, 1)",
		"ALTER TABLE t ADD x int DEFAULT 0",
		"CREATE TABLE parts (id int PRIMARY KEY, v int) PARTITION BY RANGE (id)",
		"CREATE TABLE parts1 PARTITION OF parts FOR VALUES FROM (1) TO (9)",
		"INSERT INTO parts VALUES (1, 1)",
		"CREATE TABLE blank (id int PRIMARY KEY, v int)",
		"CREATE TABLE moved (id int PRIMARY KEY)",
		"INSERT INTO moved VALUES (1)",
		"ALTER TABLE moved ADD x int DEFAULT 0",
		"CREATE TABLE emptied (id int PRIMARY KEY)",
		"INSERT INTO emptied VALUES (1)",
		"CREATE TABLE wider (id int PRIMARY KEY, v varchar(5))",
		"INSERT INTO wider VALUES (1, 'a')",
		"CREATE TABLE half (id int PRIMARY KEY) PARTITION BY RANGE (id)",
		"CREATE TABLE half1 PARTITION OF half FOR VALUES FROM (1) TO (9)",
		"CREATE TABLE half2 PARTITION OF half FOR VALUES FROM (9) TO (19)",
		"INSERT INTO half VALUES (1)",
		"ALTER TABLE half ADD x int DEFAULT 0",
		"CREATE TABLE guarded (id int PRIMARY KEY, v int)",
		"INSERT INTO guarded VALUES (1, 1)",
		"ALTER TABLE guarded ENABLE ROW LEVEL SECURITY",
		// This policy fails outside the application.
		"CREATE POLICY of_one_tenant ON guarded USING (current_setting('app.tenant_id')::int = id)",
		"CREATE TABLE hidden (id int PRIMARY KEY, v int)",
		"INSERT INTO hidden VALUES (1, 1)",
		"ALTER TABLE hidden ENABLE ROW LEVEL SECURITY")

	_, own, err := server.QueryOldestAndNewXID(t.Context(), ct.conn)
	if err != nil {
		t.Fatal(err)
	}
	// Wait until all earlier transactions have ended.
	ct.refreshUntil(t, func() bool {
		horizon, err := strconv.ParseInt(string(ct.memory.DefinitionsHorizon()), 10, 64)
		return err == nil && horizon > own
	})

	ct.run(t,
		"VACUUM FULL moved",
		"VACUUM FULL half",
		"TRUNCATE emptied",
		"ALTER TABLE wider ALTER v TYPE varchar(9)",
		"ALTER TABLE blank ALTER v TYPE bigint",
		"ALTER TABLE t ALTER v TYPE int USING v * 2",
		"ALTER TABLE parts ALTER v TYPE bigint",
		"ALTER TABLE guarded ALTER v TYPE int USING v * 2",
		"ALTER TABLE hidden ALTER v TYPE int USING v * 2",
		"SET ROLE pg_read_all_data") // which no policy lets pass
	ct.refreshOnce(t)

	var rewritten []string
	for _, g := range ct.memory.Gaps() {
		rewritten = append(rewritten, g.Table)

		mayHideTruncate := g.Table == "public.parts"
		if g.From != "" || g.To == "" || g.Guarded() != mayHideTruncate {
			t.Errorf("got the gap %+v, want one of the whole table that ends, guarded: %t", g, mayHideTruncate)
		}
	}

	want := []string{"public.guarded", "public.hidden", "public.parts", "public.t"}
	slices.Sort(rewritten)
	if !slices.Equal(rewritten, want) {
		t.Errorf("got gaps of %q, want those of %q", rewritten, want)
	}
}

// countingSelector counts the questions about tables.
type countingSelector struct {
	source.Selector

	matched  int
	examined map[string]bool
}

func (s *countingSelector) Captures(table string) bool {
	s.matched++
	return s.Selector.Captures(table)
}

func (s *countingSelector) WantedColumns(table string, columns, primaryKey []string) ([]string, error) {
	s.examined[table] = true
	return s.Selector.WantedColumns(table, columns, primaryKey)
}

func TestCoverageTracker_ExaminesOnlyTablesThatHaveChanged(t *testing.T) {
	tier.Set(t, tier.Integration)
	selector := &countingSelector{
		Selector: pgtest.Select(pgtest.Columns{"public.old": nil, "public.young": nil}), examined: map[string]bool{},
	}
	ct := newTrackerFixture(t, selector, "CREATE TABLE old (id int PRIMARY KEY)")

	clear(selector.examined)
	ct.run(t, "CREATE TABLE young (id int PRIMARY KEY)")
	ct.refreshUntil(t, func() bool { return ct.covers("public.old", "public.young") })
	ct.refreshOnce(t)
	if selector.examined["public.old"] || !selector.examined["public.young"] {
		t.Errorf("got %v examined, want only the new table", selector.examined)
	}

	before := ct.lastInventory.publication
	selector.matched = 0
	ct.run(t, "INSERT INTO old VALUES (1)", "ANALYZE old")
	ct.refreshOnce(t)
	if ct.lastInventory.publication != before || selector.matched != 0 {
		t.Errorf("got a new inventory or %d tables matched, want neither without DDL", selector.matched)
	}
}
