package state

import (
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
	"github.com/kafkasync/kafkasync/source"
)

// Put is the command that stores a value in a bucket.
type Put struct {
	Bucket, Key string
	Value       string // "" deletes the key
	// Epoch fences the write unless it is zero: Key must then be a pipeline with that epoch.
	Epoch uint64
}

func (Put) commandKind() kind { return kindPut }

func (c Put) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, c.Bucket)
	b = codec.PutString(b, c.Key)
	b = codec.PutString(b, c.Value)
	return codec.PutUint(b, c.Epoch)
}

func (s *State) applyPut(c Put) (PipelineState, error) {
	if c.Epoch != 0 {
		if r, err := s.pipelineIfEpochIsCurrent(c.Key, c.Epoch); err != nil {
			return r, err
		}
	}

	s.put(c.Bucket, c.Key, c.Value)
	return PipelineState{}, nil
}

func (s *State) put(bucket, key, value string) {
	if value == "" {
		delete(s.buckets[bucket], key)
		if len(s.buckets[bucket]) == 0 {
			delete(s.buckets, bucket)
		}
		return
	}

	if s.buckets[bucket] == nil {
		s.buckets[bucket] = map[string]string{}
	}
	s.buckets[bucket][key] = value
}

// Bucket is a typed key-value map in the replicated state.
type Bucket[T any] struct {
	name   string
	encode func(T) string // returns "" for the zero value
	decode func(string) T // never called with ""
}

// Put returns the unfenced command that stores a value. The zero value deletes the key.
func (b Bucket[T]) Put(key string, value T) Put {
	return Put{Bucket: b.name, Key: key, Value: b.encode(value)}
}

// Get returns the value of a key, or the zero value.
func (b Bucket[T]) Get(s *State, key string) (value T) {
	if encoded := s.buckets[b.name][key]; encoded != "" {
		value = b.decode(encoded)
	}
	return value
}

// All returns all keys of the bucket with their values.
func (b Bucket[T]) All(s *State) map[string]T {
	all := map[string]T{}
	for key, encoded := range s.buckets[b.name] {
		all[key] = b.decode(encoded)
	}
	return all
}

// formatKey is the only key of formatBucket.
const formatKey = "number"

func formatBucket() Bucket[uint64] { return newNumberBucket("format") }

// Format returns the number of the format to which the contents of the state were migrated. It is 0
// for a new cluster, and for the formats before 12, which stored no number.
func (s *State) Format() uint64 { return formatBucket().Get(s, formatKey) }

// PutFormat returns the command that sets State.Format.
func PutFormat(number uint64) Put { return formatBucket().Put(formatKey, number) }

// PauseTimesBucket holds the time at which each paused pipeline was paused.
func PauseTimesBucket() Bucket[time.Time] {
	return Bucket[time.Time]{
		name: "paused",
		encode: func(since time.Time) string {
			if since.IsZero() {
				return ""
			}
			return string(appendTime(nil, since))
		},
		decode: func(encoded string) time.Time { return readTime(&codec.Reader{Rest: []byte(encoded)}) },
	}
}

// SlotOverflowsBucket records when each pipeline resumed after an overflow. An overflow
// means that the pipeline's replication slot exceeded the WAL retention limit.
func SlotOverflowsBucket() Bucket[[]time.Time] {
	return newListBucket("overflows", appendTime, readTime)
}

// TruncatesBucket holds the tables of each pipeline that were truncated in the last minutes.
func TruncatesBucket() Bucket[[]string] { return newTextsBucket[string]("truncates") }

// HorizonsBucket holds, for each pipeline, the horizons of its checkpoint and its gaps.
func HorizonsBucket() Bucket[[]source.Horizon] { return newTextsBucket[source.Horizon]("horizons") }

// SlotClaimsBucket holds the replication slot that each pipeline has claimed, as NAME@SERVER.
func SlotClaimsBucket() Bucket[source.SlotClaim] {
	return Bucket[source.SlotClaim]{
		name: "slots",
		encode: func(claim source.SlotClaim) string {
			if claim.Name == "" {
				return ""
			}
			return claim.Name + "@" + claim.Server
		},
		decode: func(encoded string) source.SlotClaim {
			name, server, _ := strings.Cut(encoded, "@")
			return source.SlotClaim{Name: name, Server: server}
		},
	}
}

