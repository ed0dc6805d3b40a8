package grouptest

import (
	"context"
	"sync"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
)

// Scanner implements scan.Trimmer.
type Scanner struct {
	Kafka *Kafka

	mu      sync.Mutex
	refusal error
	fetches int

	deleteRefusal error
}

// RefuseDeletes makes DeleteRecords fail with err, or succeed again if err is nil.
func (s *Scanner) RefuseDeletes(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.deleteRefusal = err
}

// DeleteRecords implements scan.Trimmer.
func (s *Scanner) DeleteRecords(_ context.Context, before []rdkafka.Position) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.deleteRefusal != nil {
		return s.deleteRefusal
	}

	for _, at := range before {
		s.Kafka.DeleteRecordsBefore(at.Topic, at.Partition, at.Offset)
	}
	return nil
}

// Refuse makes Read fail with err, or succeed again if err is nil.
func (s *Scanner) Refuse(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refusal = err
}

// Fetches returns how many ranges Read has been asked for.
func (s *Scanner) Fetches() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fetches
}

// Partitions implements scan.Reader.
func (s *Scanner) Partitions(_ context.Context, names ...string) (found []group.Partition, _ error) {
	s.Kafka.InspectTopics(func(topics map[string]*Topic) {
		for _, name := range names {
			t := topics[name]
			if t == nil {
				continue
			}

			for i, p := range t.Partitions {
				found = append(found, group.Partition{
					Topic: name, ID: t.ID, Number: int32(i), Begin: p.Begin, End: p.End(), Leaderless: p.Led != nil,
				})
			}
		}
	})
	return found, nil
}

// Read implements scan.Reader.
func (s *Scanner) Read(_ context.Context, ranges []scan.Range, visit scan.Visit) error {
	s.mu.Lock()
	s.fetches += len(ranges)
	refusal := s.refusal
	s.mu.Unlock()

	for i := range ranges {
		if refusal != nil {
			return refusal
		}
		s.readRange(&ranges[i], func(r *group.Record) bool { return visit(i, r) })
	}
	return nil
}

func (s *Scanner) readRange(r *scan.Range, visit func(*group.Record) bool) {
	for _, stored := range s.Kafka.PartitionRecords(r.Topic, r.Number) {
		if stored.Offset < r.From || stored.Offset >= r.To {
			continue
		}

		record := group.Record{Offset: stored.Offset, Written: stored.Written, Key: stored.Key, Value: stored.Value}
		for _, h := range stored.Headers {
			record.Headers = append(record.Headers, group.Header{Name: []byte(h.Key), Value: h.Value})
		}

		r.From = stored.Offset + 1
		if !visit(&record) {
			return
		}
	}
}

// Close implements scan.Reader.
func (*Scanner) Close() {}
