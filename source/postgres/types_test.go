package postgres

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/datapath/route/routetest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

func TestDecode_EveryTypeInTextAndBinary(t *testing.T) {
	tier.Set(t, tier.Integration)
	all := typeCases()
	schema := []string{customTypesSQL}
	for i, k := range all {
		schema = append(schema, fmt.Sprintf("CREATE TABLE v%d (id int PRIMARY KEY, v %s)", i, k.name))
		if k.keyed {
			schema = append(schema, fmt.Sprintf("CREATE TABLE k%d (v %s PRIMARY KEY)", i, k.name))
		}
	}

	r := newDualFormatReader(t, strings.Join(schema, ";"))

	// These settings apply to the writer and to other sessions of the database. Ours must override
	// them.
	insert := []string{"BEGIN"}
	for _, setting := range []string{
		"TimeZone = 'America/New_York'", "DateStyle = 'German'", "IntervalStyle = 'iso_8601'",
		"bytea_output = 'escape'", "extra_float_digits = -2",
	} {
		insert = append([]string{"SET " + setting, "ALTER DATABASE " + server.QuoteName(r.cfg.Slot) + " SET " + setting},
			insert...)
	}

	text, binary := pgtest.Columns{}, pgtest.Columns{}
	var wantText, wantBinary []string
	for i, k := range all {
		value, key := fmt.Sprintf("public.v%d", i), fmt.Sprintf("public.k%d", i)
		add := func(table string, columns []string, line string) {
			text[table] = columns
			wantText = append(wantText, line)
			if k.binary {
				binary[table] = columns
				wantBinary = append(wantBinary, line)
			}
		}

		for n, s := range k.values {
			v := s.want
			if v == "" {
				v = r.textOf(t, s.sql, k.name)
			}
			insert = append(insert, fmt.Sprintf("INSERT INTO v%d VALUES (%d, (%s)::%s)", i, n, s.sql, k.name))
			add(value, []string{"id", "v"}, fmt.Sprintf(`c %d {"id":%d,"v":%s}`, n, n, v))
			if k.keyed {
				insert = append(insert, fmt.Sprintf("INSERT INTO k%d VALUES ((%s)::%s)", i, s.sql, k.name))
				add(key, []string{"v"}, fmt.Sprintf(`c %s {"v":%s}`, asMessageKey(t, v), v))
			}
		}
		insert = append(insert, fmt.Sprintf("INSERT INTO v%d VALUES (99, NULL)", i))
		add(value, []string{"id", "v"}, `c 99 {"id":99,"v":null}`)
	}
	r.run(t, append(insert, "COMMIT")...)

	rules := []route.Rule{
		{Match: "public.v*", Payload: []route.Column{{Name: "id", Source: "id"}, {Name: "v", Source: "v"}}},
		{Match: "public.k*"},
	}

	fromText := r.changes(t, pgtest.Select(text), false, len(wantText))
	wantMessages(t, rules, route.Encoding{}, fromText, wantText)

	fromBinary := r.changes(t, pgtest.Select(binary), true, len(wantBinary))
	wantMessages(t, rules, route.Encoding{}, fromBinary, wantBinary)

	allText := slices.Clone(fromText)
	fromText = slices.DeleteFunc(fromText, func(c source.Change) bool { return !binary.Captures(c.Table.Name) })
	wantSameChanges(t, fromText, fromBinary)
	routetest.AssertBackfillMatchesStream(t, r.source(t, pgtest.Select(text)), rules, allText)

	for i, k := range all {
		name := fmt.Sprintf("public.v%d", i)
		one := pgtest.Columns{name: {"id", "v"}}
		_, found, err := catalog.List(t.Context(), r.conn, one.Captures)
		if err != nil {
			t.Fatal(err)
		}
		got, err := r.source(t, pgtest.Select(one)).opener.plugin.canStreamInBinaryFormat(t.Context(), r.conn, found)
		if err != nil || got != k.binary {
			t.Errorf("%s: got binary %v, %v, want %v", k.name, got, err, k.binary)
		}
	}
}

// textOf returns the text that the database prints for a value, as a JSON string.
func (r *dualFormatReader) textOf(t *testing.T, sql, kind string) string {
	t.Helper()
	var text string
	if err := r.conn.QueryRow(t.Context(), fmt.Sprintf("SELECT ((%s)::%s)::text", sql, kind)).Scan(&text); err != nil {
		t.Fatalf("%s of %s: %v", sql, kind, err)
	}

	var out bytes.Buffer
	e := json.NewEncoder(&out)
	e.SetEscapeHTML(false)
	if err := e.Encode(text); err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(out.String())
}

