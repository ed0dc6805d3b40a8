package rows

import (
	"encoding/hex"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/source"
)

// mappedColumn is a column as a table map describes it.
type mappedColumn struct {
	code byte
	meta uint16
	info ColumnInfo
}

// columnsOfEachType has all types that the binlog knows.
func columnsOfEachType() []mappedColumn {
	return []mappedColumn{
		{mysql.MYSQL_TYPE_LONG, 0, ColumnInfo{Name: "int"}},
		{mysql.MYSQL_TYPE_LONGLONG, 0, ColumnInfo{Name: "bigint", Unsigned: true}},
		{mysql.MYSQL_TYPE_TINY, 0, ColumnInfo{Name: "tinyint"}},
		{mysql.MYSQL_TYPE_SHORT, 0, ColumnInfo{Name: "smallint"}},
		{mysql.MYSQL_TYPE_INT24, 0, ColumnInfo{Name: "mediumint", Unsigned: true}},
		{mysql.MYSQL_TYPE_YEAR, 0, ColumnInfo{Name: "year"}},
		{mysql.MYSQL_TYPE_FLOAT, 4, ColumnInfo{Name: "float"}},
		{mysql.MYSQL_TYPE_DOUBLE, 8, ColumnInfo{Name: "double"}},
		{mysql.MYSQL_TYPE_NEWDECIMAL, 20<<8 | 7, ColumnInfo{Name: "decimal"}},
		{mysql.MYSQL_TYPE_BIT, 1<<8 | 2, ColumnInfo{Name: "bit"}},
		{mysql.MYSQL_TYPE_DATE, 0, ColumnInfo{Name: "date"}},
		{mysql.MYSQL_TYPE_TIME, 0, ColumnInfo{Name: "old time"}},
		{mysql.MYSQL_TYPE_DATETIME, 0, ColumnInfo{Name: "old datetime"}},
		{mysql.MYSQL_TYPE_TIMESTAMP, 0, ColumnInfo{Name: "old timestamp"}},
		{mysql.MYSQL_TYPE_TIME2, 3, ColumnInfo{Name: "time"}},
		{mysql.MYSQL_TYPE_DATETIME2, 6, ColumnInfo{Name: "datetime"}},
		{mysql.MYSQL_TYPE_TIMESTAMP2, 0, ColumnInfo{Name: "timestamp"}},
		{mysql.MYSQL_TYPE_VARCHAR, 80, ColumnInfo{Name: "varchar", Charset: "utf8mb4"}},
		{mysql.MYSQL_TYPE_VAR_STRING, 300, ColumnInfo{Name: "var_string", Charset: "gb18030"}},
		{mysql.MYSQL_TYPE_STRING, 0xfe<<8 | 20, ColumnInfo{Name: "char", Charset: "latin1"}},
		// 508 bytes.
		{mysql.MYSQL_TYPE_STRING, 0xee<<8 | 0xfc, ColumnInfo{Name: "wide char", Charset: "utf16"}},
		{mysql.MYSQL_TYPE_STRING, 0xfe<<8 | 9, ColumnInfo{Name: "binary", Charset: charsetBinary}},
		{mysql.MYSQL_TYPE_STRING, 0xfe<<8 | 16, ColumnInfo{Name: "uuid", Charset: charsetBinary, DataType: "uuid"}},
		{mysql.MYSQL_TYPE_STRING, 0xfe<<8 | 16, ColumnInfo{Name: "inet6", Charset: charsetBinary, DataType: "inet6"}},
		{mysql.MYSQL_TYPE_STRING, 0xf7<<8 | 1, ColumnInfo{Name: "enum", Charset: "utf8mb4", Elements: []string{"a", "é"}}},
		{
			mysql.MYSQL_TYPE_STRING, 0xf8<<8 | 1,
			ColumnInfo{Name: "set", Charset: "utf8mb4", Elements: []string{"a", "b", "c"}},
		},
		{mysql.MYSQL_TYPE_BLOB, 1, ColumnInfo{Name: "tinyblob", Charset: charsetBinary}},
		{mysql.MYSQL_TYPE_BLOB, 4, ColumnInfo{Name: "longtext", Charset: "ujis"}},
		{mysql.MYSQL_TYPE_GEOMETRY, 4, ColumnInfo{Name: "geometry"}},
		{mysql.MYSQL_TYPE_VECTOR, 4, ColumnInfo{Name: "vector"}},
		{mysql.MYSQL_TYPE_JSON, 4, ColumnInfo{Name: "json"}},
		{mysql.MYSQL_TYPE_JSON, 4, ColumnInfo{Name: "another json"}},
	}
}

