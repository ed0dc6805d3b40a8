package postgres_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// Connection settings that make the server stream all but the smallest transactions, or every
// change.
const (
	streamEarly  = "logical_decoding_work_mem=64kB"
	streamAtOnce = "debug_logical_replication_streaming=immediate" // since Postgres 16
)

// Two slots read the same WAL. One reader gets large transactions streamed while in progress, and
// restarts at random. The other gets each transaction after its COMMIT. Both must see the same
// changes.
func TestStream_DeliversSameChangesWithStreamingOptionOnOrOff(t *testing.T) {
	tier.Set(t, tier.Postgres)
	for _, c := range []struct {
		version, setting string
		// all allows schema changes in savepoints that are rolled back. The server cannot always
		// stream these.
		all bool
	}{{devtest.DefaultPostgresVersion(), streamEarly, true}, {newest, streamAtOnce, false}} {
		t.Run("on "+cmp.Or(c.version, "what Debian has"), func(t *testing.T) {
			db := connectTo(t, devtest.DatabaseOnPostgres(t, devtest.SharedPostgresOfVersion(t, c.version)), workSchema()...)
			ordinary := db.newSlotReader(t, "ordinary", "logical_decoding_work_mem=1GB")
			streamed := db.newSlotReader(t, "streamed", c.setting)

			seed := tier.Seed(t)
			streamed.restarts = rand.New(rand.NewPCG(seed, 1))
			failed := make(chan error, 1)
			go func() { failed <- streamed.read(t.Context()) }()

			newWorkload(t, db, rand.New(rand.NewPCG(seed, 2)), c.all).run(t, 600)
			db.run(t, "INSERT INTO shared VALUES (-1, 'end')")
			if err := errors.Join(<-failed, ordinary.read(t.Context())); err != nil {
				t.Fatal(err)
			}

			for i := range max(len(ordinary.seen), len(streamed.seen)) {
				if i >= len(ordinary.seen) || i >= len(streamed.seen) || ordinary.seen[i] != streamed.seen[i] {
					t.Fatalf("got %d streamed changes, want %d; they differ at %d: got %+v, want %+v",
						len(streamed.seen), len(ordinary.seen), i,
						streamed.seen[min(i, len(streamed.seen)):min(i+2, len(streamed.seen))],
						ordinary.seen[min(i, len(ordinary.seen)):min(i+2, len(ordinary.seen))])
				}
			}

			for slot, want := range map[string]bool{ordinary.slot: false, streamed.slot: true} {
				got := query(t, db.url, "SELECT stream_txns > 0 FROM pg_stat_replication_slots WHERE slot_name = '"+slot+"'")
				if got != fmt.Sprint(want)[:1] {
					t.Errorf("%s: got %q to whether the server has streamed transactions, want %t", slot, got, want)
				}
			}
			if streamed.refused > 0 && !c.all {
				t.Errorf("got %d transactions that the server could not stream, want none", streamed.refused)
			}

			t.Logf("%d changes, %d restarts, %d transactions that the server could not stream",
				len(ordinary.seen), streamed.restarted, streamed.refused)
		})
	}
}

// slotReader reads a slot from its start to the last row of the workload.
type slotReader struct {
	slot      string
	source    *postgres.Source
	head      source.Position
	memory    *sourcetest.FakeState
	seen      []seenChange
	restarts  *rand.Rand // nil: it never restarts
	restarted int
	refused   int // how often the server could not stream a transaction
}

type seenChange struct {
	commit    pglogrepl.LSN
	committed time.Time
	line      string
}

// newSlotReader creates a slot that is read with a setting of the server.
func (db *database) newSlotReader(t *testing.T, name, setting string) *slotReader {
	t.Helper()
	f := &slotReader{slot: db.conn.Config().Database + "_" + name, memory: sourcetest.NewState()}
	f.slot = f.slot[max(0, len(f.slot)-60):]

	var err error
	f.source, err = postgres.New(postgres.Config{
		URL: db.url + "?" + setting, Slot: f.slot, Publication: f.slot,
	}, postgres.Options{
		Pipeline: "shop", Application: "kafkasync test", Logger: slog.New(slog.DiscardHandler), TempDir: t.TempDir(),
		Selector: columns{
			"public.own0":   {"id"},
			"public.own1":   {"id", "note"},
			"public.own2":   nil,
			"public.shared": nil,
			"public.parts":  nil,
		},
	})
	if err != nil {
		t.Fatal(err)
	}

	if f.head, err = f.source.PrepareFirstStart(t.Context(), f.memory); err != nil {
		t.Fatal(err)
	}
	return f
}