// asMessageKey returns a JSON value in the form that it has as a message key.
func asMessageKey(t *testing.T, value string) string {
	t.Helper()
	if !strings.HasPrefix(value, `"`) {
		return value
	}

	var text string
	if err := json.Unmarshal([]byte(value), &text); err != nil {
		t.Fatal(err)
	}
	return text
}

// typeCase is a database type with sample values, in SQL and as they appear in a
// payload. If want is "", the payload has the text that the database prints, as a string.
type typeCase struct {
	name   string // in SQL
	binary bool   // this package decodes its binary form
	keyed  bool   // it can be a primary key
	values []sample
}

type sample struct{ sql, want string }

func typeCases() []typeCase {
	return slices.Concat(numberTypeCases(), textTypeCases(), timeTypeCases(), customTypeCases(), otherTypeCases())
}

func numberTypeCases() []typeCase {
	return []typeCase{
		{"smallint", true, true, []sample{{"-32768", "-32768"}, {"0", "0"}, {"32767", "32767"}}},
		{"integer", true, true, []sample{{"-2147483648", "-2147483648"}, {"7", "7"}}},
		{
			"bigint", true, true,
			[]sample{{"-9223372036854775808", "-9223372036854775808"}, {"9223372036854775807", "9223372036854775807"}},
		},
		{"oid", true, true, []sample{{"4294967295", "4294967295"}}},
		{"xid", true, false, []sample{{"'4294967295'", "4294967295"}}},
		{"xid8", true, true, []sample{{"'18446744073709551615'", "18446744073709551615"}}},
		{"real", true, true, []sample{
			{"0.1", "0.1"},
			{"3.4028235e38", "3.4028235e+38"},
			{"1.4e-45", "1e-45"},
			{"'-0'", "0"},
			{"16777216", "16777216"},
			{"1e21", "1e+21"},
			{"1e-7", "1e-7"},
			{"1e-6", "0.000001"},
			{"'NaN'", `"NaN"`},
			{"'-Infinity'", `"-Infinity"`},
		}},
		{"double precision", true, true, []sample{
			{"0.1", "0.1"},
			{"1e20", "100000000000000000000"},
			{"1e21", "1e+21"},
			{"1e23", "1e+23"},
			{"'5e-324'", "5e-324"},
			{"1e15", "1000000000000000"},
			{"1.7976931348623157e308", "1.7976931348623157e+308"},
			{"0.000001", "0.000001"},
			{"1e-7", "1e-7"},
			{"'-0'", "0"},
			{"9007199254740993", "9007199254740992"},
			{"0.1::float8 + 0.2", "0.30000000000000004"},
			{"'NaN'", `"NaN"`},
			{"'Infinity'", `"Infinity"`},
		}},
		{"numeric", true, true, []sample{
			{"0", ""},
			{"-0.001", ""},
			{"12345678901234567890.10", `"12345678901234567890.10"`},
			{"1e-20", ""},
			{"1e100", ""},
			{"10000", `"10000"`},
			{"9999.9999", ""},
			{"0.0001", ""},
			{"0.00020", ""},
			{"100000000", ""},
			{"-99990000.00009999", ""},
			{"1e-400 + 1e400", ""},
			{"'NaN'", `"NaN"`},
			{"'-Infinity'", `"-Infinity"`},
		}},
		{"numeric(12,3)", true, true, []sample{{"1", `"1.000"`}, {"-1234567.8905", `"-1234567.891"`}}},
		{"money", false, true, []sample{{"'-1234.5'", ""}}},
		{"boolean", true, true, []sample{{"true", "true"}, {"false", "false"}}},
	}
}

