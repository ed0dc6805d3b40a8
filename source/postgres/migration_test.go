package postgres_test

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// awaitVerdicts reads the stream until all DDL so far has its gaps and notices.
func awaitVerdicts(t *testing.T, db *database, p *streamRecorder) {
	t.Helper()

	var newest int64
	if err := db.conn.QueryRow(t.Context(), "SELECT pg_current_xact_id()::text::bigint").Scan(&newest); err != nil {
		t.Fatal(err)
	}

	ctx, stopReading := context.WithCancel(t.Context())
	var reader sync.WaitGroup
	defer reader.Wait()
	defer stopReading()

	reader.Go(func() {
		var b source.Batch
		for p.stream.Next(ctx, &b) == nil {
			if b.Pos != "" {
				p.pos = b.Pos
			}
		}
	})

	eventually(t, func() bool {
		oldest, _, _ := strings.Cut(string(p.memory.DefinitionsHorizon()), ",")
		horizon, err := strconv.ParseInt(oldest, 10, 64)
		return err == nil && horizon > newest
	})
}

// outcomeOf returns the weightiest thing that the pipeline has recorded of a table.
func outcomeOf(memory *sourcetest.FakeState, table string) outcome {
	gaps := slices.DeleteFunc(memory.Gaps(), func(g source.Gap) bool { return g.Table != table })

	switch {
	case slices.ContainsFunc(gaps, source.Gap.Guarded):
		return guarded
	case slices.ContainsFunc(gaps, func(g source.Gap) bool { return !g.Routine() }):
		return unguarded
	case len(gaps) > 0:
		return routine
	case !memory.QueuedPartitions(table).IsZero():
		return sent
	default:
		return nothing
	}
}

func (want outcome) allows(got outcome) bool {
	return got == want || want == sentIfSeen && (got == nothing || got == sent)
}

func schemaOfCase(i int) string { return fmt.Sprint("case_", i) }

// runInSchema runs statements with only one schema in the search path.
func runInSchema(t *testing.T, db *database, schema, statements string) {
	t.Helper()
	db.run(t, "SET search_path = "+schema, statements)
}

// runStep runs the given step of each case that has it, and reports whether any has.
func runStep(t *testing.T, db *database, cases []migrationCase, step int) (ran bool) {
	t.Helper()

	for i, c := range cases {
		if step < len(c.steps) {
			runInSchema(t, db, schemaOfCase(i), c.steps[step])
			ran = true
		}
	}
	return ran
}

