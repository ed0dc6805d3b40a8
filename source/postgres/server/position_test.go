package server

import (
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

func TestParsePosition_RoundTrips(t *testing.T) {
	want := source.Position("7380012345678901234:3:16/B374D848")
	at, err := ParsePosition(want)
	if err != nil || at.Encode() != want {
		t.Errorf("got %q %v, want %q", at.Encode(), err, want)
	}
}

func TestParsePosition_RejectsInvalidInput(t *testing.T) {
	for _, p := range []source.Position{
		"", "1:1", "1:1:0/0", "1:0:0/1", ":1:0/1", "1:x:0/1", "1:1:zz", "1:1:0/01", "1:1:0/1:9",
	} {
		if _, err := ParsePosition(p); err == nil {
			t.Errorf("%q: got no error, want one", p)
		}
	}
}

func TestParseAnySpelling_ReturnsCanonicalPosition(t *testing.T) {
	for _, text := range []string{"7:1:0/16B3748", "7:1:0/016B3748", "7:1:00000000/016b3748"} {
		at, err := ParseAnySpelling(text)
		if want := source.Position("7:1:0/16B3748"); err != nil || at.Encode() != want {
			t.Errorf("%s: got %q %v, want %q", text, at.Encode(), err, want)
		}
	}
}

func TestParseAnySpelling_RejectsInvalidLSN(t *testing.T) {
	for _, lsn := range []string{"0/00000000", "16B3748", "0/16B3748x", "0/1/2", "0/100000000", "0/-1", "/1"} {
		if at, err := ParseAnySpelling("7:1:" + lsn); err == nil {
			t.Errorf("%s: got %q, want an error", lsn, at.Encode())
		}
	}
}

func FuzzPosition(f *testing.F) {
	f.Add("7380012345678901234:3:16/B374D848")
	f.Fuzz(func(t *testing.T, text string) {
		at, err := ParsePosition(source.Position(text))
		if err == nil && at.Encode() != source.Position(text) {
			t.Errorf("got %q, want %q", at.Encode(), text)
		}
	})
}
