package trace_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/trace"
)

// loggedValues returns some columns of all rows of a table. A Reader returns the same values as the
// WAL or binlog.
func (db *database) loggedValues(t *testing.T, table string, columns []string) (rows [][]source.Value) {
	t.Helper()
	reader, err := db.source.Read(t.Context())
	must(t, err)
	defer reader.Close()

	var b source.Batch
	_, err = reader.Next(t.Context(), source.Page{Table: db.table(table), Limit: 1000}, &b)
	must(t, err)

	for _, c := range b.Changes {
		var row []source.Value
		for _, name := range columns {
			row = append(row, c.New[slices.Index(c.Table.Columns, name)])
		}
		rows = append(rows, row)
	}
	return rows
}

// fill inserts rows whose values are expressions of n, which counts from 1 to rows.
func (db *database) fill(t *testing.T, table, values string, rows int) {
	t.Helper()
	list := strings.Repeat("0,", rows-1) + "0"
	db.run(t, fmt.Sprintf("INSERT INTO %s SELECT %s FROM %s", table, values,
		db.either(fmt.Sprintf("generate_series(1, %d) n", rows),
			"JSON_TABLE('["+list+"]', '$[*]' COLUMNS (n FOR ORDINALITY)) j")),
		db.either("ANALYZE ", "ANALYZE TABLE ")+table)
}

// onlyLookup returns the lookup of a table, and fails unless there is exactly one.
func (db *database) onlyLookup(t *testing.T, tr *source.Trace, table string) *source.Lookup {
	t.Helper()
	d := db.dependency(tr, table)
	if d.Untraced != "" || len(d.Lookups) != 1 {
		t.Fatalf("got %d lookups for %s, want one%s", len(d.Lookups), table, describe(tr))
	}
	return &d.Lookups[0]
}

// typeCase joins a column of the changed table with a column of the root table. The two values are
// equal only under the comparison rules of their types.
type typeCase struct{ changedType, changed, rootType, root string }

func typeCases(kind string) []typeCase {
	if kind == pg {
		return []typeCase{
			{"text", `E'a"b\\c,{é} NULL'`, "varchar(20)", `E'a"b\\c,{é} NULL'`},
			{"text", "'NULL'", "text", "'NULL'"},
			{"citext", "'Bob'", "citext", "'bOB'"},
			{`text COLLATE "C"`, "'a'", "text", "'a'"},
			{"char(5)", "'ab'", "char(3)", "'ab'"},
			{"numeric", "1.50", "numeric(4,1)", "1.5"},
			{"real", "0.1", "double precision", "0.1::real"},
			{"boolean", "true", "boolean", "true"},
			{"bytea", `'\x005cff'`, "bytea", `'\x005cff'`},
			{"timestamptz", "'2026-01-02 03:04:05.6+02'", "timestamptz", "'2026-01-02 01:04:05.6Z'"},
			{"timestamp", "'2026-01-02'", "date", "'2026-01-02'"},
			{"interval", "'1 day'", "interval", "'24 hours'"},
			{"jsonb", `'{"a": [1.0]}'`, "jsonb", `'{"a":[1]}'`},
			{"text[]", `ARRAY['a"', NULL]`, "text[]", `ARRAY['a"', NULL]`},
			{"grade", "'used'", "grade", "'used'"},
		}
	}

	const latin1, bin = "varchar(9) CHARACTER SET latin1", "varchar(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin"
	cases := []typeCase{
		{"int", "7", "varchar(9)", "'07'"},
		{"bigint unsigned", "18446744073709551615", "decimal(30,2)", "18446744073709551615"},
		{"float", "0.1", "float", "0.1"},
		{"double", "1e-300", "double", "1e-300"},
		{"decimal(30,20)", "1.00000000000000000001", "decimal(30,21)", "1.00000000000000000001"},
		{"varchar(9) CHARACTER SET utf8mb4", `'😀"\\<É'`, "text CHARACTER SET utf8mb4", `'😀"\\<é'`},
		{latin1, "'Ä'", latin1, "'ä'"},
		{"char(4) CHARACTER SET utf8mb4", "'null'", bin, "'null'"},
		{"mediumtext", "'x'", "char(3)", "'X'"},
		{"enum('new','used')", "'used'", "varchar(9)", "'USED'"},
		{"binary(4)", "X'00ff'", "varbinary(9)", "X'00ff0000'"},
		{"blob", "X'ff'", "blob", "X'ff'"},
		{"datetime(3)", "'2026-01-02 03:04:05.6'", "datetime(6)", "'2026-01-02 03:04:05.6'"},
		{"timestamp(1) NULL", "'2026-01-02 03:04:05.6'", "timestamp(1) NULL", "'2026-01-02 03:04:05.6'"},
		{"date", "'2026-01-02'", "datetime", "'2026-01-02'"},
		{"date", "'0000-00-00'", "date", "'0000-00-00'"},
		{"time(1)", "'-838:00:00.5'", "time(2)", "'-838:00:00.5'"},
		{"year", "2026", "int", "2026"},
		{"year", "0", "year", "0"},
		{"json", `'{"a": 1}'`, "json", `'{"a": 1}'`},
	}
	if kind == mysql.MariaDB {
		cases = append(cases, typeCase{
			"uuid",
			"'123e4567-e89b-12d3-a456-426655440000'",
			"char(36)",
			"'123E4567-E89B-12D3-A456-426655440000'",
		})
	}
	return cases
}