func TestMigration_HasSameOutcomeWhetherRunningOrDown(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()

	cases := slices.Concat(columnMigrations(), partitionMigrations())
	if devtest.DefaultPostgresVersion() >= "19" {
		cases = append(cases, repackMigrations()...)
	}

	selector, err := route.New("shop", []route.Rule{{Match: "*.t", Topic: "{schema}"}}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	for _, mode := range []string{"running", "restarted after each step", "down"} {
		t.Run(mode, func(t *testing.T) {
			db := newDatabase(t)
			for i, c := range cases {
				runInSchema(t, db, schemaOfCase(i), "CREATE SCHEMA "+schemaOfCase(i)+"; "+c.schema)
			}

			p := db.startStream(t, selector)
			awaitVerdicts(t, db, p)

			stop := func() { db.closeRecorder(t, p) }
			start := func() { p = db.resumeStream(t, selector, p) }

			if mode == "down" {
				stop()
			}
			for step := 0; runStep(t, db, cases, step); step++ {
				if mode != "down" {
					awaitVerdicts(t, db, p)
				}
				if mode == "restarted after each step" {
					stop()
					start()
				}
			}
			if mode == "down" {
				start()
			}
			awaitVerdicts(t, db, p)

			for i, c := range cases {
				if got := outcomeOf(p.memory, schemaOfCase(i)+".t"); !c.want.allows(got) {
					t.Errorf("%s (%s): got %s, want %s", c.name, schemaOfCase(i), got, c.want)
				}
			}
			if t.Failed() {
				t.Logf("the gaps: %+v", p.memory.Gaps())
			}
		})
	}
}

// After the checkpoint has passed a partition's rows, nothing else would show that it had any.
func TestMigration_FirstRowOfPartitionIsStoredBeforePositionPassesIt(t *testing.T) {
	tier.Set(t, tier.Integration)
	selector := columns{"public.t": nil}
	db := newDatabase(t, partitionedTable)
	p := db.startStream(t, selector)
	awaitVerdicts(t, db, p)

	db.run(t, "INSERT INTO t VALUES (21)")
	p.wantLines(t, "public.t c id=21")
	db.closeRecorder(t, p)

	db.run(t, "TRUNCATE high")
	p = db.resumeStream(t, selector, p)
	awaitVerdicts(t, db, p)

	if got := outcomeOf(p.memory, "public.t"); got != guarded {
		t.Errorf("got %s, want %s", got, guarded)
	}
}

func TestMigration_TruncateIsStoredBeforePositionPassesIt(t *testing.T) {
	tier.Set(t, tier.Integration)
	selector := columns{"public.t": nil}
	db := newDatabase(t, partitionedTable)
	p := db.startStream(t, selector)
	awaitVerdicts(t, db, p)

	db.run(t, "TRUNCATE t")
	p.wantLines(t, "public.t t")
	db.closeRecorder(t, p)

	p = db.resumeStream(t, selector, p)
	awaitVerdicts(t, db, p)

	if got := outcomeOf(p.memory, "public.t"); got != nothing {
		t.Errorf("got %s, want %s", got, nothing)
	}
}

// A publication that does not name its tables lets them become unlogged.
func TestMigration_UnloggedLoadIsFoundInPublicationOfAllTables(t *testing.T) {
	tier.Set(t, tier.Integration)

	tables := map[string]outcome{"loaded": unguarded, "reloaded": sent, "vacuumed": nothing}
	selector := columns{}
	db := newDatabase(t)
	for name := range tables {
		selector["public."+name] = nil
		db.run(t, fmt.Sprintf("CREATE TABLE %s (id int PRIMARY KEY); INSERT INTO %[1]s VALUES (1)", name))
	}
	db.run(t, "CREATE PUBLICATION "+quoted(db.conn.Config().Database)+" FOR ALL TABLES WITH (publish_via_partition_root)")

	p := db.startStream(t, selector)
	awaitVerdicts(t, db, p)

	const unloggedLoad = "ALTER TABLE %[1]s SET UNLOGGED; INSERT INTO %[1]s VALUES (2); ALTER TABLE %[1]s SET LOGGED"
	db.run(t, fmt.Sprintf(unloggedLoad, "loaded"), fmt.Sprintf("TRUNCATE %[1]s; "+unloggedLoad, "reloaded"), "VACUUM FULL vacuumed")
	awaitVerdicts(t, db, p)

	for name, want := range tables {
		if got := outcomeOf(p.memory, "public."+name); got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

// Formats before 12 have stored each label as the OID and the xmin of its row.
func TestMigration_LabelsOfFormat11ResendOnlyRenamedOnes(t *testing.T) {
	tier.Set(t, tier.Integration)
	selector := columns{"public.t": nil, "public.renamed": nil}
	db := newDatabase(t, plainTable,
		"CREATE TYPE color AS ENUM ('red'); CREATE TABLE renamed (id int PRIMARY KEY, color color)",
		"INSERT INTO renamed VALUES (1, 'red')")
	p := db.startStream(t, selector)
	db.closeRecorder(t, p)

	stored, err := definition.Load(p.memory)
	if err != nil {
		t.Fatal(err)
	}
	for id, table := range stored.All() {
		old := table.Clone()
		enum := &old.Columns[len(old.Columns)-1]
		enum.Labels = strings.Fields(query(t, db.url, `SELECT string_agg(concat(e.oid, '/', e.xmin), ' ')
			FROM pg_enum e JOIN pg_attribute a ON a.atttypid = e.enumtypid WHERE a.attrelid = `+id))
		stored.Put(id, old)
	}
	if err := stored.Save(t.Context()); err != nil {
		t.Fatal(err)
	}

	db.run(t, "ALTER TYPE color RENAME VALUE 'red' TO 'green'")
	p = db.resumeStream(t, selector, p)
	awaitVerdicts(t, db, p)

	if gaps := p.memory.Gaps(); len(gaps) != 1 || gaps[0].Table != "public.renamed" {
		t.Errorf("got the gaps %+v, want one of public.renamed", gaps)
	}
}

func TestMigration_FirstDefinitionsResendOnlyMovedKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	selector := columns{"public.t": nil, "public.rekeyed": nil}
	db := newDatabase(t, plainTable, "CREATE TABLE rekeyed (LIKE t INCLUDING ALL); INSERT INTO rekeyed SELECT * FROM t")
	p := db.startStream(t, selector)
	db.closeRecorder(t, p)

	// An earlier release leaves no definitions, but the keys in the list of captured tables.
	if err := p.memory.SaveDefinitions(t.Context(), ""); err != nil {
		t.Fatal(err)
	}
	db.run(t,
		"ALTER TABLE t ALTER code TYPE bigint",
		"ALTER TABLE rekeyed DROP CONSTRAINT rekeyed_pkey, ADD PRIMARY KEY (code)")

	p = db.resumeStream(t, selector, p)
	awaitVerdicts(t, db, p)

	if gaps := p.memory.Gaps(); len(gaps) != 1 || gaps[0].Table != "public.rekeyed" {
		t.Errorf("got the gaps %+v, want one of public.rekeyed", gaps)
	}
}

// resumeBesideTransaction migrates t while the stream is down, and resumes the stream while a
// transaction that has run a statement stays open. It returns once the migration could be judged.
func resumeBesideTransaction(t *testing.T, migration, statement string) (db, open *database, p *streamRecorder) {
	t.Helper()

	selector := columns{"public.t": nil, "public.other": nil}
	db = newDatabase(t, partitionedTable,
		"CREATE TABLE other (id int PRIMARY KEY, code int); INSERT INTO other VALUES (1, 1)")
	p = db.startStream(t, selector)
	awaitVerdicts(t, db, p)
	db.closeRecorder(t, p)

	db.run(t, migration, "ALTER TABLE other ALTER code TYPE text")
	open = connectTo(t, db.url, "BEGIN", statement)
	p = db.resumeStream(t, selector, p)

	// awaitVerdicts would wait for the open transaction. The gap of other is from the same reading.
	eventually(t, func() bool {
		db.run(t, "INSERT INTO other SELECT max(id) + 1 FROM other")
		p.readLines(t, len(p.lines)+1)
		return outcomeOf(p.memory, "public.other") == unguarded
	})
	return db, open, p
}

func TestMigration_LockedTableDelaysOnlyItsOwnVerdict(t *testing.T) {
	tier.Set(t, tier.Integration)

	tests := []struct {
		name, migration, locked string
		want                    outcome
	}{
		{"VACUUM FULL", "VACUUM FULL low", "low", nothing},
		{"an attached table with rows", "INSERT INTO spare VALUES (31); " + attachSpare, "spare", sent},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			db, locker, p := resumeBesideTransaction(t, tt.migration, "LOCK "+tt.locked)

			locker.run(t, "COMMIT")
			awaitVerdicts(t, db, p)

			if got := outcomeOf(p.memory, "public.t"); got != tt.want {
				t.Errorf("got %s, want %s", got, tt.want)
			}
		})
	}
}

