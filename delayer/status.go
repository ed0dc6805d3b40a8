package delayer

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/histogram"
	"github.com/kafkasync/kafkasync/internal/rdkafka"
)

// Counts describes the delay messages of one topic. Waiting, NextDue, Settled and Overdue are those of the whole group, as the
// last offset poll has found them.
type Counts struct {
	Topic                   string
	Resent, Collapsed, Lost uint64 // by this process, since it started
	// Late is how many seconds after they were due messages were acknowledged.
	Late    histogram.Histogram
	Waiting int64     // the records after the committed offsets, an upper bound; -1: not known yet
	NextDue time.Time // when the next message is due; zero: none is known to wait
	// Settled is true if no message waits: the group has committed the topic's end of the offset poll before, and no member holds a
	// message. Waiting does not show that, because it is hardly ever 0 while other records are written to the topic.
	Settled bool
	// Overdue is how late the next message is. It grows while Kafka does not answer the offset poll.
	Overdue time.Duration
}

// Status holds the state of a delayer across its runs. Its methods may be called from any goroutine.
type Status struct {
	log *slog.Logger

	mu         sync.Mutex
	topics     map[string]*Counts
	err        error
	stallErr   error                              // why Kafka does not take the messages that are due
	pollErr    error                              // why the last offset poll failed: the counts are older
	leaderless error                              // why the messages of some partitions wait, as of the last offset poll
	fetchErr   error                              // why Kafka gives no records of a partition
	polledAt   time.Time                          // when an offset poll last succeeded
	unreadable map[rdkafka.PartitionKey]time.Time // when a partition's undecodable records were last logged
}

func newStatus(log *slog.Logger) *Status {
	return &Status{log: log, topics: map[string]*Counts{}, unreadable: map[rdkafka.PartitionKey]time.Time{}}
}

// Snapshot returns the current counts, sorted by topic, and the current error.
func (s *Status) Snapshot() ([]Counts, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var counts []Counts
	for _, name := range slices.Sorted(maps.Keys(s.topics)) {
		c := *s.topics[name]
		c.Late = c.Late.Clone()
		if s.pollErr != nil && !c.NextDue.IsZero() { // no member can re-send messages meanwhile
			c.Overdue += time.Since(s.polledAt)
		}
		c.Overdue = max(0, c.Overdue)
		counts = append(counts, c)
	}
	return counts, cmp.Or(s.stallErr, s.err, s.pollErr, s.leaderless, s.fetchErr)
}

// SetError sets the error that Snapshot returns; nil clears it. A timeout does not replace a refused login.
func (s *Status) SetError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = rdkafka.Latest(s.err, err)
}

// Stalled sets the error for which publishing waits; nil clears it. Snapshot prefers it to other errors.
func (s *Status) Stalled(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stallErr = err
}

// fetchFailed sets the error for which the records of a partition do not come; nil clears it.
func (s *Status) fetchFailed(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fetchErr = err
}

// of returns the topic's counts. The caller holds s.mu.
func (s *Status) of(topic string) *Counts {
	c := s.topics[topic]
	if c == nil {
		c = &Counts{Topic: topic, Late: histogram.New(), Waiting: -1}
		s.topics[topic] = c
	}
	return c
}

// acked counts the messages of a batch that was acknowledged just now.
func (s *Status) acked(b *batch, now reading) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var c *Counts
	for i := range b.messages {
		if c == nil || c.Topic != b.messages[i].Topic {
			c = s.of(b.messages[i].Topic)
		}
		c.Resent++
		c.Late.Observe(float64(max(0, now.timeFor(b.due[i].appended)-b.due[i].at))/1000, 1)
	}
	for topic, n := range b.collapsed {
		s.of(topic).Collapsed += n
	}
}

// lost counts messages that will not be re-sent.
func (s *Status) lost(topic string, n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.of(topic).Lost += uint64(n)
}

// pollFailed sets the error of a failed offset poll.
func (s *Status) pollFailed(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pollErr = err
}

// polled sets the result of an offset poll: the backlog of each topic, and the error for partitions without a leader, or nil. It drops topics
// that found does not have.
func (s *Status) polled(found map[string]backlog, leaderless error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pollErr, s.leaderless, s.polledAt = nil, leaderless, time.Now()
	for topic, b := range found {
		c := s.of(topic)
		c.Waiting, c.NextDue, c.Overdue, c.Settled = b.waiting, b.next, b.overdue, b.settled
	}
	maps.DeleteFunc(s.topics, func(topic string, _ *Counts) bool {
		_, ok := found[topic]
		return !ok
	})
}

// unreadableEvery is how often undecodable records of a partition are logged at most.
const unreadableEvery = time.Minute

// reportUnreadable logs a record that has the delay and cannot be decoded. There is no message in it that could be re-sent.
func (s *Status) reportUnreadable(topic string, partition int32, err error) {
	s.mu.Lock()
	place := rdkafka.KeyOf(topic, partition)
	last, told := s.unreadable[place]
	tell := !told || time.Since(last) > unreadableEvery
	if tell {
		s.unreadable[place] = time.Now()
	}
	s.mu.Unlock()
	if tell {
		s.log.Warn("a record was skipped, because it has a \"delay\" header but is not a kafkasync message",
			"topic", topic, "partition", partition, "err", err)
	}
}