func TestLookup_ComparesValuesByColumnType(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		if db.kind == pg {
			db.run(t, "CREATE EXTENSION citext", "CREATE TYPE grade AS ENUM ('new', 'used')")
		}

		cases := typeCases(db.kind)
		var changedColumns, rootColumns, changed, root, fields string
		for i, c := range cases {
			changedColumns += fmt.Sprintf(", c%d %s", i, c.changedType)
			changed += ", " + c.changed
			rootColumns += fmt.Sprintf(", c%d %s", i, c.rootType)
			root += ", " + c.root
			fields += fmt.Sprintf(", (SELECT count(*) FROM p WHERE p.c%d = r.c%[1]d) AS n%[1]d", i)
		}

		db.run(t, "CREATE TABLE p (id int PRIMARY KEY"+changedColumns+")", "INSERT INTO p VALUES (1"+changed+")",
			"INSERT INTO p (id) VALUES (2)",
			"CREATE TABLE r (id int PRIMARY KEY"+rootColumns+")", "INSERT INTO r VALUES (1"+root+")",
			"INSERT INTO r (id) VALUES (2)")

		tr := db.trace(t, "SELECT r.id"+fields+" FROM r")
		d := db.dependency(tr, "p")
		if len(d.Lookups) != len(cases) {
			t.Fatalf("got %d lookups, want %d%s", len(d.Lookups), len(cases), describe(tr))
		}

		for i, l := range d.Lookups {
			if keys := db.find(t, &l, db.loggedValues(t, "p", l.Inputs)); !slices.Equal(keys, []string{"1"}) {
				t.Errorf("%v: got the keys %v, want 1", cases[i], keys)
			}
		}
	})
}

func TestAffectedDocuments_KeysHaveSameFormatAsInChangeEvents(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		db.run(t, "CREATE TABLE p (id int PRIMARY KEY)", "INSERT INTO p VALUES (1)",
			"CREATE TABLE r (a "+db.either("smallint", "int unsigned")+", b bigint, c varchar(9), d "+db.either("bytea",
				"binary(3)")+
				", e "+db.either("timestamptz", "timestamp(1)")+", f "+db.either("numeric",
				"enum('x','1.50')")+", x int, y int, PRIMARY KEY (a, b, c, d, e, f))",
			"INSERT INTO r VALUES (1, 2, 'É,', 'ab', '2026-01-02 03:04:05.6', '1.50', 1, 1)")

		want := db.loggedValues(t, "r", []string{"a", "b", "c", "d", "e", "f"})
		for _, on := range []string{"p.id = r.x", "p.id = r.x OR p.id = r.y"} {
			// The second condition makes the lookup a UNION.
			l := db.onlyLookup(t, db.trace(t, "SELECT a, b, c, d, e, f FROM r JOIN p ON "+on), "p")
			var got [][]source.Value
			changed := db.loggedValues(t, "p", l.Inputs)
			must(t, db.finder.Find(t.Context(), db.table("r"), l, changed, func(keys [][]source.Value) error {
				got = append(got, keys...)
				return nil
			}))
			if !reflect.DeepEqual(got, want) {
				t.Errorf("%s: got %q, want %q", on, got, want)
			}
		}
	})
}