// layoutFor returns a layout that decodes all columns.
func layoutFor(t testing.TB, columns []mappedColumn) *Layout {
	t.Helper()
	m := &replication.TableMapEvent{Schema: []byte("shop"), Table: []byte("products")}
	info := new(TableInfo)
	for _, c := range columns {
		m.ColumnType = append(m.ColumnType, c.code)
		m.ColumnMeta = append(m.ColumnMeta, c.meta)
		info.Columns = append(info.Columns, c.info)
	}

	l, err := NewLayout(m, info, allColumns(info))
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func unhex(t testing.TB, text string) []byte {
	t.Helper()
	raw, err := hex.DecodeString(strings.ReplaceAll(text, " ", ""))
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

// rowBody builds a rows event with all columns, and one or two images per row.
func rowBody(kind replication.EventType, l *Layout, rows int, value func(*column) []byte) []byte {
	body := []byte{1, 0, 0, 0, 0, 0, 1, 0}
	two := false
	switch kind { //nolint:exhaustive // a test's own
	case replication.WRITE_ROWS_EVENTv2, replication.DELETE_ROWS_EVENTv2:
		body = append(body, 2, 0)
	case replication.UPDATE_ROWS_EVENTv2:
		body = append(body, 2, 0)
		two = true
	case replication.UPDATE_ROWS_EVENTv1:
		two = true
	}

	body = append(body, byte(len(l.columns)))
	bitmap := slices.Repeat([]byte{0xff}, (len(l.columns)+7)/8)
	body = append(body, bitmap...)
	images := rows
	if two {
		body = append(body, bitmap...)
		images = 2 * rows
	}

	for range images {
		body = append(body, make([]byte, len(bitmap))...)
		for i := range l.columns {
			body = append(body, value(&l.columns[i])...)
		}
	}
	return body
}

// validValue returns a value that is valid for the column's type.
func validValue(c *column) []byte {
	if c.prefix == 0 {
		wire := make([]byte, c.width)
		switch c.code {
		case mysql.MYSQL_TYPE_DATETIME2, mysql.MYSQL_TYPE_TIME2, mysql.MYSQL_TYPE_NEWDECIMAL:
			wire[0] = 0x80
		}
		return wire
	}
	wire := append(make([]byte, c.prefix), 4, 1, 0, 0)
	wire[0] = 4
	return wire
}

func TestRows_RejectsTruncatedBody(t *testing.T) {
	l := layoutFor(t, columnsOfEachType())
	for _, kind := range []replication.EventType{
		replication.WRITE_ROWS_EVENTv2, replication.UPDATE_ROWS_EVENTv2, replication.DELETE_ROWS_EVENTv1,
	} {
		body := rowBody(kind, l, 1, validValue)
		rows := 0
		err := l.DecodeRows(kind, body, func(_, _ []source.Value) error {
			rows++
			return nil
		})
		if err != nil || rows != 1 {
			t.Fatalf("%s: got %d rows and %v, want 1", kind, rows, err)
		}

		for n := range body {
			if err := l.DecodeRows(kind, body[:n], func(_, _ []source.Value) error { return nil }); err == nil {
				t.Errorf("%s: got no error from %d of %d bytes, want one", kind, n, len(body))
			}
		}
	}
}

func TestRows_RejectsCorruptBody(t *testing.T) {
	l := layoutFor(t, []mappedColumn{
		{mysql.MYSQL_TYPE_LONG, 0, ColumnInfo{Name: "id"}},
		{mysql.MYSQL_TYPE_JSON, 4, ColumnInfo{Name: "j"}},
	})
	for _, c := range []struct {
		kind replication.EventType
		body string
		want string
	}{
		{replication.WRITE_ROWS_EVENTv0, "", "event WriteRowsEventV0 (20) is not a supported rows event"},
		// Extra data shorter than its length.
		{replication.WRITE_ROWS_EVENTv2, "010000000000 0100 0100 02 03 00 01000000 00000000", "the event is truncated"},
		{replication.WRITE_ROWS_EVENTv2, "010000000000 0100 0900 02 03 00 0100", "the event is truncated"},
		{
			replication.WRITE_ROWS_EVENTv1, "010000000000 0100 03 07 00 01000000",
			"the event has 3 columns, but its table map event has 2",
		},
		{replication.WRITE_ROWS_EVENTv1, "010000000000 0100 fb", "the event is truncated"},
		{
			replication.WRITE_ROWS_EVENTv1, "010000000000 0100 02 00 0102",
			"the event lists no columns, but contains 2 bytes of row data",
		},
		{
			replication.WRITE_ROWS_EVENTv1, "010000000000 0100 02 03 00 01000000 ffffffff 00",
			`column "j": the event is truncated`,
		},
		{
			replication.PARTIAL_UPDATE_ROWS_EVENT, "010000000000 0100 0200 02 01 02 00 01000000 02 00",
			"row value options 0x2: expected 0 or 1",
		},
		{replication.PARTIAL_UPDATE_ROWS_EVENT, "010000000000 0100 0200 02 01 02 00 01000000", "the event is truncated"},
		{replication.MARIADB_WRITE_ROWS_COMPRESSED_EVENT_V1, "010000000000 0100 02 03", "the event is truncated"},
		{replication.MARIADB_WRITE_ROWS_COMPRESSED_EVENT_V1, "010000000000 0100 02 03 9105", "compressed by method 1"},
		{
			replication.MARIADB_WRITE_ROWS_COMPRESSED_EVENT_V1,
			"010000000000 0100 02 03 8109 00", "decompressing rows: unexpected EOF",
		},
		{
			replication.MARIADB_WRITE_ROWS_COMPRESSED_EVENT_V1,
			"010000000000 0100 02 03 8109 789c63602065", "decompressing rows",
		},
		{
			replication.MARIADB_WRITE_ROWS_COMPRESSED_EVENT_V1,
			"010000000000 0100 02 03 8103 789c636040050000100001", "differs from the length in the event",
		},
	} {
		err := l.DecodeRows(c.kind, unhex(t, c.body), func(_, _ []source.Value) error { return nil })
		if err == nil || !strings.HasPrefix(err.Error(), "decoding rows of shop.products: ") ||
			!strings.Contains(err.Error(), c.want) {
			t.Errorf("%s %s: got %v, want %s", c.kind, c.body, err, c.want)
		}
	}
}

func TestRows_StopsOnCallbackError(t *testing.T) {
	l := layoutFor(t, columnsOfEachType())
	rows := 0

	body := rowBody(replication.WRITE_ROWS_EVENTv2, l, 3, validValue)
	err := l.DecodeRows(replication.WRITE_ROWS_EVENTv2, body, func(_, _ []source.Value) error {
		rows++
		return errEnough
	})

	if !errors.Is(err, errEnough) || rows != 1 {
		t.Errorf("got %d rows and %v, want one and the caller's error", rows, err)
	}
}

// The memory for an unusually large row is not kept.
func TestRows_ReleasesLargeBuffers(t *testing.T) {
	l := layoutFor(t, []mappedColumn{{mysql.MYSQL_TYPE_BLOB, 4, ColumnInfo{Name: "t", Charset: "latin1"}}})
	body := rowBody(replication.WRITE_ROWS_EVENTv2, l, 1, func(*column) []byte {
		return append([]byte{0, 0, 0x40, 0}, make([]byte, 4<<20)...)
	})

	seen := 0
	err := l.DecodeRows(replication.WRITE_ROWS_EVENTv2, body, func(_, now []source.Value) error {
		seen = len(now[0].Bytes)
		return nil
	})
	if err != nil || seen != 4<<20 {
		t.Errorf("got %d bytes and %v, want 4 MiB", seen, err)
	}

	if kept := cap(l.arena.bytes); kept > maxKeptMemory {
		t.Errorf("got %d bytes kept, want at most %d", kept, maxKeptMemory)
	}
}

func TestTableInfoOf_RejectsCorruptMetadata(t *testing.T) {
	for _, c := range []struct {
		m    replication.TableMapEvent
		want string
	}{
		{
			replication.TableMapEvent{
				ColumnType: []byte{3}, ColumnMeta: []uint16{0}, ColumnName: [][]byte{[]byte("a"), []byte("b")},
			},
			"the event has 2 column names for 1 columns",
		},
		{
			replication.TableMapEvent{
				ColumnType: []byte{3}, ColumnMeta: []uint16{0},
				ColumnName: [][]byte{[]byte("a")}, PrimaryKey: []uint64{1},
			},
			"the primary key refers to column index 1, but the table has 1 columns",
		},
		{replication.TableMapEvent{
			ColumnType: []byte{0xfe}, ColumnMeta: []uint16{0xf701}, ColumnName: [][]byte{[]byte("e")},
			EnumSetColumnCharset: []uint64{35}, EnumStrValue: [][][]byte{{{1}}},
		}, `column "e": converting text to UTF-8: the UTF-16 value has 1 bytes, which is not a multiple of 2`},
	} {
		c.m.Schema, c.m.Table = []byte("shop"), []byte("products")
		_, _, err := TableInfoOf(&c.m, false)
		if err == nil || err.Error() != "decoding the table map event of shop.products: "+c.want {
			t.Errorf("got %v, want %s", err, c.want)
		}
	}
}

func TestFixCompressedColumnMeta_RejectsCorruptMetadata(t *testing.T) {
	body := unhex(t, "010000000000 0100 01 61 00 01 62 00 03 8d 03 0f 04 0900 0500")
	for n := range len(body) + 1 {
		m := &replication.TableMapEvent{ColumnType: []byte{typeVarcharCompressed, 3, 15}, ColumnMeta: []uint16{0, 0, 9}}
		err := FixCompressedColumnMeta(m, body[:n])
		if n < len(body) && err == nil || n == len(body) && (err != nil || !slices.Equal(m.ColumnMeta, []uint16{9, 0, 5})) {
			t.Errorf("%d of %d bytes: got %v and %v, want [9 0 5] from the whole body, and else an error",
				n, len(body), m.ColumnMeta, err)
		}
	}

	m := &replication.TableMapEvent{ColumnType: []byte{3, typeBlobCompressed}}
	if err := FixCompressedColumnMeta(m, body); err == nil {
		t.Errorf("got %v from too many lengths, want an error", m.ColumnMeta)
	}
}

// An unknown charset is an error only if the column is wanted.
func TestNewLayout_IgnoresUnknownCharsetOfUnwantedColumn(t *testing.T) {
	m := replication.TableMapEvent{
		ColumnType: []byte{0xfe, 0xfe, 15}, ColumnMeta: []uint16{0xf701, 0xf801, 9},
		ColumnName:           [][]byte{[]byte("e"), []byte("s"), []byte("t")},
		EnumSetColumnCharset: []uint64{4000}, EnumStrValue: [][][]byte{{{'a'}}},
	}

	info, named, err := TableInfoOf(&m, false)
	if err != nil || !named {
		t.Fatalf("got named: %t and %v, want column names", named, err)
	}

	if _, err := NewLayout(&m, info, nil); err != nil {
		t.Error(err)
	}

	for i := range 3 {
		_, err := NewLayout(&m, info, []int{i})
		if err == nil || !strings.Contains(err.Error(), "the column's charset is unknown") {
			t.Errorf("column %d: got %v, want an unknown charset", i, err)
		}
	}
}

func TestNewLayout_RejectsInvalidColumnIndex(t *testing.T) {
	m := &replication.TableMapEvent{
		Schema: []byte("shop"), Table: []byte("products"),
		ColumnType: []byte{mysql.MYSQL_TYPE_LONG}, ColumnMeta: []uint16{0},
	}
	for _, wanted := range [][]int{{1}, {0, 0}} {
		if _, err := NewLayout(m, &TableInfo{Columns: []ColumnInfo{{Name: "id"}}}, wanted); err == nil {
			t.Errorf("%v: got no error, want one", wanted)
		}
	}
}

func TestRows_DoesNotAllocate(t *testing.T) {
	l := layoutFor(t, columnsOfEachType())
	for _, kind := range []replication.EventType{
		replication.WRITE_ROWS_EVENTv2, replication.UPDATE_ROWS_EVENTv2, replication.DELETE_ROWS_EVENTv2,
	} {
		few, many := rowBody(kind, l, 1, validValue), rowBody(kind, l, 1000, validValue)
		rows := 0

		allocations := func(body []byte) float64 {
			return testing.AllocsPerRun(10, func() {
				err := l.DecodeRows(kind, body, func(_, _ []source.Value) error {
					rows++
					return nil
				})
				if err != nil {
					t.Fatal(err)
				}
			})
		}

		if of1, of1000 := allocations(few), allocations(many); of1 != 0 || of1000 != 0 {
			t.Errorf("%s: got %v allocations for a row, %v for a thousand, want none", kind, of1, of1000)
		}
		if rows != 11+11*1000 {
			t.Errorf("%s: got %d rows, want %d", kind, rows, 11+11*1000)
		}
	}
}

// FuzzRows checks that the decoder returns an error, or values that fit their kind.
func FuzzRows(f *testing.F) {
	l := layoutFor(f, columnsOfEachType())
	kinds := []replication.EventType{
		replication.WRITE_ROWS_EVENTv1, replication.UPDATE_ROWS_EVENTv1, replication.DELETE_ROWS_EVENTv1,
		replication.WRITE_ROWS_EVENTv2, replication.UPDATE_ROWS_EVENTv2,
		replication.DELETE_ROWS_EVENTv2, replication.PARTIAL_UPDATE_ROWS_EVENT,
		replication.MARIADB_WRITE_ROWS_COMPRESSED_EVENT_V1, replication.MARIADB_UPDATE_ROWS_COMPRESSED_EVENT_V1,
	}

	for i, kind := range kinds[:6] {
		f.Add(uint8(i), rowBody(kind, l, 2, validValue))
		f.Add(uint8(i),
			rowBody(kind, l, 1, func(c *column) []byte { return slices.Repeat([]byte{0x81}, max(c.width, 0x81+c.prefix)) }))
	}

	f.Fuzz(func(t *testing.T, i uint8, body []byte) {
		kind := kinds[int(i)%len(kinds)]
		left := 1000 // more rows would test nothing new
		err := l.DecodeRows(kind, body, func(old, now []source.Value) error {
			if old == nil && now == nil {
				t.Fatal("got a row without an image, want at least one")
			}

			checkValues(t, old)
			checkValues(t, now)
			left--
			if left == 0 {
				return errEnough
			}
			return nil
		})

		if err != nil && !errors.Is(err, errEnough) && !strings.HasPrefix(err.Error(), "decoding rows of shop.products: ") {
			t.Errorf("got %v, want an error that names the table", err)
		}
	})
}

var errEnough = errors.New("enough")

func checkValues(t *testing.T, row []source.Value) {
	t.Helper()
	for i, v := range row {
		ok := true
		switch v.Kind { //nolint:exhaustive // the others may hold any bytes
		case source.Absent, source.Null:
			ok = v.Bytes == nil
		case source.Int, source.BigInt:
			_, signed := strconv.ParseInt(string(v.Bytes), 10, 64)
			_, unsigned := strconv.ParseUint(string(v.Bytes), 10, 64)
			ok = signed == nil || unsigned == nil
		case source.Text:
			ok = utf8.Valid(v.Bytes)
		case source.Float:
			_, err := strconv.ParseFloat(string(v.Bytes), 64)
			ok = err == nil
		}
		if !ok {
			t.Errorf("column %d: got kind %d %q, want bytes that fit the kind", i, v.Kind, v.Bytes)
		}
	}
}