// keyRecipesInManual returns the statements of each recipe for changing a primary key.
func keyRecipesInManual(t *testing.T) (recipes [][]string) {
	t.Helper()

	page, err := os.ReadFile("../../docs/reference/postgres.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "## Changing a primary key\n")
	section, _, _ = strings.Cut(section, "\n## ")

	for _, block := range regexp.MustCompile("(?s)```sql\n(.*?)\n```").FindAllStringSubmatch(section, -1) {
		recipes = append(recipes, strings.Split(block[1], "\n"))
	}
	if len(recipes) != 2 {
		t.Fatalf("got %d recipes, want 2", len(recipes))
	}
	return recipes
}

func TestMigration_ManualsKeyRecipesFailNoUpdate(t *testing.T) {
	tier.Set(t, tier.Integration)

	for i, recipe := range keyRecipesInManual(t) {
		t.Run(fmt.Sprint("recipe ", i+1), func(t *testing.T) {
			db := newDatabase(t, "CREATE TABLE members (team int, email text, visits int, PRIMARY KEY (team, email))",
				"INSERT INTO members VALUES (1, 'A@example.com', 0), (1, 'b@example.com', 0)")
			p := db.startStream(t, columns{"public.members": nil})

			for _, statement := range recipe {
				db.run(t, statement, "UPDATE members SET visits = visits + 1")
			}
			awaitVerdicts(t, db, p)

			gaps := p.memory.Gaps()
			if len(gaps) != 1 || !strings.Contains(gaps[0].Cause, "new ids") {
				t.Errorf("got the gaps %+v, want one for the new ids", gaps)
			}
		})
	}
}

func TestUnpublish_RemovesKeylessTableThatBecamePartition(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t,
		"CREATE TABLE visits (id int PRIMARY KEY, day int NOT NULL)",
		"CREATE TABLE other (id int PRIMARY KEY)")
	db.startStream(t, columns{"public.visits": nil, "public.other": nil})

	db.run(t, `ALTER TABLE visits RENAME TO visits_old; ALTER TABLE visits_old DROP CONSTRAINT visits_pkey;
		CREATE TABLE visits (LIKE visits_old) PARTITION BY RANGE (day);
		ALTER TABLE visits ATTACH PARTITION visits_old FOR VALUES FROM (0) TO (100);
		INSERT INTO visits VALUES (1, 1)`)

	db.execUntilSuccess(t, "UPDATE visits SET day = 2")
	if got := db.publishedTables(t); got != "other" {
		t.Errorf("got %s published, want other", got)
	}
}

