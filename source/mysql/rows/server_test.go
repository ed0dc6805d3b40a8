package rows

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/mysql/internal/rowstest"
)

// decodeAll decodes all columns of the events since the last call, with information_schema's help.
func (d *binlogDB) decodeAll(t *testing.T) (kinds []replication.EventType, rows []string) {
	t.Helper()
	for _, e := range d.events(t) {
		kinds = append(kinds, e.kind)
		for _, row := range d.rowsOf(t, e) {
			rows = append(rows, formatRow(row.old)+" -> "+formatRow(row.new))
		}
	}
	return kinds, rows
}

func wantRows(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("got\n\t%s\nwant\n\t%s", strings.Join(got, "\n\t"), strings.Join(want, "\n\t"))
	}
}

// oldMariaDB returns a server with compressed rows and the temporal format used before 10.1.
func oldMariaDB(t *testing.T) *binlogDB {
	t.Helper()
	devtest.InstallComponents(t, devstack.ComponentMariaDB)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	server, err := devstack.StartMariaDB(ctx, devstack.MySQLConfig{Settings: map[string]string{
		"log_bin_compress": "1", "log_bin_compress_min_len": "10", "mysql56_temporal_format": "OFF",
	}})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
	})
	return newBinlogDB(t, server)
}

func TestRows_DecodesMariaDBCompressedEventsAndLegacyTemporalTypes(t *testing.T) {
	tier.Set(t, tier.MySQL)
	r := oldMariaDB(t)
	r.run(t, `SET sql_mode = '', time_zone = '+00:00';
		CREATE TABLE a (id int PRIMARY KEY, t time, d datetime, s timestamp NULL, b varchar(1000));
		INSERT INTO a VALUES (1, '-838:59:59', '2026-11-21 10:50:00', '2026-11-21 10:50:00', REPEAT('x', 1000)),
			(2, '-00:00:01', 0, 0, 'y');
		UPDATE a SET b = 'z', t = '12:00', s = '2038-01-19 03:14:07' WHERE id = 1; DELETE FROM a WHERE id = 2;
		INSERT INTO a SELECT seq + 10, NULL, '9999-12-31 23:59:59', '1970-01-01 00:00:01',
			REPEAT('x', 900) FROM seq_1_to_20`)

	kinds, rows := r.decodeAll(t)
	wantKinds := []replication.EventType{
		replication.MARIADB_WRITE_ROWS_COMPRESSED_EVENT_V1,
		replication.MARIADB_UPDATE_ROWS_COMPRESSED_EVENT_V1,
		replication.MARIADB_DELETE_ROWS_COMPRESSED_EVENT_V1,
	}
	if len(kinds) < 4 || !slices.Equal(kinds[:3], wantKinds) {
		t.Errorf("got events %v, want at first %v", kinds, wantKinds)
	}

	long := strings.Repeat("x", 1000)
	want := []string{
		`- -> 1 "-838:59:59" "2026-11-21T10:50:00" "2026-11-21T10:50:00Z" "` + long + `"`,
		`- -> 2 "-00:00:01" "0000-00-00 00:00:00" "0000-00-00 00:00:00" "y"`,
		`1 "-838:59:59" "2026-11-21T10:50:00" "2026-11-21T10:50:00Z" "` + long + `" -> 1 "12:00:00" "2026-11-21T10:50:00" "2038-01-19T03:14:07Z" "z"`,
		`2 "-00:00:01" "0000-00-00 00:00:00" "0000-00-00 00:00:00" "y" -> -`,
	}
	for i := range 20 {
		want = append(want, fmt.Sprintf(`- -> %d null "9999-12-31T23:59:59" "1970-01-01T00:00:01Z" "%s"`, i+11, long[:900]))
	}
	wantRows(t, rows, want...)
}

