// Package rowstest has columns of every type, with values that are easy to decode incorrectly.
// Tests use them to compare decoded values with the server's text output.
package rowstest

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// Type is a column type with sample values.
type Type struct {
	Name   string // as written in SQL
	Only   string // the only flavour that has the type; "" for both
	Kind   source.Kind
	Shown  string // SQL for the server's text form of column v; "" means v
	Values []Sample
}

// Sample is an SQL value and its expected decoding. If Want is "", the value decodes to what the
// server prints.
type Sample struct{ SQL, Want string }

// samplesExpectingServerText returns samples that must decode to the text that the server prints.
func samplesExpectingServerText(sql ...string) (samples []Sample) {
	for _, s := range sql {
		samples = append(samples, Sample{SQL: s})
	}
	return samples
}

// Types returns all column types of MySQL and MariaDB. VECTOR is missing if the tests run MySQL 8.
func Types() []Type {
	all := slices.Concat(
		numberTypes(),
		withKind(source.Float, floatTypes()),
		withKind(source.Text, textTypes()),
		withKind(source.Binary, binaryTypes()),
		withKind(source.Text, timeTypes()),
		withKind(source.Text, zeroDateTypes()),
		uuidAndInetTypes(),
	)
	return slices.DeleteFunc(all, func(k Type) bool { return k.Name == "vector(3)" && strings.HasPrefix(os.Getenv("DEVTEST_MYSQL"), "8.") })
}

// withKind sets the Kind of all types.
func withKind(kind source.Kind, types []Type) []Type {
	for i := range types {
		types[i].Kind = kind
	}
	return types
}

func numberTypes() []Type {
	types := []Type{
		{Name: "decimal(65,30)", Kind: source.Text, Values: samplesExpectingServerText("0", "-0.000000000000000000000000000001",
			"99999999999999999999999999999999999.999999999999999999999999999999", "-99999999999999999999999999999999999.999999999999999999999999999999", "1.5")},
		{Name: "decimal(65,0)", Kind: source.Text, Values: samplesExpectingServerText("99999999999999999999999999999999999999999999999999999999999999999", "-1", "1000000000", "0")},
		{Name: "decimal(30,30)", Kind: source.Text, Values: samplesExpectingServerText("0.1", "-0.000000001", "0", "0.999999999999999999999999999999")},
		{Name: "decimal(10,2) unsigned", Kind: source.Text, Values: samplesExpectingServerText("12345678.90", "0.05")},
		{Name: "bit(1)", Kind: source.Int, Shown: "v + 0", Values: samplesExpectingServerText("b'0'", "b'1'")},
		{Name: "bit(10)", Kind: source.Int, Shown: "v + 0", Values: samplesExpectingServerText("b'1111111111'", "b'1'", "256")},
		{Name: "bit(32)", Kind: source.Int, Shown: "v + 0", Values: samplesExpectingServerText("4294967295")},
		{Name: "bit(64)", Kind: source.BigInt, Shown: "v + 0", Values: samplesExpectingServerText("18446744073709551615", "1")},
		{Name: "year", Kind: source.Int, Values: []Sample{{"2026", "2026"}, {"1901", "1901"}, {"2155", "2155"}, {"'0000'", "0"}}},
		{Name: "tinyint(1)", Kind: source.Int, Values: samplesExpectingServerText("1", "-128")},
		{Name: "int zerofill", Kind: source.Int, Values: []Sample{{"42", "42"}}},
	}
	for precision := 1; precision <= 20; precision++ {
		for _, scale := range []int{0, 1, precision / 2, precision} {
			types = append(types, Type{Name: fmt.Sprintf("decimal(%d,%d)", precision, scale), Kind: source.Text, Values: samplesExpectingServerText(
				"-0.1", "0.9", fmt.Sprintf("1e%d - 1e-%d", precision-scale, scale), fmt.Sprintf("1e-%d - 1e%d", scale, precision-scale), "987654321.123456789 MOD 1e"+fmt.Sprintf("%d", precision-scale),
			)})
		}
	}
	for _, i := range []struct{ name, minValue, maxValue, unsigned string }{
		{"tinyint", "-128", "127", "255"},
		{"smallint", "-32768", "32767", "65535"},
		{"mediumint", "-8388608", "8388607", "16777215"},
		{"int", "-2147483648", "2147483647", "4294967295"},
		{"bigint", "-9223372036854775808", "9223372036854775807", "18446744073709551615"},
	} {
		kind := source.Int
		if i.name == "bigint" {
			kind = source.BigInt
		}
		types = append(types,
			Type{Name: i.name, Kind: kind, Values: samplesExpectingServerText(i.minValue, i.maxValue, "0", "-1")},
			Type{Name: i.name + " unsigned", Kind: kind, Values: samplesExpectingServerText("0", i.maxValue, i.unsigned)})
	}
	return types
}

