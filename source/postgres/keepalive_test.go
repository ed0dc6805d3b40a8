package postgres

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgoutputtest"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// fakeWalsender is a server that sends the messages of a test, and only counts the bytes that it
// receives.
type fakeWalsender struct {
	out    chan<- []byte // messages, written one after the other as the stream reads
	heard  *counter
	stream *stream
}

type counter struct{ atomic.Int64 }

func (c *counter) Write(b []byte) (int, error) {
	c.Add(int64(len(b)))
	return len(b), nil
}

// newFakeWalsender returns a fake with an open stream at 0/1000.
func newFakeWalsender(t *testing.T) *fakeWalsender {
	t.Helper()
	walsender, client := net.Pipe()
	w := new(messageReader)
	parsed, err := pgx.ParseConfig("")
	if err != nil {
		t.Fatal(err)
	}

	config := &parsed.Config
	config.BuildFrontend = w.newFrontend
	conn, err := pgconn.Construct(&pgconn.HijackedConn{Conn: client, Config: config})
	if err != nil {
		t.Fatal(err)
	}

	// Bypasses the reader that pgx puts in between, which is needed only for pgx's own writes.
	w.r = client
	s, err := New(server.Config{Slot: "s", Publication: "p"}, Options{
		Selector: pgtest.PrimaryKeys{}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}

	st := s.opener.newStream(conn, s.capture.NewTracker(nil), server.Position{System: "1", Timeline: 1, LSN: 0x1000})
	st.wire = w
	st.decoder.Catalog = nil
	st.decoder.Skipped = nil
	ctx, cancel := context.WithCancelCause(t.Context())
	st.cancel = cancel
	go st.run(ctx)

	heard := new(counter)
	go func() { _, _ = io.Copy(heard, walsender) }()
	out := make(chan []byte, 1)
	go func() {
		for text := range out {
			if _, err := walsender.Write(text); err != nil {
				return // the test has ended before everything was sent
			}
		}
	}()

	t.Cleanup(func() {
		close(out)
		_ = walsender.Close()
		_ = st.Close()
	})
	return &fakeWalsender{out, heard, st}
}

// send sends all messages in a single write.
func (w *fakeWalsender) send(bodies ...[]byte) {
	var all []byte
	for _, body := range bodies {
		all = append(all, pgoutputtest.Message('d', uint32(len(body)+4), body)...)
	}
	w.out <- all
}

// expectBatch reads one batch and checks its number of changes and its position.
func (w *fakeWalsender) expectBatch(t *testing.T, changes int, pos source.Position) {
	t.Helper()
	var b source.Batch
	if err := w.stream.Next(t.Context(), &b); err != nil {
		t.Fatal(err)
	}
	if len(b.Changes) != changes || b.Pos != pos {
		t.Fatalf("got %d changes and the position %q, want %d and %q", len(b.Changes), b.Pos, changes, pos)
	}
}

func xlogDataMessage(body []byte) []byte {
	return pgoutputtest.Message('w', uint64(0), uint64(0), uint64(0), body)
}

func keepaliveMessage(at pglogrepl.LSN) []byte {
	return pgoutputtest.Message('k', uint64(at), uint64(0), byte(0))
}

// The protocol allows a keepalive's LSN to be past rows that are still to come. A stream reopened
// at that LSN would lose them.
func TestKeepalive_DoesNotAdvanceStreamPositionInsideTransaction(t *testing.T) {
	s := newFakeWalsender(t)
	described := pgoutputtest.Message('R', uint32(7), "public", "products", 'd', uint16(1), byte(1), "id",
		uint32(pgtype.Int8OID), uint32(0))
	row := pgoutputtest.Message('I', uint32(7), 'N', pgoutputtest.Tuple("1"))

	s.send(keepaliveMessage(0x1800))
	s.expectBatch(t, 0, "1:1:0/1800")

	s.send(xlogDataMessage(pgoutputtest.Message('B', uint64(0x3000), uint64(0), uint32(1))),
		xlogDataMessage(described), xlogDataMessage(row), keepaliveMessage(0x2000), keepaliveMessage(0x5000))
	s.expectBatch(t, 1, "")

	s.send(xlogDataMessage(row), keepaliveMessage(0x6000))
	s.expectBatch(t, 1, "")

	s.send(xlogDataMessage(row),
		xlogDataMessage(pgoutputtest.Message('C', byte(0), uint64(0x3000), uint64(0x3030), uint64(0))))
	s.expectBatch(t, 1, "1:1:0/3030")

	s.send(keepaliveMessage(0x6000))
	s.expectBatch(t, 0, "1:1:0/6000")
}

// Some Postgres releases cannot decode every in-progress transaction: they fail to find the table
// for rows between two schema changes.
func TestStreaming_IsDisabledAfterErrorInUncommittedTransaction(t *testing.T) {
	s := newFakeWalsender(t)
	const end = 0x2000
	// What the server has written so far may belong to the transaction.
	s.stream.monitor.walEnd.Store(end)

	s.send(keepaliveMessage(0x1800))
	s.expectBatch(t, 0, "1:1:0/1800")

	s.send(xlogDataMessage(pgoutputtest.Message('S', uint32(77), byte(1))))
	problem := pgoutputtest.Message('S', "ERROR", 'C', "XX000", 'M',
		`could not map filenumber "base/5/16400" to relation OID`, byte(0))
	s.out <- pgoutputtest.Message('E', uint32(len(problem)+4), problem)
	err := s.stream.Next(t.Context(), new(source.Batch))
	if kafkasync.ClassOf(err) != kafkasync.Retry ||
		!strings.Contains(fmt.Sprint(err), "an in-progress transaction") ||
		!strings.Contains(err.Error(), "could not map filenumber") {
		t.Errorf("got %v, want another attempt after the end of the transaction", err)
	}

	// Below this LSN, prepareStreamingOptions returns without querying the server.
	if options, err := s.stream.plugin.prepareStreamingOptions(t.Context(), nil, end-1); len(options) > 0 || err != nil {
		t.Errorf("got the options %q and %v for the next run, want no streaming", options, err)
	}
}

// A server that is decoding a huge transaction is silent. Reconnecting would make it start over.
func TestStream_DisconnectsFromSilentServerUnlessWalsenderIsBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeWalsender(t)
		asked := 0
		s.stream.isDecoding = func(ctx context.Context) (bool, error) {
			asked++
			switch asked {
			case 1:
				return true, s.stream.Confirm(ctx, "1:1:0/1800")
			case 2:
				return false, errors.New("too many clients")
			}
			return false, nil
		}

		began := time.Now()
		err := s.stream.Next(t.Context(), new(source.Batch))
		synctest.Wait()
		// Expect two keepalive requests, the new position, and the flush position 0 that follows
		// it.
		if got, want := s.heard.Load(), int64(4*len(appendStatusUpdate(nil, 0, 0, 0, began, true))); got != want {
			t.Errorf("got %d bytes sent to the silent server, want %d", got, want)
		}

		took := time.Since(began)
		if asked != 4 || took < 4*silenceTimeout || took > time.Minute ||
			!strings.Contains(fmt.Sprint(err), "is not decoding") {
			t.Errorf("got %v after %s and %d questions, want a disconnect once two have found the walsender idle",
				err, took, asked)
		}
	})
}

