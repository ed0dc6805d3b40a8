// Package coalesce makes a server's kernel join small messages into large TCP segments.
//
// A walsender writes each message by itself, with TCP_NODELAY. If the reader keeps up, each message
// becomes a segment, and sending those takes longer than decoding the WAL. The kernel joins
// messages only while it may not send. So a reader with a backlog shrinks its receive buffer, and
// pauses until that has been full for a while.
package coalesce

import (
	"net"
	"time"
)

const (
	// lookBytes is how much is read between two looks at the socket's counters.
	lookBytes = 16 << 10
	// Segments are small if at least minSegments of them average less than smallSegmentBytes.
	minSegments, smallSegmentBytes = 32, 1024

	// A pause lasts as long as reading pauseBytes took before. Meanwhile the server fills
	// smallBuffer several times over, but not a usual send buffer.
	pauseBytes, maxPause = 8 * smallBuffer, 50 * time.Millisecond

	// smallBuffer must hold a whole segment, which has 64 KiB on loopback. Otherwise the server
	// sends only when it probes the window, five times a second.
	smallBuffer = 64 << 10
	// Setting the buffer's size ends the kernel's tuning of it. So it is set only if the server is
	// so near that largeBuffer, which Linux allows by default, carries 200 MB a second.
	largeBuffer, maxRoundTrip = 208 << 10, time.Millisecond

	// A server with a small send buffer waits during a pause. So the rate is measured for
	// a shortSpan beforehand, and must not fall below minGain times that in any pacedSpan.
	shortSpan, pacedSpan = 100 * time.Millisecond, 500 * time.Millisecond
	minGain              = 0.9
	// If it falls, the next attempt waits, and waits four times as long after each further failure.
	minBackoff, maxBackoff = 2 * time.Second, 2 * time.Minute
)

// counters describe what a socket has received so far.
type counters struct {
	bytes     uint64
	segments  uint32 // wraps around
	roundTrip time.Duration
}

// socket is the receiving end of a TCP connection. Its methods fail only once it is closed, which
// the next read reports.
type socket interface {
	counters() counters
	setReadBuffer(bytes int)
}

type phase int

const (
	off       phase = iota
	measuring       // the baseline
	// While the server uses up the window that it was offered before, a pause would drop segments.
	shrinking
	pacing
)

// Pacer says when the reader of a connection pauses. It is not safe for concurrent use.
type Pacer struct {
	socket socket // nil if the connection is never paced

	phase    phase
	lookedAt int64    // bytes read at the last look
	seen     counters // at the last look that found enough segments to judge
	resumeAt time.Time

	span     span
	baseline float64 // bytes a second without pauses

	backoff time.Duration
	retryAt time.Time
}

// span is the time over which a rate is measured.
type span struct {
	began  time.Time
	read   int64 // bytes read by then
	paused bool
}

// NewPacer returns the pacer of a connection. It never pauses except for TCP on Linux.
func NewPacer(conn net.Conn) *Pacer { return &Pacer{socket: socketOf(conn)} }

// ResumeAt is called before each read, with the number of bytes that were read so far, and whether
// a backlog follows them. It returns the time until which the read waits, or zero.
func (p *Pacer) ResumeAt(read int64, behind bool) time.Time {
	switch {
	case !behind || p.socket == nil:
		p.stop()
	case !p.resumeAt.IsZero():
		p.endPauseIfDue()
	case read-p.lookedAt >= lookBytes:
		p.lookedAt = read
		p.look(time.Now())
	}
	return p.resumeAt
}

func (p *Pacer) endPauseIfDue() {
	if time.Now().Before(p.resumeAt) {
		return
	}

	// The segments that have filled the buffer were small, but say nothing about those that follow.
	p.seen = p.socket.counters()
	p.resumeAt = time.Time{}
}

// look moves to the next phase if it is due, and pauses if the server's send buffer is empty.
func (p *Pacer) look(now time.Time) {
	small := p.areSegmentsSmall()
	elapsed := now.Sub(p.span.began)

	switch {
	case p.phase == off && small && p.seen.roundTrip <= maxRoundTrip && !now.Before(p.retryAt):
		p.begin(measuring, now)
	case p.phase == measuring && elapsed >= shortSpan:
		p.baseline = p.rate(elapsed)
		p.socket.setReadBuffer(smallBuffer)
		p.begin(shrinking, now)
	case p.phase == shrinking && elapsed >= shortSpan:
		p.phase = pacing
	case p.phase == pacing && elapsed >= pacedSpan:
		p.judge(now, elapsed)
	}

	if p.phase == pacing && small {
		p.span.paused = true
		p.resumeAt = now.Add(min(maxPause, time.Duration(pauseBytes/p.baseline*float64(time.Second))))
	}
}

// areSegmentsSmall judges the segments that have arrived since it last could.
func (p *Pacer) areSegmentsSmall() bool {
	now := p.socket.counters()
	bytes, segments := now.bytes-p.seen.bytes, uint64(now.segments-p.seen.segments)

	small := bytes < segments*smallSegmentBytes
	if small && segments < minSegments {
		return false
	}

	p.seen = now
	return small
}

// judge ends a span of pacing, and begins another if the pauses were needed and did no harm.
func (p *Pacer) judge(now time.Time, elapsed time.Duration) {
	switch {
	case p.rate(elapsed) < minGain*p.baseline:
		p.backoff = min(max(4*p.backoff, minBackoff), maxBackoff)
		p.retryAt = now.Add(p.backoff)
		p.stop()
	case !p.span.paused: // the rows are wide, or the reader is the limit
		p.stop()
	default:
		p.backoff = 0
		p.begin(pacing, now)
	}
}

func (p *Pacer) begin(next phase, now time.Time) {
	p.phase = next
	p.span = span{began: now, read: p.lookedAt}
}

// rate returns the bytes a second of the current span.
func (p *Pacer) rate(elapsed time.Duration) float64 {
	return float64(p.lookedAt-p.span.read) / elapsed.Seconds()
}

func (p *Pacer) stop() {
	if p.phase >= shrinking {
		p.socket.setReadBuffer(largeBuffer)
	}

	p.phase = off
	p.resumeAt = time.Time{}
}