func floatTypes() []Type {
	return []Type{
		{Name: "float", Values: []Sample{
			{"0.1", "0.1"}, {"3.4028235e38", "3.4028235e+38"}, {"-1.4e-45", "-1e-45"}, {"16777216", "16777216"}, {"1e21", "1e+21"}, {"1e-7", "1e-7"}, {"0.000001", "0.000001"}, {"-0e0", "0"},
		}},
		{Name: "double", Values: []Sample{
			{"0.1", "0.1"},
			{"1e20", "100000000000000000000"},
			{"1e21", "1e+21"},
			{"1e23", "1e+23"},
			{"5e-324", "5e-324"},
			{"1.7976931348623157e308", "1.7976931348623157e+308"},
			{"1e-7", "1e-7"},
			{"9007199254740993", "9007199254740992"},
			{"0.1e0 + 0.2e0", "0.30000000000000004"},
			{"-2.5", "-2.5"},
		}},
		{Name: "float(7,2)", Values: []Sample{{"1234.567", "1234.57"}}},
		{Name: "double(10,3)", Values: []Sample{{"1234.5678", "1234.568"}}},
	}
}

func textTypes() []Type {
	long := func(n int) string { return fmt.Sprintf("REPEAT('é', %d)", n) }
	types := []Type{
		{Name: "char(5)", Values: samplesExpectingServerText("''", "'ab'", "'ab  '", "'日本🍵'", "'a b c'")},
		// The column can hold more than 255 bytes, so a value's length takes two bytes.
		{Name: "char(255)", Values: samplesExpectingServerText(long(255), "'x'")},
		// 64 characters of utf8mb4 are 256 bytes, the smallest size with a two-byte length.
		{Name: "char(64)", Values: samplesExpectingServerText(long(64), "'x'")},
		{Name: "char(63)", Values: samplesExpectingServerText(long(63), "'x'")},
		{Name: "char(0)", Values: []Sample{{"''", ""}}},
		{Name: "varchar(63)", Values: samplesExpectingServerText(long(63), "'v  '", `'a"b\\c\n\t€🍵'`, "'a\\0b'")},
		{Name: "varchar(64)", Values: samplesExpectingServerText(long(64), "''")},
		{Name: "varchar(5000)", Values: samplesExpectingServerText(long(5000))},
		{Name: "tinytext", Values: samplesExpectingServerText(long(127))},
		{Name: "text", Values: samplesExpectingServerText(long(20000), "''")},
		{Name: "mediumtext", Values: samplesExpectingServerText(long(40000))},
		{Name: "longtext", Values: samplesExpectingServerText(long(500000))},
		{Name: "enum('a', 'b,c', 'é', '')", Values: samplesExpectingServerText("'a'", "'b,c'", "'é'", "''", "'nothing'", "0")},
		{Name: "enum('é', 'ü') character set latin1", Values: samplesExpectingServerText("'é'", "'ü'")},
		{Name: "enum('é', '日本') character set ucs2", Values: samplesExpectingServerText("'é'", "'日本'")},
		{Name: "enum('a', 'é') character set binary", Values: samplesExpectingServerText("'é'")},
		{Name: "set('a', 'b', 'é')", Values: samplesExpectingServerText("''", "'a'", "'é,a'", "7")},
		{Name: "set('é', 'ü') character set cp850", Values: samplesExpectingServerText("'ü,é'")},
		{Name: "json", Only: "mariadb", Values: samplesExpectingServerText(`'{"b":  1, "a": "€"}'`)},
	}
	var many, numbers string
	for i := range 300 {
		many += fmt.Sprintf(", 'e%d'", i)
		if i < 63 {
			numbers += fmt.Sprintf(", 's%d'", i)
		}
	}
	types = append(types,
		Type{Name: "enum(" + many[2:] + ")", Values: samplesExpectingServerText("'e0'", "'e255'", "'e299'")},
		Type{Name: "set('first'" + numbers + ")", Values: samplesExpectingServerText("'first'", "'s62'", "18446744073709551615", "'s7,s62'")})
	for charset, texts := range charsetSamples() {
		for _, name := range []string{"char(20)", "varchar(20)", "text"} {
			types = append(types, Type{Name: name + " character set " + charset, Values: samplesExpectingServerText(texts...)})
		}
	}
	return types
}

