package scan

import (
	"context"
	"errors"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

const (
	// recordsToSample is how many records of each partition FindWriters reads.
	recordsToSample = 100
	// topicsPerRead bounds the memory that the client prefetches.
	topicsPerRead = 100
)

// Writer is the origin of a record. The zero Writer stands for any program other than kafkasync.
type Writer struct{ Installation, Pipeline string }

// Writers says who has written the latest records of a topic.
type Writers struct {
	Found      []Writer
	HighestSeq int64
	// Unreadable is why some records could not be read, such as a missing ACL. A retry will not help.
	Unreadable error
}

// FindWriters reads the latest records of all partitions, and returns their writers by topic. After
// a transient error, it returns what it has found so far.
func FindWriters(ctx context.Context, reader Reader, topics []string) (map[string]Writers, error) {
	byTopic := map[string]Writers{}
	for some := range slices.Chunk(topics, topicsPerRead) {
		if err := addWriters(ctx, reader, some, byTopic); err != nil {
			return byTopic, err
		}
	}
	return byTopic, nil
}

func addWriters(ctx context.Context, reader Reader, topics []string, byTopic map[string]Writers) error {
	partitions, err := reader.Partitions(ctx, topics...)
	if refused, ok := errors.AsType[*rdkafka.TopicError](err); ok && !rdkafka.IsTransient(err) {
		byTopic[refused.Topic] = Writers{Unreadable: err}
		return addWriters(ctx, reader, slicesx.Without(topics, refused.Topic), byTopic)
	}
	if err != nil {
		return err
	}

	ranges := slicesx.Map(partitions, func(p group.Partition) Range {
		return Range{PartitionKey: p.Key(), From: max(p.Begin, p.End-recordsToSample), To: p.End}
	})

	var decoder group.Decoder
	err = reader.Read(ctx, ranges, func(i int, r *group.Record) bool {
		var m kafkasync.Message
		_ = decoder.DecodeHeaders(&m, r.Headers, func(string, []byte) {}) // another program's record has no pipeline

		writers := byTopic[ranges[i].Topic]
		writers.Found = slicesx.AppendNew(writers.Found, Writer{m.Installation, m.Pipeline})
		if m.Pipeline != "" {
			writers.HighestSeq = max(writers.HighestSeq, m.Seq)
		}
		byTopic[ranges[i].Topic] = writers
		return true
	})
	if ctx.Err() != nil || rdkafka.IsTransient(err) {
		return err
	}

	for _, unread := range ranges {
		if unread.From < unread.To {
			writers := byTopic[unread.Topic]
			writers.Unreadable = err
			byTopic[unread.Topic] = writers
		}
	}
	return nil
}