func numbers(from, to int) (rows [][]source.Value) {
	for n := from; n <= to; n++ {
		rows = append(rows, []source.Value{{Kind: source.Int, Bytes: fmt.Append(nil, n)}})
	}
	return rows
}

func TestAffectedDocuments_PostgresUsesIndexScanIfOneRowChanged(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	db := newDatabase(t, pg)
	db.run(t, "CREATE TABLE p (id int PRIMARY KEY)", "CREATE TABLE r (id int PRIMARY KEY, x int)",
		"CREATE INDEX r_x ON r (x)")
	db.fill(t, "r", "n, n / 500", 10000) // 10 values of x would be half of the table
	db.run(t, "ANALYZE r")

	l := db.onlyLookup(t, db.trace(t, "SELECT r.id FROM r JOIN p ON p.id = r.x"), "p")
	must(t, db.finder.Find(t.Context(), db.table("r"), l, numbers(3, 3), func([][]source.Value) error { return nil }))

	db.finder.Close(t.Context()) // a session reports its statistics when it ends
	devtest.Until(t, time.Minute, "the index to have returned the 500 rows", func() bool {
		rows, err := db.query("SELECT 1 FROM pg_stat_user_indexes WHERE indexrelname = 'r_x' AND idx_tup_read >= 500")
		return err == nil && len(rows) == 1
	})
}

func TestFind_ReturnsEachAffectedKeyOnceAcrossBatches(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		const ofFirst, total = 10, 4500
		db.run(t, "CREATE TABLE p (id int PRIMARY KEY)", "CREATE TABLE r (id int PRIMARY KEY, x int)",
			"CREATE INDEX r_x ON r (x)")
		db.fill(t, "r", fmt.Sprintf("n, greatest(%d, n)", ofFirst), total)
		l := db.onlyLookup(t, db.trace(t, "SELECT r.id FROM r JOIN p ON p.id = r.x"), "p")

		seen := map[string]int{}
		changed := append(numbers(ofFirst, total-1), numbers(ofFirst, ofFirst)...)
		must(t, db.finder.Find(t.Context(), db.table("r"), l, changed, func(keys [][]source.Value) error {
			for _, key := range keys {
				seen[string(key[0].Bytes)]++
			}
			return nil
		}))

		for n := 1; n <= total; n++ {
			if got, want := seen[fmt.Sprint(n)], min(1, total-n); got != want {
				t.Fatalf("got the key %d %d times, want %d", n, got, want)
			}
		}
	})
}

// slowConn times out for more than maxRows rows, after it has sent some keys. Otherwise it returns
// each row as a key.
type slowConn struct {
	trace.Conn

	maxRows, sends int
	batchSizes     []int
}

func (*slowConn) Close() error { return nil }

func (c *slowConn) ReadAffectedKeys(_ context.Context, s trace.Statement, each func([]source.Value)) error {
	keys, err := s.Rows, error(nil)
	c.batchSizes = append(c.batchSizes, len(s.Rows))
	if len(s.Rows) > c.maxRows {
		keys, err = numbers(1, c.sends), &trace.LookupError{Slow: true, Err: errors.New("timeout")}
	}

	for _, key := range keys {
		each(key)
	}
	return err
}

