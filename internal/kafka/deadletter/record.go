// Package deadletter reads a dead-letter topic as the set of rows that are stale in a consumer's
// destination. A letter opens its row, and a later resolution closes it.
package deadletter

import (
	"hash/maphash"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
)

// The headers that a letter adds to its message.
const (
	prefix          = "dead-"
	HeaderConsumer  = prefix + "consumer"  // the consumer group
	HeaderTopic     = prefix + "topic"     // the message's topic; only letters have this header
	HeaderPartition = prefix + "partition" // the message's partition in that topic
	HeaderOffset    = prefix + "offset"    // the message's offset in that partition
	HeaderAttempts  = prefix + "attempts"  // handler failures; 0 if the record was undecodable
	HeaderAt        = prefix + "at"        // when it was dead-lettered, in Unix milliseconds
	HeaderError     = prefix + "error"     // the error of the last attempt
	// HeaderChange has the message's ChangeID, if the letter stands for that change and not for its
	// row. The letter's resolution has it too.
	HeaderChange = prefix + "change"
)

// headerResolved takes the place of HeaderTopic in a resolution. No topic has the name allTopics.
const (
	headerResolved = prefix + "resolved"
	allTopics      = "*"
)

// Annotate returns a message's record with further headers, given as name and value.
func Annotate(r broker.Record, added ...[2]string) broker.Record {
	// A tool may have copied the message from a dead-letter topic.
	r.Headers = slices.DeleteFunc(slices.Clone(r.Headers), func(h kafkasync.Header) bool { return strings.HasPrefix(h.Key, prefix) })

	for _, h := range added {
		r.Headers = append(r.Headers, kafkasync.Header{Key: h[0], Value: []byte(h[1])})
	}
	return r
}

// Resolution returns the record that closes the row of a message of the given topic.
func Resolution(consumer, topic string, message broker.Record) broker.Record {
	return Annotate(message, [2]string{HeaderConsumer, consumer}, [2]string{headerResolved, topic})
}

// ForChange adds HeaderChange to a letter or a resolution, unless changeID is "".
func ForChange(r broker.Record, changeID string) broker.Record {
	if changeID != "" {
		r.Headers = append(slices.Clip(r.Headers), kafkasync.Header{Key: HeaderChange, Value: []byte(changeID)})
	}
	return r
}

// ResolutionOfAll returns the record that closes all rows of a consumer.
func ResolutionOfAll(consumer string) broker.Record {
	return Resolution(consumer, allTopics, broker.Record{Key: []byte(consumer)})
}

// IsResolution reports whether a record of a dead-letter topic closes rows.
func IsResolution(r *group.Record) bool {
	return slices.ContainsFunc(r.Headers, func(h group.Header) bool { return string(h.Name) == headerResolved })
}

// subject is what a letter makes stale. Only a message about the same subject can repair it.
type subject struct {
	consumer, topic string
	pipeline, table string

	kind       subjectKind
	key, value []byte
}

// hash allocates nothing, because a consumer with open rows calls it for every message.
func (s *subject) hash(seed maphash.Seed) uint64 {
	const spread = 0x9e3779b97f4a7c15 // so that equal values in different fields do not cancel out

	h := uint64(s.kind)
	for _, name := range [...]string{s.consumer, s.topic, s.pipeline, s.table} {
		h = h*spread ^ maphash.String(seed, name)
	}
	h = h*spread ^ maphash.Bytes(seed, s.key)
	return h*spread ^ maphash.Bytes(seed, s.value)
}

type subjectKind byte

const (
	row           subjectKind = iota
	truncate                  // of any partition, because each removes all rows
	sweep                     // its key is that of an arbitrary row
	unreadable                // a record that is no message
	change                    // one change of a row, for which no later one makes up
	delayedChange             // its delay message, which a handler may skip
)

// subjectOf returns what a failure of m leaves stale, and the seq that a repair must reach.
// changeID is "" if any message about m's row can repair it.
func subjectOf(consumer string, m *kafkasync.Message, changeID string) (s subject, seq int64) {
	s = subject{consumer: consumer, topic: m.Topic, pipeline: m.Pipeline, table: m.Table}
	switch {
	case m.Sweep > 0:
		s.kind = sweep
		return s, m.Sweep
	case m.Op == kafkasync.Truncated:
		s.kind = truncate
	case changeID == "":
		s.key = m.Key
	default:
		s.key = m.Key
		s.value = []byte(changeID)
		s.kind = change
		if m.Delayed > 0 {
			s.kind = delayedChange
		}
	}
	return s, m.Seq
}

// decoded is a record of a dead-letter topic.
type decoded struct {
	consumer     string
	changeID     string
	isResolution bool
	isUnreadable bool
	message      kafkasync.Message // its Topic is "" if the record is another program's
}

func decode(d *group.Decoder, r *group.Record) decoded {
	found := decoded{message: kafkasync.Message{Key: r.Key, Value: r.Value}}

	err := d.DecodeHeaders(&found.message, r.Headers, func(name string, value []byte) {
		switch name {
		case HeaderConsumer:
			found.consumer = string(value)
		case HeaderChange:
			found.changeID = string(value)
		case HeaderTopic, headerResolved:
			found.message.Topic = string(value)
			found.isResolution = name == headerResolved
		}
	})

	found.isUnreadable = err != nil
	return found
}

func (d *decoded) subject() (s subject, seq int64) {
	m := &d.message
	if d.isUnreadable {
		return subject{consumer: d.consumer, topic: m.Topic, kind: unreadable, key: m.Key, value: m.Value}, 0
	}
	return subjectOf(d.consumer, m, d.changeID)
}