func charsetSamples() map[string][]string {
	return map[string][]string{
		"latin1":   {"'Straße €'", "X'8081'"},
		"utf8mb3":  {"'é日本'"},
		"utf8mb4":  {"'é日本🍵'"},
		"ascii":    {"'plain'"},
		"ucs2":     {"'é日本'", "'x '"},
		"utf16":    {"'é日本🍵'"},
		"utf16le":  {"'é日本🍵'"},
		"utf32":    {"'é日本🍵'"},
		"gbk":      {"'日本中文'"},
		"gb2312":   {"'日本中文―'"},
		"big5":     {"'日本中文あ'"},
		"sjis":     {"'日本テスト～ｱ'"},
		"cp932":    {"'日本テスト～ｱ'", "X'F040'"},
		"ujis":     {"'日本テストｱ'"},
		"eucjpms":  {"'日本テストｱ～髙'"},
		"euckr":    {"'한국어'"},
		"koi8r":    {"'Привет'"},
		"cp1251":   {"'Привет'"},
		"greek":    {"'Ελλάς'"},
		"hebrew":   {"'שלום'"},
		"tis620":   {"'ไทย'"},
		"swe7":     {"'Åre @'"},
		"latin2":   {"'Łódź'"},
		"armscii8": {"'Հայ'"},
	}
}

func binaryTypes() []Type {
	types := []Type{
		{Name: "binary(4)", Only: "mysql", Values: samplesExpectingServerText("''", "'a'", "X'00ff00'", "X'00000000'", "'abcd'")},
		{Name: "binary(5)", Values: samplesExpectingServerText("''", "'a  '", "X'00ff00'")},
		{Name: "binary(255)", Values: samplesExpectingServerText("'a'", "REPEAT('x', 255)")},
		{Name: "varbinary(5)", Values: samplesExpectingServerText("''", "X'00ff00'")},
		{Name: "varbinary(300)", Values: samplesExpectingServerText("REPEAT(X'00', 300)")},
		{Name: "char(5) character set binary", Values: samplesExpectingServerText("X'ff00'")},
		{Name: "tinyblob", Values: samplesExpectingServerText("X'00ff'")},
		{Name: "blob", Values: samplesExpectingServerText("X'00ff'", "''", "REPEAT(X'fe', 65535)")},
		{Name: "mediumblob", Values: samplesExpectingServerText("REPEAT(X'fe', 70000)")},
		{Name: "longblob", Values: samplesExpectingServerText("REPEAT(X'fe', 70000)")},
		{Name: "geometry", Values: samplesExpectingServerText("ST_GeomFromText('POINT(1 2)')", "ST_GeomFromText('LINESTRING(0 0, 1 1)', 4326)")},
		{Name: "point", Values: samplesExpectingServerText("ST_GeomFromText('POINT(1 2)')")},
		{Name: "vector(3)", Only: "mysql", Values: samplesExpectingServerText("TO_VECTOR('[1, 2, 3]')")},
	}

	for i := range types {
		types[i].Shown = "LOWER(HEX(v))"
	}
	return types
}

