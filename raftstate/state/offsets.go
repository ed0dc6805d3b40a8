package state

import (
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
)

// UpdateTopicOffsets is the command that replaces some entries of a pipeline in TopicOffsetsBucket:
// those that begin with the same word as one of Entries. It comes with nearly every checkpoint, so
// its size must not depend on the number of idle topics.
type UpdateTopicOffsets struct {
	Pipeline string
	Epoch    uint64
	Entries  []string
}

func (UpdateTopicOffsets) commandKind() kind { return kindUpdateTopicOffsets }

func (c UpdateTopicOffsets) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, c.Pipeline)
	b = codec.PutUint(b, c.Epoch)
	return codec.PutList(b, c.Entries, codec.PutString)
}

// Merge returns a copy of the stored entries with those of the command.
func (c UpdateTopicOffsets) Merge(stored []string) []string {
	topicOf := func(entry string) string {
		topic, _, _ := strings.Cut(entry, " ")
		return topic
	}

	updates := make(map[string]string, len(c.Entries))
	for _, entry := range c.Entries {
		updates[topicOf(entry)] = entry
	}

	merged := slices.Clone(stored)
	for i, entry := range merged {
		if update, ok := updates[topicOf(entry)]; ok {
			merged[i] = update
			delete(updates, topicOf(entry))
		}
	}
	return append(merged, slices.Sorted(maps.Values(updates))...)
}

func (s *State) updateTopicOffsets(c UpdateTopicOffsets) (PipelineState, error) {
	if r, err := s.pipelineIfEpochIsCurrent(c.Pipeline, c.Epoch); err != nil {
		return r, err
	}

	bucket := TopicOffsetsBucket()
	return s.applyPut(bucket.Put(c.Pipeline, c.Merge(bucket.Get(s, c.Pipeline))))
}
