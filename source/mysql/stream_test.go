package mysql_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

type columns = sourcetest.Columns

// streamReader reads a stream, and formats each change as a line without the database name, such
// as "t u id=1 <- id=1".
type streamReader struct {
	prefix      string
	stream      source.Stream
	memory      *sourcetest.FakeState // of this run
	lines       []string
	txPositions []string
	altered     []source.Alteration // only readUntilDone collects them
	pos         source.Position
}

// startStream opens a stream at the server's current position, as a first start does. The table
// names in wanted have no database prefix.
func (db *database) startStream(t *testing.T, wanted columns) *streamReader {
	t.Helper()
	return db.startStreamOf(t, db.newSource(t, db.selector(wanted)))
}

// startStreamOf is like startStream, for a given source.
func (db *database) startStreamOf(t *testing.T, s *mysql.Source) *streamReader {
	t.Helper()
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatalf("PrepareFirstStart: %v", err)
	}
	return db.openStream(t, s, head, memory)
}

// selector prefixes the table names in wanted with the database name.
func (db *database) selector(wanted columns) columns {
	named := columns{}
	for table, c := range wanted {
		named[db.prefix()+table] = c
	}
	return named
}

// resumeStream opens a stream at a position, as the next run does.
func (db *database) resumeStream(
	t *testing.T, wanted columns, from source.Position, memory *sourcetest.FakeState,
) *streamReader {
	t.Helper()
	return db.openStream(t, db.newSource(t, db.selector(wanted)), from, memory)
}

// openStream opens a stream of s at a position, with the state that survives a restart.
func (db *database) openStream(
	t *testing.T, s *mysql.Source, from source.Position, memory *sourcetest.FakeState,
) *streamReader {
	t.Helper()
	p := &streamReader{prefix: db.prefix(), memory: memory.AfterPipelineRestart(), pos: from}
	var err error
	if p.stream, err = s.Open(t.Context(), from, p.memory); err != nil {
		t.Fatalf("Open: %v", err)
	}

	t.Cleanup(func() { _ = p.stream.Close() })
	return p
}

func (r *streamReader) close(t *testing.T) {
	t.Helper()
	if err := r.stream.Close(); err != nil {
		t.Fatal(err)
	}
}

// next reads one batch, and reports whether its position is past its changes.
func (r *streamReader) next(t *testing.T) (moved bool, err error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()

	var b source.Batch
	if err := r.stream.Next(ctx, &b); err != nil {
		return false, err
	}

	for i := range b.Changes {
		r.lines = append(r.lines, strings.TrimPrefix(formatChange(&b.Changes[i]), r.prefix))
		r.txPositions = append(r.txPositions, b.Changes[i].Place)
	}
	if b.Pos != "" {
		r.pos = b.Pos
	}

	return b.Pos != "" && (len(b.Changes) == 0 || !isAhead(t, b.Changes[len(b.Changes)-1].Place, b.Pos)), nil
}

// isAhead reports whether a change is past the position of its batch, because its transaction has
// not ended yet.
func isAhead(t *testing.T, txPos string, pos source.Position) bool {
	t.Helper()
	kind, text, _ := strings.Cut(string(pos.Published()), ":")
	switch kind {
	case "mysql":
		read, err := gtid.ParseSet(text)
		of, err2 := gtid.ParseSet(txPos)
		if err != nil || err2 != nil {
			t.Fatalf("comparing %q and %q: %v", txPos, pos, errors.Join(err, err2))
		}
		return !read.Contains(of)
	case "mariadb":
		read, err := gtid.ParseMariaPosition(text)
		of, err2 := gtid.ParseMariaPosition(txPos)
		if err != nil || err2 != nil {
			t.Fatalf("comparing %q and %q: %v", txPos, pos, errors.Join(err, err2))
		}
		return !read.Reached(of)
	default: // Server UUID, file and offset. A transaction's offset is that of its end.
		_, text, _ = strings.Cut(text, ":")
		return isBefore(text, txPos)
	}
}