func TestFind_AfterTimeoutRetriesOnceWithFewerRowsUnlessLarge(t *testing.T) {
	t.Parallel()
	for want, conn := range map[string]*slowConn{
		"33 keys, failed: false, large: false, 18 statements": {maxRows: 2, sends: 5},
		"0 keys, failed: true, large: false, 2 statements":    {maxRows: 1},
		"0 keys, failed: false, large: true, 1 statements":    {maxRows: 1, sends: 3000},
	} {
		keys := 0
		finder := trace.Finder[*slowConn]{Loader: documents.New(documents.Database[*slowConn]{
			Connect: func(context.Context, source.Position) (*slowConn, error) { return conn, nil },
			Explain: func(err error) error { return err },
		}, func() source.Position { return "" })}

		lookup := &source.Lookup{Inputs: []string{"id"}}
		err := finder.Find(t.Context(), "public.r", lookup, numbers(1, 33), func(found [][]source.Value) error {
			keys += len(found)
			return nil
		})

		got := fmt.Sprintf("%d keys, failed: %t, large: %t, %d statements",
			keys, errors.Is(err, source.ErrLookupFailed), errors.Is(err, source.ErrLookupLarge), len(conn.batchSizes))
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestFind_DoesNotReportLockedTableAsBrokenQuery(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		db.run(t, "CREATE TABLE p (id int PRIMARY KEY)", "CREATE TABLE r (id int PRIMARY KEY, x int)",
			"INSERT INTO r VALUES (1, 1)")
		l := db.onlyLookup(t, db.trace(t, "SELECT r.id FROM r JOIN p ON p.id = r.x"), "p")

		own := errors.New("the caller's")
		find := func(rows [][]source.Value) error {
			return db.finder.Find(t.Context(), db.table("r"), l, rows, func([][]source.Value) error { return own })
		}

		if err := find(numbers(1, 1)); !errors.Is(err, own) || errors.Is(err, source.ErrLookupFailed) {
			t.Errorf("got %v, want the caller's error", err)
		}

		for name, value := range map[string]source.Value{
			"an absent value":         {},
			"a value of another type": {Kind: source.Text, Bytes: []byte("x'); --")},
		} {
			// MariaDB converts the text to 0, as it would in the query.
			err := find([][]source.Value{{value}})
			if !errors.Is(err, source.ErrLookupFailed) && (err != nil || db.kind != mysql.MariaDB) {
				t.Errorf("%s: got %v, want ErrLookupFailed", name, err)
			}
		}

		db.run(t, db.either("BEGIN; LOCK TABLE r", "LOCK TABLES r WRITE"))
		if err := find(numbers(1, 1)); err == nil || errors.Is(err, own) || errors.Is(err, source.ErrLookupFailed) {
			t.Errorf("a locked table: got %v, want an error that is worth a retry", err)
		}

		db.run(t, db.either("COMMIT", "UNLOCK TABLES"), "ALTER TABLE r DROP COLUMN x")
		if err := find(numbers(1, 1)); !errors.Is(err, source.ErrLookupFailed) {
			t.Errorf("a dropped column: got %v, want ErrLookupFailed", err)
		}
	})
}

func TestLookup_NeedsNoQueryIfChangedRowHoldsDocumentKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		db.run(t, "CREATE TABLE r (id int PRIMARY KEY, x int)",
			"CREATE TABLE c (id int PRIMARY KEY, small smallint, big bigint, n decimal(9,2))")
		for on, want := range map[string]string{
			"c.small = r.id":                 "true [id]",
			"c.big = r.id":                   "false [id]",
			"c.n = r.id":                     "false []",
			"c.id = r.x":                     "false [x]",
			"c.id = r.x AND r.id > 5":        "false []",
			"c.small = r.id OR c.id = r.id":  "false []",
			"c.small = r.id AND c.big > r.x": "true [id]",
		} {
			l := db.onlyLookup(t, db.trace(t, "SELECT r.id FROM r JOIN c ON "+on), "c")
			if got := fmt.Sprint(l.Direct, l.Equals); got != want {
				t.Errorf("%s: got %s, want %s", on, got, want)
			}
		}
	})
}
