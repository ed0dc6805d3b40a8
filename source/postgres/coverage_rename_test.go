package postgres_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// liveSchemas captures the schemas whose names begin with "live".
type liveSchemas struct{ pgtest.PrimaryKeys }

func (liveSchemas) Captures(table string) bool { return strings.HasPrefix(table, "live") }

// renameSchemaSQL creates tables whose ids all differ, and write(), which adds a row to each of
// them under whatever name it has.
const renameSchemaSQL = `
	CREATE SCHEMA live; CREATE SCHEMA live2; CREATE SCHEMA staging; CREATE SCHEMA attic;
	CREATE SEQUENCE ids;
	CREATE TABLE live.t (id int PRIMARY KEY);
	CREATE TABLE live.u (id int PRIMARY KEY);
	CREATE TABLE live2.t (id int PRIMARY KEY);
	CREATE TABLE staging.t (id int PRIMARY KEY);
	CREATE TABLE live.root (id int PRIMARY KEY) PARTITION BY RANGE (id);
	CREATE TABLE live.leaf PARTITION OF live.root DEFAULT;

	CREATE TABLE filler (n int);
	CREATE TABLE writes (id int, target regclass, lsn pg_lsn);
	CREATE TABLE targets AS SELECT unnest('{live.t, live.u, live2.t, staging.t, live.root}'::regclass[]) AS target;

	CREATE FUNCTION write() RETURNS void LANGUAGE plpgsql AS $$
	DECLARE target regclass;
	BEGIN
		FOR target IN TABLE targets LOOP
			EXECUTE format('INSERT INTO %s VALUES (nextval(''ids''))', target);
			INSERT INTO writes VALUES (currval('ids'), target, pg_current_wal_insert_lsn());
		END LOOP;
	END $$`

const (
	swapSchemasSQL = "ALTER SCHEMA live RENAME TO old; ALTER SCHEMA staging RENAME TO live; ALTER SCHEMA old RENAME TO staging"
	// fillSQL makes the server stream a transaction before its commit.
	fillSQL = "INSERT INTO filler SELECT generate_series(1, 2000)"
)

// renames returns the transactions of each way to rename.
func renames() map[string][]string {
	return map[string][]string{
		"table":               {"ALTER TABLE live.t RENAME TO v"},
		"table twice":         {"ALTER TABLE live.t RENAME TO v", "ALTER TABLE live.v RENAME TO w"},
		"tables swapped":      {"ALTER TABLE live.t RENAME TO v; ALTER TABLE live.u RENAME TO t; ALTER TABLE live.v RENAME TO u"},
		"table and back":      {"ALTER TABLE live.t RENAME TO v; SELECT write(); ALTER TABLE live.v RENAME TO t"},
		"set schema":          {"ALTER TABLE live.u SET SCHEMA live2"},
		"set schema out":      {"ALTER TABLE live.t SET SCHEMA attic"},
		"set schema in":       {"ALTER TABLE live.t SET SCHEMA attic; ALTER TABLE staging.t SET SCHEMA live"},
		"set schema and back": {"ALTER TABLE live.t SET SCHEMA attic", "ALTER TABLE attic.t SET SCHEMA live"},

		"schema":                {"ALTER SCHEMA live RENAME TO live3"},
		"schema twice":          {"ALTER SCHEMA live RENAME TO live3", "ALTER SCHEMA live3 RENAME TO live4"},
		"schema out":            {"ALTER SCHEMA live RENAME TO old"},
		"schema in":             {"ALTER SCHEMA staging RENAME TO live3"},
		"schema and back":       {"ALTER SCHEMA live RENAME TO old; ANALYZE old.t; SELECT write(); ALTER SCHEMA old RENAME TO live"},
		"schemas swapped":       {"ALTER SCHEMA live RENAME TO old; ALTER SCHEMA live2 RENAME TO live; ALTER SCHEMA old RENAME TO live2"},
		"schema replaced":       {swapSchemasSQL},
		"schema replaced twice": {swapSchemasSQL, swapSchemasSQL},
		"schema while streamed": {
			"SELECT write(); " + fillSQL + "; ALTER SCHEMA live RENAME TO live3; SELECT write(); " + fillSQL,
		},

		"partition":            {"ALTER TABLE live.leaf RENAME TO other"},
		"partition set schema": {"ALTER TABLE live.leaf SET SCHEMA attic"},
		"root":                 {"ALTER TABLE live.root RENAME TO other"},
		"root set schema":      {"ALTER TABLE live.root SET SCHEMA live2"},
		"root set schema out":  {"ALTER TABLE live.root SET SCHEMA attic"},
	}
}

