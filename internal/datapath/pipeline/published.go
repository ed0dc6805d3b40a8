package pipeline

import (
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

// maxUsualSilence is how long a healthy server may send nothing: see source.SilenceReporter.
const maxUsualSilence = time.Second + wait.MaxStall

// runProgress is what the current run has proved. Unlike the lag, it assumes nothing about earlier
// runs, whose unfinished lookups this run has to repeat. Status.mu guards it.
type runProgress struct {
	before   time.Time       // every earlier commit is published
	position source.Position // see Status.PublishedPosition

	visibility *visibilityWatch // nil unless the run streams

	logWaits int // how many calls of AwaitLogEnd are waiting

	// The oldest commits whose touches are collected in memory, and are being stored in Raft.
	touchesCollected, touchesStoring time.Time

	topics  map[string]string  // by table
	ends    map[string][]int64 // by topic; nil until Kafka has answered. Replaced, never modified
	sinks   []*sink.Sink       // the open ones
	counted uint64             // Status.messages when ends was last updated
}

// OldestUnpublished returns the time of the oldest commit that this run may not have published, or
// now if it has published all. It returns the zero time if the run has no evidence. If the database
// is a replica, the time is that of the commit on its primary.
func (s *Status) OldestUnpublished(now time.Time) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.state != Streaming || !s.lag.leased {
		return time.Time{}
	}

	oldest := s.lag.oldestUnpublishedCommitTime()
	if oldest.IsZero() {
		oldest = s.oldestUnread(now)
	}

	for _, touched := range []time.Time{s.run.touchesCollected, s.run.touchesStoring} {
		if !touched.IsZero() && touched.Before(oldest) {
			oldest = touched
		}
	}

	if oldest.IsZero() {
		return oldest
	}
	return oldest.Add(-s.lag.replicaLag())
}

func (s *Status) oldestUnread(now time.Time) time.Time {
	behind, caughtUp := s.lag.unreadLogBytes()
	if behind != 0 {
		return timex.Later(caughtUp, s.run.before)
	}

	// A server that is cut off cannot say that it has more.
	if stream := s.lag.stream; stream != nil && stream.Silence() > maxUsualSilence {
		return now.Add(-stream.Silence())
	}
	return now
}

// PublishedPosition returns the position up to which Kafka has the messages and Raft the touches,
// or "". It is ahead of the checkpoint while lookups hold the checkpoint back.
func (s *Status) PublishedPosition() source.Position {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.run.position
}

// PublishedOffsets returns each topic's end offsets, below which lies every message that any run
// has published so far, and the topic of each table. Both are nil until Kafka has answered this
// run. The caller must not modify them.
func (s *Status) PublishedOffsets() (ends map[string][]int64, topics map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.run.counted != s.messages {
		s.collectAckedOffsets()
	}
	return s.run.ends, s.run.topics
}

func (s *Status) collectAckedOffsets() {
	if s.run.ends == nil {
		return
	}

	ends := maps.Clone(s.run.ends)
	for _, producer := range s.run.sinks {
		for _, t := range (*producer).AckedEndOffsets() {
			ends[t.Name] = highestOffsets(ends[t.Name], t.Ends)
		}
	}
	s.run.ends = ends
	s.run.counted = s.messages
}

func highestOffsets(a, b []int64) []int64 {
	highest := make([]int64, max(len(a), len(b)))
	copy(highest, a)
	for partition, end := range b {
		highest[partition] = max(highest[partition], end)
	}
	return highest
}

// recordFetchedTopics records what Kafka has said about the topics. Only the run's first offsets
// count, because the later ones also cover delay messages.
func (s *Status) recordFetchedTopics(known map[string]sink.Topic, topicsByTable map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.run.topics = topicsByTable
	if s.run.ends != nil {
		return
	}

	s.run.ends = make(map[string][]int64, len(known))
	for name, t := range known {
		s.run.ends[name] = slices.Clone(t.Ends)
	}
	s.collectAckedOffsets()
}

// watchSink adds a sink's acknowledgements to PublishedOffsets. The caller calls unwatch before it
// closes the sink.
func (s *Status) watchSink(producer sink.Sink) (unwatch func()) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.run.sinks = append(s.run.sinks, &producer) // not every sink can be compared

	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()

		s.collectAckedOffsets()
		s.run.sinks = slices.DeleteFunc(s.run.sinks, func(open *sink.Sink) bool { return open == &producer })
	}
}

// recordTouches records that the touches of a batch wait for the next checkpoint.
func (s *Status) recordTouches(b *source.Batch) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.run.touchesCollected.IsZero() {
		s.run.touchesCollected = b.Changes[0].LocalTime()
	}
}

// recordStoringTouches records that the collected touches are about to be stored.
func (s *Status) recordStoringTouches() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.run.touchesStoring = s.run.touchesCollected
	s.run.touchesCollected = time.Time{}
}

// recordStoredTouches records that Raft has the touches of all changes up to a published position.
func (s *Status) recordStoredTouches(published source.Position) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.run.touchesStoring = time.Time{}
	s.run.position = published
}
