// Package installationtest has a Kafka in memory for the tests of owners.
package installationtest

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

// Kafka implements installation.Kafka. It reads what sinks have published to Messages, and keeps
// the owner topics apart from that.
type Kafka struct {
	Messages *sinktest.Memory

	mu          sync.Mutex
	ownerTopics map[string][][]byte
	expired     map[string]bool
	failures    Failures
}

// Failures holds the error of each kind of request.
type Failures struct{ Partitions, Read, Append error }

// Fail makes requests fail from now on.
func (k *Kafka) Fail(f Failures) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.failures = f
}

// DeleteOwnerTopics deletes the owner topics.
func (k *Kafka) DeleteOwnerTopics() {
	k.mu.Lock()
	defer k.mu.Unlock()
	clear(k.ownerTopics)
}

// Expire hides all messages of a topic, and keeps its end offsets.
func (k *Kafka) Expire(topic string) {
	k.mu.Lock()
	defer k.mu.Unlock()

	if k.expired == nil {
		k.expired = map[string]bool{}
	}
	k.expired[topic] = true
}

// Append implements installation.Kafka.
func (k *Kafka) Append(_ context.Context, topic string, _, value []byte) error {
	k.mu.Lock()
	defer k.mu.Unlock()

	if k.failures.Append != nil {
		return k.failures.Append
	}
	if k.ownerTopics == nil {
		k.ownerTopics = map[string][][]byte{}
	}
	k.ownerTopics[topic] = append(k.ownerTopics[topic], value)
	return nil
}

// Partitions implements scan.Reader.
func (k *Kafka) Partitions(ctx context.Context, topics ...string) (found []group.Partition, _ error) {
	k.mu.Lock()
	defer k.mu.Unlock()

	if k.failures.Partitions != nil {
		return nil, k.failures.Partitions
	}

	for _, topic := range topics {
		if values := k.ownerTopics[topic]; values != nil {
			found = append(found, group.Partition{Topic: topic, End: int64(len(values))})
		}
	}

	out, _ := k.Messages.Open(ctx) // it never fails
	published, err := out.FetchTopics(ctx, topics)
	if refused := sink.RefusedTopics(err); refused != nil {
		return nil, &rdkafka.TopicError{Topic: slices.Min(slices.Collect(maps.Keys(refused))), Err: err}
	}

	for _, t := range published {
		for number, end := range t.Ends {
			p := group.Partition{Topic: t.Name, ID: t.ID, Number: int32(number), End: end}
			if k.expired[t.Name] {
				p.Begin = end
			}
			found = append(found, p)
		}
	}
	return found, err
}

// Read implements scan.Reader.
func (k *Kafka) Read(_ context.Context, ranges []scan.Range, visit scan.Visit) error {
	k.mu.Lock()
	defer k.mu.Unlock()

	for i := range ranges {
		r := &ranges[i]
		if r.From >= r.To {
			continue
		}
		if k.failures.Read != nil {
			return k.failures.Read
		}

		for _, record := range k.recordsOf(r) {
			visit(i, &record)
		}
		r.From = r.To
	}
	return nil
}

func (k *Kafka) recordsOf(r *scan.Range) (records []group.Record) {
	for offset, value := range k.ownerTopics[r.Topic] {
		records = append(records, group.Record{Offset: int64(offset), Value: value})
	}

	for _, m := range k.Messages.Records() {
		if m.Topic != r.Topic || m.Partition != r.Number {
			continue
		}

		record := group.Record{Offset: m.Offset, Key: m.Key, Value: m.Value}
		headers, _ := m.AppendHeaders(nil, nil)
		for _, h := range headers {
			record.Headers = append(record.Headers, group.Header{Name: []byte(h.Key), Value: h.Value})
		}
		records = append(records, record)
	}

	return slices.DeleteFunc(records, func(record group.Record) bool { return record.Offset < r.From || record.Offset >= r.To })
}

// Close implements scan.Reader.
func (*Kafka) Close() {}
