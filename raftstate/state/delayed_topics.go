package state

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
)

// maxPartitions limits the partitions of a topic with a delay, because the Raft log and
// snapshots hold one offset per partition. It must never change, because a replay of the log
// must reject the same commands.
const maxPartitions = 100_000

// DelayRule is a topic glob with a delay: messages of the matching topics are resent
// after that delay.
type DelayRule struct {
	Topics string // glob: * matches any text, ? one character
	Delay  time.Duration
}

// registerDelayedTopic records that messages in a topic may be resent after a delay. A
// pipeline registers the topic before it publishes the first such message.
func (s *State) registerDelayedTopic(c RegisterDelayedTopic) (PipelineState, error) {
	r, err := s.pipelineIfEpochIsCurrent(c.Pipeline, c.Epoch)
	if err != nil {
		return r, err
	}
	if err := validateDelayedTopic(c.Pair); err != nil {
		return r, fmt.Errorf("registering topic %q with delay %s: %w: %w", c.Pair.Topic, c.Pair.Delay, errRejected, err)
	}

	at, found := s.findDelayedTopic(c.Pair.Topic, c.Pair.Delay)
	if !found {
		s.setDelayedTopics(slices.Concat(s.delayedTopics[:at], []kafkasync.Pair{c.Pair}, s.delayedTopics[at:]))
		return r, nil
	}

	switch known := s.delayedTopics[at]; {
	case known.ID == c.Pair.ID, c.Pair.ID == "":
		// The topic is already registered. Keep the end offsets from its first registration,
		// because the delayer starts reading at those offsets. Replacing them with the offsets in
		// this command would skip the messages published in between.
		//
		// An empty topic ID counts as the same topic, because some brokers report no IDs during an
		// upgrade.
		return r, nil
	case known.ID == "":
		c.Pair.Ends = known.Ends // keep the offsets at which the delayer starts reading
	default:
		// The topic was recreated, and a pipeline may have published to the new topic before
		// noticing. So the delayer must read each partition from offset 0, not from its current
		// end.
		c.Pair.Ends = make([]int64, len(c.Pair.Ends))
	}

	s.setDelayedTopics(slices.Concat(s.delayedTopics[:at], []kafkasync.Pair{c.Pair}, s.delayedTopics[at+1:]))
	return r, nil
}

func validateDelayedTopic(p kafkasync.Pair) error {
	switch {
	case p.Topic == "":
		return errors.New("the topic name is empty")
	case p.Delay <= 0 || p.Delay%time.Millisecond != 0:
		return errors.New("the delay must be a positive, whole number of milliseconds")
	case len(p.Ends) > maxPartitions:
		return fmt.Errorf("the topic has %d partitions, but the maximum is %d", len(p.Ends), maxPartitions)
	case slices.ContainsFunc(p.Ends, func(end int64) bool { return end < 0 }):
		return errors.New("a partition's end offset is negative")
	}
	return nil
}

// setDelayRules replaces one member's delay rules (topic glob and delay).
func (s *State) setDelayRules(c SetDelayRules) (PipelineState, error) {
	if slices.Equal(s.rulesByMember[c.Member], c.DelayRules) {
		return PipelineState{}, nil
	}

	if len(c.DelayRules) == 0 {
		delete(s.rulesByMember, c.Member)
	} else {
		s.rulesByMember[c.Member] = c.DelayRules
	}
	s.revision++
	return PipelineState{}, nil
}

// unregisterDelayedTopic stops resending a topic with the given delay. It fails if
// c.Revision is stale.
//
// The proposer must check that no node's topic glob still matches the topic. Matching globs here
// would freeze the glob rules forever, because a command must have the same effect in every
// release.
func (s *State) unregisterDelayedTopic(c UnregisterDelayedTopic) (PipelineState, error) {
	at, found := s.findDelayedTopic(c.Topic, c.Delay)
	switch {
	case !found:
		return PipelineState{}, nil // already unregistered, so this is a retry
	case c.Revision != s.revision:
		return PipelineState{}, fmt.Errorf("the request is based on revision %d, "+
			"but the current revision is %d: %w", c.Revision, s.revision, ErrChanged)
	}

	s.setDelayedTopics(slices.Concat(s.delayedTopics[:at], s.delayedTopics[at+1:]))
	return PipelineState{}, nil
}

// setDelayedTopics replaces the list of delayed topics. pairs must be a new slice, because
// readers may still use the old list.
func (s *State) setDelayedTopics(pairs []kafkasync.Pair) {
	s.delayedTopics = pairs
	s.revision++
}

// findDelayedTopic returns the index of a pair of topic and delay, or the index at which to
// insert it.
func (s *State) findDelayedTopic(topic string, delay time.Duration) (at int, found bool) {
	return slices.BinarySearchFunc(s.delayedTopics, kafkasync.Pair{Topic: topic, Delay: delay}, compareByTopicThenDelay)
}

// compareByTopicThenDelay orders delayed topics by name, then by delay. Those two fields
// identify an entry.
func compareByTopicThenDelay(a, b kafkasync.Pair) int {
	return cmp.Or(strings.Compare(a.Topic, b.Topic), cmp.Compare(a.Delay, b.Delay))
}

func appendDelayedTopic(b []byte, p kafkasync.Pair) []byte {
	b = codec.PutString(b, p.Topic)
	b = codec.PutInt(b, int64(p.Delay))
	b = codec.PutString(b, p.ID)
	return codec.PutList(b, p.Ends, codec.PutInt)
}

func (r *commandReader) readDelayedTopic() kafkasync.Pair {
	return kafkasync.Pair{Topic: r.Text(), Delay: time.Duration(r.Int()), ID: r.Text(), Ends: codec.List(&r.Reader, r.Int)}
}

func (r *commandReader) readDelayedTopics() []kafkasync.Pair {
	var pairs []kafkasync.Pair
	for i, n := uint64(0), r.Uint(); i < n && !r.Failed; i++ {
		p := r.readDelayedTopic()
		if i > 0 && compareByTopicThenDelay(pairs[i-1], p) >= 0 {
			r.Failed = true
		}
		pairs = append(pairs, p)
	}
	return pairs
}

func appendDelayRules(b []byte, delayRules []DelayRule) []byte {
	return codec.PutList(b, delayRules, func(b []byte, n DelayRule) []byte {
		b = codec.PutString(b, n.Topics)
		return codec.PutInt(b, int64(n.Delay))
	})
}

func (r *commandReader) readDelayRules() []DelayRule {
	return codec.List(&r.Reader, func() DelayRule { return DelayRule{Topics: r.Text(), Delay: time.Duration(r.Int())} })
}
