package binlog

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source"
)

const (
	serverA = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
	serverB = "00000000-71ca-11e1-9e33-c80aa9429562"
)

var positions = []source.Position{
	"mysql:", // the start of the binlog is a valid position
	"mysql:" + serverA + ":1-23",
	"mysql:" + serverB + ":7," + serverA + ":1-5:9:blue:1-2",
	"mariadb:",
	"mariadb:0-1-100",
	"mariadb:0-1-100+xa=0-1-95",
	"mariadb:0-1-1+xa=",
	"file:" + serverA + ":binlog.000004:157+xa=" + serverA + ":binlog.000003:900",
	"mariadb:0-1-100,2-1-5,10-4294967295-18446744073709551615",
	"file:" + serverA + ":binlog.000003:157",
	"file:" + serverA + ":my:log.bin.1000000:4294967295",
}

func TestParsePosition_RoundTrips(t *testing.T) {
	for _, want := range positions {
		at, err := ParsePosition(want)
		if err != nil || at.Encode() != want {
			t.Errorf("got %q %v, want %q", at.Encode(), err, want)
		}
	}
}

func TestParsePosition_RejectsInvalidInput(t *testing.T) {
	for p, want := range map[source.Position]string{
		"":                                "expected mysql:<GTID set>",
		"mysql":                           `write it as "mysql:"`,
		"MySQL:":                          "expected mysql:<GTID set>",
		serverA + ":1-23":                 "expected mysql:<GTID set>",
		"7380012345678901234:1:0/16B3748": "expected mysql:<GTID set>", // Postgres
		"mysql:0-1-100":                   "not a UUID",
		"mysql:" + serverA:                "number is missing",
		"mysql: " + serverA + ":1":        "write it as",
		"mysql:" + serverA + ":1:2":       `write it as "mysql:` + serverA + `:1-2"`,
		"mysql:" + serverA + ":1:Blue:1":  "write it as",
		"mysql:" + serverA + ":1," + serverB + ":1":                 "write it as",
		"mysql:" + source.Position(strings.ToUpper(serverA)) + ":1": "write it as",
		"mariadb:" + serverA + ":1":                                 "expected domain-server-sequence",
		"mariadb:0-1-2,0-1-3":                                       "have the same domain",
		"mariadb:10-1-1,2-1-1":                                      `write it as "mariadb:2-1-1,10-1-1"`,
		"mysql:+xa=":                                                `write it as "mysql:"`,
		"mariadb:0-1-2+xa=0-1-1+xa=":                                "is not a GTID",
		"mariadb:0-1-01":                                            "write it as",
		"file:" + serverA:                                           "expected <server UUID>:<file>:<offset>",
		"file:binlog.000003:157":                                    "not a UUID",
		"file:" + serverA + ":binlog.000003":                        "expected <server UUID>:<file>:<offset>",
		"file:" + serverA + "::157":                                 "like binlog.000003",
		"file:" + serverA + ":binlog:157":                           "like binlog.000003",
		"file:" + serverA + ":.000003:157":                          "like binlog.000003",
		"file:" + serverA + ":binlog.3:157":                         "like binlog.000003",
		"file:" + serverA + ":binlog.0000003:157":                   "like binlog.000003",
		"file:" + serverA + ":binlog.000000:157":                    "like binlog.000003",
		"file:" + serverA + ":binlog.index:157":                     "like binlog.000003",
		"file:" + serverA + ":binlog.000003:3":                      "not an offset",
		"file:" + serverA + ":binlog.000003:":                       "not an offset",
		"file:" + serverA + ":binlog.000003:0157":                   "write it as",
		// Beyond 4 GiB.
		"file:" + serverA + ":binlog.000003:4294967296": "not an offset",
	} {
		if at, err := ParsePosition(p); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %q %v, want %q", p, at.Encode(), err, want)
		}
	}
}