func textTypeCases() []typeCase {
	return []typeCase{
		{
			"text", true, true,
			[]sample{{"''", `""`}, {`E'a"b\\c\n\t€\U0001F375'`, `"a\"b\\c\n\t€🍵"`}, {"repeat('long ', 400)", ""}},
		},
		{"varchar(20)", true, true, []sample{{"'v  '", `"v  "`}}},
		{"char(5)", true, true, []sample{{"'ab'", `"ab   "`}, {"'日本'", `"日本   "`}}},
		{`"char"`, false, true, []sample{
			{"'a'", `"a"`},
			{`0::"char"`, `""`},
			// The byte is printed as \351. Postgres 14 prints it as it is, which is not UTF-8.
			{`(CASE WHEN current_setting('server_version_num')::int >= 150000 THEN -23 ELSE 92 END)::"char"`, ""},
		}},
		{"name", true, true, []sample{{"'Pg_Catalog'", `"Pg_Catalog"`}}},
		{
			"uuid", true, true,
			[]sample{
				{"'7F9C24E8-3B12-4FEF-91E0-56A2D5A5A5A5'", `"7f9c24e8-3b12-4fef-91e0-56a2d5a5a5a5"`},
				{"'00000000-0000-0000-0000-000000000000'", ""},
			},
		},
		{"inet", false, true, []sample{{"'::1'", `"::1"`}, {"'10.0.0.1'", `"10.0.0.1"`}, {"'10.0.0.1/8'", `"10.0.0.1/8"`}}},
		{"cidr", false, true, []sample{{"'10.0.0.0/8'", `"10.0.0.0/8"`}, {"'2001:db8::/32'", ""}}},
		{"macaddr", false, true, []sample{{"'08-00-2B-01-02-03'", `"08:00:2b:01:02:03"`}}},
		{"macaddr8", false, true, []sample{{"'08-00-2b-01-02-03-04-05'", ""}}},
		{"bytea", true, true, []sample{{`''`, `""`}, {`'\x00ff6b0a'`, `"00ff6b0a"`}}},
		{"json", true, false, []sample{{`'{"b":  1, "a": "\u20ac"}'`, ""}, {"'null'", `"null"`}}},
		{"jsonb", true, true, []sample{{`'{"b":  1.50, "a": null}'`, `"{\"a\": null, \"b\": 1.50}"`}}},
	}
}

func timeTypeCases() []typeCase {
	return []typeCase{
		{"date", true, true, []sample{
			{"'2026-11-21'", `"2026-11-21"`},
			{"'2000-02-29'", ""},
			{"'1900-02-28'", ""},
			{"'1999-12-31'", ""},
			{"'5874897-12-31'", `"5874897-12-31"`},
			{"'0001-01-01'", ""},
			{"'0001-12-31 BC'", ""},
			{"'4714-11-24 BC'", `"4714-11-24 BC"`},
			{"'infinity'", `"infinity"`},
			{"'-infinity'", `"-infinity"`},
		}},
		{
			"time", true, true,
			[]sample{
				{"'00:00'", `"00:00:00"`},
				{"'24:00'", `"24:00:00"`},
				{"'10:50:00.500'", `"10:50:00.5"`},
				{"'23:59:59.000001'", `"23:59:59.000001"`},
			},
		},
		{"timetz", true, true, []sample{
			{"'10:50:00.5+05:30'", `"10:50:00.5+05:30"`},
			{"'10:50-08'", `"10:50:00-08"`},
			{"'10:50Z'", `"10:50:00+00"`},
			{"'24:00+15:59:59'", ""},
			{"'10:00-00:00:30'", ""},
		}},
		{"timestamp", true, true, []sample{
			{"'2026-11-21 10:50:00'", `"2026-11-21T10:50:00"`},
			{"'2026-11-21 10:50:00.120'", `"2026-11-21T10:50:00.12"`},
			{"'1999-12-31 23:59:59.999999'", `"1999-12-31T23:59:59.999999"`},
			{"'294276-12-31 23:59:59.999999'", `"294276-12-31T23:59:59.999999"`},
			{"'4714-11-24 00:00:00 BC'", `"4714-11-24 00:00:00 BC"`},
			{"'0044-03-15 12:00:00.5 BC'", `"0044-03-15 12:00:00.5 BC"`},
			{"'infinity'", `"infinity"`},
			{"'-infinity'", `"-infinity"`},
		}},
		{"timestamptz", true, true, []sample{
			{"'2026-11-21 10:50:00.5-05'", `"2026-11-21T15:50:00.5Z"`},
			{"'1970-01-01 00:00:00+14'", `"1969-12-31T10:00:00Z"`},
			{"'0001-01-01 00:00:00+00'", `"0001-01-01T00:00:00Z"`},
			{"'0044-03-15 12:00:00+00 BC'", `"0044-03-15 12:00:00+00 BC"`},
			{"'infinity'", `"infinity"`},
			{"'-infinity'", `"-infinity"`},
		}},
		{"timestamp(3)", true, true, []sample{{"'2026-11-21 10:50:00.12055'", `"2026-11-21T10:50:00.121"`}}},
		{
			"interval", false, true,
			[]sample{{"'1 year 2 mons -3 days 04:05:06.7'", `"1 year 2 mons -3 days +04:05:06.7"`}, {"'0'", `"00:00:00"`}},
		},
	}
}

