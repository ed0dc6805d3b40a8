package mysql

import (
	"math"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/resume"
)

// rememberStart records what the next stream must know if this one reads no transaction. An earlier
// stream may have published anything up to the end of the binlog.
func (s *stream) rememberStart(from *resume.Start, end binlog.Position) {
	member := from.Role.Galera
	s.published = resume.Published{End: end.Encode()}
	s.readAhead.Set(s.published)

	s.marks.record(member.MarkIfNeeded(), time.Now())

	if member.On && binlog.SavedOrigin(s.memory).Server != s.serverID {
		s.saveOrigin(binlog.TransactionEnd{File: binlog.UnreadFile, Offset: binlog.FirstOffset})
	}
}

func (s *stream) saveOrigin(e binlog.TransactionEnd) {
	if e.File != "" {
		read := binlog.FilePosition{Server: s.serverID, File: e.File, Offset: uint32(min(e.Offset, math.MaxUint32))}
		binlog.Origin{FilePosition: read, Mark: s.marks.minutesAgo()}.Save(s.memory)
	}
}

// trackReadAhead records the progress of a batch. A transaction that still waits for a
// semi-synchronous replica does not count: no query has seen it, so its loss leaves nothing stale.
func (s *stream) trackReadAhead(b *source.Batch) {
	s.pastStart = s.pastStart || s.coverage.CaughtUp
	if s.pastStart && b.Pos != "" {
		s.published = resume.Published{End: b.Pos}
	}

	if n := len(b.Changes); n > 0 && (b.Pos == "" || s.cursor.tx.containsChange(&b.Changes[n-1])) && !s.semiSync.isEnabled() {
		s.published.Open = b.Changes[n-1].Place
	}

	s.readAhead.Set(s.published)
}

// markHistory keeps a mark that is five to ten minutes old, or else the oldest one known.
type markHistory struct {
	mu            sync.Mutex
	earlier, next binlog.GaleraMark
	since         time.Time // when next was recorded
}

func (h *markHistory) record(m binlog.GaleraMark, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()

	switch {
	case m.Cluster != h.earlier.Cluster:
		h.earlier = m
		h.next = m
		h.since = now
	case h.since.IsZero():
		h.next = m
		h.since = now
	case now.Sub(h.since) >= 5*time.Minute:
		h.earlier = h.next
		h.next = m
		h.since = now
	}
}

func (h *markHistory) minutesAgo() binlog.GaleraMark {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.earlier
}