func TestNewLayout_RejectsAmbiguousMariaDBColumns(t *testing.T) {
	tier.Set(t, tier.MySQL)
	r := oldMariaDB(t)
	r.run(t, `CREATE TABLE a (id int PRIMARY KEY, t time(3)); INSERT INTO a VALUES (1, NULL);
		CREATE TABLE b (id int PRIMARY KEY, c varchar(10) COMPRESSED); INSERT INTO b VALUES (1, NULL);
		CREATE TABLE c (id binary(16) PRIMARY KEY); INSERT INTO c VALUES (1)`)

	events := r.events(t)
	for i, want := range []string{
		`column "t" of %s.a: the binlog does not give the column's size`,
		`column "c" of %s.b: the column is COMPRESSED, so its values cannot be read from the binlog: remove the COMPRESSED attribute`,
		`column "id" of %s.c: the binlog does not show whether the column's 16 bytes are BINARY, UUID, INET6 or INET4`,
	} {
		want = fmt.Sprintf(want, r.database)
		if _, err := r.tryLayout(t, events[i]); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}

	info, _, err := TableInfoOf(events[0].table, true)
	if err != nil || !info.NeedsCatalog() {
		t.Fatalf("got %+v %v, want a column that needs the catalog", info, err)
	}

	r.completeFromCatalog(t, "a", info)
	_, err = NewLayout(events[0].table, info, nil)
	if err == nil || !strings.Contains(err.Error(), "the format of MariaDB before 10.1, which cannot be read") {
		t.Errorf("got %v for a time with a fraction, want the old format rejected", err)
	}
}

func TestRows_SkipsCompressedColumns(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newBinlogDB(t, devtest.MariaDB(t))
	r.run(t, `CREATE TABLE a (id int PRIMARY KEY, a varchar(10) CHARACTER SET latin1 COMPRESSED,
		b varchar(20) CHARACTER SET ucs2, c text CHARACTER SET utf16 COMPRESSED, d decimal(10, 2),
			e blob COMPRESSED, f enum('x', 'y'), g varchar(1000) COMPRESSED, h longtext CHARACTER SET latin1 COMPRESSED,
				i bit(3), j char(5) CHARACTER SET cp850, k float, l datetime(3), m mediumtext, n time(2), o timestamp(1) NULL);
		INSERT INTO a VALUES (1, 'aé', 'é', REPEAT('c', 500), 1.5, REPEAT('e', 1000), 'y', 'g', REPEAT('h', 70000), 5,
			'ü', 0.5, '2026-11-21 10:50:00.5', 'm', '10:00', '2026-11-21 10:50:00.5'),
			(2, '', NULL, '', -1.5, NULL, 'x', REPEAT('g', 1000), 'h', 2, '', NULL, NULL, '', '-10:00', NULL)`)

	for _, e := range r.events(t) {
		now, _, err := TableInfoOf(e.table, true)
		if err != nil {
			t.Fatal(err)
		}

		for i := range now.Columns {
			now.Columns[i].ambiguous = true
		}
		r.completeFromCatalog(t, "a", now)
		if _, err := NewLayout(e.table, now, nil); err != nil {
			t.Errorf("got %v, want information_schema to agree with the binlog", err)
		}

		l := r.layout(t, e, "id", "b", "d", "f", "i", "j", "k", "l", "m", "n", "o")
		rows, err := copyRows(l, e)
		if err != nil || len(rows) != 2 {
			t.Fatalf("got %d rows and %v, want 2", len(rows), err)
		}
		wantRows(t, []string{formatRow(rows[0].new), formatRow(rows[1].new)},
			`1 "é" "1.50" "y" 5 "ü" 0.5 "2026-11-21T10:50:00.5" "m" "10:00:00" "2026-11-21T10:50:00.5Z"`,
			`2 null "-1.50" "x" 2 "" null null "" "-10:00:00" null`)
	}
}

func TestRows_RejectsPartialJSONUpdateOfWantedColumn(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newBinlogDB(t, devtest.MySQL(t))
	r.run(t, `CREATE TABLE a (id int PRIMARY KEY, x json, j json, n int, y json);
		INSERT INTO a VALUES (1, '{}', JSON_OBJECT('a', REPEAT('x', 300), 'b', 1), 5, NULL)`)
	r.events(t)

	r.run(t, `SET binlog_row_value_options = 'PARTIAL_JSON'; UPDATE a SET j = JSON_SET(j, '$.b', 2), n = n + 1;
		UPDATE a SET j = '[1]', y = '2', n = 8`)
	events := r.events(t)
	if len(events) != 2 || events[0].kind != replication.PARTIAL_UPDATE_ROWS_EVENT ||
		events[1].kind != replication.PARTIAL_UPDATE_ROWS_EVENT {
		t.Fatalf("got %d events, want two partial updates", len(events))
	}

	for i, want := range []string{`1 "{}" 5 null -> 1 "{}" 6 null`, `1 "{}" 6 null -> 1 "{}" 8 "2"`} {
		rows, err := copyRows(r.layout(t, events[i], "id", "x", "n", "y"), events[i])
		if err != nil || len(rows) != 1 || formatRow(rows[0].old)+" -> "+formatRow(rows[0].new) != want {
			t.Errorf("got %v %v, want %s", rows, err, want)
		}
	}

	_, err := copyRows(r.layout(t, events[0], "j"), events[0])
	if err == nil || !strings.Contains(err.Error(), `column "j": the binlog contains only a partial update of the value`) {
		t.Errorf("got %v for a partial update, want it rejected", err)
	}

	rows, err := copyRows(r.layout(t, events[1], "j"), events[1])
	if err != nil || len(rows) != 1 || formatRow(rows[0].new) != `"[1]"` {
		t.Errorf("got %v and %v for a whole document, want [1]", rows, err)
	}
}

