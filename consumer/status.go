package consumer

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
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
	// Err is an error that does not belong to a partition, such as Kafka being unreachable, or nil.
	Err error
}

// PartitionStatus describes the progress of one partition.
type PartitionStatus struct {
	Topic     string
	Partition int32
	Done      int64 // all messages before this offset are done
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

type status struct {
	handled atomic.Int64

	mu          sync.Mutex
	partitions  map[*partition]*PartitionStatus
	deadLetters int64
	calls       int64
	callTime    time.Duration
	err         error
	errAt       time.Time // when err was set
}

func newStatus() *status { return &status{partitions: map[*partition]*PartitionStatus{}} }

func (s *status) snapshot() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := Status{Buried: s.deadLetters, Handled: s.handled.Load(), Calls: s.calls, CallTime: s.callTime, Err: s.err}
	for p, one := range s.partitions {
		one := *one
		one.Done = p.done.Load()
		for _, called := range []*time.Time{p.handlerStartedAt.Load(), p.earlyStartedAt.Load()} {
			one.Stuck = one.Stuck || called != nil && time.Since(*called) >= stuckAfter
		}
		all.Partitions = append(all.Partitions, one)
	}
	slices.SortFunc(all.Partitions, func(a, b PartitionStatus) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return all
}

func (s *status) setError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err, s.errAt = rdkafka.MoreInformativeError(s.err, err), time.Now()
}

// errorIfOlderThan returns the error shown in Status, or nil if that error was set after t.
func (s *status) errorIfOlderThan(t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.errAt.After(t) {
		return nil
	}
	return s.err
}

func (s *status) trackAssignedPartition(p *partition, oldHandlerRunning bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.partitions[p] = &PartitionStatus{Topic: p.Topic, Partition: p.Number, Stuck: oldHandlerRunning}
}

func (s *status) removePartition(p *partition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.partitions, p)
}

// markPartitionNotStuck clears a partition's Stuck flag, once the handler call left over from the
// partition's previous assignment has returned.
func (s *status) markPartitionNotStuck(at rdkafka.PartitionKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for p, one := range s.partitions {
		if p.PartitionKey == at {
			one.Stuck = false
		}
	}
}

func (s *status) recordFailure(of *partition, attempts int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.partitions[of]
	if p == nil {
		return // the partition was revoked meanwhile
	}
	if p.Attempts == 0 {
		p.Since = time.Now()
	}
	p.Failing, p.Attempts = err, attempts
}

func (s *status) clearFailure(of *partition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.partitions[of]; p != nil && p.Attempts > 0 {
		p.Failing, p.Attempts, p.Since = nil, 0, time.Time{}
	}
}

func (s *status) addDeadLetters(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.deadLetters += int64(n)
}

func (s *status) countCall(began time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls, s.callTime = s.calls+1, s.callTime+time.Since(began)
}