func (r *slotReader) read(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	for at := r.head; ; r.restarted++ {
		r.memory = r.memory.AfterPipelineRestart()
		stream, err := r.source.Open(ctx, at, r.memory)
		if kafkasync.ClassOf(err) == kafkasync.Wait && ctx.Err() == nil {
			// The server has not released the slot yet.
			continue
		}
		if err != nil {
			return err
		}

		ended, err := r.run(ctx, stream, &at)
		if err := errors.Join(err, stream.Close()); ended || err != nil {
			return err
		}
	}
}

// run reads until the last row, or for a random number of batches. Then it forgets the changes
// after the last position, since they come again.
func (r *slotReader) run(ctx context.Context, stream source.Stream, at *source.Position) (ended bool, err error) {
	batches := -1
	if r.restarts != nil && r.restarted < 10 {
		batches = r.restarts.IntN(4)
	}

	var b source.Batch
	for ; batches != 0; batches-- {
		err := stream.Next(ctx, &b)
		if err != nil && strings.Contains(err.Error(), "an in-progress transaction") {
			r.refused++
			break
		}
		if err != nil && strings.Contains(err.Error(), "to turn the pgoutput streaming option back on") {
			break
		}
		if err != nil {
			return false, err
		}

		for i := range b.Changes {
			c := &b.Changes[i]
			commit, err := pglogrepl.ParseLSN(c.Place)
			if err != nil {
				return false, err
			}
			r.seen = append(r.seen, seenChange{commit, c.Committed, formatChange(c)})
			ended = ended || r.seen[len(r.seen)-1].line == "public.shared c id=-1"
		}
		if b.Pos != "" {
			*at = b.Pos
		}
		if ended {
			return true, nil
		}
	}

	text := string(*at)
	from, err := pglogrepl.ParseLSN(text[strings.LastIndexByte(text, ':')+1:])
	r.seen = slices.DeleteFunc(r.seen, func(c seenChange) bool { return c.commit >= from })
	return false, err
}

