package group

import (
	"bytes"
	"hash/maphash"

	"github.com/kafkasync/kafkasync"
)

// MessageIndexByRow finds earlier messages about the same database row, so that duplicates can be
// merged. The caller keeps the messages in a slice, and this type maps each row to the slice index
// of its newest message. Tombstones and messages with Changes are never treated as duplicates.
//
// For each incoming message, call Find. If the message then becomes its row's newest entry in the
// slice, call SetNewestIndex.
type MessageIndexByRow struct {
	Hash func(*kafkasync.Message) uint64 // hashes a row; tests replace it

	newest map[uint64]int // from a row's hash to the index of its newest message
	last   uint64         // hash of the last message that Find was called with
	end    int            // index after the last recorded message
	from   int            // Find ignores messages before this index
}

// NewMessageIndexByRow returns the index of an empty list of messages.
func NewMessageIndexByRow() MessageIndexByRow {
	const spread = 0x9e3779b97f4a7c15 // so that equal values in different fields do not cancel out
	seed := maphash.MakeSeed()
	return MessageIndexByRow{newest: map[uint64]int{}, Hash: func(m *kafkasync.Message) uint64 {
		h := maphash.Bytes(seed, m.Key)
		h = h*spread ^ maphash.Bytes(seed, m.Value)
		h = h*spread ^ maphash.String(seed, m.Table)
		return h*spread ^ maphash.String(seed, m.Pipeline)
	}}
}

// Reset empties the index, for a new list of messages.
func (r *MessageIndexByRow) Reset() {
	clear(r.newest)
	r.from, r.end = 0, 0
}

// IgnoreEarlierMessages makes Find ignore all messages so far, such as those before a truncate.
func (r *MessageIndexByRow) IgnoreEarlierMessages() { r.from = r.end }

// Find returns the index of the newest message for m's row. On a hash collision, Find may miss a
// message, but it never matches a message of another row.
func (r *MessageIndexByRow) Find(messages []kafkasync.Message, m *kafkasync.Message) (int, bool) {
	r.last = r.Hash(m)
	at, ok := r.newest[r.last]
	if !ok || at < r.from || !canMerge(m) {
		return 0, false
	}
	o := &messages[at]
	return at, canMerge(o) && o.Pipeline == m.Pipeline && o.Table == m.Table && bytes.Equal(o.Key, m.Key) && bytes.Equal(o.Value, m.Value)
}

func canMerge(m *kafkasync.Message) bool { return m.Value != nil && m.Changes == nil }

// SetNewestIndex records where a row's newest message is in the caller's slice of
// messages. The row is the one that the preceding call of Find looked up.
func (r *MessageIndexByRow) SetNewestIndex(index int) {
	r.newest[r.last] = index
	r.end = index + 1
}
