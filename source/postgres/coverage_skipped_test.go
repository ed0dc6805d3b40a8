package postgres_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// A table that cannot be published is left out and reported. The others are read, and it joins as
// soon as it can be published.
func TestStream_TableThatCannotBeCapturedDoesNotBlockOtherTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	const publishAll = `DO $$ BEGIN EXECUTE format('CREATE PUBLICATION %I FOR ALL TABLES WITH (publish_via_partition_root = true)', current_database()); END $$`
	// Postgres 18 could send the column, so there the reason is that the publication does not.
	const generated = "generated column"

	for _, c := range []struct {
		name         string
		first, later []string // statements before and after the first start
		why          string   // reason in CaptureProblems for public.odd
		fix          string
	}{
		{
			"without a key at the first start",
			[]string{"CREATE TABLE odd (id int)", "INSERT INTO odd VALUES (0)"},
			nil, "has no primary key", "ALTER TABLE odd ADD PRIMARY KEY (id)",
		},
		{
			"with a generated column in its key", nil,
			[]string{
				"CREATE TABLE odd (id int, half int GENERATED ALWAYS AS (id / 2) STORED, PRIMARY KEY (id, half))",
				"INSERT INTO odd VALUES (0)",
			},
			generated, "ALTER TABLE odd DROP COLUMN half, ADD PRIMARY KEY (id)",
		},
		{
			"with such a column at the first start",
			[]string{
				"CREATE TABLE odd (id int, half int GENERATED ALWAYS AS (id / 2) STORED, PRIMARY KEY (id, half))",
				"INSERT INTO odd VALUES (0)",
			},
			nil, generated, "ALTER TABLE odd DROP COLUMN half, ADD PRIMARY KEY (id)",
		},
		{
			"restored from a dump, in which keys come last, while all tables are published",
			[]string{publishAll},
			[]string{"CREATE TABLE odd (id int)", "INSERT INTO odd VALUES (0)"},
			"has no primary key", "ALTER TABLE odd ADD PRIMARY KEY (id)",
		},
		{
			"the same at the first start",
			[]string{publishAll, "CREATE TABLE odd (id int)", "INSERT INTO odd VALUES (0)"},
			[]string{"INSERT INTO odd VALUES (9)"},
			"has no primary key", "ALTER TABLE odd ADD PRIMARY KEY (id)",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			db := newDatabase(t, append([]string{"CREATE TABLE t (id int PRIMARY KEY)"}, c.first...)...)
			s := db.newSource(t, keyedTables{columns{"public.t": nil, "public.odd": nil}})
			memory := sourcetest.NewState()
			head, err := s.PrepareFirstStart(t.Context(), memory)
			if err != nil {
				t.Fatal(err)
			}

			p := openRecorder(t, s, head, memory.AfterPipelineRestart())
			db.run(t, append(c.later, "INSERT INTO t VALUES (1)")...)
			p.wantLines(t, "public.t c id=1")
			eventually(t, func() bool { return strings.Contains(fmt.Sprint(s.CaptureProblems()["public.odd"]), c.why) })
			if got := covered(p.memory); !slices.Equal(got, []string{"public.t"}) {
				t.Errorf("got %q covered, want public.t alone", got)
			}

			db.run(t, c.fix)
			awaitGap(t, p.memory, "public.odd")
			db.run(t, "INSERT INTO odd VALUES (2)")
			p.wantLines(t, "public.t c id=1", "public.odd c id=2")
			eventually(t, func() bool { return len(s.CaptureProblems()) == 0 })
		})
	}
}

// keyedTables is a selector for these tables and their primary keys. Like the rules, it rejects a
// table without a primary key.
type keyedTables struct{ columns }

func (k keyedTables) WantedColumns(table string, all, primary []string) ([]string, error) {
	rules, err := route.New("shop", []route.Rule{{Match: "*.*"}}, route.Encoding{})
	if err != nil {
		return nil, err
	}
	return rules.WantedColumns(table, all, primary)
}

// A scratch table is dropped before the catalog is read, so only the WAL contains it.
func TestStream_ReadsPastRowsOfDroppedTableThatHadNoPrimaryKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	db.run(t, "CREATE PUBLICATION "+quoted(db.conn.Config().Database)+" FOR ALL TABLES WITH (publish_via_partition_root = true)")
	wanted := keyedTables{columns{"public.t": nil, "public.scratch": nil}}
	p := db.startStream(t, wanted)
	db.closeRecorder(t, p)

	db.run(t,
		"CREATE TABLE scratch AS SELECT 1 AS n",
		"INSERT INTO scratch VALUES (2)",
		"DROP TABLE scratch",
		"INSERT INTO t VALUES (1)")
	db.resumeStream(t, wanted, p).wantLines(t, "public.t c id=1")
}

