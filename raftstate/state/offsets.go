package state

import (
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
	"github.com/kafkasync/kafkasync/sink"
)

// TopicOffsetsBucket holds each pipeline's topics, with the end offsets that Kafka has acknowledged.
func TopicOffsetsBucket() Bucket[[]sink.Topic] {
	return newListBucket("offsets", appendTopic, readTopic)
}

// RoutesBucket holds, for each pipeline, the topic of each captured table, or "" if it has none.
func RoutesBucket() Bucket[map[string]string] {
	return Bucket[map[string]string]{
		name: "routes",
		encode: func(routes map[string]string) string {
			if len(routes) == 0 {
				return ""
			}
			return string(codec.PutMap(nil, routes, codec.PutString))
		},
		decode: func(encoded string) map[string]string {
			r := &codec.Reader{Rest: []byte(encoded)}
			return codec.Map(r, r.Text)
		},
	}
}

// QueryOnlyTablesBucket holds the tables that each pipeline captures without a rule: those that a
// store's query reads, and those that inherit from a table with a rule.
func QueryOnlyTablesBucket() Bucket[[]string] { return newTextsBucket[string]("query-only") }

// UpdateTopicOffsets is the command that replaces or adds some topics of a pipeline in
// TopicOffsetsBucket. It comes with nearly every checkpoint, so its size must not depend on the
// number of idle topics.
type UpdateTopicOffsets struct {
	Pipeline string
	Epoch    uint64
	Topics   []sink.Topic
}

func (UpdateTopicOffsets) commandKind() kind { return kindUpdateTopicOffsets }

func (c UpdateTopicOffsets) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, c.Pipeline)
	b = codec.PutUint(b, c.Epoch)
	return codec.PutList(b, c.Topics, appendTopic)
}

// Merge returns a copy of the stored topics with those of the command.
func (c UpdateTopicOffsets) Merge(stored []sink.Topic) []sink.Topic {
	return mergeByName(stored, c.Topics, func(t sink.Topic) string { return t.Name })
}

// mergeByName replaces the elements of a copy of stored, and appends the new ones by name.
func mergeByName[T any](stored, changed []T, nameOf func(T) string) []T {
	updates := make(map[string]T, len(changed))
	for _, one := range changed {
		updates[nameOf(one)] = one
	}

	merged := slices.Clone(stored)
	for i, one := range merged {
		if update, ok := updates[nameOf(one)]; ok {
			merged[i] = update
			delete(updates, nameOf(one))
		}
	}

	for _, name := range slices.Sorted(maps.Keys(updates)) {
		merged = append(merged, updates[name])
	}
	return merged
}

func (s *State) updateTopicOffsets(c UpdateTopicOffsets) (PipelineState, error) {
	if r, err := s.pipelineIfEpochIsCurrent(c.Pipeline, c.Epoch); err != nil {
		return r, err
	}

	bucket := TopicOffsetsBucket()
	return s.applyPut(bucket.Put(c.Pipeline, c.Merge(bucket.Get(s, c.Pipeline))))
}

func appendTopic(b []byte, t sink.Topic) []byte {
	b = codec.PutString(b, t.Name)
	b = codec.PutString(b, t.ID)
	return codec.PutList(b, t.Ends, codec.PutInt)
}

func readTopic(r *codec.Reader) sink.Topic {
	return sink.Topic{Name: r.Text(), ID: r.Text(), Ends: codec.List(r, r.Int)}
}
