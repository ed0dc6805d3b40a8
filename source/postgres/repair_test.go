package postgres_test

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// prepareFirstStart runs PrepareFirstStart. It returns the source, its memory, and the position at
// which reading starts.
func (db *database) prepareFirstStart(
	t *testing.T, selector source.Selector,
) (*postgres.Source, *sourcetest.FakeState, source.Position) {
	t.Helper()
	s := db.newSource(t, selector)
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatalf("PrepareFirstStart: %v", err)
	}
	return s, memory, head
}

func TestValidateSeek_ChecksTargetPosition(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	s, memory, head := db.prepareFirstStart(t, columns{"public.t": nil})
	p := openRecorder(t, s, head, memory.AfterPipelineRestart())
	db.run(t, "INSERT INTO t VALUES (1)")
	p.readLines(t, 1)

	parts := strings.Split(string(head), ":")
	at := func(lsn string) source.Position { return source.Position(parts[0] + ":" + parts[1] + ":" + lsn) }
	for _, c := range []struct {
		name     string
		from, to source.Position
		skips    bool
		refused  string
	}{
		{"where it is", p.pos, p.pos, false, ""},
		{"back", p.pos, head, false, ""},
		{"ahead", head, p.pos, true, ""},
		{"from nowhere", "", p.pos, true, ""},
		{"before the slot", p.pos, at("0/1"), false, "cannot send earlier WAL"},
		{"a padded LSN", p.pos, s.CanonicalPosition(string(at("0/00000001"))), false, ":0/1: slot"},
		{"beyond the log", p.pos, at("FFFF/0"), false, "beyond the end of the server's WAL"},
		{"another system", p.pos, "1" + head, false, "does not belong to this server, which has the system identifier"},
		{"no position", p.pos, "0/16B3748", false, "expected SYSTEM_ID:TIMELINE:LSN"},
	} {
		skips, err := s.ValidateSeek(t.Context(), c.from, c.to)
		switch {
		case c.refused != "" && (err == nil || !strings.Contains(err.Error(), c.refused)):
			t.Errorf("%s: got %v, want it refused with %q", c.name, err, c.refused)
		case c.refused == "" && (err != nil || skips != c.skips):
			t.Errorf("%s: got %t %v, want %t", c.name, skips, err, c.skips)
		}
	}
}

func TestDropSlot_SucceedsOnlyOnceNoStreamReadsTheSlot(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	s, memory, head := db.prepareFirstStart(t, columns{"public.t": nil})
	p := openRecorder(t, s, head, memory.AfterPipelineRestart())

	other := db.newSource(t, columns{"public.t": nil})
	err := other.DropSlot(t.Context())
	if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), "is being read by process") {
		t.Errorf("got %v, want to wait for the reader", err)
	}

	db.closeRecorder(t, p)
	for range 2 { // the second time there is nothing to release
		if err := s.DropSlot(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if n := query(t, db.url, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = current_database()"); n != "0" {
		t.Errorf("got %s slots, want none", n)
	}

	// After that PrepareFirstStart creates a new slot, and the registered tables stay covered.
	again := memory.AfterPipelineRestart()
	head, err = s.PrepareFirstStart(t.Context(), again)
	if err != nil {
		t.Fatal(err)
	}

	db.run(t, "INSERT INTO t VALUES (1)")
	openRecorder(t, s, head, again.AfterPipelineRestart()).wantLines(t, "public.t c id=1")
	if got, want := covered(again), []string{"public.t"}; !slices.Equal(got, want) {
		t.Errorf("got %q covered, want %q", got, want)
	}
}

func TestRequireOwnSlot_RejectsCheckpointOfOtherServer(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	s := db.newSource(t, columns{"public.t": nil})

	for _, at := range []source.Position{"7380012345678901234:1:0/16B3748", "mysql-bin.000001:4"} {
		if err := s.RequireOwnSlot(t.Context(), at, sourcetest.NewState()); err != nil {
			t.Errorf("%s, without a slot: got %v, want nil", at, err)
		}
	}

	head, err := s.PrepareFirstStart(t.Context(), sourcetest.NewState())
	if err != nil {
		t.Fatal(err)
	}

	for _, at := range []source.Position{"7380012345678901234:1:0/16B3748", "mysql-bin.000001:4"} {
		err := s.RequireOwnSlot(t.Context(), at, sourcetest.NewState())
		if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), "did not create") {
			t.Errorf("%s: got %v, want a stop at a slot that the pipeline did not create", at, err)
		}
	}
	for _, at := range []source.Position{head, ""} {
		if err := s.RequireOwnSlot(t.Context(), at, sourcetest.NewState()); err != nil {
			t.Errorf("%q: got %v, want the slot to be its own", at, err)
		}
	}
}

