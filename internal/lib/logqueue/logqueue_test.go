package logqueue

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// faultyLog is a log that a test can block, or fill up.
type faultyLog struct {
	blocked chan struct{} // if not nil, each write takes a value from it

	mu   sync.Mutex
	text strings.Builder
	room int // bytes until writes fail
}

func newLog(blocked chan struct{}) (*faultyLog, *Writer) {
	log := &faultyLog{blocked: blocked, room: 10 * maxBytes}
	return log, New(log, func(dropped uint64) []byte { return fmt.Appendf(nil, "dropped %d\n", dropped) })
}

func (l *faultyLog) Write(text []byte) (int, error) {
	if l.blocked != nil {
		<-l.blocked
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	n := min(len(text), l.room)
	l.room -= n
	l.text.Write(text[:n])

	if n < len(text) {
		return n, syscall.ENOSPC
	}
	return n, nil
}

func (l *faultyLog) setRoom(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.room = n
}

func (l *faultyLog) expect(t *testing.T, want string) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()

	if got := l.text.String(); got != want {
		tail := func(text string) string { return text[max(0, len(text)-60):] }
		t.Errorf("got %d bytes that end in %q, want %d that end in %q", len(got), tail(got), len(want), tail(want))
	}
}

func write(t *testing.T, w *Writer, lines ...string) {
	t.Helper()
	for _, text := range lines {
		if n, err := w.Write([]byte(text)); n != len(text) || err != nil {
			t.Fatalf("got %d and %v, want %d and no error", n, err, len(text))
		}
	}
}

func TestWriter_LineIsInWorkingLogWhenWriteReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, w := newLog(nil)
		long := strings.Repeat("x", 2*maxBytes) + "\n"

		write(t, w, "one\n", long, "three\n")
		log.expect(t, "one\n"+long+"three\n")
	})
}

func TestWriter_BlockedLogCostsOneShortWaitAndBoundedMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, w := newLog(make(chan struct{}))
		kilobyte := strings.Repeat("x", 1023) + "\n"
		began := time.Now()

		write(t, w, "first\n")
		for range maxBytes/len(kilobyte) + 7 {
			write(t, w, kilobyte)
		}
		if waited := time.Since(began); waited != writeTimeout || w.Dropped() != 7 {
			t.Errorf("got a wait of %s and %d dropped lines, want %s and 7", waited, w.Dropped(), writeTimeout)
		}

		// The notice needs no further line.
		close(log.blocked)
		synctest.Wait()
		log.expect(t, "first\n"+strings.Repeat(kilobyte, maxBytes/len(kilobyte))+"dropped 7\n")
	})
}

func TestWriter_NoticeStandsWhereLinesAreMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, w := newLog(make(chan struct{}))
		full := strings.Repeat("x", maxBytes-1) + "\n"
		write(t, w, "first\n", full, "lost\n", "lost\n")

		log.blocked <- struct{}{}
		synctest.Wait()
		write(t, w, "last\n")

		close(log.blocked)
		w.Flush(time.Second)
		log.expect(t, "first\n"+full+"dropped 2\nlast\n")
	})
}

func TestWriter_CountsLinesThatLogRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, w := newLog(nil)
		log.setRoom(6)
		write(t, w, "one\n", "two\n", "three\n")

		log.setRoom(100)
		write(t, w, "four\n", "five\n")

		log.expect(t, "one\ntw\ndropped 2\nfour\nfive\n")
		if got := w.Dropped(); got != 2 {
			t.Errorf("got %d dropped lines, want 2", got)
		}
	})
}

func TestFlush_WaitsForSlowLogUntilTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, w := newLog(make(chan struct{}))
		write(t, w, "one\n", "two\n")
		time.AfterFunc(3*time.Second, func() { close(log.blocked) })

		w.Flush(2 * time.Second)
		log.expect(t, "")

		w.Flush(2 * time.Second)
		log.expect(t, "one\ntwo\n")
	})
}