// isBefore compares binlog file positions whose file numbers have the same length.
func isBefore(a, b string) bool {
	fileA, atA, _ := strings.Cut(a, ":")
	fileB, atB, _ := strings.Cut(b, ":")
	return cmp.Or(strings.Compare(fileA, fileB), cmp.Compare(len(atA), len(atB)), strings.Compare(atA, atB)) < 0
}

// readLines reads until there are n lines and a position past them.
func (r *streamReader) readLines(t *testing.T, n int) []string {
	t.Helper()
	for committed := false; len(r.lines) < n || !committed; {
		moved, err := r.next(t)
		if err != nil {
			t.Fatalf("Next after %q: %v", r.lines, err)
		}
		committed = moved
	}
	return r.lines
}

// wantLines reads and compares the next lines, and then discards them.
func (r *streamReader) wantLines(t *testing.T, want ...string) {
	t.Helper()
	if got := r.readLines(t, len(want)); !slices.Equal(got, want) {
		t.Errorf("got\n\t%s\nwant\n\t%s", strings.Join(got, "\n\t"), strings.Join(want, "\n\t"))
	}
	r.lines, r.txPositions = nil, nil
}

// wantMoreLines compares the lines that follow those that were read, and keeps them all.
func (r *streamReader) wantMoreLines(t *testing.T, want ...string) {
	t.Helper()
	seen := len(r.lines)
	if got := r.readLines(t, seen+len(want))[seen:]; !slices.Equal(got, want) {
		t.Errorf("got\n\t%s\nwant\n\t%s", strings.Join(got, "\n\t"), strings.Join(want, "\n\t"))
	}
}