func TestDropSlot_RefusesSlotCreatedByAnotherProgram(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	db.run(t, "SELECT pg_create_logical_replication_slot(current_database(), 'test_decoding')")

	if err := db.newSource(t, columns{"public.t": nil}).DropSlot(t.Context()); kafkasync.ClassOf(err) != kafkasync.Stop {
		t.Errorf("got %v, want it refused", err)
	}
	if n := query(t, db.url, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = current_database()"); n != "1" {
		t.Errorf("got %s slots, want the one that is not ours", n)
	}
}

func TestDropServerObjects_RemovesSlotAndPublication(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	s, _, _ := db.prepareFirstStart(t, columns{"public.t": nil})
	db.lockInOtherSession(t, "LOCK TABLE t IN SHARE UPDATE EXCLUSIVE MODE") // as VACUUM does

	for range 2 {
		left, err := s.DropServerObjects(t.Context())
		if err != nil || len(left) != 0 {
			t.Fatalf("got %q left and %v, want nothing", left, err)
		}
	}

	n := query(t, db.url,
		"SELECT (SELECT count(*) FROM pg_replication_slots WHERE slot_name = current_database()) + (SELECT count(*) FROM pg_publication)")
	if n != "0" {
		t.Errorf("got %s slots and publications, want none", n)
	}
}

// An operator can choose to adopt a slot that the pipeline created before the cluster lost its
// data.
func TestFirstStart_AdoptsExistingSlotOnlyAfterInterruptedSetup(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	s, _, head := db.prepareFirstStart(t, columns{"public.t": nil})

	_, err := s.PrepareFirstStart(t.Context(), sourcetest.NewState())
	if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), "kafkasync recover shop --adopt-slot") {
		t.Errorf("got %v, want a stop that names --adopt-slot", err)
	}

	db.run(t, "INSERT INTO t VALUES (1)")
	adopted := sourcetest.NewStateAfterCrashInSetup()
	at, err := s.PrepareFirstStart(t.Context(), adopted)
	if err != nil || at != head {
		t.Fatalf("got %q %v, want the slot where it stands, at %q", at, err, head)
	}

	p := openRecorder(t, s, at, adopted.AfterPipelineRestart())
	p.wantLines(t, "public.t c id=1")
	awaitGap(t, p.memory, "public.t")
	if got, want := covered(adopted), []string{"public.t"}; !slices.Equal(got, want) {
		t.Errorf("got %q covered, want %q", got, want)
	}
}

// A table may have been added to the publication after the slot's confirmed position. Decoding
// leaves out the changes that were written before that.
func TestAdoptSlot_RecordsGapForTablePublishedAfterSlotPosition(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE late (id int PRIMARY KEY)")
	db.prepareFirstStart(t, columns{"public.t": nil})

	db.run(t, "INSERT INTO t VALUES (1)", "INSERT INTO late VALUES (1)")
	missing := query(t, db.url, "SELECT pg_current_wal_lsn()")
	db.run(t, "ALTER PUBLICATION "+pgx.Identifier{db.conn.Config().Database}.Sanitize()+" ADD TABLE late")

	s := db.newSource(t, columns{"public.t": nil, "public.late": nil})
	adopted := sourcetest.NewStateAfterCrashInSetup()
	at, err := s.PrepareFirstStart(t.Context(), adopted)
	if err != nil {
		t.Fatal(err)
	}

	p := openRecorder(t, s, at, adopted.AfterPipelineRestart())
	gap := awaitGap(t, p.memory, "public.late")
	if gap.From != "" || lsnOf(t, db.url, string(gap.To)) < lsnOf(t, db.url, missing) {
		t.Errorf("got the gap %+v, want it to hold all up to %s", gap, missing)
	}
	p.wantLines(t, "public.t c id=1")
}