// What the pipeline does during the renames.
const (
	reading   = "reading"
	lagging   = "lagging"   // reads only once it has seen the renames in the catalog
	restarted = "restarted" // lags, and then starts again from before the renames
	stopped   = "stopped"
)

// renameFixture is a pipeline on renameSchemaSQL, which has read a row of each published table.
type renameFixture struct {
	db     *database
	source *postgres.Source
	p      *streamRecorder
}

func newRenameFixture(t *testing.T, allTables bool) *renameFixture {
	t.Helper()
	f := &renameFixture{db: connectTo(t, devtest.Database(t)+"?logical_decoding_work_mem=64kB", renameSchemaSQL)}
	if allTables {
		f.db.run(t, "CREATE PUBLICATION "+quoted(f.db.conn.Config().Database)+" FOR ALL TABLES WITH (publish_via_partition_root = true)")
	}

	f.source = f.db.newSource(t, liveSchemas{})
	memory := sourcetest.NewState()
	head, err := f.source.PrepareFirstStart(t.Context(), memory)
	must(t, err)

	f.p = openRecorder(t, f.source, head, memory.AfterPipelineRestart())
	f.db.run(t, "SELECT write()")
	f.catchUp(t)
	return f
}

// catchUp reads until the position has passed all commits.
func (f *renameFixture) catchUp(t *testing.T) {
	t.Helper()
	end := query(t, f.db.url, "SELECT pg_logical_emit_message(true, 'test', ''::text)")

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	for b := new(source.Batch); isAhead(t, end, f.p.pos); {
		must(t, f.p.stream.Next(ctx, b))
		for i := range b.Changes {
			f.p.lines = append(f.p.lines, formatChange(&b.Changes[i]))
		}
		if b.Pos != "" {
			f.p.pos = b.Pos
		}
	}
}

func (f *renameFixture) reopen(t *testing.T) {
	t.Helper()
	lines := f.p.lines
	f.source = f.db.newSource(t, liveSchemas{})
	f.p = openRecorder(t, f.source, f.p.pos, f.p.memory.AfterPipelineRestart())
	f.p.lines = lines
}

// write is a row that write() has added.
type write struct {
	Line  string // as streamRecorder has it under the table's current name
	Table string
	LSN   string
}

// writes returns the rows of the tables that are captured now.
func (f *renameFixture) writes(t *testing.T) []write {
	t.Helper()
	rows, _ := f.db.conn.Query(t.Context(),
		`SELECT target || ' c id=' || id, target::text, lsn::text FROM writes WHERE target::text ^@ 'live' ORDER BY id`)
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[write])
	must(t, err)
	return all
}

// awaitCapture waits for a new poll of the catalog, and until the list of captured tables has each
// table under its current name.
func (f *renameFixture) awaitCapture(t *testing.T) {
	t.Helper()
	want := strings.Fields(query(t, f.db.url,
		`SELECT string_agg(target || ':' || target::oid, ' ') FROM targets WHERE target::text ^@ 'live'`))

	now := time.Now()
	eventually(t, func() bool { return f.source.LastCatalogPollTime().After(now) })

	eventually(t, func() bool {
		var got []string
		for _, c := range f.p.memory.CapturedTables() {
			if c.Until == "" {
				_, oid, _ := strings.Cut(c.ID[:strings.IndexByte(c.ID, '@')], ".")
				got = append(got, c.Table+":"+oid)
			}
		}
		return slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want)))
	})
}