// readUntilError reads until the stream ends, and returns the error.
func (r *streamReader) readUntilError(t *testing.T) error {
	t.Helper()
	for {
		if _, err := r.next(t); err != nil {
			return err
		}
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
	const long = 100_000 // bytes
	var text strings.Builder
	for i, v := range row {
		switch {
		case v.Kind == source.Absent:
			continue
		case v.Kind == source.Null:
			fmt.Fprintf(&text, " %s=null", table.Columns[i])
		case len(v.Bytes) > long:
			fmt.Fprintf(&text, " %s of %d bytes", table.Columns[i], len(v.Bytes))
		default:
			fmt.Fprintf(&text, " %s=%s", table.Columns[i], v.Bytes)
		}
	}
	return text.String()
}

func TestStream_PublishesEveryKindOfChange(t *testing.T) {
	tier.Set(t, tier.Integration)
	file := filepath.Join(t.TempDir(), "rows.txt")
	if err := os.WriteFile(file, []byte("50\tfile\n51\tfile\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		name string
		run  []string
		want []string
	}{
		{
			"update_all and delete_all",
			[]string{"UPDATE t SET name = 'x'", "DELETE FROM t"},
			[]string{"t u id=1 <- id=1", "t u id=2 <- id=2", "t d <- id=1", "t d <- id=2"},
		},
		{
			"INSERT ... SELECT",
			[]string{"INSERT INTO t SELECT id + 10, name FROM t ORDER BY id"},
			[]string{"t c id=11", "t c id=12"},
		},
		{
			"REPLACE and ON DUPLICATE KEY",
			[]string{
				"REPLACE INTO u VALUES (1, 'replaced')",
				"INSERT INTO t VALUES (2, 'x'), (3, 'y') ON DUPLICATE KEY UPDATE name = 'again'",
			},
			[]string{"u u id=1 <- id=1", "t u id=2 <- id=2", "t c id=3"},
		},
		{
			"one statement, two tables",
			[]string{
				"UPDATE t STRAIGHT_JOIN u ON t.id = u.id SET t.name = 'j', u.name = 'j'",
				"DELETE t, u FROM t STRAIGHT_JOIN u ON t.id = u.id",
			},
			[]string{"t u id=1 <- id=1", "u u id=1 <- id=1", "t d <- id=1", "u d <- id=1"},
		},
		{
			"LOAD DATA",
			[]string{"LOAD DATA INFILE '" + file + "' INTO TABLE t"},
			[]string{"t c id=50", "t c id=51"},
		},
		{
			"CREATE TABLE ... SELECT",
			[]string{"CREATE TABLE made (PRIMARY KEY (id)) SELECT id, name FROM t ORDER BY id"},
			[]string{"made c id=1", "made c id=2"},
		},
		{
			"a table without transactions",
			[]string{
				"CREATE TABLE made (id int PRIMARY KEY) ENGINE = MyISAM",
				"INSERT INTO made VALUES (1), (2)",
				"DELETE FROM made WHERE id = 2",
			},
			[]string{"made c id=1", "made c id=2", "made d <- id=2"},
		},
		{
			"savepoints",
			[]string{
				"BEGIN", "INSERT INTO t VALUES (20, 'a')", "SAVEPOINT s", "INSERT INTO t VALUES (21, 'b')",
				"ROLLBACK TO s", "INSERT INTO t VALUES (22, 'c')", "COMMIT",
			},
			[]string{"t c id=20", "t c id=22"},
		},
		{
			"a trigger",
			[]string{
				"CREATE TRIGGER tr AFTER INSERT ON ignored FOR EACH ROW INSERT INTO t VALUES (NEW.id, 'by trigger')",
				"INSERT INTO ignored VALUES (30)",
			},
			[]string{"t c id=30"},
		},
		{
			"TRUNCATE in all its forms",
			[]string{
				"TRUNCATE t", "truncate /* all of */ table `u`", "/* app */ TRUNCATE TABLE t", "TRUNCATE TABLE ignored",
				// This is how an older server logs that a MEMORY table was emptied.
				"SET binlog_format = STATEMENT", "DELETE FROM `t`", "SET binlog_format = ROW",
			},
			[]string{"t t", "u t", "t t", "t t"},
		},
		{
			"a table that is swapped with a copy",
			[]string{
				"CREATE TABLE _t_gho LIKE t",
				"ALTER TABLE _t_gho ADD COLUMN extra int FIRST, ADD COLUMN more int",
				"INSERT INTO _t_gho (id, name) SELECT id, name FROM t",
				"RENAME TABLE t TO _t_del, _t_gho TO t",
				"UPDATE t SET extra = 1 WHERE id = 2", "TRUNCATE t", "DROP TABLE _t_del",
			},
			[]string{"t u id=2 <- id=2", "t t"},
		},
		{
			"a key that changes",
			[]string{
				"UPDATE t SET id = 7 WHERE id = 1",
				"ALTER TABLE t DROP PRIMARY KEY, ADD PRIMARY KEY (name(10), id)",
				"UPDATE t SET name = 'n' WHERE id = 7",
			},
			[]string{"t u id=7 <- id=1", "t u name=n id=7 <- name=one id=7"},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
				db := newDatabase(t, server,
					"CREATE TABLE t (id int PRIMARY KEY, name varchar(20))",
					"CREATE TABLE u (id int PRIMARY KEY, name varchar(20))",
					"CREATE TABLE ignored (id int PRIMARY KEY)",
					"INSERT INTO t VALUES (1, 'one'), (2, 'two')",
					"INSERT INTO u VALUES (1, 'one')")
				p := db.startStream(t, columns{"t": nil, "u": nil, "made": nil})

				db.run(t, tt.run...)
				db.run(t, "INSERT INTO u VALUES (99, 'end')")

				p.wantLines(t, append(tt.want, "u c id=99")...)
			})
		})
	}
}

// A session whose clock is set back logs the same times as a statement that has run for long.
func TestStream_DatesSlowStatementByItsCommit(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
		opened := time.Now()
		p := db.startStream(t, columns{"t": nil})

		db.run(t, "INSERT INTO t VALUES (0)")
		p.wantLines(t, "t c id=0")

		p.readUntil(t, func() bool {
			_, polled := p.stream.Behind()
			return !polled.IsZero()
		})

		db.run(t, "SET timestamp = UNIX_TIMESTAMP() - 3600", "INSERT INTO t VALUES (1)")
		var b source.Batch
		for len(b.Changes) == 0 {
			if err := p.stream.Next(t.Context(), &b); err != nil {
				t.Fatal(err)
			}
		}

		if got := b.Changes[0].Committed; got.Before(opened) || got.After(time.Now()) {
			t.Errorf("got the commit time %s, want one between %s and now", got, opened)
		}
	})
}

