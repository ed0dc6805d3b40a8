package group

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
)

func TestDecoder_BoundsInternedStrings(t *testing.T) {
	var d Decoder
	for i := range 3 * maxStrings {
		table, long := fmt.Sprint(i), strings.Repeat("x", 1000)
		headers := []Header{
			{[]byte("op"), []byte("u")},
			{[]byte("pipeline"), []byte("shop")},
			{[]byte("table"), []byte(table)},
			{[]byte("seq"), []byte("7")},
			{[]byte("ts"), []byte("1")},
			{[]byte("h" + table), nil},
			{[]byte(long), nil},
		}

		var m kafkasync.Message
		var others []string
		collect := func(name string, _ []byte) { others = append(others, name) }
		if err := d.DecodeHeaders(&m, headers, collect); err != nil {
			t.Fatal(err)
		}

		if m.Table != table || len(others) != 2 || others[0] != "h"+table || others[1] != long {
			t.Fatalf("got the table %s and the headers %s, want those that were written", m.Table, others)
		}
		if len(d.strings) > maxStrings {
			t.Fatalf("got %d interned strings, want no more than %d", len(d.strings), maxStrings)
		}
	}

	for s := range d.strings {
		if len(s) > maxInterned {
			t.Errorf("got an interned string of %d bytes, want at most %d", len(s), maxInterned)
		}
	}
}

// A header that the decoder does not know would be in Extra, and its field empty.
func TestDecoder_ReadsEveryHeaderIntoItsField(t *testing.T) {
	want := kafkasync.Message{
		Op:        kafkasync.Updated,
		Pipeline:  "shop",
		Table:     "public.products",
		Seq:       7,
		Committed: time.UnixMilli(1).UTC(),
		Pos:       "0/1",
		Delay:     time.Minute,
		Sweep:     5,
		For:       "indexer",
		Routine:   true,
		Xid:       1 << 31,

		Installation: "7Q2MZK4XW3BN5YTR6HJD2VCP4F",
	}
	written, _ := want.AppendHeaders(nil, nil)

	var headers []Header
	for _, h := range written {
		headers = append(headers, Header{[]byte(h.Key), h.Value})
	}

	var got kafkasync.Message
	err := new(Decoder).DecodeHeaders(&got, headers, func(name string, _ []byte) {
		t.Errorf("got the header %s as an unknown one, want it in its field", name)
	})
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v and the error %v, want %+v", got, err, want)
	}
}
