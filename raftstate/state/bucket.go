package state

import (
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// PausesSince is the lowest feature level (see Level) at which a node keeps a paused pipeline
// stopped. An older node stores the pause, but would still run the pipeline if it became the
// leader.
const PausesSince = 2

// Bucket is a typed key-value map in the replicated state.
//
// Buckets are a workaround for rolling upgrades. A node stops permanently at a Raft command that it
// does not know, so new kinds of data are disguised as a command that every release can decode:
// SetDelayRules, which stores a list of rules under a member ID. A bucket puts its prefix and
// the key in place of the member ID, and encodes the value as rules.
//
// The disguised entries have no effect. No node has such an ID, and the rules match no topic,
// because a topic name is never empty and never contains a space. Only this file depends on the
// encoding.
type Bucket[T any] struct {
	prefix string
	encode func(T) []DelayRule // returns nil for the zero value
	decode func([]DelayRule) T // never called with an empty slice
}

// BuildPutCommand returns the Raft command that stores a value under a key. Storing the zero value
// deletes the key. The write is disguised as a SetDelayRules command, so that nodes of older
// releases can decode it during a rolling upgrade.
func (b Bucket[T]) BuildPutCommand(key string, value T) SetDelayRules {
	return SetDelayRules{Member: b.prefix + key, DelayRules: b.encode(value)}
}

// Get returns the value of a key, or the zero value.
func (b Bucket[T]) Get(s *State, key string) (value T) {
	if delayRules := s.rulesByMember[b.prefix+key]; len(delayRules) > 0 {
		value = b.decode(delayRules)
	}
	return value
}

// All returns all keys of the bucket with their values.
func (b Bucket[T]) All(s *State) map[string]T {
	all := map[string]T{}
	for member, delayRules := range s.rulesByMember {
		if key, ok := strings.CutPrefix(member, b.prefix); ok {
			all[key] = b.decode(delayRules)
		}
	}
	return all
}

// PauseTimesBucket holds the time at which each paused pipeline was paused.
func PauseTimesBucket() Bucket[time.Time] {
	return Bucket[time.Time]{
		prefix: "paused/",
		encode: func(since time.Time) []DelayRule {
			if since.IsZero() {
				return nil
			}
			return []DelayRule{packTimeIntoRule(since)}
		},
		decode: func(delayRules []DelayRule) time.Time { return unpackTimeFromRule(delayRules[0]) },
	}
}

// SlotOverflowsBucket records when each pipeline resumed after an overflow. An overflow
// means that the pipeline's replication slot exceeded the WAL retention limit.
func SlotOverflowsBucket() Bucket[[]time.Time] {
	return newSliceBucket("overflows/", packTimeIntoRule, unpackTimeFromRule)
}

// TopicOffsetsBucket holds, for each pipeline, the offsets that Kafka has acknowledged, as strings
// such as "products TOPIC_ID 120,98". Package pipeline defines the format.
//
// Each string is stored as the topic pattern of a fake delay rule (see Bucket). It must
// contain a space, so that the rule never matches a real topic.
func TopicOffsetsBucket() Bucket[[]string] {
	return newSliceBucket("topics/",
		func(text string) DelayRule { return DelayRule{Topics: text} },
		func(n DelayRule) string { return n.Topics })
}

// TruncatesBucket holds the tables of each pipeline that were truncated in the last minutes.
func TruncatesBucket() Bucket[[]string] { return newTextsBucket[string]("truncates/") }

// HorizonsBucket holds, for each pipeline, the horizons of its checkpoint and its gaps.
func HorizonsBucket() Bucket[[]source.Horizon] { return newTextsBucket[source.Horizon]("horizons/") }

// SlotClaimsBucket holds the replication slot that each pipeline has claimed, as NAME@SERVER.
func SlotClaimsBucket() Bucket[source.SlotClaim] {
	texts := newStringBucket("slots/")
	return Bucket[source.SlotClaim]{
		prefix: texts.prefix,
		encode: func(claim source.SlotClaim) []DelayRule {
			if claim.Name == "" {
				return nil
			}
			return texts.encode(claim.Name + "@" + claim.Server)
		},
		decode: func(delayRules []DelayRule) source.SlotClaim {
			name, server, _ := strings.Cut(texts.decode(delayRules), "@")
			return source.SlotClaim{Name: name, Server: server}
		},
	}
}

// DefinitionsBucket holds the definitions of each pipeline's tables, in the format of package
// definition.
func DefinitionsBucket() Bucket[string] { return newStringBucket("definitions/") }

// DefinitionsEpochBucket holds, for each pipeline, the last epoch whose lease went to a release
// that keeps the definitions current.
func DefinitionsEpochBucket() Bucket[uint64] {
	return Bucket[uint64]{
		prefix: "definitions-epoch/",
		encode: func(epoch uint64) []DelayRule {
			if epoch == 0 {
				return nil
			}
			return []DelayRule{{Delay: time.Duration(epoch)}}
		},
		decode: func(delayRules []DelayRule) uint64 { return uint64(delayRules[0].Delay) },
	}
}

// DefinitionsHorizonBucket holds the horizon of each pipeline's definitions.
func DefinitionsHorizonBucket() Bucket[string] { return newStringBucket("definitions-horizon/") }

// NoticesBucket holds the notices of each pipeline, as JSON.
func NoticesBucket() Bucket[string] { return newStringBucket("notices/") }

// StoreRecordsBucket holds the encoded state of each store (a query and the index or cache kept
// equal to it), by store name.
func StoreRecordsBucket() Bucket[string] { return newStringBucket("stores/") }

// OwnershipBucket holds the data that keeps two installations, such as staging and production,
// from writing to the same index or cache. The data is this installation's random ID, and the
// permissions to take over another installation's index, which `kafkasync store adopt` grants.
func OwnershipBucket() Bucket[string] { return newStringBucket("ownership/") }

// DeferredRowsBucket holds the deferred rows of each pipeline, in the format of package dependency.
func DeferredRowsBucket() Bucket[string] { return newStringBucket("deferred/") }

// EventsBucket holds the cluster's last events, in the format of package events.
func EventsBucket() Bucket[string] { return newStringBucket("events/") }

// StalenessBucket holds the staleness of the stores, in the format of package leader.
func StalenessBucket() Bucket[string] { return newStringBucket("staleness/") }

// ConsumersBucket holds the consumer groups that the nodes know, in the format of package status.
func ConsumersBucket() Bucket[string] { return newStringBucket("consumers/") }

func newTextsBucket[T ~string](prefix string) Bucket[[]T] {
	return newSliceBucket(prefix, func(text T) DelayRule { return DelayRule{Topics: " " + string(text)} },
		func(n DelayRule) T { return T(strings.TrimPrefix(n.Topics, " ")) })
}

func newStringBucket(prefix string) Bucket[string] {
	return Bucket[string]{
		prefix: prefix,
		encode: func(record string) []DelayRule {
			if record == "" {
				return nil
			}
			return []DelayRule{{Topics: " " + record}}
		},
		decode: func(delayRules []DelayRule) string { return strings.TrimPrefix(delayRules[0].Topics, " ") },
	}
}

// CommandsToDeletePipeline returns the Raft commands that delete a pipeline from all buckets.
func CommandsToDeletePipeline(pipeline string) []SetDelayRules {
	return []SetDelayRules{
		PauseTimesBucket().BuildPutCommand(pipeline, time.Time{}),
		TopicOffsetsBucket().BuildPutCommand(pipeline, nil),
		SlotOverflowsBucket().BuildPutCommand(pipeline, nil),
		DeferredRowsBucket().BuildPutCommand(pipeline, ""),
		TruncatesBucket().BuildPutCommand(pipeline, nil),
		HorizonsBucket().BuildPutCommand(pipeline, nil),
		SlotClaimsBucket().BuildPutCommand(pipeline, source.SlotClaim{}),
		DefinitionsBucket().BuildPutCommand(pipeline, ""),
		DefinitionsEpochBucket().BuildPutCommand(pipeline, 0),
		DefinitionsHorizonBucket().BuildPutCommand(pipeline, ""),
		NoticesBucket().BuildPutCommand(pipeline, ""),
	}
}

// newSliceBucket returns a Bucket whose values are slices. To stay readable by older releases, a
// Bucket must disguise each value as a list of DelayRule (see Bucket), so encode and decode
// convert one element to and from that type.
func newSliceBucket[E any](prefix string, encode func(E) DelayRule, decode func(DelayRule) E) Bucket[[]E] {
	return Bucket[[]E]{
		prefix: prefix,
		encode: func(list []E) []DelayRule { return mapSlice(list, encode) },
		decode: func(delayRules []DelayRule) []E { return mapSlice(delayRules, decode) },
	}
}

func mapSlice[From, To any](list []From, convert func(From) To) (converted []To) {
	for _, element := range list {
		converted = append(converted, convert(element))
	}
	return converted
}

// packTimeIntoRule disguises a time as a DelayRule whose Delay is the nanoseconds since 1970.
// Older releases cannot decode new Raft commands, so the time has to travel in an existing command,
// which carries only such rules (see Bucket).
func packTimeIntoRule(at time.Time) DelayRule {
	return DelayRule{Delay: time.Duration(at.UnixNano())}
}

func unpackTimeFromRule(n DelayRule) time.Time { return time.Unix(0, int64(n.Delay)).UTC() }
