package rows

import (
	"slices"
	"strings"
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source"
)

// The bytes come from real servers, or follow the rules of the format if no test server writes
// them.
func TestDecoder_DecodesKnownBytes(t *testing.T) {
	for _, c := range []struct {
		column mappedColumn
		wire   string
		want   string
	}{
		{mappedColumn{mysql.MYSQL_TYPE_TINY, 0, ColumnInfo{}}, "80", "-128"},
		{mappedColumn{mysql.MYSQL_TYPE_TINY, 0, ColumnInfo{Unsigned: true}}, "80", "128"},
		{mappedColumn{mysql.MYSQL_TYPE_INT24, 0, ColumnInfo{}}, "000080", "-8388608"},
		{mappedColumn{mysql.MYSQL_TYPE_INT24, 0, ColumnInfo{Unsigned: true}}, "ffffff", "16777215"},
		{mappedColumn{mysql.MYSQL_TYPE_LONGLONG, 0, ColumnInfo{}}, "ffffffffffffffff", "-1n"},
		{mappedColumn{mysql.MYSQL_TYPE_LONGLONG, 0, ColumnInfo{Unsigned: true}}, "ffffffffffffffff", "18446744073709551615n"},
		{mappedColumn{mysql.MYSQL_TYPE_YEAR, 0, ColumnInfo{}}, "00", "0"},
		{mappedColumn{mysql.MYSQL_TYPE_YEAR, 0, ColumnInfo{}}, "ff", "2155"},
		{mappedColumn{mysql.MYSQL_TYPE_BIT, 1<<8 | 2, ColumnInfo{}}, "0301", "769"},
		{mappedColumn{mysql.MYSQL_TYPE_BIT, 8 << 8, ColumnInfo{}}, "ffffffffffffffff", "18446744073709551615n"},
		{mappedColumn{mysql.MYSQL_TYPE_FLOAT, 4, ColumnInfo{}}, "cdcccc3d", "0.1"},
		// No server writes these three.
		{mappedColumn{mysql.MYSQL_TYPE_FLOAT, 4, ColumnInfo{}}, "0000c07f", "NaN"},
		{mappedColumn{mysql.MYSQL_TYPE_FLOAT, 4, ColumnInfo{}}, "0000807f", "Infinity"},
		{mappedColumn{mysql.MYSQL_TYPE_FLOAT, 4, ColumnInfo{}}, "000080ff", "-Infinity"},
		{mappedColumn{mysql.MYSQL_TYPE_DOUBLE, 8, ColumnInfo{}}, "48afbc9af2d77a3e", "1e-7"},
		{mappedColumn{mysql.MYSQL_TYPE_DOUBLE, 8, ColumnInfo{}}, "0000000000000080", "0"},
		{mappedColumn{mysql.MYSQL_TYPE_NEWDECIMAL, 10<<8 | 2, ColumnInfo{}}, "8000000c32", `"12.50"`},
		{mappedColumn{mysql.MYSQL_TYPE_NEWDECIMAL, 14<<8 | 4, ColumnInfo{}}, "810dfb38d204d2", `"1234567890.1234"`},
		{mappedColumn{mysql.MYSQL_TYPE_NEWDECIMAL, 14<<8 | 4, ColumnInfo{}}, "7ef204c72dfb2d", `"-1234567890.1234"`},
		{mappedColumn{mysql.MYSQL_TYPE_NEWDECIMAL, 2<<8 | 2, ColumnInfo{}}, "80", `"0.00"`},
		{mappedColumn{mysql.MYSQL_TYPE_DATE, 0, ColumnInfo{}}, "75d50f", `"2026-11-21"`},
		{mappedColumn{mysql.MYSQL_TYPE_DATE, 0, ColumnInfo{}}, "000000", `"0000-00-00"`},
		{mappedColumn{mysql.MYSQL_TYPE_TIME, 0, ColumnInfo{}}, "590a80", `"-838:59:59"`},
		{mappedColumn{mysql.MYSQL_TYPE_DATETIME, 0, ColumnInfo{}}, "681ced686d120000", `"2026-11-21T10:50:00"`},
		{mappedColumn{mysql.MYSQL_TYPE_DATETIME, 0, ColumnInfo{}}, "0000000000000000", `"0000-00-00 00:00:00"`},
		{mappedColumn{mysql.MYSQL_TYPE_TIMESTAMP, 0, ColumnInfo{}}, "01000000", `"1970-01-01T00:00:01Z"`},
		{mappedColumn{mysql.MYSQL_TYPE_TIMESTAMP, 0, ColumnInfo{}}, "00000000", `"0000-00-00 00:00:00"`},
		// MariaDB from 11.5 on.
		{mappedColumn{mysql.MYSQL_TYPE_TIMESTAMP2, 6, ColumnInfo{}}, "ffffffff 0f423f", `"2106-02-07T06:28:15.999999Z"`},
		{mappedColumn{mysql.MYSQL_TYPE_TIMESTAMP2, 6, ColumnInfo{}}, "00000000 000000", `"0000-00-00 00:00:00.000000"`},
		{mappedColumn{mysql.MYSQL_TYPE_TIME2, 2, ColumnInfo{}}, "7fffff ff", `"-00:00:00.01"`},
		{mappedColumn{mysql.MYSQL_TYPE_TIME2, 2, ColumnInfo{}}, "7fffff 9d", `"-00:00:00.99"`},
		{mappedColumn{mysql.MYSQL_TYPE_TIME2, 2, ColumnInfo{}}, "7fffff 00", `"-00:00:01"`},
		{mappedColumn{mysql.MYSQL_TYPE_TIME2, 2, ColumnInfo{}}, "7ffffe f6", `"-00:00:01.1"`},
		{mappedColumn{mysql.MYSQL_TYPE_TIME2, 6, ColumnInfo{}}, "800000 000001", `"00:00:00.000001"`},
		{mappedColumn{mysql.MYSQL_TYPE_DATETIME2, 0, ColumnInfo{}}, "8000000000", `"0000-00-00 00:00:00"`},
		{mappedColumn{mysql.MYSQL_TYPE_STRING, 0xfe<<8 | 3, ColumnInfo{Charset: charsetBinary}}, "02 6100", "610000"},
		{
			mappedColumn{mysql.MYSQL_TYPE_STRING, 0xfe<<8 | 16, ColumnInfo{Charset: charsetBinary, DataType: "uuid"}},
			"01 7f", `"7f000000-0000-0000-0000-000000000000"`,
		},
		{
			mappedColumn{mysql.MYSQL_TYPE_STRING, 0xfe<<8 | 16, ColumnInfo{Charset: charsetBinary, DataType: "inet6"}},
			"00", `"::"`,
		},
		{
			mappedColumn{mysql.MYSQL_TYPE_STRING, 0xf7<<8 | 2, ColumnInfo{Charset: "utf8mb4", Elements: []string{"a", "b"}}},
			"0200", `"b"`,
		},
		{
			mappedColumn{mysql.MYSQL_TYPE_STRING, 0xf7<<8 | 1, ColumnInfo{Charset: "utf8mb4", Elements: []string{"a", "b"}}},
			"00", `""`,
		},
		{
			mappedColumn{mysql.MYSQL_TYPE_STRING, 0xf8<<8 | 8, ColumnInfo{Charset: "utf8mb4", Elements: []string{"a", "b"}}},
			"0300000000000000", `"a,b"`,
		},
		// From before 5.0.
		{mappedColumn{mysql.MYSQL_TYPE_STRING, 100, ColumnInfo{Charset: "latin1"}}, "01 e9", `"é"`},
		{mappedColumn{mysql.MYSQL_TYPE_JSON, 4, ColumnInfo{}}, "00000000", `"null"`},
		{mappedColumn{mysql.MYSQL_TYPE_NULL, 0, ColumnInfo{}}, "", "refused"},
		// Values that no server writes.
		// 100 hundredths.
		{mappedColumn{mysql.MYSQL_TYPE_NEWDECIMAL, 10<<8 | 2, ColumnInfo{}}, "8000000c64", "error"},
		{mappedColumn{mysql.MYSQL_TYPE_NEWDECIMAL, 10<<8 | 2, ColumnInfo{}}, "ffffffff00", "error"},
		// negative.
		{mappedColumn{mysql.MYSQL_TYPE_DATETIME2, 0, ColumnInfo{}}, "7fffffffff", "error"},
		// 31 hours.
		{mappedColumn{mysql.MYSQL_TYPE_DATETIME2, 0, ColumnInfo{}}, "80ffffffff", "error"},
		// 60 seconds.
		{mappedColumn{mysql.MYSQL_TYPE_TIME2, 0, ColumnInfo{}}, "80003c", "error"},
		{mappedColumn{mysql.MYSQL_TYPE_DATETIME, 0, ColumnInfo{}}, "ffffffffffffffff", "error"},
		{mappedColumn{mysql.MYSQL_TYPE_TIMESTAMP2, 2, ColumnInfo{}}, "00000001 64", "error"},
		{mappedColumn{mysql.MYSQL_TYPE_STRING, 0xfe<<8 | 2, ColumnInfo{Charset: charsetBinary}}, "03 616263", "error"},
		{
			mappedColumn{mysql.MYSQL_TYPE_STRING, 0xfe<<8 | 16, ColumnInfo{Charset: charsetBinary, DataType: "uuid"}},
			"11 0102030405060708090a0b0c0d0e0f1011", "error",
		},
		{
			mappedColumn{mysql.MYSQL_TYPE_STRING, 0xf7<<8 | 1, ColumnInfo{Charset: "utf8mb4", Elements: []string{"a", "b"}}},
			"03", "error",
		},
		{
			mappedColumn{mysql.MYSQL_TYPE_STRING, 0xf8<<8 | 1, ColumnInfo{Charset: "utf8mb4", Elements: []string{"a", "b"}}},
			"04", "error",
		},
		{mappedColumn{mysql.MYSQL_TYPE_VARCHAR, 80, ColumnInfo{Charset: "utf16"}}, "01 61", "error"},
	} {
		f, err := newField(c.column.code, c.column.meta)
		if err != nil {
			t.Fatal(err)
		}

		convert, err := decoderOf(f, &c.column.info)
		if err != nil {
			if c.want != "refused" {
				t.Errorf("type %d: got %v, want no error", c.column.code, err)
			}
			continue
		}

		r := rowReader{rest: unhex(t, c.wire)}
		wire := r.readRawValue(&f)
		if r.broken || len(r.rest) != 0 {
			t.Errorf("type %d, %s: got %d bytes, want the whole value", c.column.code, c.wire, len(wire))
			continue
		}

		got, err := convert(&arena{bytes: []byte("of another column")}, wire)
		if err != nil && c.want == "error" {
			continue
		}
		if err != nil || formatRow([]source.Value{got}) != c.want {
			t.Errorf("type %d, %s: got %s %v, want %s", c.column.code, c.wire, formatRow([]source.Value{got}), err, c.want)
		}
	}
}