func TestStream_PublishesCascadedDeletesOnMySQL(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, devtest.MySQL(t), "CREATE TABLE parent (id int PRIMARY KEY)",
		"CREATE TABLE child (id int PRIMARY KEY, parent int, FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE)",
		"INSERT INTO parent VALUES (1)", "INSERT INTO child VALUES (10, 1), (11, 1)")
	p := db.startStream(t, columns{"child": nil})

	db.run(t, "DELETE FROM parent")

	p.wantLines(t, "child d <- id=10", "child d <- id=11")
}

func TestStream_HandlesMariaDBSpecificTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	server := devtest.MariaDB(t)
	for _, tt := range []struct {
		name  string
		table string
		run   []string
		want  []string
		none  bool // the table is not covered
	}{
		{
			"compressed columns that are not selected",
			"CREATE TABLE t (note text COMPRESSED, id int PRIMARY KEY, code varchar(100) COMPRESSED, name decimal(10, 2))",
			[]string{"INSERT INTO t VALUES (REPEAT('x', 1000), 1, REPEAT('y', 100), 7.5)", "DELETE FROM t"},
			[]string{"t c id=1", "t d <- id=1"},
			false,
		},
		{
			"a sequence, which the binlog has as a table", "CREATE SEQUENCE t",
			[]string{"SELECT NEXTVAL(t)", "SELECT SETVAL(t, 5000)"},
			nil, true,
		},
		{
			"system versioning", "CREATE TABLE t (id int PRIMARY KEY, name varchar(10)) WITH SYSTEM VERSIONING",
			[]string{"INSERT INTO t VALUES (1, 'a')", "UPDATE t SET name = 'b'", "DELETE FROM t"},
			[]string{"t c id=1", "t u id=1 <- id=1", "t c id=1", "t u id=1 <- id=1"},
			false,
		},
		{
			"system versioning with named period columns",
			"CREATE TABLE t (id int, at timestamp(6) GENERATED ALWAYS AS ROW START, til timestamp(6) GENERATED ALWAYS AS ROW END, n int, PRIMARY KEY (n, id), PERIOD FOR SYSTEM_TIME (at, til)) WITH SYSTEM VERSIONING",
			[]string{"INSERT INTO t (id, n) VALUES (1, 2)", "UPDATE t SET n = 3"},
			[]string{"t c n=2 id=1", "t u n=3 id=1 <- n=2 id=1", "t c n=2 id=1"},
			false,
		},
		{
			"an ordinary key that ends with a timestamp", "CREATE TABLE t (id int, at timestamp(6), PRIMARY KEY (id, at))",
			[]string{"INSERT INTO t VALUES (1, '2026-11-30 10:00:00')"},
			[]string{"t c id=1 at=2026-11-30T10:00:00Z"},
			false,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			db := newDatabase(t, server, tt.table, "CREATE TABLE u (id int PRIMARY KEY)")
			p := db.startStream(t, columns{"t": nil, "u": nil})

			db.run(t, tt.run...)
			db.run(t, "INSERT INTO u VALUES (99)")
			p.wantLines(t, append(tt.want, "u c id=99")...)

			if tt.none {
				p.wantCovered(t, "u")
			} else {
				p.wantCovered(t, "t", "u")
			}
			p.wantGaps(t)
		})
	}
}

func TestStream_ReadsTaggedGTIDs(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, devtest.MySQL(t), "CREATE TABLE t (id int PRIMARY KEY)")
	p := db.startStream(t, columns{"t": nil})

	db.run(t,
		"SET gtid_next = 'AUTOMATIC:blue'",
		"INSERT INTO t VALUES (1)",
		"INSERT INTO t VALUES (2)",
		"SET gtid_next = 'AUTOMATIC'",
		"INSERT INTO t VALUES (3)")

	for i, line := range p.readLines(t, 3) {
		if got := p.txPositions[i]; strings.Contains(got, ":blue:") != (i < 2) {
			t.Errorf("%s: got position %q, want a tag only in the first two changes", line, got)
		}
	}
	if !strings.Contains(string(p.pos), ":blue:1-") {
		t.Errorf("got the position %q, want one with the tag", p.pos)
	}

	again := db.resumeStream(t, columns{"t": nil}, p.pos, p.memory)
	db.run(t, "INSERT INTO t VALUES (4)")
	again.wantLines(t, "t c id=4")
}

