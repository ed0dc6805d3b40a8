package mysql

import (
	"bytes"
	"context"
	"encoding/binary"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/events"
	"github.com/kafkasync/kafkasync/source/mysql/history"
	"github.com/kafkasync/kafkasync/source/mysql/server"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func newEvent(t *testing.T, kind replication.EventType, flags uint16, body []byte) *events.Event {
	t.Helper()
	raw := make([]byte, replication.EventHeaderSize, replication.EventHeaderSize+len(body))
	raw[4] = byte(kind)
	binary.LittleEndian.PutUint32(raw[sizeOffset:], uint32(cap(raw)))
	binary.LittleEndian.PutUint16(raw[17:], flags)

	e, err := events.New(append(raw, body...))
	if err != nil {
		t.Fatal(err)
	}
	return &e
}

// readableTables is a server on which every table has rows that the user may read.
type readableTables struct{}

func (readableTables) IsView(context.Context, string) (bool, error) { return false, nil }

func (readableTables) FindEmptyTables(context.Context, []string) ([]string, error) { return nil, nil }

func (readableTables) FirstUnreadableTable(context.Context, []string) (string, error) { return "", nil }

func decoderAt(kind binlog.Kind) *decoder {
	return decoderWithState(kind, sourcetest.NewState(), false)
}

func decoderWithState(kind binlog.Kind, memory source.PipelineState, skips bool) *decoder {
	log := slog.New(slog.DiscardHandler)
	captured := capture.NewState(sourcetest.Columns{}, skips, log)
	cur := &cursor{at: binlog.Position{Kind: kind}, log: log}
	coverage := captured.NewTracker(memory, readableTables{}, &cur.at, &capture.Listing{})
	definitions := history.New(definition.NewSet(memory), history.Options{Selector: captured.Selector, Cursor: cur, Gaps: coverage, Log: log})
	return newDecoder(server.Info{Flavour: MySQL}, cur, nil, captured, coverage, definitions)
}

// stateCapturing returns the state of a pipeline that has always captured the tables.
func stateCapturing(t *testing.T, tables ...string) *sourcetest.FakeState {
	t.Helper()
	memory := sourcetest.NewState()
	if err := memory.SaveCapturedTables(t.Context(), capture.InitialCapturedTables(nil, tables), nil); err != nil {
		t.Fatal(err)
	}
	return memory
}

// tablesWithGaps stores the queued gaps, and returns the tables of all gaps.
func tablesWithGaps(t *testing.T, dec *decoder, memory *sourcetest.FakeState) []string {
	t.Helper()
	if _, err := dec.coverage.Flush(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	return slicesx.Map(memory.Gaps(), func(g source.Gap) string { return g.Table })
}

// The events are synthetic, because no test server writes them.
func TestDecoder_StopsOnUnknownEvent(t *testing.T) {
	const partialRowData = 172 // of MariaDB 12
	for _, tt := range []struct {
		kind  replication.EventType
		flags uint16
		want  string // "" if the event is skipped
	}{
		{replication.INCIDENT_EVENT, 0, "incident"},
		{partialRowData, 0, "kind 172"},
		{250, 0, "kind 250"},
		{250, replication.LOG_EVENT_IGNORABLE_F, ""},
		{replication.WRITE_ROWS_EVENTv0, 0, "kind 20"},
		{replication.LOAD_EVENT, 0, "kind 6"},
		{replication.ROWS_QUERY_EVENT, 0, ""},
		{replication.VIEW_CHANGE_EVENT, 0, ""},
	} {
		var b source.Batch
		err := decoderAt(binlog.KindMySQL).processEvent(t.Context(), &b, newEvent(t, tt.kind, tt.flags, nil))
		if tt.want == "" {
			if err != nil {
				t.Errorf("%s: got %v, want no error", tt.kind, err)
			}
			continue
		}

		if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), tt.want) ||
			!strings.Contains(err.Error(), "--new-slot") {
			t.Errorf("%s: got %v, want a stop that says %q", tt.kind, err, tt.want)
		}
	}
}

