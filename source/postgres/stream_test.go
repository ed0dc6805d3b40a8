package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

type columns = sourcetest.Columns

// streamRecorder reads a stream into lines, one for each change: "public.t u id=1 <- id=2".
type streamRecorder struct {
	stream source.Stream
	memory *sourcetest.FakeState // of the run to which the stream belongs
	lines  []string
	pos    source.Position
}

// startStream runs PrepareFirstStart and opens a stream at its position.
func (db *database) startStream(t *testing.T, selector source.Selector) *streamRecorder {
	t.Helper()
	s, memory, head := db.prepareFirstStart(t, selector)
	return openRecorder(t, s, head, memory.AfterPipelineRestart())
}

// resumeStream opens a new source and its stream at p's position, as the next run does.
func (db *database) resumeStream(t *testing.T, selector source.Selector, p *streamRecorder) *streamRecorder {
	t.Helper()
	return openRecorder(t, db.newSource(t, selector), p.pos, p.memory.AfterPipelineRestart())
}

func openRecorder(t *testing.T, s source.Source, from source.Position, memory *sourcetest.FakeState) *streamRecorder {
	t.Helper()
	stream, err := s.Open(t.Context(), from, memory)
	if err != nil {
		t.Fatalf("Open: %v", err)
	}
	t.Cleanup(func() { _ = stream.Close() })
	return &streamRecorder{stream: stream, memory: memory, pos: from}
}

// closeRecorder closes a stream, and waits until its slot is free.
func (db *database) closeRecorder(t *testing.T, p *streamRecorder) {
	t.Helper()
	if err := p.stream.Close(); err != nil {
		t.Fatal(err)
	}
	db.awaitSlotReleased(t)
}

// awaitSlotReleased waits until no walsender holds the database's slot. Close waits only a second
// for that, and not at all after an error.
func (db *database) awaitSlotReleased(t *testing.T) {
	t.Helper()
	eventually(t, func() bool {
		var held bool
		err := db.conn.QueryRow(t.Context(),
			"SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = current_database() AND active)").Scan(&held)
		if err != nil {
			t.Fatal(err)
		}
		return !held
	})
}

// readLines reads until there are n lines and a position after the last of them.
func (r *streamRecorder) readLines(t *testing.T, n int) []string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()

	var b source.Batch
	for committed := false; len(r.lines) < n || !committed; {
		if err := r.stream.Next(ctx, &b); err != nil {
			t.Fatalf("Next after %q: %v", r.lines, err)
		}
		for i := range b.Changes {
			r.lines = append(r.lines, formatChange(&b.Changes[i]))
		}

		committed = b.Pos != "" && (len(b.Changes) == 0 || !isAhead(t, b.Changes[len(b.Changes)-1].Place, b.Pos))
		if b.Pos != "" {
			r.pos = b.Pos
		}
	}
	return r.lines
}

// readUntilError discards the changes until the stream ends, and returns the error.
func (r *streamRecorder) readUntilError(t *testing.T) error {
	var b source.Batch
	for {
		if err := r.stream.Next(t.Context(), &b); err != nil {
			return err
		}
	}
}

// isAhead implements sourcetest.Harness.Ahead.
func isAhead(t *testing.T, place string, pos source.Position) bool {
	t.Helper()
	commit, err := pglogrepl.ParseLSN(place)
	read, err2 := pglogrepl.ParseLSN(string(pos[strings.LastIndexByte(string(pos), ':')+1:]))
	if err != nil || err2 != nil {
		t.Fatalf("comparing the positions of a change and of %q: %v", pos, errors.Join(err, err2))
	}
	return commit >= read
}

// wantLines reads until there are as many lines as in want, and compares all lines so far.
func (r *streamRecorder) wantLines(t *testing.T, want ...string) {
	t.Helper()
	if got := r.readLines(t, len(want)); !slices.Equal(got, want) {
		t.Errorf("got\n\t%s\nwant\n\t%s", strings.Join(got, "\n\t"), strings.Join(want, "\n\t"))
	}
}

func formatChange(c *source.Change) string {
	text := c.Table.Name + " " + c.Op.String()
	if c.New != nil {
		text += formatRow(c.Table, c.New)
	}
	if c.Old != nil {
		text += " <-" + formatRow(c.Table, c.Old)
	}
	return text
}

