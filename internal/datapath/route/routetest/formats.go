package routetest

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/datapath/schema"
	"github.com/kafkasync/kafkasync/source"
)

// assertFormatsRoundTrip checks that a table's column types are the same in three places: in the
// changes from the WAL or binlog, in the rows read by a backfill, and in the catalog. It also
// checks that each value, encoded and decoded as Avro, Protobuf and JSON Schema, equals its plain
// JSON.
func assertFormatsRoundTrip(t *testing.T, s source.Readable, rules []route.Rule, logged, read []source.Change) {
	t.Helper()
	table := logged[0].Table
	describer, ok := s.(source.Describer)
	if !ok || len(read) == 0 {
		t.Fatalf("%s: got a source that describes no tables, or no rows", table.Name)
	}

	described, err := describer.Describe(t.Context(), []string{table.Name})
	if err != nil {
		t.Fatal(err)
	}

	for i, column := range table.Columns {
		want := table.Types[i]
		paged := read[0].Table.Types[i]
		now := described[table.Name].Types[column]
		if paged != want || now != want {
			t.Errorf("%s.%s: got type %v from its rows and %v from its description, want %v as in the log",
				table.Name, column, paged, now, want)
		}
	}

	plain := encodeAndDecodePayloads(t, rules, "", logged)
	for _, format := range []string{route.Avro, route.Protobuf, route.JSONSchema} {
		for i, got := range encodeAndDecodePayloads(t, rules, format, logged) {
			if !slices.Equal(got, plain[i]) {
				t.Errorf("%s: got %.300q back from %s, want %.300q", table.Name, got, format, plain[i])
			}
		}
	}
}

// encodeAndDecodePayloads returns the payload values of each change, after encoding them in a
// format and decoding them with the format's schema text.
func encodeAndDecodePayloads(t *testing.T, rules []route.Rule, format string, changes []source.Change) (all [][]string) {
	t.Helper()
	rules = slices.Clone(rules)
	for i := range rules {
		rules[i].Format = route.Format{Name: format, Bare: true}
	}
	router, err := route.New("shop", rules, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	read := func(value []byte, _ route.Encoding) ([]byte, error) { return value, nil }
	router.SetSchemaEncoderFactory(func(p route.PayloadLayout) (route.Encoder, error) {
		made, err := schema.FromPayloadLayout(&p)
		if err != nil {
			return nil, err
		}
		parsed, ok := schema.Parse(format, made.Text())
		if !ok {
			t.Fatalf("%s: its schema does not parse: %s", p.Table, made.Text())
		}
		read = parsed.DecodeToJSON
		return made.Writer(&p, 0), nil
	})

	var buf route.Buffer
	for i := range changes {
		made, err := router.Append(nil, &buf, &changes[i])
		if err != nil {
			t.Fatalf("%s in %s: %v", changes[i].Table.Name, format, err)
		}
		text, err := read(made[0].Value, route.Encoding{})
		if err != nil {
			t.Fatalf("%s: reading %.300q as %s: %v", changes[i].Table.Name, made[0].Value, format, err)
		}
		all = append(all, jsonObjectValues(t, text))
	}
	return all
}

// jsonObjectValues returns the values of a JSON object in order. It omits the names, which a format
// may change.
func jsonObjectValues(t *testing.T, object []byte) (all []string) {
	t.Helper()
	d := json.NewDecoder(bytes.NewReader(object))
	_, err := d.Token()
	for err == nil && d.More() {
		var value json.RawMessage
		if _, err = d.Token(); err == nil {
			err = d.Decode(&value)
		}
		all = append(all, string(value))
	}
	if err != nil {
		t.Fatalf("reading %.300q: %v", object, err)
	}
	return all
}
