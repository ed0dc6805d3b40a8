package consumer

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// Status describes the state of a consumer in this process.
type Status struct {
	// Partitions lists the partitions that are assigned to this process.
	Partitions []PartitionStatus
	// Buried is how many messages this process has sent to the dead-letter topic.
	Buried int64
	// Handled is how many messages the handler has finished, without duplicates and early calls.
	Handled int64
	// Calls is how many handler calls have returned, and CallTime how long they took together.
	Calls    int64
	CallTime time.Duration
	// Joined is true while Run is active, and the group has given this process its share of the
	// partitions. The share may be empty.
	Joined bool
	// Err is an error of the whole consumer, or nil: Kafka is unreachable, a topic does not exist,
	// a partition has no owner, or Run has failed.
	Err error
}

// PartitionStatus describes the progress of one partition.
type PartitionStatus struct {
	Topic     string
	Partition int32
	Done      int64 // all messages before this offset are done
	// Lag is how many messages follow Done. The end of the partition may be up to 10 s old.
	Lag int64
	// Failing is the current batch's last error, Attempts is how often the batch has failed, and
	// Since is when it first failed. They are zero if it has not failed. While fetching fails, they
	// describe the fetch errors.
	Failing  error
	Attempts int
	Since    time.Time
	// Stuck is true while the partition's handler call has been running for a minute or more. It is
	// also true while a handler call from an earlier assignment of the partition is still running.
	Stuck bool
}

// Status returns the current state. Any goroutine may call it at any time.
func (c *Consumer) Status() Status { return c.status.snapshot() }

// HealthHandler returns a health check for an HTTP server. It answers 200 while messages can flow,
// and otherwise 503 with the reason: Status has an Err, the consumer has not joined its group, or a
// partition has been stuck or failing for a minute.
//
// Use it for alerts or readiness. A restart cures few of these causes, so it makes a poor liveness
// probe.
func (c *Consumer) HealthHandler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if err := c.Status().problem(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, "ok\n") // fails only if the client has disconnected
	})
}

func (s Status) problem() error {
	switch {
	case s.Err != nil:
		return s.Err
	case !s.Joined:
		return errors.New("the consumer is not a member of its group")
	}

	for i := range s.Partitions {
		switch p := &s.Partitions[i]; {
		case p.Stuck:
			return fmt.Errorf("the handler of partition %d of topic %s is stuck", p.Partition, p.Topic)
		case p.Failing != nil && time.Since(p.Since) >= stuckAfter:
			return fmt.Errorf("partition %d of topic %s keeps failing: %w", p.Partition, p.Topic, p.Failing)
		}
	}
	return nil
}

type status struct {
	mu         sync.Mutex
	totals     Status                              // without Partitions; Err is the last error of Kafka
	errAt      time.Time                           // when totals.Err was set
	partitions map[rdkafka.PartitionKey]*partition // replaced, never modified
	ended      error                               // why Run has failed
	// unread says why partitions of unreadTopic are not read. Unlike totals.Err, it outlasts
	// commits.
	unread      error
	unreadTopic string
}

// update changes or reads fields under the lock.
func (s *status) update(change func(*status)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(s)
}

func (s *status) snapshot() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.totals
	all.Err = cmp.Or(s.ended, all.Err, s.unread)

	for _, p := range s.partitions {
		all.Partitions = append(all.Partitions, p.status())
	}

	slices.SortFunc(all.Partitions, func(a, b PartitionStatus) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return all
}

func (s *status) setError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.totals.Err = rdkafka.MoreInformativeError(s.totals.Err, err)
	s.errAt = time.Now()
}

// errorIfOlderThan returns the error shown in Status, or nil if that error was set after t.
func (s *status) errorIfOlderThan(t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.errAt.After(t) {
		return nil
	}
	return s.totals.Err
}

func (s *status) setAssignment(joined bool, partitions map[rdkafka.PartitionKey]*partition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for at := range partitions {
		if at.Topic == s.unreadTopic && s.partitions[at] == nil {
			s.unread = nil
		}
	}

	s.totals.Joined = joined
	s.partitions = partitions
}

// failing holds the fields of PartitionStatus that describe a failure.
type failing struct {
	err      error
	attempts int
	since    time.Time
}

func (p *partition) recordFailure(attempts int, err error) {
	first := cmp.Or(p.failing.Load(), &failing{since: time.Now()})
	p.failing.Store(&failing{err, attempts, first.since})
}

func (p *partition) status() PartitionStatus {
	f := cmp.Or(p.failing.Load(), &failing{})
	done := p.done.Load()
	isStuck := func(called *time.Time) bool { return called != nil && time.Since(*called) >= stuckAfter }
	return PartitionStatus{
		Topic:     p.Topic,
		Partition: p.Number,
		Done:      done,
		Lag:       max(0, p.knownEnd.Load()-done),
		Failing:   f.err,
		Attempts:  f.attempts,
		Since:     f.since,
		Stuck:     p.blocked.Load() || isStuck(p.handlerStartedAt.Load()) || isStuck(p.earlyStartedAt.Load()),
	}
}
