package mysql

import (
	"encoding/binary"
	"testing"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

// No test server has the InnoDB-based binlog of MariaDB 12.3, so these tests simulate its
// responses.

// A large transaction is sent with the name of the file in which it ends. Its size would look like
// an offset past the end of the binlog.
func TestMonitor_EstimatesOffsetInInnoDBBinlog(t *testing.T) {
	const file = "binlog-000003.ibb"
	at := func(position source.Position) binlog.Position {
		p, err := binlog.ParsePosition(position)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}

	dec := decoderAt(binlog.KindMariaDB)
	m := new(monitor)
	for _, e := range []struct {
		kind replication.EventType
		body []byte
	}{
		{replication.ROTATE_EVENT, append(binary.LittleEndian.AppendUint64(nil, 0), file...)},
		{replication.MARIADB_ANNOTATE_ROWS_EVENT, make([]byte, 50000)},
	} {
		if err := dec.processEvent(t.Context(), new(source.Batch), newEvent(t, e.kind, 0, e.body)); err != nil {
			t.Fatal(err)
		}
	}

	m.setStreamPosition(dec.cursor.file, dec.cursor.offset, at("mariadb:0-1-7"))
	if binlogEndsBeforeReadPosition(binlog.TransactionEnd{File: file, Offset: 20000}, m.streamPosition()) {
		t.Errorf("got the position %+v, want none past the end of the binlog", m.streamPosition())
	}

	for _, tt := range []struct {
		last   binlog.TransactionEnd
		behind int64
	}{
		{binlog.TransactionEnd{At: at("mariadb:0-1-7"), File: file, Offset: 20000}, 0},
		{binlog.TransactionEnd{At: at("mariadb:0-1-9"), File: file, Offset: 20500}, 500},
	} {
		m.inferStreamOffset(tt.last)
		m.files = []binlog.File{{Name: file, Size: tt.last.Offset}}
		if got := m.lagBytes(); got != tt.behind {
			t.Errorf("at %s: got %d bytes behind, want %d", tt.last.At.Encode(), got, tt.behind)
		}
	}
}

func TestSemiSync_DoesNotDelayMariaDBPositionWithoutFileName(t *testing.T) {
	end := func() (binlog.TransactionEnd, bool) {
		return binlog.TransactionEnd{At: binlog.Position{Kind: binlog.KindMariaDB}}, true
	}

	// No answer of the server could release such a position.
	if _, ok := newSemiSync(true).takeCommittedPosition(end); !ok {
		t.Error("got no position, want it at once")
	}
}
