package postgres

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/kafkasync/kafkasync/source/postgres/internal/pgoutputtest"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// frames returns three messages. The second one is larger than the buffer.
func frames() (stream []byte, bodies [][]byte) {
	bodies = [][]byte{[]byte("one"), bytes.Repeat([]byte("2"), readBufferSize+100), []byte("three")}
	for _, body := range bodies {
		stream = append(stream, pgoutputtest.Message('d', uint32(len(body)+4), body)...)
	}
	return stream, bodies
}

func TestStream_LogsSizeOfHugeRowBeforeReadingItIntoMemory(t *testing.T) {
	var log strings.Builder
	s := &stream{
		log:  slog.New(slog.NewTextHandler(&log, nil)),
		wire: &messageReader{buf: make([]byte, readBufferSize)},
		at:   server.Position{System: "1", Timeline: 2, LSN: 3},
	}

	s.wire.to = copy(s.wire.buf, pgoutputtest.Message('d', uint32(200<<20)))
	s.logLargeMessage(t.Context())
	if got := log.String(); !strings.Contains(got, "bytes=209715201") || !strings.Contains(got, "after=1:2:0/3") {
		t.Errorf("got %q, want its size and position", got)
	}
}

func TestMessageReader_ReassemblesSplitMessages(t *testing.T) {
	stream, bodies := frames()
	for name, r := range map[string]io.Reader{
		"all at once":  bytes.NewReader(stream),
		"byte by byte": iotest.OneByteReader(bytes.NewReader(stream)),
		"in halves":    iotest.HalfReader(bytes.NewReader(stream)),
	} {
		t.Run(name, func(t *testing.T) {
			w := new(messageReader)
			w.newFrontend(r, io.Discard)
			for _, want := range bodies {
				if got := nextBody(t, w); !bytes.Equal(got, want) {
					t.Fatalf("got %d bytes, want %d", len(got), len(want))
				}
			}

			if err := w.fillBuffer(); !errors.Is(err, io.EOF) {
				t.Errorf("got %v after the last message, want EOF", err)
			}
			if len(w.buf) != readBufferSize {
				t.Errorf("got a buffer of %d bytes after a large row, want %d", len(w.buf), readBufferSize)
			}
		})
	}
}

func TestMessageReader_ReadStopsAtMessageEnd(t *testing.T) {
	stream, bodies := frames()
	w := new(messageReader)
	w.newFrontend(bytes.NewReader(stream), io.Discard)

	first := make([]byte, 4096)
	n, err := io.ReadAtLeast(w, first, 8)
	if err != nil || n != 8 {
		t.Fatalf("got %d bytes %v, want the 8 of the first message", n, err)
	}

	if got := nextBody(t, w); !bytes.Equal(got, bodies[1]) {
		t.Errorf("got %d bytes after what pgx has read, want %d", len(got), len(bodies[1]))
	}
}

func TestMessageReader_RejectsInvalidSize(t *testing.T) {
	w := new(messageReader)
	w.newFrontend(bytes.NewReader(pgoutputtest.Message('d', uint32(3), "xx")), io.Discard)
	if err := w.fillBuffer(); err != nil {
		t.Fatal(err)
	}

	if _, _, err := w.nextMessage(); err == nil {
		t.Error("got no error, want one")
	}
}

func nextBody(t *testing.T, w *messageReader) []byte {
	t.Helper()
	for {
		m, ok, err := w.nextMessage()
		if err != nil {
			t.Fatal(err)
		}
		if ok {
			return m.body
		}
		if err := w.fillBuffer(); err != nil {
			t.Fatal(err)
		}
	}
}