func TestNewLayout_RejectsUndecodableColumns(t *testing.T) {
	for _, c := range []struct {
		column mappedColumn
		want   string
	}{
		{
			mappedColumn{mysql.MYSQL_TYPE_DECIMAL, 0, ColumnInfo{}},
			"in the binlog, the column has type 0, which is not supported",
		},
		{mappedColumn{200, 0, ColumnInfo{}}, "in the binlog, the column has type 200, which is not supported"},
		{
			mappedColumn{mysql.MYSQL_TYPE_NEWDECIMAL, 2<<8 | 3, ColumnInfo{}},
			"in the binlog, the column has the invalid type DECIMAL(2,3)",
		},
		{
			mappedColumn{mysql.MYSQL_TYPE_NEWDECIMAL, 66 << 8, ColumnInfo{}},
			"in the binlog, the column has the invalid type DECIMAL(66,0)",
		},
		{mappedColumn{mysql.MYSQL_TYPE_BLOB, 5, ColumnInfo{}}, "with a length prefix of 5 bytes, but only 1 to 4 are valid"},
		{
			mappedColumn{mysql.MYSQL_TYPE_TIME2, 7, ColumnInfo{}},
			"in the binlog, the column has a fractional seconds precision of 7, but the maximum is 6",
		},
		{
			mappedColumn{mysql.MYSQL_TYPE_BIT, 8<<8 | 1, ColumnInfo{}},
			"in the binlog, the BIT column has 65 bits, but the maximum is 64",
		},
		{mappedColumn{mysql.MYSQL_TYPE_STRING, 0xf7<<8 | 3, ColumnInfo{}}, "an ENUM or SET of 3 bytes"},
		{mappedColumn{mysql.MYSQL_TYPE_STRING, 0x01<<8 | 3, ColumnInfo{}}, "the string type 1,"},
		{mappedColumn{mysql.MYSQL_TYPE_VARCHAR, 9, ColumnInfo{}}, "the column's charset is unknown"},
		{
			mappedColumn{mysql.MYSQL_TYPE_STRING, 0xf7<<8 | 1, ColumnInfo{Charset: "utf8mb4"}},
			"the column's ENUM or SET values are unknown",
		},
		{
			mappedColumn{mysql.MYSQL_TYPE_STRING, 0xf8<<8 | 1, ColumnInfo{Charset: "klingon"}},
			"the column's charset klingon cannot be converted",
		},
		{mappedColumn{
			mysql.MYSQL_TYPE_STRING, 0xf8<<8 | 1,
			ColumnInfo{Charset: "utf8mb4", Elements: slices.Repeat([]string{"a"}, 9)},
		}, "the " +
			"column now has 9 ENUM or SET values, too many for its 1-byte width in the binlog"},
		{
			mappedColumn{mysql.MYSQL_TYPE_STRING, 0xfe<<8 | 4, ColumnInfo{DataType: "uuid"}},
			"the column now has type uuid, but is 4 bytes wide in the binlog",
		},
		{
			mappedColumn{mysql.MYSQL_TYPE_STRING, 0xfe<<8 | 8, ColumnInfo{Charset: charsetBinary, DataType: "macaddr"}},
			"the column's type macaddr is not supported",
		},
		{
			mappedColumn{typeBlobCompressed, 0, ColumnInfo{}},
			"the column is COMPRESSED, and the binlog does not give its length",
		},
		{
			mappedColumn{typeVarcharCompressed, 9, ColumnInfo{}},
			"the column is COMPRESSED, so its values cannot be read from the binlog",
		},
	} {
		f, err := newField(c.column.code, c.column.meta)
		if err == nil {
			_, err = decoderOf(f, &c.column.info)
		}
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("type %d, %x: got %v, want %s", c.column.code, c.column.meta, err, c.want)
		}
	}
}