// A backfill resends the tables that such an event may affect.
func TestDecoder_RecordsGapForUnknownEventIfSkippingIsEnabled(t *testing.T) {
	for _, tt := range []struct {
		name string
		kind replication.EventType
		open map[uint64]*tableDefinition
		want []string
	}{
		{"an incident", replication.INCIDENT_EVENT, nil, []string{"shop.t", "shop.u"}},
		{"an event by itself", 250, nil, []string{"shop.t", "shop.u"}},
		{
			"an event after the description of a table", 172,
			map[uint64]*tableDefinition{7: {name: "shop.u"}, 8: {}},
			[]string{"shop.u"},
		},
		{"an event after the description of a table that no rule captures", 172, map[uint64]*tableDefinition{8: {}}, nil},
	} {
		memory := stateCapturing(t, "shop.t", "shop.u")
		dec := decoderWithState(binlog.KindMySQL, memory, true)
		if tt.open != nil {
			dec.tables.byTableID = tt.open
		}
		id := gtid.ID{Source: gtid.UUID{1}, Number: 7}
		*dec.tx = transaction{open: true, untilCommit: tt.open != nil, id: id}

		var b source.Batch
		if err := dec.processEvent(t.Context(), &b, newEvent(t, tt.kind, 0, nil)); err != nil {
			t.Errorf("%s: %v", tt.name, err)
		}

		if got := tablesWithGaps(t, dec, memory); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got gaps of %q, want %q", tt.name, got, tt.want)
		}

		var tx gtid.Set
		tx.Add(id)
		if ends := tt.kind == replication.INCIDENT_EVENT; dec.cursor.at.Set.Contains(tx) != ends {
			t.Errorf("%s: got the transaction ended: %t, want %t", tt.name, !ends, ends)
		}
	}
}

func TestDecoder_RejectsDamagedEvents(t *testing.T) {
	for _, kind := range []replication.EventType{
		replication.GTID_EVENT, replication.GTID_TAGGED_LOG_EVENT,
		replication.MARIADB_GTID_EVENT, replication.QUERY_EVENT, replication.ROTATE_EVENT,
		replication.EXECUTE_LOAD_QUERY_EVENT, replication.FORMAT_DESCRIPTION_EVENT,
		replication.XID_EVENT, replication.XA_PREPARE_LOG_EVENT,
		replication.TABLE_MAP_EVENT, replication.WRITE_ROWS_EVENTv2,
		replication.TRANSACTION_PAYLOAD_EVENT, replication.MARIADB_QUERY_COMPRESSED_EVENT,
	} {
		for n := range 3 {
			dec := decoderAt(binlog.KindMySQL)
			var b source.Batch
			err := dec.processEvent(t.Context(), &b, newEvent(t, kind, 0, make([]byte, n)))
			if err == nil {
				t.Errorf("%s with a body of %d bytes: got no error, want one", kind, n)
			}

			dec.tx.open = true
			err = dec.processEvent(t.Context(), &b, newEvent(t, kind, 0, make([]byte, n)))
			if err == nil && kind != replication.XID_EVENT {
				t.Errorf("%s with a body of %d bytes, in a transaction: got no error, want one", kind, n)
			}
		}
	}
}

func TestXA_WarnsOnceIfTransactionStaysPreparedTooLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logs bytes.Buffer
		dec := decoderAt(binlog.KindMySQL)
		dec.cursor.log = slog.New(slog.NewTextHandler(&logs, nil))

		for _, xid := range []string{"'first'", "'second'"} {
			if err := dec.cursor.beginXA(xid); err != nil {
				t.Fatal(err)
			}
			time.Sleep(preparedXAWarnAfter / 2) //nolint:forbidigo // the bubble's time
			dec.cursor.warnIfXAStaysPrepared(t.Context())
		}
		dec.cursor.warnIfXAStaysPrepared(t.Context())

		got := logs.String()
		if strings.Count(got, "XA ROLLBACK") != 1 || !strings.Contains(got, "'first'") || strings.Contains(got, "'second'") {
			t.Errorf("got the log %q, want the first transaction once", got)
		}
	})
}