func formatRow(table *source.Table, row []source.Value) string {
	var text strings.Builder
	for i, v := range row {
		switch v.Kind {
		case source.Absent:
			continue
		case source.Null:
			fmt.Fprintf(&text, " %s=null", table.Columns[i])
		default:
			fmt.Fprintf(&text, " %s=%s", table.Columns[i], v.Bytes)
		}
	}
	return text.String()
}

func TestStream_DeliversEveryType(t *testing.T) {
	tier.Set(t, tier.Smoke)
	db := newDatabase(t, `CREATE TABLE types (id bigint PRIMARY KEY, s smallint, i integer, t text, v varchar(20),
		c char(5), u uuid, b boolean, ts timestamp, tz timestamptz)`)
	p := db.startStream(t, columns{"public.types": {"id", "s", "i", "t", "v", "c", "u", "b", "ts", "tz"}})

	db.run(
		// These settings of the writer's session must not affect the stream.
		t, "SET TimeZone = 'America/New_York'", "SET DateStyle = 'German'",
		`INSERT INTO types VALUES (9223372036854775807, -32768, 2147483647, E'a"b\\c\n€', 'v', 'c',
			'7F9C24E8-3B12-4FEF-91E0-56A2D5A5A5A5', true,
			'2026-11-21 10:50:00.120', '2026-11-21 10:50:00.5-05')`,
		`INSERT INTO types (id, ts, tz, b) VALUES (-1, 'infinity', '-infinity', false)`,
	)

	p.wantLines(
		t,
		"public.types c id=9223372036854775807 s=-32768 i=2147483647 t=a\"b\\c\n€ v=v c=c     u=7f9c24e8-3b12-4fef-91e0-56a2d5a5a5a5 b=true ts=2026-11-21T10:50:00.12 tz=2026-11-21T15:50:00.5Z",
		"public.types c id=-1 s=null i=null t=null v=null c=null u=null b=false ts=infinity tz=-infinity",
	)
}