func TestDecodeJSON_RejectsCorruptDocument(t *testing.T) {
	for wire, want := range map[string]string{
		"04":                                "the document is damaged",
		"0403":                              "the document contains a literal with the unknown code 3",
		"0500":                              "the document is damaged",
		"0d0000":                            "the document has a value of the unknown type 13",
		"0c":                                "the document is damaged",
		"0c01ff":                            "the document is damaged", // not UTF-8
		"0c0561":                            "the document is damaged",
		"0cffffffffffffffffffff01":          "the document is damaged",
		"0f":                                "the document is damaged",
		"0ff605":                            "the document is damaged",
		"0ff60105":                          "the document is damaged", // half a decimal
		"0ff60402030000":                    "in the binlog, the column has the invalid type DECIMAL(2,3)",
		"0ff6040a020000":                    "the document is damaged",
		"0ff607 0a02 8000000c64":            "a digit group is out of range",
		"0f0c0101":                          "the document is damaged", // a time of one byte
		"0001":                              "the document is damaged",
		"02 0100 0700 04 0100 00":           "", // [true]
		"02 0100 0900 04 0100 00":           "the document is damaged",
		"02 0200 0700 04 0100 00":           "the document is damaged",
		"02 0100 0700 0c ff00 00":           "the document is damaged",
		"02 0100 0700 05 0100":              "", // [1]
		"03 01000000 0d000000 0701000000":   "", // [1]
		"03 01000000 0e000000 0701000000":   "the document is damaged",
		"00 0100 0c00 0b00 0100 04 0000 61": "", // {"a": null}
		"00 0100 0c00 0c00 0100 04 0000 61": "the document is damaged",
		"02 0100 0700 02 0000":              "the document is damaged", // contains itself
		"02 0100 0700 02 0000" + strings.Repeat("00", 400): "nested more than 100 levels deep",
	} {
		var a arena
		got, err := decodeJSON(&a, unhex(t, wire))
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got %q %v, want %q", wire, got.Bytes, err, want)
		}
	}
}

// In this document each array holds the next one twice, and so the last one 2^30 times.
func TestDecodeJSON_BoundsExponentialExpansion(t *testing.T) {
	wire := []byte{jsonSmallArray}
	for level := range 30 {
		size := 10*(30-level) + 4
		wire = append(wire, 2, 0, byte(size), byte(size>>8), jsonSmallArray, 10, 0, jsonSmallArray, 10, 0)
	}

	wire = append(wire, 0, 0, 4, 0)
	if got, err := decodeJSON(new(arena), wire); err == nil {
		t.Errorf("got %d bytes, want an error", len(got.Bytes))
	}
}