// The events are synthetic, so that the test does not depend on a server's bug. The transaction's
// rows did not fit the buffer, so a gap shows that they count as committed.
func TestXA_EndsWithAnyCommitOrRollback(t *testing.T) {
	query := func(sql string) *events.Event {
		const fixed = 14 // no status variables, and no database
		return newEvent(t, replication.QUERY_EVENT, 0, append(make([]byte, fixed), sql...))
	}

	for name, tt := range map[string]struct {
		last *events.Event
		want []string
	}{
		"an XID event":           {newEvent(t, replication.XID_EVENT, 0, make([]byte, 8)), []string{"shop.t"}},
		"a one-phase XA_PREPARE": {newEvent(t, replication.XA_PREPARE_LOG_EVENT, 0, []byte{1}), []string{"shop.t"}},
		"COMMIT":                 {query("COMMIT"), []string{"shop.t"}},
		"XA COMMIT ONE PHASE":    {query("XA COMMIT X'61' ONE PHASE"), []string{"shop.t"}},
		"ROLLBACK":               {query("ROLLBACK"), nil},
	} {
		t.Run(name, func(t *testing.T) {
			memory := stateCapturing(t, "shop.t")
			dec := decoderWithState(binlog.KindFile, memory, true)

			var b source.Batch
			if err := dec.processEvent(t.Context(), &b, query("XA START X'61'")); err != nil {
				t.Fatal(err)
			}
			branch := dec.prepared.byXID["X'61'"]
			branch.tables["shop.t"] = true
			branch.tooLarge = server.StopFault("too large", "", "")

			if err := dec.processEvent(t.Context(), &b, tt.last); err != nil {
				t.Fatal(err)
			}

			if got := tablesWithGaps(t, dec, memory); !slices.Equal(got, tt.want) {
				t.Errorf("got gaps of %q, want %q", got, tt.want)
			}
			if !dec.prepared.empty() {
				t.Error("got a transaction that is still prepared, want none")
			}
		})
	}
}

// A server may purge files whose last events are still in transit, or that hold a prepared XA
// transaction.
func TestStream_SkipsPurgedGTIDsOnlyAtEndOfBinlog(t *testing.T) {
	set := func(text string) gtid.Set {
		parsed, err := gtid.ParseSet(text)
		if err != nil {
			t.Fatal(err)
		}
		return parsed
	}
	const (
		us       = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
		restored = "3e11fa47-71ca-11e1-9e33-c80aa9429563"
	)

	memory := stateCapturing(t, "shop.t")
	dec := decoderWithState(binlog.KindMySQL, memory, false)
	dec.cursor.file = "binlog.000001"
	dec.cursor.offset = 900
	dec.cursor.at.Set = set(us + ":1-5")
	server, err := gtid.ParseUUID(us)
	if err != nil {
		t.Fatal(err)
	}

	dec.prepared.byXID = map[string]*xaBranch{"'x'": {ids: []gtid.ID{{Source: server, Number: 6}}}}
	s := &stream{cursor: dec.cursor, coverage: dec.coverage, monitor: &monitor{}}

	for _, step := range []struct {
		file, others string
		applies      bool // without logging; the status reports that
		want         source.Position
		gaps         int
	}{
		{"binlog.000001", ":1-9", false, "mysql:" + us + ":1-5", 0},
		{"binlog.000002", ":1-9", false, "mysql:" + us + ":1-5," + restored + ":1-9", 1},
		{"binlog.000002", ":1-12", true, "mysql:" + us + ":1-5," + restored + ":1-12", 1},
	} {
		s.monitor.purged.Store(&purgedGTIDs{
			set(us + ":1-6," + restored + step.others),
			binlog.TransactionEnd{File: "binlog.000002", Offset: 157},
			step.applies,
		})
		dec.cursor.file = step.file
		s.addUnloggedGTIDsToPosition(t.Context())

		if _, err := dec.coverage.Flush(t.Context(), true); err != nil {
			t.Fatal(err)
		}
		if got := dec.cursor.at.Encode(); got != step.want || len(memory.Gaps()) != step.gaps {
			t.Errorf("in %s: got %s and the gaps %+v, want %s and %d", step.file, got, memory.Gaps(), step.want, step.gaps)
		}
	}
}