func timeTypes() []Type {
	return []Type{
		{Name: "date", Values: samplesExpectingServerText("'2026-11-21'", "'1000-01-01'", "'9999-12-31'", "'0001-02-03'")},
		{Name: "time", Values: samplesExpectingServerText("'10:50:00'", "'-838:59:59'", "'838:59:59'", "'00:00:00'", "'-00:00:01'")},
		{Name: "time(1)", Values: []Sample{{"'10:50:00.5'", "10:50:00.5"}, {"'-00:00:00.1'", "-00:00:00.1"}, {"'-1:02:03'", "-01:02:03"}}},
		{Name: "time(2)", Values: []Sample{{"'-00:00:01.99'", "-00:00:01.99"}, {"'-00:00:02.00'", "-00:00:02"}, {"'838:59:58.99'", "838:59:58.99"}}},
		{Name: "time(3)", Values: []Sample{{"'-100:00:01.999'", "-100:00:01.999"}, {"'00:00:00.010'", "00:00:00.01"}}},
		{Name: "time(4)", Values: []Sample{{"'-00:00:00.0001'", "-00:00:00.0001"}}},
		{Name: "time(5)", Values: []Sample{{"'-00:00:00.00001'", "-00:00:00.00001"}}},
		{Name: "time(6)", Values: []Sample{{"'-838:59:58.999999'", "-838:59:58.999999"}, {"'00:00:00.000001'", "00:00:00.000001"}, {"'1:00:00'", "01:00:00"}}},
		{Name: "datetime", Values: []Sample{{"'2026-11-21 10:50:00'", "2026-11-21T10:50:00"}, {"'9999-12-31 23:59:59'", "9999-12-31T23:59:59"}, {"'1000-01-01 00:00:00'", "1000-01-01T00:00:00"}}},
		{Name: "datetime(1)", Values: []Sample{{"'2026-11-21 10:50:00.5'", "2026-11-21T10:50:00.5"}}},
		{Name: "datetime(2)", Values: []Sample{{"'2026-11-21 10:50:00.05'", "2026-11-21T10:50:00.05"}}},
		{Name: "datetime(3)", Values: []Sample{{"'2026-11-21 10:50:00.120'", "2026-11-21T10:50:00.12"}}},
		{Name: "datetime(4)", Values: []Sample{{"'2026-11-21 10:50:00.0001'", "2026-11-21T10:50:00.0001"}}},
		{Name: "datetime(5)", Values: []Sample{{"'2026-11-21 10:50:00.00001'", "2026-11-21T10:50:00.00001"}}},
		{Name: "datetime(6)", Values: []Sample{{"'2026-11-21 10:50:00.999999'", "2026-11-21T10:50:00.999999"}, {"'2026-11-21 10:50:00'", "2026-11-21T10:50:00"}}},
		{Name: "timestamp null", Values: []Sample{{"'1970-01-01 00:00:01'", "1970-01-01T00:00:01Z"}, {"'2038-01-19 03:14:07'", "2038-01-19T03:14:07Z"}, {"'2024-02-29 23:59:59'", "2024-02-29T23:59:59Z"}}},
		{Name: "timestamp(1) null", Values: []Sample{{"'2026-11-21 10:50:00.5'", "2026-11-21T10:50:00.5Z"}}},
		{Name: "timestamp(3) null", Values: []Sample{{"'2026-11-21 10:50:00.12'", "2026-11-21T10:50:00.12Z"}}},
		{Name: "timestamp(6) null", Values: []Sample{{"'2038-01-19 03:14:07.999999'", "2038-01-19T03:14:07.999999Z"}, {"'2026-11-21 10:50:00'", "2026-11-21T10:50:00Z"}}},
	}
}

// zeroDateTypes returns the types with dates that do not exist.
func zeroDateTypes() []Type {
	return []Type{
		{Name: "date", Values: samplesExpectingServerText("'0000-00-00'", "'2026-00-00'", "'2026-11-00'", "'0000-01-00'")},
		{Name: "datetime", Values: samplesExpectingServerText("'0000-00-00 00:00:00'", "'2026-00-00 10:50:00'", "'2026-11-00 00:00:00'")},
		{Name: "datetime(3)", Values: samplesExpectingServerText("'0000-00-00 00:00:00'", "'2026-00-01 10:50:00.5'")},
		{Name: "timestamp null", Values: samplesExpectingServerText("'0000-00-00 00:00:00'")},
		{Name: "timestamp(6) null", Values: samplesExpectingServerText("'0000-00-00 00:00:00'")},
		// The day does not exist, but the server does not check that in this sql_mode.
		{Name: "date", Values: samplesExpectingServerText("'2026-02-31'")},
	}
}

func uuidAndInetTypes() []Type {
	return []Type{
		{Name: "uuid", Only: "mariadb", Kind: source.Text, Values: samplesExpectingServerText("'7F9C24E8-3B12-1FEF-91E0-56A2D5A5A5A5'", "'01932c07-209c-7b2a-a123-000000000000'", "'00000000-0000-0000-0000-000000000000'")},
		{Name: "inet4", Only: "mariadb", Kind: source.Text, Values: samplesExpectingServerText("'10.0.0.1'", "'0.0.0.0'", "'10.0.0.0'", "'255.255.255.255'")},
		{Name: "inet6", Only: "mariadb", Kind: source.Text, Values: samplesExpectingServerText("'::'", "'::1'", "'2001:DB8::'", "'::ffff:192.0.2.1'", "'::192.0.2.1'", "'::1:2'", "'::ffff:0:1'",
			"'1:0:2:3:4:5:6:7'", "'1:0:0:2:0:0:0:3'", "'1:2:3:4:5:6:7:0'", "'fe80::1:0:0:1'", "'0:0:1::'", "'::0.0.1.0'", "'1:0:0:2:3:0:0:4'")},
		{Name: "binary(16)", Only: "mariadb", Kind: source.Binary, Shown: "LOWER(HEX(v))", Values: samplesExpectingServerText("'a'")},
		{Name: "binary(4)", Only: "mariadb", Kind: source.Binary, Shown: "LOWER(HEX(v))", Values: samplesExpectingServerText("''", "'abcd'")},
	}
}
