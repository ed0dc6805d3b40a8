package state

import (
	"strings"
	"time"
)

// PausesSince is the first Level at which a node obeys a pause. An older node reads the pause without harm, and would run the
// pipeline all the same if it led.
const PausesSince = 2

// Bucket is a map from keys to values of one kind in the replicated state.
//
// A node stops for good at a Raft command that it does not know, so buckets have no command of their own. Every release reads
// the Name command, which registers the delays of a member. A value is therefore stored as the namings of a made-up member,
// whose ID is the prefix of the bucket and the key. No node has such an ID, and the namings match no topic, because no topic name
// is empty or contains a blank. This file is the only place that knows of the disguise.
type Bucket[T any] struct {
	prefix string
	encode func(T) []Naming // none for the zero value
	decode func([]Naming) T // of at least one naming
}

// Put returns the command that stores a value. The zero value deletes the key.
func (b Bucket[T]) Put(key string, value T) Name {
	return Name{Member: b.prefix + key, Namings: b.encode(value)}
}

// Get returns the value of a key, or the zero value.
func (b Bucket[T]) Get(s *State, key string) (value T) {
	if namings := s.named[b.prefix+key]; len(namings) > 0 {
		value = b.decode(namings)
	}
	return value
}

// All returns all keys of the bucket with their values.
func (b Bucket[T]) All(s *State) map[string]T {
	all := map[string]T{}
	for member, namings := range s.named {
		if key, ok := strings.CutPrefix(member, b.prefix); ok {
			all[key] = b.decode(namings)
		}
	}
	return all
}

// Pauses holds, by pipeline, since when the pipeline is paused.
func Pauses() Bucket[time.Time] {
	return Bucket[time.Time]{
		prefix: "paused/",
		encode: func(since time.Time) []Naming {
			if since.IsZero() {
				return nil
			}
			return []Naming{encodeTime(since)}
		},
		decode: func(namings []Naming) time.Time { return decodeTime(namings[0]) },
	}
}

// Overflows holds, by pipeline, when the pipeline resumed after its retained WAL had endangered the server's disk.
func Overflows() Bucket[[]time.Time] { return listBucket("overflows/", encodeTime, decodeTime) }

// Topics holds, by pipeline, what Kafka has acknowledged: sorted texts in the format of package pipeline, each with a blank in it.
func Topics() Bucket[[]string] {
	return listBucket("topics/", func(text string) Naming { return Naming{Topics: text} }, func(n Naming) string { return n.Topics })
}

// Stores holds the record of each store.
func Stores() Bucket[string] { return textBucket("stores/") }

// Ownership holds the installation's id, and which stores may take over another owner's target.
func Ownership() Bucket[string] { return textBucket("ownership/") }

func textBucket(prefix string) Bucket[string] {
	return Bucket[string]{
		prefix: prefix,
		encode: func(record string) []Naming {
			if record == "" {
				return nil
			}
			return []Naming{{Topics: " " + record}}
		},
		decode: func(namings []Naming) string { return strings.TrimPrefix(namings[0].Topics, " ") },
	}
}

// Forget returns the commands that delete a pipeline from all buckets.
func Forget(pipeline string) []Name {
	return []Name{Pauses().Put(pipeline, time.Time{}), Topics().Put(pipeline, nil), Overflows().Put(pipeline, nil)}
}

// listBucket returns a bucket of lists, with a naming for each element.
func listBucket[E any](prefix string, encode func(E) Naming, decode func(Naming) E) Bucket[[]E] {
	return Bucket[[]E]{
		prefix: prefix,
		encode: func(list []E) []Naming { return mapped(list, encode) },
		decode: func(namings []Naming) []E { return mapped(namings, decode) },
	}
}

func mapped[From, To any](list []From, convert func(From) To) (converted []To) {
	for _, element := range list {
		converted = append(converted, convert(element))
	}
	return converted
}

// encodeTime stores a time as a delay: the nanoseconds since 1970.
func encodeTime(at time.Time) Naming { return Naming{Delay: time.Duration(at.UnixNano())} }

func decodeTime(n Naming) time.Time { return time.Unix(0, int64(n.Delay)).UTC() }
