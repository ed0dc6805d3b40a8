package consumer

import (
	"encoding/json"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
)

type typedRow struct {
	ID      int64
	Price   float64
	Paid    bool
	Note    *string
	Shipped *time.Time `json:"shipped_at"`
	Own     []int      `json:"-"`
}

func TestPayload_DecodesColumns(t *testing.T) {
	shipped := time.Date(2026, 11, 21, 10, 50, 0, 0, time.UTC)
	for payload, want := range map[string]typedRow{
		`{"id":"7","price":"9.90","paid":1,"other":[]}`:   {ID: 7, Price: 9.9, Paid: true},
		`{"note":"","shipped_at":"2026-11-21T10:50:00Z"}`: {Note: new(""), Shipped: &shipped},
		`{"note":null,"id":null,"price":"-Infinity"}`:     {Price: math.Inf(-1)},
		"\x00\x00\x00\x00\x01" + `{"paid":true}`:          {Paid: true},
	} {
		got, err := Payload[typedRow](&kafkasync.Message{Value: []byte(payload)})
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %+v, %v, want %+v", payload, got, err, want)
		}
	}
}

func TestPayload_SaysWhatDoesNotFit(t *testing.T) {
	for payload, want := range map[string]string{
		`{"id":1.5}`:               "column id is 1.5",
		`[1]`:                      "not a JSON object",
		"\x00\x00\x00\x00\x01\x02": "Avro",
	} {
		if _, err := Payload[typedRow](&kafkasync.Message{Value: []byte(payload)}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want an error with %q", payload, err, want)
		}
	}

	if _, err := Payload[struct{ Tags []string }](&kafkasync.Message{}); err == nil || !strings.Contains(err.Error(), "field Tags") {
		t.Errorf("got %v, want an error that names the field", err)
	}
}

// FuzzParseChanges compares the parser with encoding/json.
func FuzzParseChanges(f *testing.F) {
	for _, header := range []string{
		`{"id":[null,1],"note":["a","b"]}`, `{"shipped_at":["x",null]}`, `{"a":[1]}`, `{"a":null}`, `{"a":[1,2],"a":[2,3]}`, `{}x`, `null`, ``,
	} {
		f.Add([]byte(header))
	}

	f.Fuzz(func(t *testing.T, header []byte) {
		_, decodeErr := decodeChange[int, typedRow](t.Context(), &kafkasync.Message{Key: []byte("1"), Changes: header})
		got, err := parseChanges(header)
		if err != nil {
			if decodeErr == nil {
				t.Fatalf("got a change, want the parser's error: %v", err)
			}
			return
		}

		var want map[string][]json.RawMessage
		if err := json.Unmarshal(header, &want); err != nil || want == nil || len(got) != len(want) {
			t.Fatalf("got %d columns, want %d (%v)", len(got), len(want), err)
		}
		for _, c := range got {
			if pair := []json.RawMessage{c.was.raw, c.is.raw}; !reflect.DeepEqual(pair, want[c.is.name]) {
				t.Fatalf("column %q: got %s, want %s", c.is.name, pair, want[c.is.name])
			}
		}
	})
}
