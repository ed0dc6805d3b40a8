package group

import (
	"context"
	"errors"

	"github.com/kafkasync/kafkasync"
)

// Cursor lets a handler extend its batch with the partition's next messages. When the handler
// returns nil, all messages that it has read count as handled. After an error, the handler gets the
// same Cursor and only the original batch, so it must keep what it has read in State.
type Cursor struct {
	Backlog

	Stop  <-chan struct{}        // closed when the handler should return ErrStopped
	State interface{ Release() } // the handler's; released after the batch's last attempt
}

// Backlog is the rest of a partition. Only the handler's goroutine may use it.
type Backlog interface {
	// Lag returns the number of unread records as of the last fetch; 0 if reading has stopped.
	Lag() int64
	// Next returns messages that are already fetched, if any. They are valid until the next call.
	Next() []kafkasync.Message
	// MarkDone declares the messages before offset handled.
	MarkDone(offset int64)
}

// ErrStopped means that a handler has left the rest of its batch to the partition's next owner.
var ErrStopped = errors.New("the consumer is stopping")

// Delivery is for a handler that merges messages itself.
type Delivery struct {
	// Handle, if set, is called instead of the consumer's handler.
	Handle      func(ctx context.Context, c *Cursor, batch []kafkasync.Message) error
	Deduplicate bool // its batches are deduplicated, as those of other handlers always are
	// NeverNew means that the group was given offsets before it first ran. If a partition has none,
	// all of its deleted messages count as unread.
	NeverNew bool
}