func TestStream_ReadsPartialRowImages(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		for _, image := range []string{"MINIMAL", "NOBLOB"} {
			t.Run(image, func(t *testing.T) {
				db := newDatabase(t, server,
					"CREATE TABLE t (a int, body text, n int, b int, PRIMARY KEY (b, a))",
					"INSERT INTO t VALUES (1, 'text', 5, 2)")
				p := db.startStream(t, columns{"t": {"b", "a", "n"}})

				db.run(t, "SET binlog_row_image = "+image, "UPDATE t SET body = 'other'", "UPDATE t SET b = 3",
					"UPDATE t SET n = 6", "DELETE FROM t")
				p.readLines(t, 4)

				for i, want := range []string{"t u b=2 a=1", "t u b=3 a=1", "t u b=3 a=1 n=6", "t d <- b=3 a=1"} {
					if !strings.HasPrefix(p.lines[i], want) {
						t.Errorf("got %q, want %q", p.lines[i], want)
					}
				}
			})
		}
	})
}

func TestStream_StopsIfRowImageLacksKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY, code int NOT NULL)", "INSERT INTO t VALUES (1, 7)")
		p := db.startStream(t, columns{"t": {"code"}})

		db.run(t, "SET binlog_row_image = MINIMAL", "DELETE FROM t")

		wantStop(t, p.readUntilError(t), `column "code"`, "binlog_row_image", "kafkasync recover shop --new-slot")
	})
}

func TestStream_SplitsLargeTransaction(t *testing.T) {
	tier.Set(t, tier.Soak)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		for _, setting := range []string{"", "SET binlog_transaction_compression = ON"} {
			if setting != "" && server.Flavour() == "mariadb" {
				continue // which compresses by event
			}
			t.Run(setting, func(t *testing.T) { wantBoundedBatches(t, server, setting) })
		}
	})
}

func wantBoundedBatches(t *testing.T, server *devstack.MySQL, setting string) {
	t.Helper()
	const rows = 300_000
	db := newDatabase(t, server,
		"CREATE TABLE t (id int PRIMARY KEY AUTO_INCREMENT, name varchar(50))",
		"INSERT INTO t (name) VALUES ('a'), ('b'), ('c')")
	p := db.startStream(t, columns{"t": nil})

	deep := "SET cte_max_recursion_depth = 1000000"
	if server.Flavour() == "mariadb" {
		deep = "SET max_recursive_iterations = 1000000"
	}
	if setting != "" {
		db.run(t, setting)
	}

	db.run(t, deep)
	db.run(t, fmt.Sprintf("INSERT INTO t (id, name) WITH RECURSIVE n AS (SELECT 100 AS i UNION ALL SELECT i + 1 FROM n WHERE i < %d) SELECT i, LEFT(SHA2(i, 256), 50) FROM n", rows+99))

	var b source.Batch
	next, largest := 100, 0
	for next < rows+100 {
		before := next
		if err := p.stream.Next(t.Context(), &b); err != nil {
			t.Fatal(err)
		}
		for i := range b.Changes {
			if got := formatRow(b.Changes[i].Table, b.Changes[i].New); got != fmt.Sprintf(" id=%d", next) {
				t.Fatalf("got%s, want id=%d", got, next)
			}
			next++
		}

		largest = max(largest, len(b.Changes))
		if before > 100 && next < rows+100 && b.Pos != "" {
			t.Fatalf("got position %s in the middle of a transaction, want none", b.Pos)
		}
	}

	if largest > 8192 || largest < 1000 {
		t.Errorf("got batches of up to %d changes, want many, and at most 8192", largest)
	}
}
