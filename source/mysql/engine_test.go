package mysql

import (
	"encoding/binary"
	"testing"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/source"
)

// No server of the tests lets InnoDB write its log, as MariaDB 12.3 can. So these tests make what such a server says.

func TestTheFilesOfInnoDBHaveAnOrder(t *testing.T) {
	for name, want := range map[string]uint64{"binlog-000000.ibb": 1, "binlog-000041.ibb": 42, "binlog.000001": 1, "binlog.ibb": 0, "binlog-1.ibb": 0, "-000001.ibb": 0} {
		if _, got, err := splitFile(name); got != want || (err == nil) != (want > 0) {
			t.Errorf("%s: got the number %d (%v), want %d", name, got, err, want)
		}
	}
	// A backfill that closes a gap waits for this.
	done := committed{file: 2, offset: 20000}
	for file, want := range map[string]bool{"binlog-000000.ibb": true, "binlog-000001.ibb": true, "binlog-000002.ibb": false} {
		if got := done.includes(&end{at: place{kind: kindMariaDB}, file: file, offset: 20000}); got != want {
			t.Errorf("%s is committed: got %t, want %t", file, got, want)
		}
	}
}

// A large transaction is sent with the name of the file in which it ends. Its size would look like a place behind the end of the log.
func TestAStreamOfInnoDBsLogIsLocatedByItsPosition(t *testing.T) {
	const file = "binlog-000003.ibb"
	at := func(position source.Position) place {
		p, err := parsePosition(position)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	j, m := newJournal(kindMariaDB), new(monitor)
	for _, e := range []struct {
		kind replication.EventType
		body []byte
	}{{replication.ROTATE_EVENT, append(binary.LittleEndian.AppendUint64(nil, 0), file...)}, {replication.MARIADB_ANNOTATE_ROWS_EVENT, make([]byte, 50000)}} {
		if err := j.read(t.Context(), new(source.Batch), made(t, e.kind, 0, e.body)); err != nil {
			t.Fatal(err)
		}
	}
	m.reached(j.file, j.offset, at("mariadb:0-1-7"))
	if endsBefore(file, 20000, m.place()) {
		t.Errorf("got the place %+v, which is behind the end of the log", m.place())
	}
	for _, tt := range []struct {
		last   end
		behind int64
	}{{end{at("mariadb:0-1-7"), file, 20000}, 0}, {end{at("mariadb:0-1-9"), file, 20500}, 500}} {
		m.locate(tt.last)
		m.files = []logFile{{file, tt.last.offset}}
		if got := m.behind(); got != tt.behind {
			t.Errorf("at %s: got %d bytes behind, want %d", tt.last.at.position(), got, tt.behind)
		}
	}
}

func TestAPositionWithoutAPlaceInAFileWaitsForNoReplica(t *testing.T) {
	if _, ok := newSemiSync(true).take(func() (end, bool) { return end{at: place{kind: kindMariaDB}}, true }); !ok {
		t.Error("got no position, and no answer of the server could release it")
	}
}