// A crash leaves an unterminated transaction in the binlog, and the server starts a new file.
func TestDecoder_DiscardsUnterminatedTransaction(t *testing.T) {
	dec := decoderAt(binlog.KindMariaDB)
	*dec.tx = transaction{open: true, maria: gtid.MariaID{Server: 1, Sequence: 8}}
	whole, cut := source.Change{Place: "0-1-7"}, source.Change{Place: "0-1-8"}
	b := source.Batch{Changes: []source.Change{whole, cut, cut}}

	dec.discardOpenTransaction(t.Context(), &b)
	if len(b.Changes) != 1 || b.Changes[0].Place != whole.Place || dec.tx.open {
		t.Errorf("got %+v, want only the transaction before", b.Changes)
	}
}

// A restart empties MEMORY tables. Older servers log that as a DELETE outside BEGIN, which runs no
// trigger.
func TestDecoder_EmitsTruncateWhenServerRestartEmptiesMemoryTable(t *testing.T) {
	const table = "shop." + sourcetest.Items
	memory := stateCapturing(t, table)
	dec := decoderWithState(binlog.KindMariaDB, memory, false)
	dec.tables.mariaDB = true
	dec.statements.selector = sourcetest.Selector{Prefix: "shop."}
	dec.tables.published[table] = &source.Table{Name: table}
	*dec.tx = transaction{open: true, maria: gtid.MariaID{Server: 1, Sequence: 8}}
	var b source.Batch
	const sql = "DELETE FROM " + table
	edit := ddl.Parse(sql, "", ddl.Dialect{MariaDB: true}).Edit

	err := dec.statements.handleStatementBasedDML(t.Context(), &b, newEvent(t, replication.QUERY_EVENT, 0, nil), edit,
		statusVars{}, sql)
	if err != nil {
		t.Fatal(err)
	}
	gaps := tablesWithGaps(t, dec, memory)
	if len(b.Changes) != 1 || b.Changes[0].Op != kafkasync.Truncated || len(gaps) != 0 {
		t.Errorf("got %+v and the gaps %+v, want a truncate", b.Changes, gaps)
	}
}

// MariaDB 11.4 and later omit the end offset of most events.
func TestDecoder_ComputesOffsetIfEventOmitsIt(t *testing.T) {
	dec := decoderAt(binlog.KindMariaDB)
	dec.cursor.file, dec.cursor.offset = "binlog.000001", 1000
	gtid := make([]byte, 19)
	gtid[0] = 5 // sequence number, in domain 0

	for _, step := range []struct {
		what   string
		kind   replication.EventType
		flags  uint16
		body   []byte
		logPos uint32
		want   uint64
		pos    source.Position
	}{
		{"a GTID event", replication.MARIADB_GTID_EVENT, 0, gtid, 1038, 1038, ""},
		{"an annotation", replication.MARIADB_ANNOTATE_ROWS_EVENT, 0, make([]byte, 31), 0, 1088, ""},
		{
			"an artificial event", replication.MARIADB_GTID_LIST_EVENT,
			replication.LOG_EVENT_ARTIFICIAL_F, make([]byte, 11), 0, 1088, "",
		},
		{"a heartbeat", replication.HEARTBEAT_EVENT, 0, []byte("binlog.000001"), 1088, 1088, ""},
		{"a commit without an offset", replication.XID_EVENT, 0, make([]byte, 8), 0, 1115, "mariadb:0-0-5"},
		{"the next GTID event", replication.MARIADB_GTID_EVENT, 0, gtid, 1153, 1153, ""},
	} {
		e := newEvent(t, step.kind, step.flags, step.body)
		e.Header.LogPos = step.logPos

		var b source.Batch
		if err := dec.processEvent(t.Context(), &b, e); err != nil {
			t.Fatalf("%s: %v", step.what, err)
		}

		pos := source.Position("")
		if at, moved := dec.cursor.takeNextCheckpoint(); moved {
			pos = at.At.Encode()
		}
		if dec.cursor.offset != step.want || pos != step.pos {
			t.Errorf("%s: got the offset %d and the position %q, want %d and %q",
				step.what, dec.cursor.offset, pos, step.want, step.pos)
		}
	}
}