func TestRows_DecodesTablesWithInvisibleAndGeneratedColumns(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newBinlogDB(t, devtest.MySQL(t))
	r.run(t, `CREATE TABLE f (id int PRIMARY KEY, j json, v int INVISIBLE DEFAULT 9, g int AS (id + 1),
		s int AS (id + 2) STORED,
			KEY ((CAST(j->'$.a' AS UNSIGNED ARRAY))), KEY ((id + 5))); INSERT INTO f (id, j) VALUES (1, '{"a": [1, 2]}');
		SET sql_generate_invisible_primary_key = 1; CREATE TABLE p (n int); INSERT INTO p VALUES (7)`)

	events := r.events(t)
	info, _, err := TableInfoOf(events[1].table, false)
	if err != nil || info.Columns[0].Name != "my_row_id" || !slices.Equal(info.PrimaryKey, []int{0}) {
		t.Errorf("got %+v and %v, want my_row_id as the key", info, err)
	}

	var rows []string
	for _, e := range events {
		for _, row := range r.rowsOf(t, e) {
			rows = append(rows, formatRow(row.new))
		}
	}
	wantRows(t, rows, `1 "{\"a\": [1, 2]}" 9 2 3`, "1n 7")
}

func TestRows_DecodesWideTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onBothServers(t, func(t *testing.T, r *binlogDB) {
		columns, want := make([]string, 1000), make([]string, 1000)
		for i := range columns {
			columns[i] = fmt.Sprintf("c%d int DEFAULT %d", i, i%7)
			want[i] = strconv.Itoa(i % 7)
		}

		r.run(t, "CREATE TABLE a ("+strings.Join(columns, ", ")+"); INSERT INTO a () VALUES (), ()")
		_, rows := r.decodeAll(t)
		row := "- -> " + strings.Join(want, " ")
		wantRows(t, rows, row, row)
	})
}

// If all columns have their defaults, a minimal image has no columns, and the row has zero bytes.
func TestRows_DecodesEmptyRowImage(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newBinlogDB(t, devtest.MySQL(t))
	r.run(t, `SET binlog_row_image = 'MINIMAL'; CREATE TABLE a (id int DEFAULT 5 PRIMARY KEY, n int);
		INSERT INTO a VALUES (); DELETE FROM a`)
	_, rows := r.decodeAll(t)
	wantRows(t, rows, "- -> absent absent", "5 absent -> -")
}

func TestTableInfoOf_ReadsKeyOrderAndSignedness(t *testing.T) {
	tier.Set(t, tier.Integration)
	onBothServers(t, func(t *testing.T, r *binlogDB) {
		r.run(t, `CREATE TABLE a (a bigint unsigned, y year, b bigint unsigned, c bigint, f float unsigned,
			d decimal(10,2) unsigned, bi bit(3), e int, s varchar(10), PRIMARY KEY (c, s(3), a));
			INSERT INTO a VALUES (18446744073709551615, 2026, 18446744073709551615, -1, 1.5, 12.50, 5, -7, 's')`)

		events := r.events(t)
		info, _, err := TableInfoOf(events[0].table, r.mariaDB())
		if err != nil || !slices.Equal(info.PrimaryKey, []int{3, 8, 0}) {
			t.Errorf("got the key %v and %v, want [3 8 0]", info.PrimaryKey, err)
		}

		rows, err := copyRows(r.layout(t, events[0]), events[0])
		if err != nil {
			t.Fatal(err)
		}
		wantRows(t, []string{formatRow(rows[0].new)},
			`18446744073709551615n 2026 18446744073709551615n -1n 1.5 "12.50" 5 -7 "s"`)
	})
}

