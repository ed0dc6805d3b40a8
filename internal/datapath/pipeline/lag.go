package pipeline

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/source"
)

// lagTracker measures how far publishing is behind the database. Batches are published in the order
// in which they are read, so the unpublished ones form a short queue.
type lagTracker struct {
	leased  bool               // this node holds the lease, as far as it knows
	pending []unpublishedBatch // in read order
	// oldestFromPreviousRun is the commit time of the oldest change that an earlier run read but
	// did not publish.
	oldestFromPreviousRun time.Time
	// caughtUpAt is the last time at which all changes were known to be published. If the pipeline
	// has not caught up yet, caughtUp is false and caughtUpAt is when this node acquired the lease.
	caughtUpAt time.Time
	caughtUp   bool
	// behind is the number of WAL or binlog bytes known to follow the newest batch, or -1 before
	// the first batch.
	lagBytes int64
	stream   source.Stream // nil if none is open
}

type unpublishedBatch struct {
	oldest time.Time // commit time of the batch's first change; zero without changes
	size   int64
}

// resetOnPipelineStart resets the tracker when the pipeline starts or restarts. If the pipeline
// last ran on this node too (sameNode), the age of its oldest unpublished change is kept, so that a
// restart does not hide the lag.
func (l *lagTracker) resetOnPipelineStart(sameNode bool, now time.Time) {
	if !l.leased || !sameNode {
		*l = lagTracker{leased: true, caughtUpAt: now, lagBytes: -1}
		return
	}

	if oldest := l.oldestUnpublishedCommitTime(); !oldest.IsZero() {
		l.oldestFromPreviousRun = oldest
	}
	l.pending = l.pending[:0]
	l.lagBytes = -1
}

// setStream sets the stream that reports how much WAL or binlog is still unread. It is nil if
// none is open.
func (l *lagTracker) setStream(stream source.Stream, now time.Time) {
	if l.stream != nil {
		if behind, since := l.unreadLogBytes(); behind == 0 && len(l.pending) == 0 {
			l.caughtUpAt = now
			l.caughtUp = true
		} else {
			l.caughtUpAt = timex.Later(l.caughtUpAt, since)
		}
	}

	l.stream = stream
	if stream == nil {
		l.lagBytes = -1
	}
}

func (l *lagTracker) recordReadBatch(b *source.Batch) {
	l.oldestFromPreviousRun = time.Time{}
	entry := unpublishedBatch{size: int64(b.Size())}
	if len(b.Changes) > 0 {
		entry.oldest = b.Changes[0].LocalTime()
	}
	l.pending = append(l.pending, entry)
	l.lagBytes = b.Behind
}

func (l *lagTracker) recordPublishedBatch(now time.Time) {
	if len(l.pending) > 0 {
		l.pending = append(l.pending[:0], l.pending[1:]...)
	}

	if len(l.pending) == 0 && l.lagBytes == 0 {
		l.caughtUpAt = now
		l.caughtUp = true
	}
}

// unreadLogBytes returns how many bytes of WAL or binlog are known to follow the last batch read,
// or -1 if that is unknown. since is the earliest time at which those bytes may have been written.
func (l *lagTracker) unreadLogBytes() (bytes int64, since time.Time) {
	if l.stream != nil {
		if bytes, since = l.stream.Behind(); bytes >= 0 {
			return bytes, since
		}
	}
	return l.lagBytes, time.Time{}
}

// unpublishedLogBytes returns the size of the unpublished WAL or binlog, or -1 if it is unknown.
func (l *lagTracker) unpublishedLogBytes() int64 {
	total, _ := l.unreadLogBytes()
	if !l.leased || total < 0 {
		return -1
	}
	for _, p := range l.pending {
		total += p.size
	}
	return total
}

// lagSeconds returns the age of the oldest unpublished change; -1 if it is not known.
func (l *lagTracker) lagSeconds(now time.Time) float64 {
	if !l.leased {
		return -1
	}

	since := l.oldestUnpublishedCommitTime()
	if since.IsZero() {
		since = l.oldestFromPreviousRun
	}

	if since.IsZero() {
		behind, first := l.unreadLogBytes()
		if behind == 0 {
			return 0
		}
		since = timex.Later(l.caughtUpAt, first)
	}

	// The offset of the database's clock is only an estimate.
	return max(0, now.Sub(since).Seconds())
}

// replicaLag returns how far the open stream's server is behind its own primary.
func (l *lagTracker) replicaLag() time.Duration {
	if stream, ok := l.stream.(source.ReplicaLagReporter); ok {
		return stream.ReplicaLag()
	}
	return 0
}

// totalLagSeconds is lagSeconds, counted from the commit on the primary.
func (l *lagTracker) totalLagSeconds(now time.Time) float64 {
	own := l.lagSeconds(now)
	if own < 0 {
		return own
	}
	return own + l.replicaLag().Seconds()
}

// isLagMeasured reports whether the result of lagSeconds is a real measurement. A measurement needs
// the commit time of an unpublished change, or a time at which the pipeline was caught up. Without
// either, lagSeconds only counts from when this node took over the pipeline, and the real lag may
// be much larger.
func (l *lagTracker) isLagMeasured() bool {
	return l.caughtUp || !l.oldestFromPreviousRun.IsZero() || !l.oldestUnpublishedCommitTime().IsZero()
}

// oldestUnpublishedCommitTime returns the commit time of the oldest change that this run has read
// and not published.
func (l *lagTracker) oldestUnpublishedCommitTime() time.Time {
	for _, p := range l.pending {
		if !p.oldest.IsZero() {
			return p.oldest
		}
	}
	return time.Time{}
}