// Two installations have a pipeline of the same name on one database: each has a slot of its own,
// and both have the default publication.
func TestDropServerObjects_KeepsSharedPublication(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	first, _, _ := db.prepareFirstStart(t, columns{"public.t": nil})

	name := db.conn.Config().Database
	second, err := postgres.New(postgres.Config{URL: db.url, Slot: name + "_2", Publication: name},
		postgres.Options{Pipeline: "shop", Selector: columns{"public.t": nil}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := second.PrepareFirstStart(t.Context(), sourcetest.NewState()); err != nil {
		t.Fatal(err)
	}

	drop := "-- run this only if the publication is not needed by the reader of slot " + name +
		": DROP PUBLICATION IF EXISTS " + pgx.Identifier{name}.Sanitize() + ";"
	if left, err := second.DropServerObjects(t.Context()); err != nil || !slices.Equal(left, []string{drop}) {
		t.Errorf("got %q left and %v, want %q", left, err, drop)
	}

	other := name + "_3" // a pipeline with another name, whose publication has it too
	db.run(t,
		"CREATE PUBLICATION "+pgx.Identifier{other}.Sanitize(),
		"SELECT pg_create_logical_replication_slot('"+other+"', 'pgoutput')")
	if left, err := first.DropServerObjects(t.Context()); err != nil || len(left) != 0 {
		t.Errorf("got %q left and %v, want nothing", left, err)
	}
	if got := query(t, db.url, "SELECT string_agg(pubname, ',') FROM pg_publication"); got != other {
		t.Errorf("got the publications %s, want %s", got, other)
	}
}

// DropServerObjects returns the statement for a publication that the role does not own.
func TestDropServerObjects_ReportsWhatRoleCannotDrop(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	limited, role := db.withLimitedRole(t, "FOR TABLE t")
	s, _, _ := limited.prepareFirstStart(t, columns{"public.t": nil})

	left, err := s.DropServerObjects(t.Context())
	if want := "DROP PUBLICATION IF EXISTS " + role + ";"; err != nil || !slices.Equal(left, []string{want}) {
		t.Errorf("got %q left and %v, want %q", left, err, want)
	}
}

// After the loss of a slot, the gap of a covered table begins where reading ended. A table that was
// never covered has a gap from its beginning.
func TestSlotLoss_RecordsAllEarlierChangesOfNewTableAsMissed(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE late (id int PRIMARY KEY)")
	wanted := columns{"public.t": nil}
	_, memory, _ := db.prepareFirstStart(t, wanted)

	db.run(t, "INSERT INTO late VALUES (1)", "SELECT pg_drop_replication_slot(current_database())")
	wanted["public.late"] = nil

	s := db.newSource(t, wanted)
	again := memory.AfterPipelineRestart()
	head, err := s.PrepareFirstStart(t.Context(), again)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := covered(again), []string{"public.t"}; !slices.Equal(got, want) {
		t.Errorf("got %q covered by the recovery, want %q", got, want)
	}

	p := openRecorder(t, s, head, again.AfterPipelineRestart())
	if gap := awaitGap(t, p.memory, "public.late"); gap.From != "" {
		t.Errorf("got the gap %+v, want it to hold the table's beginning", gap)
	}
}

// A lost slot is replaced although the role may not publish the tables that are new, or that
// somebody took out of the publication.
func TestRecover_ReplacesSlotEvenIfSomeTablesCannotBePublished(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE removed (id int PRIMARY KEY)")
	limited, role := db.withLimitedRole(t, "FOR TABLE t, removed")
	wanted := columns{"public.t": nil, "public.removed": nil, "public.late": nil, "public.keyless": {"id"}}

	p := limited.startStream(t, wanted)
	db.run(t,
		"ALTER PUBLICATION "+role+" DROP TABLE removed",
		"CREATE TABLE late (id int PRIMARY KEY)",
		"CREATE TABLE keyless (id int)")
	eventually(t, func() bool { return strings.Contains(strings.Join(covered(p.memory), " "), "public.removed until") })
	before := covered(p.memory)
	p.stream.Close()
	db.awaitSlotReleased(t)
	db.run(t, "SELECT pg_drop_replication_slot(current_database())")

	s := limited.newSource(t, wanted)
	memory := p.memory.AfterPipelineRestart()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}
	if got := covered(memory); !slices.Equal(got, before) {
		t.Errorf("got %q covered by the recovery, want %q", got, before)
	}

	again := openRecorder(t, s, head, memory.AfterPipelineRestart())
	db.run(t, "INSERT INTO t VALUES (1)")
	again.wantLines(t, "public.t c id=1")
	for _, table := range []string{"removed", "late", "keyless"} {
		why := fmt.Sprint(s.CaptureProblems()["public."+table])
		if !strings.Contains(why, `ADD TABLE ONLY "public"."`+table+`";`) {
			t.Errorf("got %q for %s, want the statement that publishes it", why, table)
		}
	}
}

// `recover --new-slot` leaves the coverage of the earlier MySQL source, and no position.
func TestSwitchFromMySQLToPostgres_RecordsMissedChanges(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t,
		"CREATE TABLE t (id int PRIMARY KEY)",
		"CREATE TABLE u (id int PRIMARY KEY)",
		"INSERT INTO t VALUES (1)",
		"INSERT INTO u VALUES (1)")
	const before = "mysql:3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23"
	memory := sourcetest.NewStateAfterCrashInSetup()
	err := memory.SaveCapturedTables(t.Context(), []source.Coverage{
		{Table: "public.t", ID: "binlog/public.t", Since: before},
		{Table: "public.u", ID: "binlog/public.u", Until: before},
	}, nil)
	if err != nil {
		t.Fatal(err)
	}

	s := db.newSource(t, columns{"public.t": nil, "public.u": nil})
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}

	p := openRecorder(t, s, head, memory.AfterPipelineRestart())
	db.run(t, "INSERT INTO t VALUES (2)", "INSERT INTO u VALUES (2)")
	p.wantLines(t, "public.t c id=2", "public.u c id=2")

	eventually(t, func() bool {
		gaps := memory.Gaps()
		missing := func(table string) bool {
			return slices.ContainsFunc(gaps, func(g source.Gap) bool { return g.Table == table && g.To != "" })
		}
		return missing("public.t") && missing("public.u")
	})
}

