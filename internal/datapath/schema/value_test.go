package schema

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

var formats = []string{route.Avro, route.Protobuf, route.JSONSchema}

func typed(base source.BaseType) source.Type { return source.Type{Base: base} }

func value(kind source.Kind, text string) source.Value {
	return source.Value{Kind: kind, Bytes: []byte(text)}
}

// payloadOf returns a payload whose columns are named a, b, c and so on.
func payloadOf(format, topic string, types ...source.Type) *route.PayloadLayout {
	p := &route.PayloadLayout{
		Format: route.Format{Name: format}, Pipeline: "shop", Table: "public.products",
		Topic: topic, Types: types,
	}
	for i := range types {
		p.Names = append(p.Names, string(rune('a'+i)))
	}
	return p
}

func schemaOf(t testing.TB, p *route.PayloadLayout) *Schema {
	t.Helper()
	s, err := FromPayloadLayout(p)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// The bytes are worked out from the specifications. Those of Avro begin with the branch: 02 the
// type, 04 text.
func TestWriter_OutputMatchesFormatSpecifications(t *testing.T) {
	text := func(s string) string { return hex.EncodeToString(append([]byte{4, byte(2 * len(s))}, s...)) }
	money, wide := source.DecimalType(10, 2), source.DecimalType(30, 0)
	tests := []struct {
		format string
		of     source.Type
		kind   source.Kind
		value  string
		want   string
	}{
		{route.Avro, typed(source.TypeInt), source.Int, "42", "0254"},
		{route.Avro, typed(source.TypeBigInt), source.BigInt, "-9223372036854775808", "02ffffffffffffffffff01"},
		{route.Avro, typed(source.TypeUnsigned), source.BigInt, "1", "0202"},
		{route.Avro, typed(source.TypeUnsigned), source.BigInt, "9223372036854775808", text("9223372036854775808")},
		{route.Avro, typed(source.TypeFloat), source.Float, "-Infinity", "02000000000000f0ff"},
		{route.Avro, money, source.Text, "0.00", "020200"},
		{route.Avro, money, source.Text, "1.28", "02040080"},
		{route.Avro, money, source.Text, "-1.28", "020280"},
		{route.Avro, money, source.Text, "-1.29", "0204ff7f"},
		{route.Avro, money, source.Text, "NaN", text("NaN")},
		{route.Avro, money, source.Text, "1.005", text("1.005")},
		{route.Avro, money, source.Text, "100000000.00", text("100000000.00")},
		{route.Avro, wide, source.Text, "18446744073709551615", "021200ffffffffffffffff"},
		{route.Avro, wide, source.Text, "-18446744073709551616", "0212ff0000000000000000"},
		{route.Avro, typed(source.TypeDate), source.Text, "1969-12-31", "0201"},
		{route.Avro, typed(source.TypeDate), source.Text, "0000-01-01", text("0000-01-01")},
		{route.Avro, typed(source.TypeDate), source.Text, "2026-02-31", text("2026-02-31")},
		{route.Avro, typed(source.TypeTime), source.Text, "00:00:00.00001", "0214"},
		{route.Avro, typed(source.TypeTime), source.Text, "24:00:00", text("24:00:00")},
		{route.Avro, typed(source.TypeLocalTimestamp), source.Text, "1969-12-31T23:59:59.999999", "0201"},
		{route.Avro, typed(source.TypeTimestamp), source.Text, "1970-01-01T00:00:01Z", "0280897a"},
		{route.Avro, typed(source.TypeTimestamp), source.Text, "infinity", text("infinity")},
		{route.Protobuf, typed(source.TypeInt), source.Int, "0", "000800"},
		{route.Protobuf, typed(source.TypeInt), source.Int, "-1", "0008ffffffffffffffffff01"},
		{route.Protobuf, money, source.Text, "9.90", "000a04392e3930"},
		{route.JSONSchema, typed(source.TypeInt), source.Int, "7", hex.EncodeToString([]byte(`{"a":7}`))},
	}

	for _, tt := range tests {
		p, v := payloadOf(tt.format, "products", tt.of), value(tt.kind, tt.value)
		s := schemaOf(t, p)
		got, err := s.Writer(p, 258).Append(nil, []source.Value{v})
		if want := "0000000102" + tt.want; err != nil || hex.EncodeToString(got) != want {
			t.Errorf("%s in %s: got %x, %v, want %s", tt.value, tt.format, got, err, want)
			continue
		}

		plain, _ := route.AppendJSON([]byte(`{"a":`), &v, route.Encoding{})
		if back, err := s.DecodeToJSON(got[headerSize:], route.Encoding{}); err != nil ||
			string(back) != string(plain)+"}" {
			t.Errorf("%s in %s: got %s, %v back, want %s}", tt.value, tt.format, back, err, plain)
		}
		if cut, err := s.DecodeToJSON(got[headerSize:len(got)-1], route.Encoding{}); err == nil &&
			tt.format != route.JSONSchema {
			t.Errorf("%s in %s: got %s of a value that is cut short, want an error", tt.value, tt.format, cut)
		}
	}
}

func TestWriter_ConvertsValueToFieldTypeOnlyIfLossless(t *testing.T) {
	tests := []struct {
		field source.BaseType
		value source.Value
		want  string // "": it does not fit
	}{
		{source.TypeBigInt, value(source.Text, "7"), `{"a":7}`},
		{source.TypeBigInt, value(source.Text, "007"), ""},
		{source.TypeBigInt, value(source.Text, "+7"), ""},
		{source.TypeBigInt, value(source.Text, "7.50"), ""},
		{source.TypeBigInt, value(source.Binary, "7"), ""},
		{source.TypeText, value(source.BigInt, "7"), `{"a":"7"}`},
		{source.TypeBool, value(source.Int, "2"), ""},
	}

	for _, format := range formats {
		for _, tt := range tests {
			p := payloadOf(format, "products", typed(tt.field))
			s := schemaOf(t, p)
			got, err := s.Writer(p, 1).Append(nil, []source.Value{tt.value})
			if err == nil {
				got, err = s.DecodeToJSON(got[headerSize:], route.Encoding{})
			}
			if (err != nil) != (tt.want == "") || err == nil && string(got) != tt.want {
				t.Errorf("%s as %s in %s: got %q, %v, want %q",
					tt.value.Bytes, typeName(typed(tt.field)), format, got, err, tt.want)
			}
		}
	}
}

func TestWriter_DecimalFieldKeepsLeadingZerosAfterColumnBecomesText(t *testing.T) {
	former := schemaOf(t, payloadOf(route.Avro, "products", source.DecimalType(5, 0)))
	p := payloadOf(route.Avro, "products", typed(source.TypeText))
	got, err := former.Writer(p, 1).Append(nil, []source.Value{value(source.Text, "01234")})
	if err == nil {
		got, err = former.DecodeToJSON(got[headerSize:], route.Encoding{})
	}
	if want := `{"a":"01234"}`; err != nil || string(got) != want {
		t.Errorf("got %s, %v, want %s", got, err, want)
	}

	p.Format.Bare, p.Types[0] = true, source.DecimalType(7, 2)
	if got, err := former.Writer(p, 1).Append(nil, []source.Value{value(source.Text, "9.90")}); err == nil {
		t.Errorf("got %q, want an error, because KaufmannEx would read it as a decimal", got)
	}
}

func TestFindSubjectConflicts_NamesTablesThatCannotShareSchema(t *testing.T) {
	for _, tt := range []struct {
		first, second []source.Type
		bare          bool
		want          string // "": no finding
	}{
		{[]source.Type{number}, []source.Type{words}, false, "a changed from an integer to text"},
		{[]source.Type{number}, []source.Type{number, words}, false, ""},
		{[]source.Type{number}, []source.Type{number, words}, true, "b is new"},
		{[]source.Type{number, words}, []source.Type{number}, true, "b is new"},
		{[]source.Type{number}, []source.Type{typed(source.TypeInt)}, true, ""},
	} {
		all := []route.PayloadLayout{
			*payloadOf(route.Avro, "events", tt.first...),
			*payloadOf(route.Avro, "events", tt.second...), *payloadOf(route.Avro, "other", words),
		}
		all[0].Format.Bare, all[1].Format.Bare = tt.bare, tt.bare
		if got := findSubjectConflicts(all); len(got) != min(1, len(tt.want)) ||
			!strings.Contains(fmt.Sprint(got), tt.want) {
			t.Errorf("%+v: got %v, want %q", tt, got, tt.want)
		}
	}
}

func TestSchema_UnencodableDataStopsPipeline(t *testing.T) {
	for _, format := range formats {
		p := payloadOf(format, "products", typed(source.TypeText))
		_, err := schemaOf(t, p).Writer(p, 1).Append(nil, []source.Value{value(source.Text, "\xff")})
		if kafkasync.ClassOf(err) != kafkasync.Stop {
			t.Errorf("%s: got %v for text that is not UTF-8, want a Fault of class Stop", format, err)
		}
	}

	p := payloadOf(route.Avro, "products", typed(source.TypeText), typed(source.TypeText))
	p.Names = []string{"unit price", "unit-price"}
	if _, err := FromPayloadLayout(p); kafkasync.ClassOf(err) != kafkasync.Stop ||
		!strings.Contains(err.Error(), "the field unit_price") {
		t.Errorf("got %v, want a Fault of class Stop about unit_price", err)
	}
}

func TestSubject_FollowsNamingStrategy(t *testing.T) {
	for format, want := range map[route.Format]string{
		{}:                                  "1st.items-value kafkasync._1st_items",
		{Subject: route.SubjectRecord}:      "shop.public.products shop.public.products",
		{Subject: route.SubjectTopicRecord}: "1st.items-shop.public.products shop.public.products",
		{Bare: true}:                        "event.product kafkasync.event_product",
	} {
		p := payloadOf(route.Avro, "1st.items")
		p.Format, p.Event = format, "event.product"
		if got := Subject(p) + " " + recordName(p); got != want {
			t.Errorf("%+v: got subject and record %s, want %s", format, got, want)
		}
	}
}

func TestParse_RejectsSchemaConstructsThatKafkasyncNeverGenerates(t *testing.T) {
	for text, format := range map[string]string{
		`{"type":"record","name":"p","fields":[{"name":"id","type":"long"}]}`:           route.Avro,
		`{"type":"record","name":"p","fields":[{"name":"id","type":["long","null"]}]}`:  route.Avro,
		`syntax = "proto3"; package p; message m { int64 id = 1; }`:                     route.Protobuf,
		`syntax = "proto3"; package p; message m { optional sint64 id = 1; }`:           route.Protobuf,
		`{"type":"object","properties":{"id":{"type":["null","integer"],"minimum":1}}}`: route.JSONSchema,
		`{"type":"record","name":"p","fields":[{"name":"id","type":["null","long"]}]}`:  route.JSONSchema,
	} {
		if _, ok := Parse(format, text); ok {
			t.Errorf("got %s parsed as %s, want it rejected", text, format)
		}
	}
}

// appender returns a function that makes the messages of a batch of rows, with only an id or with
// columns of the costly types.
func appender(t testing.TB, format string, wide bool) (rows int, each func()) {
	table := &source.Table{
		Name: "public.products", Columns: []string{"id", "name", "price", "at"}, PrimaryKey: []string{"id"},
		Types: []source.Type{
			typed(source.TypeBigInt), typed(source.TypeText), source.DecimalType(10, 2),
			typed(source.TypeTimestamp),
		},
	}
	rule := route.Rule{Match: table.Name, Format: route.Format{Name: format}}
	for _, name := range table.Columns {
		if wide {
			rule.Payload = append(rule.Payload, route.Column{Name: name, Source: name})
		}
	}

	router, err := route.New("shop", []route.Rule{rule}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}
	router.SetSchemaEncoderFactory(func(p route.PayloadLayout) (route.Encoder, error) {
		e := &encoder{payload: &p, choose: func() (*chosenVersion, error) {
			return &chosenVersion{version: version{id: 1, schema: schemaOf(t, &p)}}, nil
		}}
		return e, e.reloadSchemaVersion()
	})

	change := &source.Change{Table: table, Op: kafkasync.Created, New: []source.Value{
		value(source.BigInt, "1234567"), value(source.Text, "umbrella"), value(source.Text, "19.90"),
		value(source.Text, "2026-11-21T10:50:00.12Z"),
	}}

	var buf route.Buffer
	var messages []kafkasync.Message
	rows = 1000
	return rows, func() {
		buf.Reset()
		messages = messages[:0]
		for range rows {
			if messages, err = router.Append(messages, &buf, change); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestWriter_DoesNotAllocatePerRow(t *testing.T) {
	for _, format := range formats {
		rows, each := appender(t, format, true)
		if got := testing.AllocsPerRun(3, each); got >= float64(rows) {
			t.Errorf("%s: got %v allocations for %d rows, want none per row", format, got, rows)
		}
	}
}

func BenchmarkFormats(b *testing.B) {
	for _, payload := range []string{"id", "wide"} {
		for _, format := range append([]string{""}, formats...) {
			b.Run(payload+"/"+cmp.Or(format, "json"), func(b *testing.B) {
				rows, each := appender(b, format, payload == "wide")
				for b.Loop() {
					each()
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*rows), "ns/row")
			})
		}
	}
}
