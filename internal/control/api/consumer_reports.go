package api

import "time"

// StalledMessage is the next message of the partition in which a consumer has been idle longest.
type StalledMessage struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	// Failing is set if the Go library reports that this very message keeps failing.
	Failing bool `json:"failing"`

	// Table and Key are absent until the leader has read the message, and if it has none.
	Table string `json:"table,omitempty"`
	Key   string `json:"key,omitempty"`
}

// DeadLetters describes a consumer's open rows in a dead-letter topic.
type DeadLetters struct {
	Topic string    `json:"topic"`
	Open  int       `json:"open"`
	More  bool      `json:"more,omitempty"` // there were too many to count, so Open is a lower bound
	Since time.Time `json:"since,omitzero"` // when the oldest of them was opened
	// Reading is set while the leader has not reached the topic's end, and has no Error yet.
	Reading bool `json:"reading,omitempty"`

	// Error says why the leader cannot read the topic. Open may then be outdated.
	Error          string `json:"error,omitempty"`
	NodesDenied    bool   `json:"nodes_denied,omitempty"`    // an ACL is the cause of Error
	ConsumerDenied bool   `json:"consumer_denied,omitempty"` // the consumer may not read the topic
	DeleteDenied   bool   `json:"delete_denied,omitempty"`   // the leader may not delete closed letters
}

// OpenDeadLetters returns a lower bound of the consumer's open rows. It is 0 only if none is known.
func (c *Consumer) OpenDeadLetters() (rows int) {
	for i := range c.DeadLetters {
		if d := &c.DeadLetters[i]; d.HasOpenRows() {
			rows += max(1, d.Open)
		}
	}
	return rows
}

// HasOpenRows reports whether rows are known to be stale.
func (d *DeadLetters) HasOpenRows() bool { return d.Open > 0 || d.More }
