// Package scan reads and deletes ranges of records from outside any consumer group.
package scan

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Range holds the offsets [From, To) of a partition.
type Range struct {
	rdkafka.PartitionKey

	From, To int64
}

// Visit gets a record of the range with the given index, and returns whether to read on in that
// range. The record is valid only during the call.
type Visit func(index int, r *group.Record) (more bool)

// Reader reads topics.
type Reader interface {
	// Partitions returns the start and end offsets of the topics' partitions, including leaderless
	// ones. It returns none for a topic that does not exist.
	Partitions(ctx context.Context, topics ...string) ([]group.Partition, error)
	// Read visits the records of distinct partitions, and moves each From past what it has read. A
	// partition that fails does not stop the others.
	Read(ctx context.Context, ranges []Range, visit Visit) error
	// Close frees the connections. A later call opens new ones.
	Close()
}

// Trimmer is a Reader that can also delete records.
type Trimmer interface {
	Reader
	// DeleteRecords deletes the records before the given offsets.
	DeleteRecords(ctx context.Context, before []rdkafka.Position) error
}

// Kafka implements Trimmer with librdkafka. It fetches nothing between two calls of Read, and is safe
// for concurrent use.
type Kafka struct {
	Brokers    []string
	Properties map[string]string
	Token      rdkafka.TokenFunc
	// Group is never joined, but librdkafka needs one, and a broker may log that it is denied.
	Group string

	mu    sync.Mutex
	admin *rdkafka.Admin // nil until it is needed
}

const clientID = "kafkasync-scan"

// Partitions implements Reader.
func (k *Kafka) Partitions(ctx context.Context, topics ...string) (found []group.Partition, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()

	if err := k.openLocked(); err != nil {
		return nil, err
	}

	offsets := &rdkafka.Offsets{Admin: k.admin, KeepLeaderless: true}
	found, err = offsets.FetchEndOffsets(ctx, topics)
	if !rdkafka.IsConclusive(err) { // a new client might do better
		k.closeLocked()
	}
	return found, err
}

// DeleteRecords implements Trimmer.
func (k *Kafka) DeleteRecords(ctx context.Context, before []rdkafka.Position) error {
	k.mu.Lock()
	defer k.mu.Unlock()

	if err := k.openLocked(); err != nil {
		return err
	}

	done, err := k.admin.DeleteRecords(ctx, slicesx.Map(before, func(p rdkafka.Position) ck.TopicPartition {
		return ck.TopicPartition{Topic: &p.Topic, Partition: p.Partition, Offset: ck.Offset(p.Offset)}
	}))
	for _, result := range done.DeleteRecordsResults {
		err = cmp.Or(err, result.TopicPartition.Error)
	}
	if err != nil {
		return fmt.Errorf("deleting records: %w", err)
	}
	return nil
}

func (k *Kafka) openLocked() (err error) {
	if k.admin == nil {
		k.admin, err = rdkafka.NewAdmin(clientID, k.Brokers, k.Properties, k.Token)
	}
	return err
}

// Close implements Reader.
func (k *Kafka) Close() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.closeLocked()
}

func (k *Kafka) closeLocked() {
	if k.admin != nil {
		rdkafka.CloseWithTimeout(k.admin.Close)
		k.admin = nil
	}
}

// Read implements Reader.
func (k *Kafka) Read(ctx context.Context, ranges []Range, visit Visit) error {
	if slicesx.All(ranges, func(r Range) bool { return r.From >= r.To }) {
		return nil
	}

	client, err := k.openFetcher(len(ranges))
	if err != nil {
		return fmt.Errorf("opening a Kafka client: %w", err)
	}
	defer client.Close()

	feeds, err := client.Assign(slicesx.Map(ranges, func(r Range) rdkafka.Position { return r.At(r.From) }))
	if err != nil {
		return err
	}

	s := &session{client: client, ranges: ranges, feeds: feeds, visit: visit}
	defer s.closeFeeds()
	return s.run(ctx)
}

