package kafkasync

import "time"

// Pair registers that messages in Topic are to be sent a second time after Delay. It is committed
// to Raft before the first message with that delay is published to the topic.
type Pair struct {
	Topic string
	Delay time.Duration
	// ID is Kafka's id of the topic. A topic that is deleted and recreated gets a new id. "" if the
	// brokers have no ids.
	ID string
	// Ends holds the end offset of each partition at the time this Pair was created. No earlier
	// message needs to be resent after Delay. The offset is 0 for a partition that had no leader
	// then. A partition beyond the length of Ends was added later, and is read from its beginning.
	Ends []int64
}
