package mysql_test

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// The test reads 100 rows one at a time by each kind of key, and counts the rows that the server
// examines.
func TestReader_ReadsEveryKeyTypeInOrder(t *testing.T) {
	tier.Set(t, tier.Integration)
	var words, numbers []string
	for i := range 100 {
		words = append(words, fmt.Sprintf("'w%d'", i*7%100))
		numbers = append(numbers, strconv.Itoa(i))
	}

	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server)
		for _, k := range []struct {
			columns, key string // of the table
			only         string
			values       string // of row n, 0 to 99
		}{
			{columns: "a int", values: "n - 50"},
			{columns: "a bigint unsigned", values: "18446744073709551615 - n"},
			{columns: "a decimal(20,5)", values: "(n - 50) / 7"},
			{columns: "a float", values: "(n - 50) / 7"},
			{columns: "a double", values: "(n - 50) / 7"},
			{columns: "a bit(20)", values: "n * 1000"},
			{columns: "a year, b int", key: "a, b", values: "IF(n = 0, 0, 1900 + n MOD 200 + 1), n"},
			{columns: "a date", values: "'1999-12-31' + INTERVAL n DAY"},
			{columns: "a datetime(3)", values: "'1999-12-31' + INTERVAL n * 1001000 MICROSECOND"},
			{columns: "a timestamp(6)", values: "'2026-03-29' + INTERVAL n * 1000001 MICROSECOND"},
			{columns: "a time(2)", values: "SEC_TO_TIME((n - 50) * 1000.25)"},
			{columns: "a char(9)", values: "CONCAT(CHAR(65 + n MOD 26), 'é', n)"},
			{
				columns: "a varchar(20) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
				values:  "CONCAT(IF(n MOD 2, '🍵', 'z,%'), n, ' ')",
			},
			{
				columns: "a varchar(20) CHARACTER SET latin1 COLLATE latin1_german2_ci",
				values:  "CONCAT(IF(n MOD 2, 'ß', 'ö'), n)",
			},
			{columns: "a varchar(20) CHARACTER SET ucs2", values: "CONCAT('é', n)"},
			{columns: "a varchar(20) CHARACTER SET cp932", values: "CONCAT('日本', n)"},
			{columns: "a varbinary(9)", values: "UNHEX(LPAD(HEX(n * 211), 6, '0'))"},
			{columns: "a binary(16)", values: "UNHEX(LPAD(HEX(n * 211), 6, '0'))"},
			{columns: "a enum(" + strings.Join(words, ", ") + ")", values: "n + 1"},
			{columns: "a enum(" + strings.Join(words, ", ") + "), b int", key: "b, a DESC", values: "n MOD 10 + 1, n DIV 10"},
			{columns: "a int, b set('z', 'y', 'x', 'w', 'v')", key: "a, b", values: "n DIV 10, n MOD 10"},
			// 0 is none of them, and reads as ''.
			{columns: "a enum('x', '', 'y', 'z'), b int", key: "a, b", values: "n MOD 5, n"},
			{columns: "a enum('x', '', 'y', 'z'), b int", key: "a DESC, b", values: "n MOD 5, n"},
			{
				columns: "a int, b set('s" + strings.Join(numbers[1:64], "', 's") + "', 'last')",
				key:     "a, b", values: "n DIV 10, 18446744073709551615 - n",
			},
			{
				columns: "a uuid", only: "mariadb",
				values: "CONCAT('01932c07-209c-7b2a-a1', LPAD(HEX(n MOD 10), 2, '0'), '-', LPAD(HEX(n), 12, '0'))",
			},
			{columns: "a inet6", only: "mariadb", values: "CONCAT('2001:db8::', HEX(n))"},
			{columns: "a inet4", only: "mariadb", values: "CONCAT('10.0.', n DIV 10, '.', n MOD 10)"},
			{
				columns: "a int, b varchar(9), c date", key: "a, b, c",
				values: "n DIV 30, CHAR(65 + n DIV 10 MOD 3), '2026-01-01' + INTERVAL n MOD 10 DAY",
			},
			{columns: "a int, b int, c int", key: "a, b DESC, c", values: "n DIV 30, n DIV 10 MOD 3, n MOD 10"},
			{columns: "a int", key: "a DESC", values: "n"},
		} {
			if k.only != "" && k.only != server.Flavour() {
				continue
			}
			k.key = cmp.Or(k.key, "a")
			db.run(t, fmt.Sprintf(`SET time_zone = '+00:00', sql_mode = ''; DROP TABLE IF EXISTS k;
				CREATE TABLE k (%s, n int, KEY (n), PRIMARY KEY (%s));
				INSERT INTO k WITH RECURSIVE r AS (SELECT 0 n UNION ALL SELECT n + 1 FROM r WHERE n < 99) SELECT %s, n FROM r`, k.columns, k.key, k.values))

			var want []string
			for _, row := range db.query(t, "SELECT n FROM k ORDER BY "+k.key) {
				want = append(want, row[0])
			}

			got, inspected := db.readRowByRow(t, "k")
			if len(want) != 100 || !slices.Equal(got, want) {
				t.Errorf("%s: got the rows %v, want %v", k.columns, got, want)
			}
			if maxInspected := 10 * len(want); inspected > maxInspected {
				t.Errorf("%s: got %d examined rows for %d pages, want at most %d",
					k.columns, inspected, len(want), maxInspected)
			}
		}
	})
}