// The server has to spill a large value to disk before the row is complete. It streams the
// savepoint from there, and then fails to report its rollback.
func TestStreaming_DetectsSavepointRollbackThatServerFailsToReport(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := connectTo(t, devtest.Database(t)+"?"+streamEarly,
		"CREATE TABLE t (id int PRIMARY KEY, filler text)",
		"ALTER TABLE t ALTER filler SET STORAGE EXTERNAL",
		"INSERT INTO t VALUES (1)")
	s := db.newSource(t, columns{"public.t": nil})
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}
	p := openRecorder(t, s, head, memory.AfterPipelineRestart())

	var got []string
	ended := make(chan error, 1)
	go func() {
		var err error
		for b := (source.Batch{}); len(got) < 2 && err == nil; {
			err = p.stream.Next(t.Context(), &b)
			for i := range b.Changes {
				got = append(got, formatChange(&b.Changes[i]))
			}
		}
		ended <- err
	}()

	db.run(t,
		"BEGIN",
		"INSERT INTO t VALUES (2)",
		"SAVEPOINT a",
		"DELETE FROM t WHERE id = 1",
		"INSERT INTO t VALUES (3, repeat('x', 10000000))")
	eventually(t, func() bool {
		// The server reads only flushed WAL, and this commit flushes it.
		query(t, db.url, "SELECT pg_logical_emit_message(true, '', '')")
		return query(t, db.url,
			"SELECT stream_txns > 0 FROM pg_stat_replication_slots WHERE slot_name = current_database()") == "t"
	})

	db.run(t, "ROLLBACK TO a", "INSERT INTO t VALUES (4)", "COMMIT")
	if err := <-ended; err != nil {
		if len(got) > 0 || kafkasync.ClassOf(err) != kafkasync.Retry ||
			!strings.Contains(err.Error(), "savepoints were rolled back") {
			t.Fatalf("got %q, %v, want another attempt because of the savepoint", got, err)
		}
		db.closeRecorder(t, p)
		got = openRecorder(t, s, head, memory.AfterPipelineRestart()).readLines(t, 2)
	}

	if want := []string{"public.t c id=2", "public.t c id=4"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Changes that exceed the memory limit are spooled to a file. Without a directory for it, the
// transaction is read after it ends.
func TestLargeTransaction_IsDeliveredWithOrWithoutTempDir(t *testing.T) {
	tier.Set(t, tier.Postgres)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY, note text)")
	s := db.newSource(t, columns{"public.t": {"id", "note"}})
	missing := db.newSourceIn(t, columns{"public.t": {"id", "note"}}, filepath.Join(t.TempDir(), "missing"))
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}

	const rows = 80_000
	db.run(t, fmt.Sprintf("INSERT INTO t SELECT i, repeat('x', 1000) FROM generate_series(1, %d) i", rows))

	count := func(s *postgres.Source) (n int, err error) {
		memory = memory.AfterPipelineRestart()
		stream, err := s.Open(t.Context(), head, memory)
		if err != nil {
			t.Fatal(err)
		}
		defer db.awaitSlotReleased(t)
		defer stream.Close()
		for b := (source.Batch{}); n < rows; n += len(b.Changes) {
			if err := stream.Next(t.Context(), &b); err != nil {
				return n, err
			}
		}
		return n, nil
	}

	if n, err := count(s); n != rows || err != nil {
		t.Errorf("got %d changes, %v, want %d", n, err, rows)
	}
	if n, err := count(missing); n > 0 || kafkasync.ClassOf(err) != kafkasync.Retry ||
		!strings.Contains(err.Error(), "no such file") {
		t.Errorf("without a folder: got %d changes, %v, want none, and another attempt because of the disk", n, err)
	}
	if n, err := count(missing); n != rows || err != nil {
		t.Errorf("without a folder, the second time: got %d changes, %v, want %d", n, err, rows)
	}

	// Streaming is enabled again once the transactions that could not be streamed have ended.
	p := openRecorder(t, missing, head, memory.AfterPipelineRestart())
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for b := (source.Batch{}); err == nil; {
		// A checkpoint writes into the WAL which transactions are open.
		db.run(t, "CHECKPOINT", "UPDATE t SET note = '' WHERE id = 1")
		if err = p.stream.Next(ctx, &b); err == nil && b.Pos != "" {
			err = p.stream.Confirm(ctx, b.Pos)
		}
	}

	if kafkasync.ClassOf(err) != kafkasync.Retry ||
		!strings.Contains(err.Error(), "to turn the pgoutput streaming option back on") {
		t.Errorf("after the end of the transaction: got %v, want another attempt, with streaming", err)
	}
}

// workload runs random transactions in several sessions at once. Each session has a table of its
// own, whose schema it changes, and rows of its own in the other ones, so that none waits for
// another.
type workload struct {
	*rand.Rand
	// all allows schema changes in savepoints that are rolled back; otherwise the first session
	// alone changes its schema.
	all      bool
	sessions [3]*workSession
	next     int // id of a new row
}

type workSession struct {
	*database
	number     int
	open       bool
	savepoints int
}

func workSchema() []string {
	const inline = "; ALTER TABLE %s ALTER filler SET STORAGE PLAIN"
	all := []string{
		"CREATE TABLE shared (id int PRIMARY KEY, filler text)" + fmt.Sprintf(inline, "shared"),
		"CREATE TABLE unwanted (id int PRIMARY KEY)",
		"CREATE TABLE parts (id int, part int, filler text, PRIMARY KEY (part, id)) PARTITION BY LIST (part)",
	}

	for i := range 3 {
		all = append(all, fmt.Sprintf("CREATE TABLE parts%d PARTITION OF parts FOR VALUES IN (%[1]d)", i),
			fmt.Sprintf("CREATE TABLE own%d (gone int, id int PRIMARY KEY, filler text, note text)"+inline,
				i, fmt.Sprint("own", i)))
	}
	return append(all, "ALTER TABLE own1 REPLICA IDENTITY FULL")
}

func newWorkload(t *testing.T, db *database, r *rand.Rand, all bool) *workload {
	t.Helper()
	w := &workload{Rand: r, all: all}
	for i := range w.sessions {
		w.sessions[i] = &workSession{database: connectTo(t, db.url), number: i}
	}
	return w
}

func (w *workload) run(t *testing.T, steps int) {
	t.Helper()
	for range steps {
		s := w.sessions[w.IntN(len(w.sessions))]
		s.run(t, w.step(s))
	}

	for _, s := range w.sessions {
		if s.open {
			s.run(t, "COMMIT")
		}
	}
}