func TestFilePosition_IsComparableOnlyWithPositionsOfSameServer(t *testing.T) {
	for _, tt := range []struct {
		a, b string
		want int
	}{
		{serverA + ":binlog.000003:157", serverA + ":binlog.000003:157", 0},
		{serverA + ":binlog.000003:157", serverA + ":binlog.000003:1000", -1},
		{serverA + ":binlog.000003:157", serverA + ":binlog.000002:1000", 1},
		{serverA + ":binlog.999999:157", serverA + ":binlog.1000000:4", -1},
	} {
		got, err := offsetOf(t, tt.a).compare(offsetOf(t, tt.b))
		if err != nil || got != tt.want {
			t.Errorf("%s and %s: got %d %v, want %d", tt.a, tt.b, got, err, tt.want)
		}
		if back, err := offsetOf(t, tt.b).compare(offsetOf(t, tt.a)); err != nil || back != -tt.want {
			t.Errorf("%s and %s: got %d %v, want %d", tt.b, tt.a, back, err, -tt.want)
		}
	}

	here := offsetOf(t, serverA+":binlog.000003:157")
	for other, want := range map[string]string{
		serverB + ":binlog.000003:157":    "from different servers",
		serverA + ":mysql-bin.000003:157": "different base names",
	} {
		if got, err := here.compare(offsetOf(t, other)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %d %v, want %q", other, got, err, want)
		}
	}
}

func offsetOf(t *testing.T, text string) FilePosition {
	t.Helper()
	o, err := parseFilePosition(text)
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestPosition_TracksTransactionsRead(t *testing.T) {
	at, err := ParsePosition("mysql:" + serverA + ":1-5")
	if err != nil {
		t.Fatal(err)
	}
	source, err := gtid.ParseUUID(serverA)
	if err != nil {
		t.Fatal(err)
	}

	at.Set.Add(gtid.ID{Source: source, Number: 7}) // a replica applies in parallel: 6 comes later
	at.Set.Add(gtid.ID{Source: source, Tag: "blue", Number: 1})
	if got, want := string(at.Encode()), "mysql:"+serverA+":1-5:7:blue:1"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}

	if at, err = ParsePosition("mariadb:"); err != nil {
		t.Fatal(err)
	}
	at.Maria.Add(gtid.MariaID{Domain: 0, Server: 1, Sequence: 100})
	if got, want := string(at.Encode()), "mariadb:0-1-100"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func FuzzPosition(f *testing.F) {
	for _, p := range positions {
		f.Add(string(p))
	}
	f.Fuzz(func(t *testing.T, text string) {
		at, err := ParsePosition(source.Position(text))
		if err == nil && at.Encode() != source.Position(text) {
			t.Errorf("got %q, want %q", at.Encode(), text)
		}
	})
}

func TestFilePosition_DetectsBinlogThatEndsBeforeThePosition(t *testing.T) {
	files := []File{{"binlog.000004", 900}, {"binlog.000005", 200}}
	for _, c := range []struct {
		file string
		at   uint32
		want bool
	}{
		{"binlog.000005", 200, false},
		{"binlog.000005", 201, true},
		{"binlog.000004", 901, true},   // after a crash, the server starts a new file
		{"binlog.000003", 5000, false}, // purged
		{"binlog.000006", 4, true},     // restored, or reset
		{"other.000009", 4, false},     // renamed
	} {
		read := FilePosition{File: c.file, Offset: c.at}
		if got := read.DescribeTruncation(files) != ""; got != c.want {
			t.Errorf("%s at %d: got %t, want %t", c.file, c.at, got, c.want)
		}
	}
}

func TestFilePosition_OrdersInnoDBBinlogFiles(t *testing.T) {
	for name, want := range map[string]uint64{
		"binlog-000000.ibb": 1, "binlog-000041.ibb": 42, "binlog.000001": 1,
		"binlog.ibb": 0, "binlog-1.ibb": 0, "-000001.ibb": 0,
	} {
		if _, got, err := SplitFileName(name); got != want || (err == nil) != (want > 0) {
			t.Errorf("%s: got the number %d (%v), want %d", name, got, err, want)
		}
	}

	// A backfill that closes a gap waits for this.
	done := Committed{File: 2, Offset: 20000}
	for file, want := range map[string]bool{
		"binlog-000000.ibb": true,
		"binlog-000001.ibb": true,
		"binlog-000002.ibb": false,
	} {
		if got := done.Includes(&TransactionEnd{At: Position{Kind: KindMariaDB}, File: file, Offset: 20000}); got != want {
			t.Errorf("%s is committed: got %t, want %t", file, got, want)
		}
	}
}