// DefinitionsBucket holds the definitions of each pipeline's tables, in the format of package
// definition.
func DefinitionsBucket() Bucket[string] { return newStringBucket("definitions") }

// DefinitionsHorizonBucket holds the horizon of each pipeline's definitions.
func DefinitionsHorizonBucket() Bucket[string] { return newStringBucket("definitions-horizon") }

// NoticesBucket holds the notices of each pipeline, as JSON.
func NoticesBucket() Bucket[string] { return newStringBucket("notices") }

// DeferredRowsBucket holds the deferred rows of each pipeline, in the format of package dependency.
func DeferredRowsBucket() Bucket[string] { return newStringBucket("deferred") }

// NamesBucket holds each pipeline's record of names, in the format of package naming.
func NamesBucket() Bucket[string] { return newStringBucket("names") }

// PutsToDeletePipeline returns the unfenced commands that delete a pipeline from its buckets.
func (s *State) PutsToDeletePipeline(pipeline string) (puts []Put) {
	for _, bucket := range []string{
		PauseTimesBucket().name,
		SlotOverflowsBucket().name,
		TopicOffsetsBucket().name,
		RoutesBucket().name,
		QueryOnlyTablesBucket().name,
		TruncatesBucket().name,
		HorizonsBucket().name,
		SlotClaimsBucket().name,
		DefinitionsBucket().name,
		DefinitionsHorizonBucket().name,
		NoticesBucket().name,
		NamesBucket().name,
		DeferredRowsBucket().name,
		InheritancesBucket().name,
	} {
		if s.buckets[bucket][pipeline] != "" {
			puts = append(puts, Put{Bucket: bucket, Key: pipeline})
		}
	}
	return puts
}

// StoreRecordsBucket holds the encoded record of each store, by store name.
func StoreRecordsBucket() Bucket[string] { return newStringBucket("stores") }

// OwnershipBucket holds the data that keeps two installations, such as staging and production,
// from writing to the same index or cache. The data is this installation's random ID, and the
// permissions to take over another installation's index, which `kafkasync store adopt` grants.
func OwnershipBucket() Bucket[string] { return newStringBucket("ownership") }

// EventsKey is the only key of EventsBucket.
const EventsKey = "journal"

// EventsBucket holds the cluster's last events, in the format of package events.
func EventsBucket() Bucket[string] { return newStringBucket("events") }

// StalenessBucket holds the staleness of the stores, in the format of package leader.
func StalenessBucket() Bucket[string] { return newStringBucket("staleness") }

// ConsumersBucket holds the consumer groups that the nodes know, in the format of package status.
func ConsumersBucket() Bucket[string] { return newStringBucket("consumers") }

func newStringBucket(name string) Bucket[string] {
	unchanged := func(value string) string { return value }
	return Bucket[string]{name: name, encode: unchanged, decode: unchanged}
}

func newNumberBucket(name string) Bucket[uint64] {
	return Bucket[uint64]{
		name: name,
		encode: func(number uint64) string {
			if number == 0 {
				return ""
			}
			return strconv.FormatUint(number, 10)
		},
		decode: func(encoded string) uint64 {
			number, _ := strconv.ParseUint(encoded, 10, 64) // only encode writes the value
			return number
		},
	}
}

func newTextsBucket[T ~string](name string) Bucket[[]T] {
	return newListBucket(name,
		func(b []byte, text T) []byte { return codec.PutString(b, string(text)) },
		func(r *codec.Reader) T { return T(r.Text()) })
}

func newListBucket[E any](name string, put func([]byte, E) []byte, read func(*codec.Reader) E) Bucket[[]E] {
	return Bucket[[]E]{
		name: name,
		encode: func(list []E) string {
			if len(list) == 0 {
				return ""
			}
			return string(codec.PutList(nil, list, put))
		},
		decode: func(encoded string) []E {
			r := &codec.Reader{Rest: []byte(encoded)}
			return codec.List(r, func() E { return read(r) })
		},
	}
}

func appendTime(b []byte, at time.Time) []byte { return codec.PutInt(b, at.UnixNano()) }

func readTime(r *codec.Reader) time.Time { return time.Unix(0, r.Int()).UTC() }