func TestUnpublish_RemovesCapturedTableThatBecamePartition(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, partitionedTable)
	p := db.startStream(t, columns{"public.t": nil, "public.spare": nil})

	db.run(t, attachSpare)
	eventually(t, func() bool { return query(t, db.url, "SELECT count(*)::text FROM pg_publication_rel") == "1" })

	db.run(t, "INSERT INTO spare VALUES (31)")
	p.wantLines(t, "public.t c id=31")
}

func TestUnpublish_SaysThatUpdatesFailWhileTableIsLocked(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY, v int)", "CREATE TABLE other (id int PRIMARY KEY)")
	s, memory, head := db.prepareFirstStart(t, columns{"public.t": nil, "public.other": nil})

	// This is the lock of CREATE INDEX CONCURRENTLY.
	db.run(t, "ALTER TABLE t DROP CONSTRAINT t_pkey")
	builder := connectTo(t, db.url, "BEGIN", "LOCK t IN SHARE UPDATE EXCLUSIVE MODE")
	openRecorder(t, s, head, memory.AfterPipelineRestart())

	const want = "the application's UPDATE and DELETE on public.t fail"
	got := fmt.Sprint(s.CaptureProblems()["public.t"])
	if !strings.Contains(got, want) || !strings.Contains(got, "index build") {
		t.Errorf("got %q, want %q and the advice to wait for an index build", got, want)
	}

	builder.run(t, "COMMIT")
	db.execUntilSuccess(t, "UPDATE t SET v = 1")
}