// step returns the next statement of a session.
func (w *workload) step(s *workSession) string {
	if !s.open {
		s.open, s.savepoints = true, 0
		return "BEGIN"
	}

	own := fmt.Sprint("own", s.number)
	rows := 1 + w.IntN(80)
	w.next += rows
	// A session owns the IDs that equal its number modulo 3.
	mine := fmt.Sprintf("id %% 3 = %d AND id > %d", s.number, w.IntN(w.next))
	ids := fmt.Sprintf("SELECT 3 * i + %d AS id FROM generate_series(%d, %d) i", s.number, w.next-rows, w.next-1)

	last := 32
	if !w.all && s.number > 0 {
		last = 28
	}
	switch n := w.IntN(last); {
	case n < 3:
		s.open = false
		return []string{"COMMIT", "COMMIT", "ROLLBACK"}[n]
	case n < 7:
		s.savepoints++
		return fmt.Sprintf("SAVEPOINT s%d", s.savepoints)
	case n < 12 && s.savepoints > 0:
		at := 1 + w.IntN(s.savepoints)
		if n < 10 && (w.all || s.number > 0) {
			s.savepoints = at
			return fmt.Sprintf("ROLLBACK TO s%d", at)
		}
		s.savepoints = at - 1
		return fmt.Sprintf("RELEASE s%d", at)
	case n < 18:
		return fmt.Sprintf("INSERT INTO %s (id, filler, note) SELECT id, repeat('x', 1500), 'note ' || id FROM (%s) new",
			own, ids)
	case n < 20:
		return fmt.Sprintf("INSERT INTO shared SELECT id, repeat('x', 1500) FROM (%s) new", ids)
	case n < 22:
		return fmt.Sprintf("INSERT INTO parts SELECT id, id / 7 %% 3, repeat('x', 1500) FROM (%s) new", ids)
	case n < 23:
		return fmt.Sprintf("INSERT INTO unwanted %s", ids)
	case n < 24:
		return "UPDATE parts SET part = (part + 1) % 3 WHERE " + mine
	case n < 26:
		return fmt.Sprintf("UPDATE %s SET id = -id, note = NULL WHERE id > 0 AND %s", own, mine)
	case n < 27:
		return "UPDATE shared SET filler = repeat('y', 1500) WHERE " + mine
	case n < 28:
		return "DELETE FROM " + []string{own, "shared", "parts"}[w.IntN(3)] + " WHERE " + mine
	case n < 29:
		return "TRUNCATE " + own
	case n < 30:
		w.next++
		return fmt.Sprintf("ALTER TABLE %s ADD COLUMN c%d int DEFAULT %[2]d", own, w.next)
	case n < 31:
		return fmt.Sprintf("ALTER TABLE %s DROP COLUMN IF EXISTS gone", own)
	default:
		return fmt.Sprintf("ALTER TABLE %s ALTER id TYPE %s", own, []string{"int", "bigint"}[w.IntN(2)])
	}
}

// If the form were chosen by the catalog alone, each attempt would fail at the same position.
func TestStreaming_SwitchesToTextIfBinaryValueCannotBeDecoded(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	reader := db.newSource(t, columns{"public.t": {"id", "v"}})
	memory := sourcetest.NewState()
	head, err := reader.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}
	p := openRecorder(t, reader, head, memory.AfterPipelineRestart())

	db.run(t, "INSERT INTO t VALUES (1, '10.0.0.1')")
	p.wantLines(t, "public.t c id=1 v=10.0.0.1")

	db.run(t,
		"ALTER TABLE t ALTER v TYPE inet USING v::inet",
		"UPDATE t SET v = '10.0.0.2'",
		"ALTER TABLE t ALTER v TYPE text",
		"UPDATE t SET v = 'b'")
	var b source.Batch
	for err == nil {
		if err = p.stream.Next(t.Context(), &b); err == nil && len(b.Changes) > 0 {
			t.Fatalf("got %d changes, want an error from the binary format", len(b.Changes))
		}
	}
	if kafkasync.ClassOf(err) != kafkasync.Retry || !strings.Contains(err.Error(), `column "v" of public.t`) {
		t.Fatalf("got %v, want an error of class retry that names the column", err)
	}

	db.closeRecorder(t, p)
	after := memory.AfterPipelineRestart()
	p = openRecorder(t, reader, p.pos, after)
	p.wantLines(t, "public.t u id=1 v=10.0.0.2", "public.t u id=1 v=b")
	awaitVerdicts(t, db, p)
	if gaps := after.Gaps(); len(gaps) == 0 || !strings.Contains(gaps[0].Cause, "rows were rewritten") {
		t.Errorf("got the gaps %+v, want one for the rewritten rows", gaps)
	}
}

