package delayer

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/histogram"
)

// Counts holds the statistics of one topic's delay messages. The fields Waiting, NextDue,
// Settled and Overdue cover the whole consumer group, as of the last time its offsets were fetched.
type Counts struct {
	Topic                   string
	Resent, Collapsed, Lost uint64 // by this process, since it started
	// Late measures the seconds from the end of a message's delay until Kafka acknowledged the
	// resent copy. Like NextDue and Overdue, it allows for the turn of many busy partitions.
	Late    histogram.Histogram
	Waiting int64     // records after the committed offsets (an upper bound); -1 if unknown
	NextDue time.Time // when the next message is due; zero if none is known
	// Settled is true if nothing is left to resend. That requires that the consumer group has
	// committed the end offsets from the previous poll, and that no member has a message buffered.
	// Waiting == 0 cannot replace Settled, because Waiting also counts new records that need no
	// resending.
	Settled bool
	// Overdue is how long ago the next message should have been resent. While the offsets cannot be
	// fetched, the delayer assumes that nothing is resent, so Overdue keeps growing.
	Overdue time.Duration
}

// Status holds the state of a delayer across its runs. It is safe for concurrent use.
type Status struct {
	log *slog.Logger

	mu         sync.Mutex
	topics     map[string]*Counts
	err        error
	stallErr   error     // why publishing is blocked
	pollErr    error     // why the last offset poll failed; the counts are stale
	joinErr    error     // why the member is not in its group
	leaderless error     // partitions without a leader, as of the last offset poll
	fetchErr   error     // why fetching a partition fails
	polledAt   time.Time // when an offset poll last succeeded
	// When a partition's undecodable records were last logged.
	unreadable map[rdkafka.PartitionKey]time.Time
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
		if s.pollErr != nil && !c.NextDue.IsZero() { // no member can resend messages meanwhile
			c.Overdue += time.Since(s.polledAt)
		}
		c.Overdue = max(0, c.Overdue)
		counts = append(counts, c)
	}

	return counts, cmp.Or(s.stallErr, s.err, s.pollErr, s.joinErr, s.leaderless, s.fetchErr)
}

// SetError sets the error that Snapshot returns; nil clears it. A timeout does not replace an
// authentication error.
func (s *Status) SetError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = rdkafka.MoreInformativeError(s.err, err)
}

// SetStallError sets the error that blocks publishing; nil clears it. Snapshot prefers it to other
// errors.
func (s *Status) SetStallError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stallErr = err
}

// setJoinError sets why the member is not in its group; nil clears it.
func (s *Status) setJoinError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.joinErr = err
}

// setFetchError sets the current fetch error; nil clears it.
func (s *Status) setFetchError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fetchErr = err
}

// countsFor returns the topic's counts, creating them if necessary. The caller holds s.mu.
func (s *Status) countsFor(topic string) *Counts {
	c := s.topics[topic]
	if c == nil {
		c = &Counts{Topic: topic, Late: histogram.New(), Waiting: -1}
		s.topics[topic] = c
	}
	return c
}

// countResentMessages counts the messages of a batch that was acknowledged just now. They count as
// late only after allowance milliseconds.
func (s *Status) countResentMessages(b *batch, now clockReading, allowance int64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	var c *Counts
	for i := range b.messages {
		if c == nil || c.Topic != b.messages[i].Topic {
			c = s.countsFor(b.messages[i].Topic)
		}
		c.Resent++
		late := now.nowOnRecordClock(b.due[i].isLogAppendTime) - b.due[i].at - allowance
		c.Late.Observe(float64(max(0, late))/1000, 1)
	}

	for topic, n := range b.collapsed {
		s.countsFor(topic).Collapsed += n
	}
}

// countLostMessages counts messages that will not be resent.
func (s *Status) countLostMessages(topic string, n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.countsFor(topic).Lost += uint64(n)
}

// setPollError sets the error of a failed offset poll.
func (s *Status) setPollError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pollErr = err
}

// setPollResult stores the result of an offset poll: each topic's backlog, and the error for
// leaderless partitions, if any. It drops the topics that are not in found.
func (s *Status) setPollResult(found map[string]Counts, leaderless error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.pollErr = nil
	s.leaderless = leaderless
	s.polledAt = time.Now()

	for topic, b := range found {
		c := s.countsFor(topic)
		c.Waiting = b.Waiting
		c.NextDue = b.NextDue
		c.Overdue = b.Overdue
		c.Settled = b.Settled
	}

	maps.DeleteFunc(s.topics, func(topic string, _ *Counts) bool {
		_, ok := found[topic]
		return !ok
	})
	maps.DeleteFunc(s.unreadable, func(p rdkafka.PartitionKey, _ time.Time) bool { return s.topics[p.Topic] == nil })
}

// undecodableLogInterval is the minimum interval between logs of a partition's undecodable records.
const undecodableLogInterval = time.Minute

// logUndecodableRecord logs a record that has a "delay" header but cannot be decoded, and so cannot
// be resent. It logs at most once a minute for each partition.
func (s *Status) logUndecodableRecord(topic string, partition int32, err error) {
	s.mu.Lock()
	key := rdkafka.KeyOf(topic, partition)
	last, logged := s.unreadable[key]
	shouldLog := !logged || time.Since(last) > undecodableLogInterval
	if shouldLog {
		s.unreadable[key] = time.Now()
	}
	s.mu.Unlock()

	if shouldLog {
		s.log.Warn("a record was skipped, because it has a \"delay\" header but is not a kafkasync message",
			"topic", topic, "partition", partition, "err", err)
	}
}
