package api

import "time"

// ExpiredConsumer is a consumer group that can no longer read some of its unread messages, and
// whose rows have not been resent yet.
type ExpiredConsumer struct {
	Group    string    `json:"group"`
	Since    time.Time `json:"since"`    // when the leader noticed it
	Returned bool      `json:"returned"` // it has new offsets, which may have skipped messages

	// Topics is absent if the group's stored entry names none.
	Cause  LossCause `json:"cause,omitempty"`
	Topics []string  `json:"topics,omitempty"`

	// Rebuilding means that all rows are being resent automatically, so nobody needs to act.
	Rebuilding bool `json:"rebuilding,omitempty"`
	// RebuildFailed means that such a rebuild has ended early, or the group has lost messages again.
	RebuildFailed bool `json:"rebuild_failed,omitempty"`
}

// LossCause says why a consumer group can no longer read a message. Its values are stored.
type LossCause string

// The causes of a loss.
const (
	OffsetsGone        LossCause = "offsets"   // the group's offsets have expired or were deleted
	MessagesDeleted    LossCause = "deleted"   // a partition's start has passed the group
	PartitionTruncated LossCause = "truncated" // a partition's end has fallen below the group
	BeginningDeleted   LossCause = "new"       // a new group has found the oldest messages deleted
	SweepCompacted     LossCause = "compacted" // it has stood still before a sweep in a compacted topic
	BacklogSkipped     LossCause = "skipped"   // an operator has exchanged its backlog for a rebuild
)

// UncheckedConsumers says which consumer groups could have a problem that the status does not show.
type UncheckedConsumers struct {
	// Since is when the listing became incomplete. It is absent while the listing is complete.
	Since  time.Time `json:"since,omitzero"`
	Groups int       `json:"groups"` // how many groups Kafka has not answered for, if that is known
	Error  string    `json:"error,omitempty"`

	Denied       []string `json:"denied,omitempty"`       // remembered groups that an ACL now hides
	Unremembered int      `json:"unremembered,omitempty"` // groups beyond the limits of Raft's list
}