// A restarted server starts a new file, and may purge the previous one before anything is written.
func TestDecoder_MovesFilePositionOnRotate(t *testing.T) {
	rotate := func(file string) *events.Event {
		return newEvent(t, replication.ROTATE_EVENT, replication.LOG_EVENT_ARTIFICIAL_F,
			append([]byte{binlog.FirstOffset, 7: 0}, file...))
	}

	dec := decoderAt(binlog.KindFile)
	dec.cursor.at.File = binlog.FilePosition{File: "binlog.000001", Offset: 900}

	for _, step := range []struct {
		file string
		open bool
		want string
	}{
		{"binlog.000001", false, "binlog.000001:900"},
		{"binlog.000002", true, "binlog.000001:900"},
		{"binlog.000003", false, "binlog.000003:4"},
	} {
		dec.tx.open = step.open
		var b source.Batch
		if err := dec.processEvent(t.Context(), &b, rotate(step.file)); err != nil {
			t.Fatal(err)
		}
		if got := string(dec.cursor.at.Encode()); !strings.HasSuffix(got, ":"+step.want) {
			t.Errorf("in %s: got %s, want %s", step.file, got, step.want)
		}
	}
}

func TestDecoder_RejectsAnonymousTransactionIfPositionIsAGTIDSet(t *testing.T) {
	var b source.Batch
	body := make([]byte, 25)
	err := decoderAt(binlog.KindMySQL).processEvent(t.Context(), &b,
		newEvent(t, replication.ANONYMOUS_GTID_EVENT, 0, body))
	if kafkasync.ClassOf(err) != kafkasync.Stop {
		t.Errorf("got %v, want a stop", err)
	}

	err = decoderAt(binlog.KindFile).processEvent(t.Context(), &b, newEvent(t, replication.ANONYMOUS_GTID_EVENT, 0, body))
	if err != nil {
		t.Errorf("without GTIDs: got %v, want no error", err)
	}
}

func TestParseStatusVars_ReadsVariables(t *testing.T) {
	variables := "\x00\x00\x00\x00\x00\x01\x04\x00\x10\x00\x00\x00\x00\x00\x06\x03std\x03\x01\x00\x01\x00\x04\x08\x00\x08\x00\xff\x00\x05\x03UTC" +
		"\x07\x00\x00\x08\x08\x00\x09\x00\x00\x00\x00\x00\x00\x00\x00\x0b\x04root\x09localhost\x0c\x02shop\x00audit\x00\x11\x05"
	want := statusVars{
		dialect: ddl.Dialect{ANSI: true, Plain: true, Lenient: true},
		charset: "latin1", databases: []string{"shop", "audit"},
	}

	if got := parseStatusVars([]byte(variables), false); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}

	for end := range variables { // truncate at every offset
		parseStatusVars([]byte(variables[:end]), false)
	}

	if got := parseStatusVars([]byte("\x0c\xfe"), false); got.databases != nil {
		t.Errorf("got %q, want no databases where there were too many", got.databases)
	}
}

// The variables of a statement, and its text, may be damaged.
func FuzzOrigin(f *testing.F) {
	f.Add([]byte("INSERT INTO t VALUES ('é')"), []byte{
		sqlModeVariable, 4, 0, 16, 0, 0, 0, 0, 0, charsetVariable, 28, 0, 28, 0, 8, 0, databasesVariable, 1, 'a', 0,
	})
	f.Fuzz(func(t *testing.T, sql, variables []byte) {
		from := parseStatusVars(variables, len(sql)%2 == 0)
		text := from.statementToUTF8(sql)
		ddl.Parse(text, "shop", from.dialect)
		ddl.RedactLiterals(text, from.dialect)
	})
}