func TestStream_DecodesTablesWithVariousNamesKeysAndReplicaIdentities(t *testing.T) {
	tier.Set(t, tier.Integration)
	for _, c := range []struct {
		name   string
		schema []string
		wanted columns
		work   []string
		want   []string
	}{
		{
			"quoted names",
			[]string{`CREATE SCHEMA "My Schema"`, `CREATE TABLE "My Schema"."Order ""X""" ("Id" int PRIMARY KEY)`},
			columns{`My Schema.Order "X"`: nil},
			[]string{`INSERT INTO "My Schema"."Order ""X""" VALUES (1)`},
			[]string{`My Schema.Order "X" c Id=1`},
		},
		{
			"a composite key whose order is not the table's",
			[]string{"CREATE TABLE t (a int, b text, x int, PRIMARY KEY (b, a))"},
			columns{"public.t": nil},
			[]string{"INSERT INTO t VALUES (1, 'one', 0)", "UPDATE t SET a = 2", "DELETE FROM t"},
			[]string{"public.t c b=one a=1", "public.t u b=one a=2 <- b=one a=1", "public.t d <- b=one a=2"},
		},
		{
			"a full replica identity",
			[]string{"CREATE TABLE t (id int PRIMARY KEY, x text)", "ALTER TABLE t REPLICA IDENTITY FULL"},
			columns{"public.t": {"id", "x"}},
			[]string{"INSERT INTO t VALUES (1, NULL)", "UPDATE t SET x = 'y'", "DELETE FROM t"},
			[]string{"public.t c id=1 x=null", "public.t u id=1 x=y <- id=1 x=null", "public.t d <- id=1 x=y"},
		},
		{
			"an index as replica identity",
			[]string{
				"CREATE TABLE t (id int PRIMARY KEY, code text NOT NULL UNIQUE)",
				"ALTER TABLE t REPLICA IDENTITY USING INDEX t_code_key",
			},
			columns{"public.t": {"code"}},
			[]string{"INSERT INTO t VALUES (1, 'a')", "UPDATE t SET code = 'b'", "DELETE FROM t"},
			[]string{"public.t c code=a", "public.t u code=b <- code=a", "public.t d <- code=b"},
		},
		{
			"partitions under the root's name",
			[]string{
				"CREATE TABLE t (id int, region text, PRIMARY KEY (region, id)) PARTITION BY LIST (region)",
				"CREATE TABLE t_eu PARTITION OF t FOR VALUES IN ('eu')",
				"CREATE TABLE t_us PARTITION OF t FOR VALUES IN ('us')",
			},
			columns{"public.t": nil},
			[]string{"INSERT INTO t VALUES (1, 'eu'), (2, 'us')", "UPDATE t SET region = 'us' WHERE id = 1", "TRUNCATE t"},
			[]string{
				"public.t c region=eu id=1", "public.t c region=us id=2",
				// A row that moves to another partition is deleted in the old one and inserted into
				// the new one.
				"public.t d <- region=eu id=1", "public.t c region=us id=1", "public.t t",
			},
		},
		{
			"a large value that an update leaves alone",
			[]string{"CREATE TABLE t (id int PRIMARY KEY, x text, n int)", "ALTER TABLE t ALTER x SET STORAGE EXTERNAL"},
			columns{"public.t": {"id", "x", "n"}},
			[]string{"INSERT INTO t VALUES (1, NULL, 1)", "UPDATE t SET x = repeat('x', 5000)", "UPDATE t SET n = 2"},
			[]string{
				"public.t c id=1 x=null n=1",
				"public.t u id=1 x=" + strings.Repeat("x", 5000) + " n=1",
				"public.t u id=1 n=2",
			},
		},
		{
			"a truncate of several tables",
			[]string{
				"CREATE TABLE a (id int PRIMARY KEY)",
				"CREATE TABLE b (id int PRIMARY KEY REFERENCES a)",
				"CREATE TABLE z (id int)",
			},
			columns{"public.a": nil, "public.b": nil},
			[]string{"TRUNCATE a, z CASCADE"},
			[]string{"public.a t", "public.b t"},
		},
		{
			"columns that come, go and change while it runs",
			[]string{"CREATE TABLE t (junk int, id int PRIMARY KEY)"},
			columns{"public.t": nil},
			[]string{
				"INSERT INTO t VALUES (0, 1)",
				"ALTER TABLE t DROP COLUMN junk",
				"INSERT INTO t VALUES (2)",
				"ALTER TABLE t ADD COLUMN x text DEFAULT 'x'",
				"UPDATE t SET x = 'y' WHERE id = 2",
				"ALTER TABLE t ALTER id TYPE bigint",
				"DELETE FROM t WHERE id = 2",
				"ALTER TABLE t RENAME TO u",
				"ALTER TABLE u RENAME TO t",
				"UPDATE t SET id = 3",
			},
			[]string{"public.t c id=1", "public.t c id=2", "public.t u id=2", "public.t d <- id=2", "public.t u id=3 <- id=1"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			db := newDatabase(t, c.schema...)
			p := db.startStream(t, c.wanted)

			db.run(t, c.work...)
			p.wantLines(t, c.want...)
		})
	}
}

// While Next is not called, only feedback keeps the server from closing the connection.
// TestFeedbackInterval_IsThirdOfSenderTimeout tests how often it is sent.
func TestStream_SendsFeedbackWhileNextIsNotCalled(t *testing.T) {
	tier.Set(t, tier.Postgres)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	p := db.startStream(t, columns{"public.t": nil})

	const replied = "SELECT reply_time FROM pg_stat_replication JOIN pg_replication_slots ON active_pid = pid WHERE slot_name = current_database()"
	var last time.Time
	for range 2 { // the first reply may belong to the start
		eventually(t, func() bool {
			var at *time.Time
			if err := db.conn.QueryRow(t.Context(), replied).Scan(&at); err != nil {
				t.Fatal(err)
			}
			if at == nil || !at.After(last) {
				return false
			}
			last = *at
			return true
		})
	}

	db.run(t, "INSERT INTO t VALUES (1)")
	p.wantLines(t, "public.t c id=1")
}

