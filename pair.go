package kafkasync

import "time"

// Pair is a topic and a delay: messages in Topic are to be sent a second time after
// Delay. A Pair is committed to Raft before the first message with that delay is published to the
// topic.
type Pair struct {
	Topic string
	Delay time.Duration
	// ID is the topic ID assigned by Kafka, which changes if the topic is deleted and recreated. It
	// is empty if the brokers do not support topic IDs.
	ID string
	// Ends holds each partition's end offset at the time when the delay was enabled for
	// the topic. Messages below these offsets need not be sent a second time. The offset is 0 for a
	// partition that had no leader at that time. A partition without an entry was added later, and
	// is read from its beginning.
	Ends []int64
}
