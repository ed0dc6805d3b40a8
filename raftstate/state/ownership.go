package state

import "github.com/kafkasync/kafkasync/raftstate/internal/codec"

// InstallationKey is the key of the installation's id in OwnershipBucket, and the only key of
// PredecessorsBucket.
const InstallationKey = "installation"

// PredecessorsBucket holds the ids of the installations whose messages count as this one's. The
// empty id stands for the releases whose messages have none.
func PredecessorsBucket() Bucket[[]string] { return newTextsBucket[string]("predecessors") }

// Claim is the installation's right to publish to a topic. The zero Claim grants nothing.
type Claim struct {
	Granted bool
	TopicID string // "" if the brokers have no topic ids
}

// Covers reports whether the claim holds for the topic with an id, which is "" if unknown.
func (c Claim) Covers(topicID string) bool {
	return c.Granted && (c.TopicID == topicID || c.TopicID == "" || topicID == "")
}

// ClaimsBucket holds the claim of each topic, by the topic's name.
func ClaimsBucket() Bucket[Claim] {
	return Bucket[Claim]{
		name: "claims",
		encode: func(c Claim) string {
			if !c.Granted {
				return ""
			}
			return string(codec.PutString(nil, c.TopicID))
		},
		decode: func(encoded string) Claim {
			return Claim{Granted: true, TopicID: (&codec.Reader{Rest: []byte(encoded)}).Text()}
		},
	}
}

// Inheritance says which topics a pipeline claims at its next start, although they are not empty.
// Under a wildcard, they are not known any earlier.
type Inheritance string

// The values of Inheritance, which are stored.
const (
	InheritsNothing Inheritance = ""
	// InheritsAll is for a pipeline that has published before there were claims.
	InheritsAll Inheritance = "all"
	// InheritsUnlessForeign follows an adoption. It spares a topic that shows another writer.
	InheritsUnlessForeign Inheritance = "unless-foreign"
)

// InheritancesBucket holds the Inheritance of each pipeline.
func InheritancesBucket() Bucket[Inheritance] {
	return Bucket[Inheritance]{
		name:   "inheritances",
		encode: func(i Inheritance) string { return string(i) },
		decode: func(encoded string) Inheritance { return Inheritance(encoded) },
	}
}