// customTypesSQL creates user-defined types.
const customTypesSQL = `
	CREATE SCHEMA "my types";
	CREATE TYPE "my types"."My Mood" AS ENUM ('good', 'so "so"', 'it''s');
	CREATE TYPE pair AS (a int, b text);
	CREATE DOMAIN positive AS bigint CHECK (VALUE > 0);
	CREATE DOMAIN small_positive AS positive CHECK (VALUE < 1000);
	CREATE DOMAIN price AS numeric(10,2);
	CREATE DOMAIN at_time AS timestamptz;
	CREATE DOMAIN calm AS "my types"."My Mood";
	CREATE DOMAIN ints AS int[];
	CREATE DOMAIN raw AS bytea;
	CREATE DOMAIN flag AS boolean;
	CREATE EXTENSION citext;
	CREATE EXTENSION hstore;`

func customTypeCases() []typeCase {
	return []typeCase{
		{
			`"my types"."My Mood"`, true, true,
			[]sample{{"'good'", `"good"`}, {`'so "so"'`, `"so \"so\""`}, {"'it''s'", `"it's"`}},
		},
		{"pair", false, true, []sample{{`(1, 'x "y"')`, `"(1,\"x \"\"y\"\"\")"`}, {"(NULL, '')", ""}}},
		{"positive", true, true, []sample{{"9223372036854775807", "9223372036854775807"}}},
		{"small_positive", true, true, []sample{{"1", "1"}}},
		{"price", true, true, []sample{{"9.9", `"9.90"`}}},
		{"at_time", true, true, []sample{{"'2026-11-21 10:50:00.5-05'", `"2026-11-21T15:50:00.5Z"`}}},
		{"calm", true, true, []sample{{`'so "so"'`, `"so \"so\""`}}},
		{"ints", false, true, []sample{{"'{1,2}'", `"{1,2}"`}}},
		{"raw", true, true, []sample{{`'\xab'`, `"ab"`}}},
		{"flag", true, true, []sample{{"true", "true"}}},
		{"citext", true, true, []sample{{"'Me@Example.org'", `"Me@Example.org"`}}},
		{"hstore", false, true, []sample{{"'a=>1'", `"\"a\"=>\"1\""`}}},
	}
}

func otherTypeCases() []typeCase {
	return []typeCase{
		{"integer[]", false, true, []sample{{"'{}'", `"{}"`}, {"'{{1,2},{3,NULL}}'", `"{{1,2},{3,NULL}}"`}}},
		{"text[]", false, true, []sample{{`ARRAY['a', 'b,"c"', NULL]`, `"{a,\"b,\\\"c\\\"\",NULL}"`}}},
		{"double precision[]", false, true, []sample{{"'{0.1,1e-7,NaN}'", ""}}},
		{
			"timestamptz[]", false, true,
			[]sample{{"ARRAY['2026-11-21 10:50:00-05'::timestamptz]", `"{\"2026-11-21 15:50:00+00\"}"`}},
		},
		{"bytea[]", false, true, []sample{{`ARRAY['\xab'::bytea]`, ""}}},
		{`"my types"."My Mood"[]`, false, true, []sample{{`'{good}'`, `"{good}"`}}},
		{"int4range", false, true, []sample{{"'[1,5)'", `"[1,5)"`}, {"'empty'", ""}}},
		{"int4multirange", false, true, []sample{{"'{[1,3),[5,9)}'", ""}}},
		{"tstzrange", false, true, []sample{{"'[2026-11-21 10:50:00-05,)'", ""}}},
		{"tsvector", false, true, []sample{{"'a fat cat'", ""}}},
		{"xml", false, false, []sample{{"'<a b=\"1\">x</a>'", `"<a b=\"1\">x</a>"`}}},
		{"point", false, false, []sample{{"'(1.5,-2)'", `"(1.5,-2)"`}}},
		{"bit(3)", false, true, []sample{{"B'101'", `"101"`}}},
		{"varbit", false, true, []sample{{"B''", `""`}, {"B'10'", `"10"`}}},
		{"pg_lsn", false, true, []sample{{"'16/B374D848'", `"16/B374D848"`}}},
		{"regclass", false, true, []sample{{"'pg_class'", `"pg_class"`}}},
		{"aclitem", false, false, []sample{{"'=r/postgres'", ""}}}, // it has no binary form at all
	}
}