// The server sends all columns of a row, also those that no rule asks for.
func TestStreaming_FallsBackToTextIfColumnTypeHasNoBinaryFormat(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY, rights aclitem[])")
	reader := db.newSource(t, columns{"public.t": {"id"}})
	memory := sourcetest.NewState()
	head, err := reader.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}
	p := openRecorder(t, reader, head, memory.AfterPipelineRestart())

	db.run(t, "INSERT INTO t VALUES (1, '{=r/postgres}')")
	err = p.readUntilError(t)
	if kafkasync.ClassOf(err) != kafkasync.Retry ||
		!strings.Contains(err.Error(), "switches to the pgoutput text format") {
		t.Fatalf("got %v, want an error of class retry that names the text format", err)
	}

	db.closeRecorder(t, p)
	openRecorder(t, reader, p.pos, memory.AfterPipelineRestart()).wantLines(t, "public.t c id=1")
}

func TestRowThatServerCannotSend_SuggestedFixSkipsOnlyItsTransaction(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s := startServer(t, nil)
	for _, c := range []struct {
		name     string
		encoding string
		schema   string
		row      string
		streamed bool // the server sends the transaction before it ends
	}{
		{
			"text that UTF-8 has no character for", "WIN1252",
			"CREATE TABLE t (id int PRIMARY KEY, v text)", "INSERT INTO t VALUES (2, chr(129))", false,
		},
		// The value is small when it is compressed. The interval makes the stream use text, in
		// which a bytea is twice as long.
		{
			"a value of more than 1 GB as text",
			"UTF8",
			"CREATE TABLE t (id int, took interval DEFAULT '0', v bytea, PRIMARY KEY (id, took))",
			"INSERT INTO t (id, v) VALUES (2, convert_to(repeat(repeat('x', 1 << 20), 540), 'UTF8'))", true,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			name := "in_" + strings.ToLower(c.encoding)
			query(t, s.url("postgres"),
				"CREATE DATABASE "+name+" ENCODING '"+c.encoding+"' TEMPLATE template0 LC_COLLATE 'C' LC_CTYPE 'C'")
			db := connectTo(t, s.url(name)+"?"+streamEarly, c.schema)
			wanted := columns{"public.t": nil}
			p := db.startStream(t, wanted)
			db.closeRecorder(t, p)
			db.run(t, "INSERT INTO t VALUES (1)", c.row, "INSERT INTO t VALUES (3)")

			reader := db.newSource(t, wanted)
			p = openRecorder(t, reader, p.pos, p.memory.AfterPipelineRestart())
			if got := p.readLines(t, 1); len(got) != 1 {
				t.Errorf("got %q, want the row before it", got)
			}

			err := p.readUntilError(t)

			if c.streamed { // it could still be rolled back
				if kafkasync.ClassOf(err) != kafkasync.Retry || !strings.Contains(err.Error(), "an in-progress transaction") {
					t.Errorf("got %v, want another attempt that waits for the end of the transaction", err)
				}
				_ = p.stream.Close()
				p = openRecorder(t, reader, p.pos, p.memory.AfterPipelineRestart())
				err = p.readUntilError(t)
			}

			named := regexp.MustCompile(`recover shop --skip-to (\S+) --accept-gap`).FindStringSubmatch(err.Error())
			if kafkasync.ClassOf(err) != kafkasync.Stop || named == nil {
				t.Fatalf("got %v, want a stop with a position after the transaction", err)
			}
			db.closeRecorder(t, p)

			skipTo := source.Position(named[1])
			if skips, err := db.newSource(t, wanted).ValidateSeek(t.Context(), p.pos, skipTo); err != nil || !skips {
				t.Fatalf("got skips %t, %v from the position, want it accepted", skips, err)
			}
			got := openRecorder(t, db.newSource(t, wanted), skipTo, p.memory.AfterPipelineRestart()).readLines(t, 1)
			if len(got) != 1 || !strings.Contains(got[0], "id=3") {
				t.Errorf("got %q, want the row after it", got)
			}
		})
	}
}