// prepareAllTables opens a source for all tables, with topics named after the unqualified table
// names, and returns its start position.
func (db *database) prepareAllTables(t *testing.T) (*postgres.Source, *sourcetest.FakeState, source.Position) {
	t.Helper()
	rules, err := route.New("shop", []route.Rule{{Match: "*.*"}}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	s := db.newSource(t, rules)
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}
	return s, memory, head
}

// A topic belongs to the covered table, or else to the older one. A table of the same name in
// another schema does not block it.
func TestTopicConflict_SecondTableIsSkippedAndFirstIsStillPublished(t *testing.T) {
	tier.Set(t, tier.Integration)
	schema := []string{"CREATE SCHEMA archive", "CREATE TABLE archive.products (id int PRIMARY KEY)"}
	for _, first := range []bool{true, false} {
		before := []string{"CREATE TABLE products (id int PRIMARY KEY)"}
		after := schema
		if first {
			before, after = slices.Concat(before, schema), nil
		}

		db := newDatabase(t, before...)
		s, memory, head := db.prepareAllTables(t)
		db.run(t, after...)
		p := openRecorder(t, s, head, memory.AfterPipelineRestart())

		db.run(t, "INSERT INTO archive.products VALUES (1)", "INSERT INTO products VALUES (2)")
		p.wantLines(t, "public.products c id=2")
		why := fmt.Sprint(s.CaptureProblems()["archive.products"])
		if !strings.Contains(why, "topic products would be shared by") {
			t.Errorf("there from the start %t: got %q, want the shared topic named", first, why)
		}
		if got := s.Tables(); !slices.Equal(got, []string{"public.products"}) {
			t.Errorf("there from the start %t: got the tables %q, want public.products alone", first, got)
		}
	}
}

func TestTopicConflict_NewTableTakesOverTopicOfTableMovedToAnotherSchema(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE SCHEMA archive", "CREATE TABLE events (id int PRIMARY KEY)")
	s, memory, head := db.prepareAllTables(t)
	p := openRecorder(t, s, head, memory.AfterPipelineRestart())

	db.run(t,
		"INSERT INTO events VALUES (1)",
		"BEGIN; ALTER TABLE events SET SCHEMA archive; CREATE TABLE events (id int PRIMARY KEY); COMMIT")
	p.wantLines(t, "public.events c id=1")
	eventually(t, func() bool {
		return s.CaptureProblems()["archive.events"] != nil && slices.Equal(covered(p.memory), []string{"public.events"})
	})

	db.run(t, "INSERT INTO archive.events VALUES (2)", "INSERT INTO events VALUES (3)")
	p.wantLines(t, "public.events c id=1", "public.events c id=3")

	err := s.UnpublishTablesWithFailingDML(t.Context(), p.pos)
	if err != nil || s.CaptureProblems()["public.events"] != nil || s.CaptureProblems()["archive.events"] == nil {
		t.Errorf("got %v and %q omitted during a pause, want the archive alone", err, s.CaptureProblems())
	}
}

// After the last changes of a dropped table were read, another table can get its topic.
func TestTopicConflict_DroppingATableFreesItsTopicForAnotherTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE products (id int PRIMARY KEY)", "CREATE TABLE t (id int PRIMARY KEY)")
	rules, err := route.New("shop", []route.Rule{{Match: "*.*"}}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	p := db.startStream(t, rules)
	if err := rules.ClaimTopic("public.products"); err != nil { // as its first message does
		t.Fatal(err)
	}
	db.run(t, "CREATE SCHEMA archive", "CREATE TABLE archive.products (id int PRIMARY KEY)", "DROP TABLE products")

	eventually(t, func() bool {
		db.run(t, "INSERT INTO t SELECT count(*) FROM t")
		p.readLines(t, len(p.lines)+1)
		if err := p.stream.Confirm(t.Context(), p.pos); err != nil {
			t.Fatal(err)
		}
		return slices.Equal(covered(p.memory), []string{"archive.products", "public.t"})
	})
}

// A waiting pipeline is reopened every few seconds, and must not log the same problem each time.
func TestUncapturableTable_IsLoggedOnlyOnceAcrossStreamRestarts(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE odd (id int)")
	s, log := sourceWithLog(t, db.url, db.conn.Config().Database, columns{"public.t": nil, "public.odd": {"id"}})
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}

	for range 3 {
		p := openRecorder(t, s, head, memory.AfterPipelineRestart())
		db.closeRecorder(t, p)
	}

	if n := strings.Count(log.String(), "table=public.odd"); n != 1 {
		t.Errorf("got it logged %d times, want once:\n%s", n, log.String())
	}
}