// A table map has separate lists for signedness, charsets and labels, each for some types only. If
// a type is counted in the wrong list, the following columns get the wrong entries.
func TestTableInfoOf_AssignsCharsetsAndSignednessToRightColumns(t *testing.T) {
	tier.Set(t, tier.Integration)
	onBothServers(t, func(t *testing.T, r *binlogDB) {
		columns := []string{"id int PRIMARY KEY"}
		charsets := []string{"latin1", "utf16", "cp850", "utf8mb4"}

		// By the name of the type.
		kinds := map[string]string{"json": "json", "polygon": "polygon", "geometrycollection": "geometrycollection"}
		for _, k := range rowstest.Types() {
			if k.Only == "" || k.Only == r.server.Flavour() {
				kinds[strings.FieldsFunc(k.Name, func(c rune) bool { return c == ' ' || c == '(' })[0]] = k.Name
			}
		}

		for i, name := range slices.Sorted(maps.Keys(kinds)) {
			kind := kinds[name]
			charset := charsets[i%len(charsets)]
			sign := []string{"", " unsigned"}[i%2]
			columns = append(columns, fmt.Sprintf("k%d %s, n%[1]d int%[3]s, t%[1]d text CHARACTER SET %[4]s, e%[1]d enum('a%[1]d') CHARACTER SET %[4]s, s%[1]d set('b%[1]d') CHARACTER SET %[4]s",
				i, kind, sign, charset))
		}

		r.run(t, "SET sql_mode = ''; CREATE TABLE a ("+strings.Join(columns, ", ")+") ENGINE=MyISAM; INSERT INTO a (id) VALUES (1)")
		info, _, err := TableInfoOf(r.events(t)[0].table, r.mariaDB())
		if err != nil {
			t.Fatal(err)
		}

		rows := r.query(t,
			"SELECT COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, CHARACTER_SET_NAME FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = '"+r.database+"' AND TABLE_NAME = 'a' ORDER BY ORDINAL_POSITION")
		for i, row := range rows {
			got, want := info.Columns[i], DescribeColumn(row[0], row[1], row[2], row[3])
			if !strings.ContainsAny(got.Name[:1], "ntes") {
				continue
			}
			if got.Name != want.Name || got.Unsigned != want.Unsigned || got.Charset != want.Charset ||
				!slices.Equal(got.Elements, want.Elements) {
				t.Errorf("after %s: got %+v, want %+v", rows[i-1][2], got, want)
			}
		}
	})
}

// If the binlog lacks the names of columns, information_schema describes them.
func TestRows_UsesCatalogIfBinlogLacksColumnNames(t *testing.T) {
	tier.Set(t, tier.Integration)
	onBothServers(t, func(t *testing.T, r *binlogDB) {
		least := "MINIMAL"
		if r.mariaDB() {
			least = "NO_LOG"
		}

		r.run(t, "CREATE TABLE a (id bigint unsigned PRIMARY KEY, e enum('x', 'é'), s varchar(10) CHARACTER SET latin1)")
		// The variable is global, so tests that run in parallel must not set it.
		r.run(t, "SET GLOBAL binlog_row_metadata = '"+least+"'; INSERT INTO a VALUES (18446744073709551615, 'é', 'ü'); SET GLOBAL binlog_row_metadata = 'FULL'")

		e := r.events(t)[0]
		if _, named, err := TableInfoOf(e.table, r.mariaDB()); named || err != nil {
			t.Errorf("got named %v, %v, want a log without names", named, err)
		}

		info := &TableInfo{Columns: []ColumnInfo{
			{Name: "id", Unsigned: true, DataType: "bigint"},
			{Name: "e", Charset: "utf8mb4", Elements: []string{"x", "é"}, DataType: "enum"},
			{Name: "s", Charset: "latin1", DataType: "varchar"},
		}}
		l, err := NewLayout(e.table, info, []int{2, 0, 1})
		if err != nil {
			t.Fatal(err)
		}
		rows, err := copyRows(l, e)
		if err != nil {
			t.Fatal(err)
		}
		wantRows(t, []string{formatRow(rows[0].new)}, `"ü" 18446744073709551615n "é"`)

		info.Columns[0].DataType = "int"
		want := fmt.Sprintf(`column "id" of %s.a: the column now has type int, but has type code 8 in the binlog: the row was written when the table had a different definition`,
			r.database)
		if _, err := NewLayout(e.table, info, nil); err == nil || err.Error() != want {
			t.Errorf("got %v, want %s", err, want)
		}

		info.Columns = info.Columns[:2]
		want = fmt.Sprintf(`the binlog has 3 columns for the rows of %s.a, but the table definition has 2`, r.database)
		if _, err := NewLayout(e.table, info, nil); err == nil || err.Error() != want {
			t.Errorf("got %v, want %s", err, want)
		}
	})
}