func TestStream_StopsRatherThanLoseChanges(t *testing.T) {
	tier.Set(t, tier.Integration)
	for _, c := range []struct {
		name  string
		cause func(t *testing.T, db *database, at source.Position) source.Position
		want  string
	}{
		{"a slot that was dropped", func(t *testing.T, db *database, at source.Position) source.Position {
			db.run(t, "SELECT pg_drop_replication_slot(current_database())")
			return at
		}, "no longer exists"},
		{"a slot that was recreated", func(t *testing.T, db *database, at source.Position) source.Position {
			db.run(t, "SELECT pg_drop_replication_slot(current_database())", "INSERT INTO t VALUES (1)",
				"SELECT pg_create_logical_replication_slot(current_database(), 'pgoutput')")
			return at
		}, "beyond the pipeline's checkpoint"},
		{"a slot of another plugin", func(t *testing.T, db *database, at source.Position) source.Position {
			db.run(t, "SELECT pg_drop_replication_slot(current_database())",
				"SELECT pg_create_logical_replication_slot(current_database(), 'test_decoding')")
			return at
		}, "uses the output plugin"},
		{"a slot of two-phase commit", func(t *testing.T, db *database, at source.Position) source.Position {
			db.run(t, "SELECT pg_drop_replication_slot(current_database())",
				"SELECT pg_create_logical_replication_slot(current_database(), 'pgoutput', false, true)")
			return at
		}, "two_phase"},
		{"a position of another server", func(_ *testing.T, _ *database, at source.Position) source.Position {
			return "1" + at
		}, "checkpoint is from a different server"},
		{"a position on another timeline", func(_ *testing.T, _ *database, at source.Position) source.Position {
			parts := strings.Split(string(at), ":")
			return source.Position(parts[0] + ":7:" + parts[2])
		}, "timeline"},
		{"a position that the server has not reached", func(_ *testing.T, _ *database, at source.Position) source.Position {
			return source.Position(strings.Join(strings.Split(string(at), ":")[:2], ":") + ":FFFF/0")
		}, "was restored to an earlier point"},
	} {
		t.Run(c.name, func(t *testing.T) {
			db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
			s := db.newSource(t, columns{"public.t": nil})
			memory := sourcetest.NewState()
			head, err := s.PrepareFirstStart(t.Context(), memory)
			if err != nil {
				t.Fatal(err)
			}

			stream, err := s.Open(t.Context(), c.cause(t, db, head), memory.AfterPipelineRestart())
			if err == nil {
				_ = stream.Close()
			}
			if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), c.want) ||
				!strings.Contains(err.Error(), "to fix:") {
				t.Errorf("got %v, want a stop with %q and its fix", err, c.want)
			}
		})
	}
}

// Once the server has written enough, its WAL reaches the checkpoint again, and nothing shows the
// loss any more.
func TestOpen_RecordsMissedChangesIfWALEndsBeforeCheckpoint(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	s := db.newSource(t, columns{"public.t": nil})
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}

	beyond := head[:strings.LastIndex(string(head), ":")] + ":FFFF/0"
	for range 2 { // a run that waits finds it again and again
		if _, err := s.Open(t.Context(), beyond, memory.AfterPipelineRestart()); !source.IsLostLog(err) {
			t.Fatalf("got %v, want a loss of log", err)
		}
	}

	gaps := memory.Gaps()
	if len(gaps) == 0 || gaps[0].Table != "public.t" || gaps[0].To != beyond ||
		slices.ContainsFunc(gaps, func(g source.Gap) bool { return g != gaps[0] }) {
		t.Errorf("got the gaps %+v, want the same one of public.t each time", gaps)
	}
}

func TestStream_KeepsCapturingOtherTablesWhenNewTableHasNoPrimaryKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)")
	wanted := columns{"public.t": nil, "public.keyless": nil, "public.late": nil}
	p := db.startStream(t, wanted)
	db.closeRecorder(t, p)

	db.run(t, "CREATE TABLE keyless (n int)", "CREATE TABLE late (id int PRIMARY KEY)")
	s := db.newSource(t, wanted)
	p = openRecorder(t, s, p.pos, p.memory.AfterPipelineRestart())

	if why := fmt.Sprint(s.CaptureProblems()["public.keyless"]); !strings.Contains(why, "no primary key") {
		t.Errorf("got %q about the table that cannot be covered, want the reason", why)
	}

	db.run(t,
		"INSERT INTO keyless VALUES (1)",
		"UPDATE keyless SET n = 2",
		"INSERT INTO late VALUES (1)",
		"INSERT INTO t VALUES (1)")
	p.wantLines(t, "public.late c id=1", "public.t c id=1")
	if got, want := s.Tables(), []string{"public.late", "public.t"}; !slices.Equal(got, want) {
		t.Errorf("got the covered tables %q, want %q", got, want)
	}
}
