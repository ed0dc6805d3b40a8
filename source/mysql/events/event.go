// Package events receives binlog events in bounded memory. It does not interpret the events.
//
// A Queue reads ahead up to a limit in bytes, and accepts a larger event only while the Queue is empty. A compressed
// transaction can be as large as a gigabyte: all but its first piece is spooled to a file, and a Payload decompresses it
// event by event.
//
// The package replaces the binlog reader of go-mysql, which limits its queue by the number of events rather than by
// bytes, and decompresses a whole transaction in memory.
package events

import (
	"errors"
	"fmt"

	"github.com/go-mysql-org/go-mysql/replication"
)

// Event is one event of the log, as the server sent it.
type Event struct {
	Header replication.EventHeader
	Raw    []byte // with the header, without a checksum
	more   *spool // the rest of a large compressed transaction
}

// Body returns the bytes after the header.
func (e *Event) Body() []byte { return e.Raw[replication.EventHeaderSize:] }

// size is how many bytes the event holds.
func (e *Event) size() int { return len(e.Raw) + e.more.size() }

// announced returns the size in the event's header. It includes the checksum, and parts that have been freed since.
func (e *Event) announced() int { return int(e.Header.EventSize) }

// New returns the event in raw, which has no checksum. The event keeps raw.
func New(raw []byte) (e Event, err error) {
	e.Raw = raw
	if err := e.Header.Decode(raw); err != nil {
		return e, fmt.Errorf("reading the binlog: %w", err)
	}
	if int(e.Header.EventSize) != len(raw) {
		return e, fmt.Errorf("reading the binlog: an event has %d bytes, but its header says %d", len(raw), e.Header.EventSize)
	}
	return e, nil
}

// Free frees the part of a large compressed transaction that is not in Raw. Other events have no such part.
func (e *Event) Free() { e.more.free() }

// Artificial reports whether the server made the event for this connection, so that it is in no file.
func (e *Event) Artificial() bool { return e.Header.Flags&replication.LOG_EVENT_ARTIFICIAL_F != 0 }

// Decode decodes the body with the library.
func (e *Event) Decode(into replication.Event) error {
	if err := Guarded(func() error { return into.Decode(e.Body()) }); err != nil {
		return fmt.Errorf("decoding the binlog: invalid %s (%d bytes): %w", e.Header.EventType, len(e.Raw), err)
	}
	return nil
}

// Guarded runs a decoder of the library, and returns a panic as an error. The library does not check all lengths, and
// panics at an event that is cut short.
func Guarded(decode func() error) (err error) {
	defer func() {
		if recover() != nil {
			err = errors.New("the event is truncated")
		}
	}()
	return decode()
}