// requireNothingLost requires that each row so far has arrived under its table's current name or is
// part of a gap, and that further rows arrive under that name.
func (f *renameFixture) requireNothingLost(t *testing.T) {
	t.Helper()
	f.catchUp(t)

	gaps := f.p.memory.Gaps()
	for _, w := range f.writes(t) {
		inGap := slices.ContainsFunc(gaps, func(g source.Gap) bool { return g.Table == w.Table && !isAhead(t, w.LSN, g.To) })
		if !inGap && !slices.Contains(f.p.lines, w.Line) {
			t.Errorf("got %q and the gaps %+v, want %q or a gap that ends after %s", f.p.lines, gaps, w.Line, w.LSN)
		}
	}

	read := len(f.p.lines)
	f.db.run(t, "TRUNCATE writes", "SELECT write()")
	f.catchUp(t)

	var want []string
	for _, w := range f.writes(t) {
		want = append(want, w.Line)
	}
	if got := f.p.lines[read:]; !slices.Equal(got, want) {
		t.Errorf("after the renames: got %q, want %q", got, want)
	}
}

func testRename(t *testing.T, transactions []string, mode string, allTables bool) {
	f := newRenameFixture(t, allTables)
	if mode == stopped {
		f.db.closeRecorder(t, f.p)
	}

	f.db.run(t, "SELECT write()")
	earlier := f.writes(t)
	for _, sql := range transactions {
		f.db.run(t, sql, "SELECT write()")
		if mode == reading {
			f.catchUp(t)
		}
	}

	switch mode {
	case stopped:
		f.reopen(t)
	case restarted:
		f.awaitCapture(t)
		f.db.closeRecorder(t, f.p)
		f.reopen(t)
	}

	f.awaitCapture(t)
	f.db.run(t, "SELECT write()")
	f.requireNothingLost(t)

	for _, w := range earlier {
		if !slices.Contains(f.p.lines, w.Line) {
			t.Errorf("got %q, want %q under its name before the renames", f.p.lines, w.Line)
		}
	}
}

func TestRename_OfSchemaLosesNoChange(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	testRename(t, renames()["schema"], reading, false)
}

// No poll of the catalog sees this rename.
func TestRename_ThatIsUndoneHasItsGapBeforePositionMoves(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	f := newRenameFixture(t, false)

	f.db.run(t, renames()["schema and back"]...)
	f.requireNothingLost(t)
}

func TestRename_LosesNoChangeInAnyForm(t *testing.T) {
	tier.Set(t, tier.Postgres)
	for name, transactions := range renames() {
		for _, mode := range []string{reading, lagging, restarted, stopped} {
			t.Run(name+"/"+mode, func(t *testing.T) {
				t.Parallel()
				testRename(t, transactions, mode, false)
			})
		}

		// The server then also describes the tables that are not captured yet.
		t.Run(name+"/all tables published", func(t *testing.T) {
			t.Parallel()
			testRename(t, transactions, reading, true)
		})
	}
}

// Renaming a schema waits for no transaction, and the server names a table as of each change.
func TestRename_LosesNoChangeOfOpenTransaction(t *testing.T) {
	tier.Set(t, tier.Postgres)
	for _, streamed := range []bool{false, true} {
		t.Run(fmt.Sprint("streamed ", streamed), func(t *testing.T) {
			t.Parallel()
			f := newRenameFixture(t, false)
			f.db.run(t, "ANALYZE live.t") // the server describes the table again at its next change

			open := connectTo(t, f.db.url, "BEGIN", "SELECT write()")
			if streamed {
				open.run(t, fillSQL)
			}

			f.db.run(t, "ALTER SCHEMA live RENAME TO live3")
			f.awaitCapture(t)

			open.run(t, "COMMIT")
			f.db.run(t, "SELECT write()")
			f.requireNothingLost(t)
		})
	}
}

// A second gap would resend the table twice.
func TestRename_RecordsOneGap(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	f := newRenameFixture(t, false)

	f.db.run(t, "ALTER TABLE live.t RENAME TO v; SELECT write()")
	f.catchUp(t)
	f.awaitCapture(t)
	f.requireNothingLost(t)

	if gaps := f.p.memory.Gaps(); len(gaps) != 1 || gaps[0].Table != "live.v" {
		t.Errorf("got the gaps %+v, want only one of live.v", gaps)
	}
}