// The server would scan such a table for each page. That is tolerated only while the table is small.
func TestReader_WaitsForIndexThatCanSeek(t *testing.T) {
	tier.Set(t, tier.Integration)
	const (
		rows       = 10_100
		hundredSQL = "WITH RECURSIVE r AS (SELECT 0 n UNION ALL SELECT n + 1 FROM r WHERE n < 99)"
	)

	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		for name, definition := range map[string]string{
			"hashed":      "(a int, n int, PRIMARY KEY (n)) ENGINE = MEMORY",
			"leading_set": "(a set('x', 'y'), n int, PRIMARY KEY (a, n))",
			"hashed_set":  "(a set('x', 'y'), n int, PRIMARY KEY (a, n)) ENGINE = MEMORY",
		} {
			db := newDatabase(t, server, "CREATE TABLE "+name+" "+definition,
				fmt.Sprintf("INSERT INTO %s %s SELECT 1 + n MOD 3, n FROM r", name, hundredSQL))
			wanted := columns{name: {"n"}}

			if got := db.readRows(t, db.openReader(t, wanted), source.Page{Table: name}); len(got) != 100 {
				t.Errorf("%s: got %d rows of the small table, want 100", name, len(got))
			}

			db.run(t, fmt.Sprintf("INSERT INTO %s %s SELECT 1 + r.n MOD 3, 100 + 100 * r.n + s.n FROM r, r s", name, hundredSQL))
			page := source.Page{Table: db.prefix() + name, Limit: 500}
			_, err := db.openReader(t, wanted).Next(t.Context(), page, new(source.Batch))

			fault, ok := errors.AsType[*kafkasync.Fault](err)
			if !ok || fault.Class != kafkasync.Wait || !strings.Contains(fault.What, "each page would scan all rows") {
				t.Fatalf("%s: got %v, want a fault that asks for an index", name, err)
			}

			db.run(t, sqlOfFix(fault.Fix))
			reader := db.openReader(t, wanted)
			read := 0
			for full := true; full; {
				progress, err := reader.Next(t.Context(), page, new(source.Batch))
				if err != nil {
					t.Fatalf("after %s: %v", fault.Fix, err)
				}

				read += progress.Read
				page.After = progress.Last
				full = progress.Read == page.Limit
			}

			if examined := examinedRows(t, reader); read != rows || examined < rows || examined > 2*rows {
				t.Errorf("after %s: got %d rows for %d examined ones, want %d, each found once or twice in an index", fault.Fix, read, examined, rows)
			}
		}
	})
}

// readRowByRow reads the last column of a table, one row per page. After the first row, a second
// reader takes over, as after a failover. inspected is the number of rows that the server examined
// for the second reader.
func (db *database) readRowByRow(t *testing.T, table string) (rows []string, inspected int) {
	t.Helper()
	open := func() source.Reader {
		reader, err := db.newSource(t, sourcetest.Selector{}).Read(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = reader.Close() })
		return reader
	}

	reader := open()
	page := source.Page{Table: db.prefix() + table, Limit: 1}
	var b source.Batch
	for range 1000 {
		progress, err := reader.Next(t.Context(), page, &b)
		if err != nil {
			t.Fatalf("Next after %q: %v", page.After, err)
		}
		if len(b.Changes) == 0 {
			break
		}

		row := b.Changes[0].New
		rows = append(rows, string(row[len(row)-1].Bytes))
		page.After = progress.Last
		if len(rows) == 1 {
			reader = open()
		}
	}

	return rows, examinedRows(t, reader)
}

// examinedRows returns how many rows the server has taken from indexes for a reader.
func examinedRows(t *testing.T, reader source.Reader) (examined int) {
	t.Helper()
	counts, err := mysql.QueryOnReader(t.Context(), reader,
		"SHOW SESSION STATUS WHERE Variable_name IN ('Handler_read_first', 'Handler_read_key', 'Handler_read_next', 'Handler_read_prev')")
	if err != nil {
		t.Fatal(err)
	}

	for _, count := range counts {
		n, err := strconv.Atoi(count[1])
		if err != nil {
			t.Fatal(err)
		}
		examined += n
	}
	return examined
}

func (db *database) query(t *testing.T, sql string) [][]string {
	t.Helper()
	rows, err := db.server.Query(t.Context(), db.name, sql)
	if err != nil {
		t.Fatalf("%.200s: %v", sql, err)
	}
	return rows
}