// noAdmin is the admin client of a group.Kafka that only fetches records.
type noAdmin struct{ rdkafka.TopicAdmin }

func (noAdmin) Close() {}

func (k *Kafka) openFetcher(partitions int) (*group.Kafka, error) {
	settings := group.Settings{
		Defaults: map[string]string{"client.id": clientID},
		User:     k.Properties,
		Token:    k.Token,
		// Prefetch little, because a visit may want only the first record.
		Fixed: map[string]string{
			"fetch.message.max.bytes":    "32768",
			"queued.min.messages":        "500",
			"queued.max.messages.kbytes": "256",
			"fetch.wait.max.ms":          "50",
		},
	}
	return group.Join(noAdmin{}, k.Brokers, k.Group, partitions, settings, slog.New(slog.DiscardHandler))
}

const (
	// stallTimeout is how long Read waits for the next record.
	stallTimeout = 10 * time.Second
	pollInterval = 5 * time.Millisecond

	recordsPerTake = 500
	bytesPerTake   = 1 << 20
)

// session is one call of Read.
type session struct {
	client *group.Kafka
	ranges []Range
	feeds  []group.PartitionReader // nil for a range that has ended
	visit  Visit

	buffer rdkafka.Records
	failed error // the first error that has ended a range
}

func (s *session) run(ctx context.Context) error {
	advanced := time.Now()
	var reported error = ck.NewError(ck.ErrTimedOut, "the broker sends no records", false)

	for {
		waiting, records := s.takeFromAll()
		if waiting == nil {
			return s.failed
		}

		pause := pollInterval
		if records > 0 {
			advanced = time.Now()
			pause = 0
		}

		event, fatal := s.client.Poll(pause)
		if err, ok := event.(error); ok && !rdkafka.IsCode(err, ck.ErrGroupAuthorizationFailed) {
			reported = rdkafka.MoreInformativeError(reported, err)
		}

		if err := cmp.Or(fatal, context.Cause(ctx)); err != nil {
			return cmp.Or(s.failed, waiting.failure(err))
		}
		if time.Since(advanced) > stallTimeout {
			return cmp.Or(s.failed, waiting.failure(reported))
		}
	}
}

// takeFromAll visits the fetched records. It returns a range that has not ended, if there is one.
func (s *session) takeFromAll() (waiting *Range, records int) {
	for i, feed := range s.feeds {
		if feed == nil {
			continue
		}

		if s.take(i) {
			waiting = &s.ranges[i]
			records += s.buffer.Len()
			continue
		}

		// With its queue closed, librdkafka would fetch the rest of the partition.
		feed.Close()
		s.feeds[i] = nil
		s.failed = cmp.Or(s.failed, s.client.Unassign([]rdkafka.Position{s.ranges[i].At(0)}))
	}
	return waiting, records
}

// take visits the fetched records of one range, and reports whether more are wanted.
func (s *session) take(i int) (more bool) {
	r := &s.ranges[i]
	more = true

	err := s.feeds[i].TakeFetchedRecords(&s.buffer, recordsPerTake, bytesPerTake, func(record *group.Record) {
		if !more {
			return
		}
		r.From = min(record.Offset+1, r.To)
		more = record.Offset < r.To && s.visit(i, record)
	})

	if err != nil && !rdkafka.IsTransient(err) {
		s.failed = cmp.Or(s.failed, r.failure(err))
		return false
	}

	// The last offsets may hold no records, but transaction markers.
	if end, reached := s.buffer.PartitionEndOffset(); reached && more && end >= r.To {
		r.From = r.To
	}
	return more && r.From < r.To
}

func (s *session) closeFeeds() {
	for _, feed := range s.feeds {
		if feed != nil {
			feed.Close()
		}
	}
}

func (r *Range) failure(err error) error {
	return fmt.Errorf("reading partition %d of topic %s: %w", r.Number, r.Topic, err)
}