func TestDropObjectsOfPipeline_DropsOnlyOwnObjects(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	wanted := columns{"public.t": nil}
	name := db.conn.Config().Database
	removed := "kafkasync_" + name
	s, err := postgres.New(postgres.Config{URL: db.url, Slot: removed, Publication: removed},
		postgres.Options{Pipeline: name, Selector: wanted, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}

	memory := sourcetest.NewState()
	at, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}

	// The first stream adds the primary keys to the registered coverage.
	if err := openRecorder(t, s, at, memory.AfterPipelineRestart()).stream.Close(); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() (free bool) {
		err := db.conn.QueryRow(t.Context(),
			"SELECT active_pid IS NULL FROM pg_replication_slots WHERE slot_name = $1", removed).Scan(&free)
		return err == nil && free
	})

	unreadSlotFix := func(pipeline string, slots ...string) string {
		found := postgres.Check(t.Context(), postgres.Config{URL: db.url, Slot: name, Publication: name}, wanted,
			postgres.CheckOptions{Pipelines: []string{pipeline}, Slots: slots})
		i := slices.IndexFunc(found, func(f kafkasync.Finding) bool { return f.ID == "P30" && f.Severity == warns })
		if i < 0 {
			return ""
		}
		return found[i].Fix
	}

	fix := unreadSlotFix("other")
	if !strings.Contains(fix, "kafkasync pipeline drop "+name+" --yes") || strings.Contains(fix, "pg_drop") {
		t.Errorf("got the fix %q, want the command, and no statement that drops what may be somebody else's", fix)
	}
	fix = unreadSlotFix(name)
	if !strings.HasPrefix(fix, "-- drop the old slot once the pipeline streams") ||
		!strings.HasSuffix(fix, ": SELECT pg_drop_replication_slot('"+removed+"');") ||
		strings.Contains(fix, "pipeline drop") {
		t.Errorf("got the fix %q, want the earlier slot dropped, and not the pipeline, which has another one now", fix)
	}
	if fix := unreadSlotFix("other", removed); fix != "" {
		t.Errorf("got the fix %q for a slot in the config file, want none", fix)
	}

	heir := db.newSource(t, wanted) // with another slot, which does not exist yet
	stream, err := heir.Open(t.Context(), at, memory.AfterPipelineRestart())
	advice := "restore its previous value to resume without data loss (inactive slots: " + removed + "); " +
		"otherwise run: kafkasync recover shop --new-slot"
	if err == nil {
		_ = stream.Close()
		t.Error("got a stream without a slot, want an error")
	} else if !strings.Contains(err.Error(), advice) {
		t.Errorf("got %v, want %q", err, advice)
	}

	left, err := heir.DropOldSlotsSQL(t.Context())
	if err != nil || len(left) != 1 || !strings.HasPrefix(left[0], "-- if ") ||
		!strings.HasSuffix(left[0], ": SELECT pg_drop_replication_slot('"+removed+"');") {
		t.Errorf("got %q, %v, want the statement for the earlier slot, and when to run it", left, err)
	}

	if !s.UsesSlotOfRemovedPipeline(name, at, at) || !s.UsesSlotOfRemovedPipeline(name, at, "") ||
		s.UsesSlotOfRemovedPipeline(name, "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23", at) ||
		heir.UsesSlotOfRemovedPipeline(name, at, at) {
		t.Error("got the wrong user of the removed pipeline's slot, want only the source that is configured with it")
	}
	if s.UsesSlotOfRemovedPipeline(name, "1"+at, at) {
		t.Error("got a slot on another server taken for the removed pipeline's, want it told apart")
	}

	slots := func() (n int) {
		const sql = "SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1"
		if err := db.conn.QueryRow(t.Context(), sql, removed).Scan(&n); err != nil {
			t.Fatal(err)
		}
		return n
	}

	others := slices.Clone(memory.CapturedTables())
	for i := range others {
		others[i].ID = "1" + others[i].ID
	}
	for what, c := range map[string]struct {
		at      source.Position
		covered []source.Coverage
	}{
		"a different server":             {"1" + at, memory.CapturedTables()},
		"a publication of somebody else": {at, others},
		"a MySQL":                        {"3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23", memory.CapturedTables()},
	} {
		if here, _, err := heir.DropObjectsOfPipeline(t.Context(), name, c.at, c.covered); here || err != nil ||
			slots() != 1 {
			t.Errorf("%s: got %t, %v with %d slots, want it left alone", what, here, err, slots())
		}
	}

	here, left, err := heir.DropObjectsOfPipeline(t.Context(), name, at, memory.CapturedTables())
	if !here || len(left) != 0 || err != nil || slots() != 0 {
		t.Errorf("got %t, %q, %v with %d slots, want the slot and the publication removed", here, left, err, slots())
	}

	// The slot of a removed pipeline that had set its name cannot be told from those of other
	// programs.
	db.run(t, "SELECT pg_create_logical_replication_slot(current_database() || '_cdc', 'pgoutput')")
	found := postgres.Check(t.Context(), postgres.Config{URL: db.url, Slot: name, Publication: name}, wanted,
		postgres.CheckOptions{})
	if !slices.ContainsFunc(found, func(f kafkasync.Finding) bool {
		return f.ID == "P30" && f.Severity == kafkasync.SeverityOK && strings.Contains(f.What, name+"_cdc") &&
			f.Fix != "" && !strings.Contains(f.Fix, "pg_drop")
	}) {
		t.Errorf("got %+v, want a hint about the slot that nobody reads", found)
	}

	// The slot named in the config file exists, so the pipeline had no other slot.
	db.run(t, "SELECT pg_create_logical_replication_slot(current_database(), 'pgoutput')")
	for _, want := range []int{0, 1} {
		if err := heir.DropSlot(t.Context()); err != nil {
			t.Fatal(err)
		}
		if left, err := heir.DropOldSlotsSQL(t.Context()); err != nil || len(left) != want {
			t.Errorf("got %q, %v, want %d statements", left, err, want)
		}
	}
}