func TestIsWalsenderDecoding_ReportsWalsenderState(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t)
	s := r.source(t, pgtest.PrimaryKeys{})
	conn, err := s.dialer.ConnectReplication(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close(t.Context(), conn)

	// The walsender reports that it is ready shortly before it starts waiting.
	devtest.Until(t, time.Minute, "a walsender that waits for us is not busy", func() bool {
		busy, err := isWalsenderDecoding(t.Context(), s.dialer.Settings, conn.PID())
		if err != nil {
			t.Fatal(err)
		}
		return !busy
	})

	ctx, cancel := context.WithCancel(t.Context())
	var work sync.WaitGroup
	work.Go(func() { _, _ = conn.Exec(ctx, "SELECT pg_sleep(60)").ReadAll() }) // ends with ctx
	for busy := false; !busy; wait.For(t.Context(), 10*time.Millisecond) {     // until it has begun
		if busy, err = isWalsenderDecoding(t.Context(), s.dialer.Settings, conn.PID()); err != nil {
			t.Fatal(err)
		}
	}

	cancel()
	work.Wait()
}

func TestRowThatServerCannotSend_ErrorSuggestsSkippingItsTransaction(t *testing.T) {
	large := pgconn.PgError{
		Code: "54000", Message: "out of memory",
		Detail: "Cannot enlarge string buffer containing 629145636 bytes by 629145600 more bytes.",
	}
	// A value that is too large in text format causes the same error.
	overflow := pgconn.PgError{Code: "XX000", Message: "invalid memory alloc request size 1258291203"}
	for _, test := range []struct {
		version   int
		err       pgconn.PgError
		class     kafkasync.Class
		what, fix string
	}{
		{170006, large, kafkasync.Stop, "larger than the server's limit of 1 GB", "--new-slot"},
		{170006, overflow, kafkasync.Stop, "larger than the server's limit of 1 GB", "--new-slot"},
		{170006, pgconn.PgError{Code: "22P05"}, kafkasync.Stop, "cannot convert to UTF-8", "--new-slot"},
		{170005, large, kafkasync.Stop, "larger than the server's limit of 1 GB", "--new-slot"},
		{
			170005, overflow, kafkasync.Stop, "because of a Postgres bug",
			"update Postgres to 14.19, 15.14, 16.10, 17.6 or later",
		},
		{140018, overflow, kafkasync.Stop, "because of a Postgres bug", "update Postgres"},
		{180000, overflow, kafkasync.Stop, "larger than the server's limit of 1 GB", "--new-slot"},
		{170005, pgconn.PgError{Code: "57P01"}, kafkasync.Retry, "shutting down", ""},
	} {
		s := &stream{serverVersion: test.version}

		err := s.explainIfServerCannotSendTx(server.Classify(&test.err, "reading the WAL"))
		var fault *kafkasync.Fault
		if !errors.As(err, &fault) || fault.Class != test.class || !strings.Contains(fault.What, test.what) ||
			!strings.Contains(fault.Fix, test.fix) {
			t.Errorf("%d, %v: got %v, want %v, %q and %q", test.version, &test.err, err, test.class, test.what, test.fix)
		}
	}
}
