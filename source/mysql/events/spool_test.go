package events

import (
	"bytes"
	"errors"
	"hash/crc32"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/iotest"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"
	wirepacket "github.com/go-mysql-org/go-mysql/packet"
	"github.com/go-mysql-org/go-mysql/replication"
)

func TestSpool_RoundTripsThroughUnlinkedFile(t *testing.T) {
	dir := t.TempDir()
	s, err := newSpool(dir, 200_000)
	if err != nil {
		t.Fatal(err)
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("got the files %v and %v, want none", files, err)
	}

	want := make([]byte, 200_000)
	for i := range want {
		want[i] = byte(i * 7)
	}
	for part := range slices.Chunk(want, 70_001) {
		if n, err := s.Write(part); n != len(part) || err != nil {
			t.Fatalf("got %d bytes written and %v, want %d", n, err, len(part))
		}
	}

	sum, rest, err := s.updateCRC(crc32.ChecksumIEEE([]byte("before")), len(want)-3)
	all := crc32.Update(crc32.ChecksumIEEE([]byte("before")), crc32.IEEETable, want[:len(want)-3])
	if sum != all || !bytes.Equal(rest, want[len(want)-3:]) || err != nil {
		t.Errorf("got the checksum %x, the rest %x and %v, want %x", sum, rest, err, all)
	}

	if left := s.trimEnd(3); left != 0 || s.size() != len(want)-3 {
		t.Errorf("trimming 3 bytes: got %d missing and the size %d, want 0 and %d", left, s.size(), len(want)-3)
	}

	if got, err := io.ReadAll(iotest.HalfReader(s)); err != nil || !bytes.Equal(got, want[:len(want)-3]) {
		t.Errorf("got %d bytes and %v, want all but the last 3", len(got), err)
	}

	if left := s.trimEnd(2); left != 2 {
		t.Errorf("trimming 2 bytes of an empty spool: got %d missing, want 2", left)
	}

	s.free()
	// A stream frees the spool when it is closed, even if its transaction was read to the end.
	s.free()
	if n, err := s.Read(make([]byte, 1)); n > 0 || !errors.Is(err, io.EOF) {
		t.Errorf("after free: got %d bytes and %v, want io.EOF", n, err)
	}
}

func TestSpool_FallsBackToMemory(t *testing.T) {
	open := func(path string, flags int) *spool {
		file, err := os.OpenFile(path, flags, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		return &spool{file: file}
	}

	made := func(dir string, size int) *spool {
		s, err := newSpool(dir, size)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}

	begun := filepath.Join(t.TempDir(), "begun")
	if err := os.WriteFile(begun, []byte("0123456789"), 0o600); err != nil {
		t.Fatal(err)
	}
	broken := open(begun, os.O_RDONLY)
	broken.from, broken.to = 2, 10

	for _, c := range []struct {
		name  string
		s     *spool
		moved bool
		want  string
	}{
		{"there is room", made(t.TempDir(), chunkSize), false, "abc"},
		{"the folder is missing", made(filepath.Join(t.TempDir(), "missing"), chunkSize), true, "abc"},
		{"there is not enough room", made(t.TempDir(), 1<<60), true, "abc"},
		{"there is no room any more", open("/dev/full", os.O_RDWR), true, "abc"},
		{"the file is no longer writable", broken, true, "23456789abc"},
	} {
		if _, err := io.WriteString(c.s, "abc"); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}

		got, err := io.ReadAll(c.s)
		if string(got) != c.want || err != nil || c.s.inMemory != c.moved {
			t.Errorf("%s: got %q, %v, in memory %t, want %q, %t", c.name, got, err, c.s.inMemory, c.want, c.moved)
		}
		c.s.free()
	}
}

// go-mysql returns only the text of Write's error.
func TestQueue_ReceiveReturnsErrClosedAfterClose(t *testing.T) {
	ours, theirs := net.Pipe()

	q := NewQueue(2 << 20)
	if err := q.reserve(1); err != nil {
		t.Fatal(err)
	}
	q.Close()

	sent := make(chan struct{})
	go func() {
		defer close(sent)
		raw := newEvent(t, replication.TRANSACTION_PAYLOAD_EVENT, make([]byte, 2*chunkSize)).Raw
		n := 1 + len(raw)
		// Length, sequence number and the OK byte.
		head := []byte{byte(n), byte(n >> 8), byte(n >> 16), 0, mysql.OK_HEADER}
		if _, err := theirs.Write(append(head, raw...)); err == nil {
			t.Error("got the whole event written, want an error")
		}
	}()

	err := q.receive(&client.Conn{Conn: wirepacket.NewConn(ours)}, "", func(replication.EventType) {})
	if !errors.Is(err, ErrClosed) {
		t.Errorf("got %v, want ErrClosed", err)
	}
	if err := ours.Close(); err != nil {
		t.Error(err)
	}
	<-sent
}

func TestQueueFree_ClosesSpoolFiles(t *testing.T) {
	q := NewQueue(2 << 20)
	s, err := newSpool("", 1)
	if err != nil {
		t.Fatal(err)
	}

	q.push(Event{overflow: s})
	q.Close()
	q.Free()

	if s.file != nil {
		t.Error("got an open file for an unread transaction, want it closed")
	}
}
