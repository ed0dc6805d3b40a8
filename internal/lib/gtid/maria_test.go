package gtid_test

import (
	"strings"
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
)

var writtenPositions = map[string]string{
	"":                       "",
	"0-1-100":                "0-1-100",
	"00-01-0100":             "0-1-100",
	"10-1-1, 2-1-5 ,\n0-3-4": "0-3-4,2-1-5,10-1-1", // sorted numerically
	"4294967295-4294967295-18446744073709551615": "4294967295-4294967295-18446744073709551615",
}

func TestMariaPosition_StringIsCanonical(t *testing.T) {
	for text, want := range writtenPositions {
		p, err := gtid.ParseMariaPosition(text)
		if err != nil || p.String() != want || p.Empty() != (want == "") {
			t.Errorf("%q: got %q %v, want %q", text, p, err, want)
		}
	}
}

func TestParseMariaPosition_RejectsInvalidInput(t *testing.T) {
	for text, want := range map[string]string{
		"0-1":                      "expected domain-server-sequence",
		"0-1-2-3":                  "expected domain-server-sequence",
		"0-1-2,":                   "expected domain-server-sequence",
		a + ":1":                   "expected domain-server-sequence",
		"0-1-x":                    "is not an unsigned",
		"+0-1-2":                   "is not an unsigned",
		"0--2":                     "is not an unsigned",
		"4294967296-1-1":           "not an unsigned 32-bit number",
		"0-1-18446744073709551616": "not an unsigned 64-bit number",
		"0-1-5,0-2-6":              "have the same domain",
		"0-1-5,0-1-5":              "have the same domain",
	} {
		if p, err := gtid.ParseMariaPosition(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %q %v, want %q", text, p, err, want)
		}
	}
}

func mustParsePosition(t *testing.T, text string) gtid.MariaPosition {
	t.Helper()
	p, err := gtid.ParseMariaPosition(text)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestMariaPosition_AddReplacesGTIDOfSameDomain(t *testing.T) {
	p := mustParsePosition(t, "0-1-100,3-1-7")
	before := p.Clone()

	for _, tt := range []struct {
		id   gtid.MariaID
		want string
	}{
		{gtid.MariaID{Domain: 0, Server: 1, Sequence: 101}, "0-1-101,3-1-7"},
		{gtid.MariaID{Domain: 0, Server: 2, Sequence: 102}, "0-2-102,3-1-7"}, // promoted
		{gtid.MariaID{Domain: 1, Server: 2, Sequence: 1}, "0-2-102,1-2-1,3-1-7"},
		// gtid_strict_mode=OFF: binlog order wins.
		{gtid.MariaID{Domain: 0, Server: 1, Sequence: 90}, "0-1-90,1-2-1,3-1-7"},
	} {
		p.Add(tt.id)
		if p.String() != tt.want {
			t.Errorf("%s: got %s, want %s", tt.id, p, tt.want)
		}
	}

	if others := p.WithoutServer(1).String(); others != "1-2-1" {
		t.Errorf("got %s of other servers, want 1-2-1", others)
	}
	if got := before.String(); got != "0-1-100,3-1-7" {
		t.Errorf("got the clone %s, want it unchanged", got)
	}
}

func TestMariaPosition_ReachedComparesSequenceNumbersPerDomain(t *testing.T) {
	for _, tt := range []struct {
		p, other string
		want     bool
	}{
		{"", "", true},
		{"0-1-5", "", true},
		{"", "0-1-5", false},
		{"0-1-5", "0-1-5", true},
		{"0-1-6", "0-1-5", true},
		{"0-2-6", "0-1-5", true}, // its primary changed
		{"0-1-5", "0-1-6", false},
		{"0-1-5", "0-2-5", false}, // both were writable
		{"0-1-9", "0-1-5,1-1-1", false},
		{"0-1-9,1-1-1", "1-1-1", true},
	} {
		if got := mustParsePosition(t, tt.p).Reached(mustParsePosition(t, tt.other)); got != tt.want {
			t.Errorf("%q reached %q: got %v, want %v", tt.p, tt.other, got, tt.want)
		}
	}
}

func TestMariaHistory_FindsMissingTransactions(t *testing.T) {
	for _, tt := range []struct{ name, ours, history, lacks string }{
		{"the same server", "0-1-100", "0-1-120", ""},
		{"a promoted replica", "0-1-100", "0-1-100,0-2-150", ""},
		{"promoted too early", "0-1-100", "0-1-90,0-2-150", "0-1-100"},
		{"another server", "0-1-100", "0-5-5000", "0-1-100"},
		{"a log that was reset", "0-1-100,1-1-2", "", "0-1-100 1-1-2"},
		{"another domain's is gone", "0-1-100,1-1-2", "0-1-100", "1-1-2"},
		{"the beginning", "", "0-1-100", ""},
	} {
		h, err := gtid.ParseMariaHistory(tt.history)
		if err != nil {
			t.Fatal(err)
		}

		var lacks []string
		for _, id := range h.UnknownGTIDs(mustParsePosition(t, tt.ours)) {
			lacks = append(lacks, id.String())
		}
		if got := strings.Join(lacks, " "); got != tt.lacks {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.lacks)
		}
	}

	if _, err := gtid.ParseMariaHistory("0-1"); err == nil {
		t.Error("got no error for an invalid history, want one")
	}
}

func TestMariaID_IsComparedWithHistoryAndPosition(t *testing.T) {
	h, err := gtid.ParseMariaHistory("0-1-100,0-2-50,1-1-7")
	if err != nil {
		t.Fatal(err)
	}

	for id, want := range map[gtid.MariaID]bool{
		{Domain: 0, Server: 1, Sequence: 900}: true, {Domain: 0, Server: 2, Sequence: 1}: true,
		{Domain: 1, Server: 2, Sequence: 7}: false, {Domain: 2, Server: 1, Sequence: 1}: false,
	} {
		if got := h.HasServerAndDomain(id); got != want {
			t.Errorf("%s: got %v, want %v", id, got, want)
		}
	}

	p := mustParsePosition(t, "0-1-100,1-1-7")
	for id, want := range map[gtid.MariaID]uint64{
		{Domain: 0, Server: 2, Sequence: 130}: 30, {Domain: 0, Server: 3, Sequence: 60}: 0,
		{Domain: 2, Server: 1, Sequence: 9}: 9,
	} {
		if got := p.TransactionsBehind(id); got != want {
			t.Errorf("%s: got %d missing transactions, want %d", id, got, want)
		}
	}
	if got := p.DomainCount(); got != 2 {
		t.Errorf("got %d domains, want 2", got)
	}
}

func FuzzMariaPosition(f *testing.F) {
	for text := range writtenPositions {
		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, text string) {
		p, err := gtid.ParseMariaPosition(text)
		if err != nil {
			return
		}

		again, err := gtid.ParseMariaPosition(p.String())
		if err != nil || again.String() != p.String() || !again.Reached(p) {
			t.Fatalf("%q: got %q and %v after a round trip, want it unchanged", p, again, err)
		}

		// go-mysql must parse the string to the same position, apart from the order.
		theirs, err := mysql.ParseMariadbGTIDSet(p.String())
		if err != nil {
			t.Fatalf("%q: %v", p, err)
		}
		if strings.Contains(","+p.String()+",", ",0-0-0,") {
			return // go-mysql writes it as an empty string, and no server assigns it
		}
		if back, err := gtid.ParseMariaPosition(theirs.String()); err != nil || back.String() != p.String() {
			t.Fatalf("%q: got %q and %v from go-mysql, want it unchanged", p, theirs, err)
		}
	})
}
