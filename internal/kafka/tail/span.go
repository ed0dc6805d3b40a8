package tail

import (
	"fmt"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// span is the offsets [from, to) of a partition.
type span struct{ from, to int64 }

// narrowToTimes limits the spans, which are by partition, to the records between Since and Until.
func narrowToTimes(consumer *ck.Consumer, opts Options, spans map[int32]*span) error {
	err := forOffsetsAt(consumer, opts.Topic, opts.Since, spans, func(s *span, offset int64) { s.from = offset })
	if err != nil {
		return err
	}
	return forOffsetsAt(consumer, opts.Topic, opts.Until, spans, func(s *span, offset int64) { s.to = offset })
}

// forOffsetsAt calls set with each partition's first offset at or after a time, or else with its
// end. It does nothing for the zero time.
func forOffsetsAt(consumer *ck.Consumer, topic string, at time.Time, spans map[int32]*span, set func(*span, int64)) error {
	if at.IsZero() {
		return nil
	}

	var times []ck.TopicPartition
	for partition := range spans {
		times = append(times, ck.TopicPartition{Topic: &topic, Partition: partition, Offset: ck.Offset(max(0, at.UnixMilli()))})
	}
	found, err := consumer.OffsetsForTimes(times, int(metadataTimeout.Milliseconds()))
	if err != nil {
		return fmt.Errorf("fetching the offsets of a time: %w", err)
	}

	for _, p := range found {
		if p.Error != nil {
			return fmt.Errorf("fetching the offset of a time in partition %d: %w", p.Partition, p.Error)
		}

		s := spans[p.Partition]
		if p.Offset < 0 {
			set(s, s.to)
		} else {
			set(s, min(int64(p.Offset), s.to))
		}
	}
	return nil
}

// ends holds the offset at which each unfinished partition ends. It is nil if reading has no end.
type ends map[int32]int64

func (e ends) areReached() bool { return e != nil && len(e) == 0 }

// admit reports whether a record lies before the end, and notes if its partition is finished.
func (e ends) admit(record ck.TopicPartition) bool {
	if e == nil {
		return true
	}

	end := e[record.Partition]
	if int64(record.Offset)+1 >= end {
		delete(e, record.Partition)
	}
	return int64(record.Offset) < end
}