// streamWithUnreadableRows returns a stream of a table whose updates cannot be decoded, because the
// WAL lacks the old values of the message key.
func streamWithUnreadableRows(t *testing.T, db *database, url string, skips bool) *streamRecorder {
	t.Helper()
	name := db.conn.Config().Database
	s, err := postgres.New(postgres.Config{URL: url, Slot: name, Publication: name}, postgres.Options{
		Pipeline: "shop", Application: "kafkasync test", Selector: columns{"public.t": {"code"}, "public.u": nil},
		Logger: slog.New(slog.DiscardHandler), Skips: skips,
	})
	if err != nil {
		t.Fatal(err)
	}

	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}

	p := openRecorder(t, s, head, memory.AfterPipelineRestart())
	db.run(t, "ALTER TABLE t REPLICA IDENTITY DEFAULT")
	return p
}

func tablesWithUnreadableRows(t *testing.T) *database {
	return newDatabase(t,
		"CREATE TABLE t (id int PRIMARY KEY, code int NOT NULL)",
		"ALTER TABLE t REPLICA IDENTITY FULL",
		"INSERT INTO t VALUES (1, 7)",
		"CREATE TABLE u (id int PRIMARY KEY)")
}

// The second change comes within minGapInterval of the first, so storing its gap is delayed.
func TestUndecodableRow_IsRecordedAsMissedBeforePositionMovesPastIt(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := tablesWithUnreadableRows(t)
	p := streamWithUnreadableRows(t, db, db.url, true)

	// Unlike query and lsnOf, these two open no connection, which may take most of that second.
	parse := func(text string) pglogrepl.LSN {
		lsn, err := pglogrepl.ParseLSN(text[strings.LastIndexByte(text, ':')+1:])
		if err != nil {
			t.Fatal(err)
		}
		return lsn
	}
	ask := func(sql string) pglogrepl.LSN {
		var text string
		if err := db.conn.QueryRow(t.Context(), sql).Scan(&text); err != nil {
			t.Fatal(err)
		}
		return parse(text)
	}

	began := time.Now()
	for range 3 {
		// The commit lies between these two. The gap may end before end, because others write to
		// the WAL too.
		row := ask("UPDATE t SET code = code + 1 RETURNING pg_current_wal_insert_lsn()::text")
		end := ask("SELECT pg_current_wal_lsn()::text")
		db.run(t, "INSERT INTO u SELECT count(*) FROM u")

		var b source.Batch
		for passed := false; !passed; {
			if err := p.stream.Next(t.Context(), &b); err != nil {
				t.Fatal(err)
			}
			passed = b.Pos != "" && parse(string(b.Pos)) > end
		}

		gaps := p.memory.Gaps()
		if len(gaps) == 0 || gaps[len(gaps)-1].Table != "public.t" || parse(string(gaps[len(gaps)-1].To)) <= row {
			t.Fatalf("got the position %s and the gaps %+v, want one of public.t that holds the row before %s",
				b.Pos, gaps, row)
		}
	}

	n := len(p.memory.Gaps())
	maxGaps := int(time.Since(began)/time.Second) + 1
	if n > maxGaps {
		t.Errorf("got %d gaps, want at most one a second, so %d", n, maxGaps)
	}
}

func TestUndecodableRow_StopsStreamIfTableCannotBeBackfilled(t *testing.T) {
	tier.Set(t, tier.Integration)
	readUntilError := func(t *testing.T, p *streamRecorder) (err error) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for b := new(source.Batch); err == nil; {
			err = p.stream.Next(ctx, b)
		}
		return err
	}

	const want = `the replica identity of public.t lacks column "code"`
	t.Run("without backfills", func(t *testing.T) {
		db := tablesWithUnreadableRows(t)
		p := streamWithUnreadableRows(t, db, db.url, false)
		db.run(t, "UPDATE t SET code = 8")
		if err := readUntilError(t, p); kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want a stop with %q", err, want)
		}
	})

	t.Run("without the right to read the table", func(t *testing.T) {
		db := tablesWithUnreadableRows(t)
		limited, role := db.withLimitedRole(t, "FOR TABLE t, u")
		p := streamWithUnreadableRows(t, db, limited.url, true)
		db.run(t, "UPDATE t SET code = 8")

		err := readUntilError(t, p)
		for _, want := range []string{want, "GRANT SELECT ON \"public\".\"t\" TO " + role} {
			if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want a stop with %q", err, want)
			}
		}
	})
}
