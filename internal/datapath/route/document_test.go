package route_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

func TestAppendDocument_WritesOneLineOfJSON(t *testing.T) {
	for _, c := range []struct {
		kind    source.Kind
		as      source.JSONFormat
		text    string
		boolean bool
		want    string
	}{
		{source.Text, source.JSON, "[1, \r\n 2,\n\"a\\n\"]", false, `[1,    2, "a\n"]`},
		{source.Text, source.Decimal, "9.90", false, `9.90`},
		{source.Text, source.Decimal, "NaN", false, `null`},
		{source.Float, source.Plain, "-Infinity", false, `null`},
		{source.BigInt, source.Plain, "7", false, `"7"`},
		{source.Int, source.Plain, "-10", true, `true`},
		{source.BigInt, source.Plain, "0", true, `false`},
		{source.Text, source.Decimal, "0.00", true, `false`},
		{source.Text, source.Plain, "1", true, `"1"`},
		{source.Null, source.Plain, "", true, `null`},
	} {
		var booleans []string
		if c.boolean {
			booleans = []string{"other", "v"}
		}

		fields := []source.Field{{Name: "v", As: c.as, Value: source.Value{Kind: c.kind, Bytes: []byte(c.text)}}}
		got, err := route.AppendDocument([]byte("\n"), fields, route.Encoding{BigintAsString: true}, booleans)
		if want := "\n" + `{"v":` + c.want + `}`; err != nil || string(got) != want {
			t.Errorf("%q: got %q and %v, want %q", c.text, got, err, want)
		}
	}
}

func TestAppendDocument_ReplacesOnlyDatesThatMeanNoneOrInfinity(t *testing.T) {
	for _, c := range []struct {
		as     source.JSONFormat
		finite bool
		text   string
		want   string
	}{
		{source.Date, true, "infinity", `"9999-12-31T23:59:59.999Z"`},
		{source.Date, true, "-infinity", `"0001-01-01T00:00:00Z"`},
		{source.Date, true, "0000-00-00", `null`},
		{source.Date, true, "0000-00-00 00:00:00.000", `null`},
		{source.Date, true, "2026-11-21", `"2026-11-21"`},
		{source.Date, true, "2026-11-00", `"2026-11-00"`},
		{source.Date, false, "infinity", `"infinity"`},
		{source.Date, false, "0000-00-00", `"0000-00-00"`},
		{source.Plain, true, "infinity", `"infinity"`},
		{source.Plain, true, "0000-00-00", `"0000-00-00"`},
	} {
		fields := []source.Field{{Name: "v", As: c.as, Value: source.Value{Kind: source.Text, Bytes: []byte(c.text)}}}

		got, err := route.AppendDocument(nil, fields, route.Encoding{FiniteDates: c.finite}, nil)
		if want := `{"v":` + c.want + `}`; err != nil || string(got) != want {
			t.Errorf("%+v: got %s and %v, want %s", c, got, err, want)
		}
	}
}

func TestParseKey_InvertsAppendKey(t *testing.T) {
	router, err := route.New("shop", nil, route.Encoding{BigintAsString: true, BinaryAsBase64: true})
	if err != nil {
		t.Fatal(err)
	}

	kinds := []source.Kind{source.Text, source.BigInt, source.Binary, source.Int}
	for key, readable := range map[string]bool{
		`["a,\"]\\\u0001","-7","AP8=",1]`: true,
		`["","0","",0]`:                   true,
		`["a","7","AP8="]`:                false,
		`["a","7","AP8=",1,2]`:            false,
		`["a","7","AP8=",1]x`:             false,
		`["a","x","AP8=",1]`:              false,
		`["a","7","?",1]`:                 false,
		`["a\`:                            false,
		`7`:                               false,
		``:                                false,
	} {
		values, err := router.ParseKey(new(source.Batch), key, kinds)
		if (err == nil) != readable {
			t.Errorf("%s: got %v, want it parsed: %v", key, err, readable)
		}
		if again, _ := router.AppendKey(nil, values); readable && string(again) != key {
			t.Errorf("got %s, want %s", again, key)
		}
	}
}

func wholeDocument(value source.Value) ([]byte, error) {
	fields, err := route.DocumentFields([]source.Field{{Name: "id"}, {Name: "doc", Value: value}}, "doc")
	if err != nil {
		return nil, err
	}
	return route.AppendDocument(nil, fields, route.Encoding{}, []string{"on"})
}

func TestDocumentFields_AcceptsOnlyObjects(t *testing.T) {
	const noObject = "column doc is not a JSON object"
	for _, c := range [][2]string{
		{" { }\n", "{}"},
		{
			"{\"on\": 1, \"a\\n\": [1.50,\n9007199254740993], \"b\": null}",
			`{"a\n":[1.50, 9007199254740993],"b":null,"on":true}`,
		},
		{"{\"a\": \"\xff\"}", "UTF-8"},
		{"null", noObject},
		{"[{}]", noObject},
		{`"{}"`, noObject},
		{"{}{}", noObject},
		{"", noObject},
	} {
		got, err := wholeDocument(source.Value{Kind: source.Text, Bytes: []byte(c[0])})
		if string(got) != c[1] && !strings.Contains(fmt.Sprint(err), c[1]) {
			t.Errorf("%q: got %s and %v, want %s", c[0], got, err, c[1])
		}
	}

	_, err := wholeDocument(source.Value{Kind: source.Null})
	if !strings.Contains(fmt.Sprint(err), "WHERE doc IS NOT NULL") {
		t.Errorf("got %v for NULL, want the advice to filter", err)
	}
}

func FuzzDocumentFields(f *testing.F) {
	f.Add([]byte("{\"on\": 0,\r\n\"\\ud800\": {\n}}"))
	f.Fuzz(func(t *testing.T, text []byte) {
		got, err := wholeDocument(source.Value{Kind: source.Text, Bytes: text})
		if err == nil && (!json.Valid(got) || strings.ContainsAny(string(got), "\r\n")) {
			t.Errorf("got %q, want one line of JSON", got)
		}
	})
}
