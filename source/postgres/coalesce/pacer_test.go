package coalesce

import (
	"testing"
	"testing/synctest"
	"time"
)

const (
	segmentBytes = 1448
	decodeTime   = 2 * time.Microsecond // of a message
	sendTime     = 4 * time.Microsecond // of a segment
)

// server is a walsender with an endless backlog, and the socket that receives from it.
type server struct {
	messageBytes, sendBuffer int
	roundTrip                time.Duration

	readBuffer, resizes int
	unsent, unread      int
	received            counters
	credit              time.Duration
}

func newServer() *server {
	return &server{messageBytes: 70, sendBuffer: 2 << 20, roundTrip: 100 * time.Microsecond, readBuffer: 4 << 20}
}

func (s *server) counters() counters {
	return counters{s.received.bytes, s.received.segments, s.roundTrip}
}

func (s *server) setReadBuffer(bytes int) {
	s.readBuffer = bytes
	s.resizes++
}

// work lets time pass, in which the server writes messages until its send buffer is full.
func (s *server) work(d time.Duration) {
	synctest.Sleep(d)

	for s.credit += d; s.credit > 0 && s.unsent < s.sendBuffer; s.credit -= decodeTime {
		s.unsent += s.messageBytes
		s.credit -= time.Duration(s.send()) * sendTime
	}
	s.credit = min(s.credit, 0)
}

// send sends what the receive buffer has room for, and returns the number of segments.
func (s *server) send() int {
	bytes := max(0, min(s.unsent, s.readBuffer-s.unread))
	segments := (bytes + segmentBytes - 1) / segmentBytes

	s.unsent -= bytes
	s.unread += bytes
	s.received.bytes += uint64(bytes)
	s.received.segments += uint32(segments)
	return segments
}

// reader reads from a server whenever its pacer allows.
type reader struct {
	*server

	pacer  *Pacer
	read   int64
	pauses int
}

func newReader(s *server) *reader { return &reader{server: s, pacer: &Pacer{socket: s}} }

func (r *reader) readFor(d time.Duration, behind bool) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		if resumeAt := r.pacer.ResumeAt(r.read, behind); !resumeAt.IsZero() {
			r.pauses++
			r.work(time.Until(resumeAt))
			continue
		}

		r.read += int64(r.unread)
		r.unread = 0
		r.send()
		r.work(200 * time.Microsecond)
	}
}

// gain returns how many times as much is read in a while with a backlog as without one.
func gain(paced *reader, d time.Duration) float64 {
	eager := newReader(new(*paced.server))
	eager.readFor(d, false)

	paced.readFor(d, true)
	return float64(paced.read) / float64(eager.read)
}

func TestPacer_JoinsSmallMessagesOfBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReader(newServer())

		if got := gain(r, 5*time.Second); got < 2 {
			t.Errorf("got %.2f times the bytes, want at least 2", got)
		}
		if messages := int(r.received.bytes) / r.messageBytes; int(r.received.segments) > messages/4 {
			t.Errorf("got %d segments for %d messages, want at most a quarter", r.received.segments, messages)
		}
	})
}

func TestPacer_LeavesConnectionAloneWherePausesCannotHelp(t *testing.T) {
	tests := []struct {
		name   string
		change func(*server)
		behind bool
	}{
		{"caught up", func(*server) {}, false},
		{"distant server", func(s *server) { s.roundTrip = 2 * time.Millisecond }, true},
		{"wide rows", func(s *server) { s.messageBytes = 1400 }, true},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newReader(newServer())
				tt.change(r.server)

				r.readFor(2*time.Second, tt.behind)

				if r.pauses != 0 || r.resizes != 0 {
					t.Errorf("got %d pauses and %d resizes of the buffer, want none", r.pauses, r.resizes)
				}
			})
		})
	}
}

func TestPacer_EndsPauseAndRestoresBufferOnceCaughtUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReader(newServer())
		for r.pacer.ResumeAt(r.read, true).IsZero() {
			r.readFor(time.Microsecond, true)
		}

		before := r.pauses
		r.readFor(time.Second, false)

		if r.pauses != before || r.readBuffer != largeBuffer {
			t.Errorf("got %d further pauses and a buffer of %d, want none and %d", r.pauses-before, r.readBuffer, largeBuffer)
		}
	})
}

func TestPacer_RestoresBufferWhenRowsBecomeWide(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReader(newServer())
		r.readFor(time.Second, true)

		r.messageBytes = 5000
		r.readFor(3*pacedSpan, true)

		if r.readBuffer != largeBuffer {
			t.Errorf("got a buffer of %d, want %d", r.readBuffer, largeBuffer)
		}
	})
}

func TestPacer_BacksOffIfServerWaitsDuringPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReader(newServer())
		r.sendBuffer = 32 << 10

		if got := gain(r, 60*time.Second); got < 0.97 || r.pauses == 0 {
			t.Errorf("got %.2f times the bytes with %d pauses, want at least 0.97 after some", got, r.pauses)
		}
	})
}
