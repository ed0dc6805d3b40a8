// Package events receives binlog events in bounded memory. It does not interpret the events.
//
// A Queue reads ahead up to a limit in bytes, and accepts a larger event only while the Queue is
// empty. A compressed transaction can be as large as a gigabyte: all but its first chunk is spooled
// to a file, and a Payload decompresses it event by event.
//
// The package replaces the binlog reader of go-mysql, which limits its queue by the number of
// events rather than by bytes, and decompresses a whole transaction in memory.
package events

import (
	"errors"
	"fmt"
	"time"

	"github.com/go-mysql-org/go-mysql/replication"
)

// Event is one event of the binlog, as the server sent it.
type Event struct {
	Header   replication.EventHeader
	Raw      []byte // including the header, excluding the checksum
	overflow *spool // the rest of a large compressed transaction
}

// Body returns the bytes after the header.
func (e *Event) Body() []byte { return e.Raw[replication.EventHeaderSize:] }

// size returns the number of bytes that the event currently holds.
func (e *Event) size() int { return len(e.Raw) + e.overflow.size() }

// declaredSize returns the event's original size, as given in its header. Unlike the result of
// e.size(), it includes the checksum, and does not shrink as a large event is read from its
// temporary file.
func (e *Event) declaredSize() int { return int(e.Header.EventSize) }

// New parses the event in raw, which must have no checksum. The event retains raw.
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

// Free releases the spooled part of a large compressed transaction. It does nothing for other
// events.
func (e *Event) Free() { e.overflow.free() }

// IsArtificial reports whether the server generated the event for this connection, rather than
// reading it from a binlog file.
func (e *Event) IsArtificial() bool { return e.Header.Flags&replication.LOG_EVENT_ARTIFICIAL_F != 0 }

// Decode decodes the body with go-mysql.
func (e *Event) Decode(into replication.Event) error {
	if err := RecoverPanic(func() error { return into.Decode(e.Body()) }); err != nil {
		return fmt.Errorf("decoding the binlog: invalid %s (%d bytes): %w", e.Header.EventType, len(e.Raw), err)
	}
	return nil
}

// RecoverPanic runs a go-mysql decoder and converts a panic to an error. go-mysql does not check
// all lengths, and panics on a truncated event.
func RecoverPanic(decode func() error) (err error) {
	defer func() {
		if recover() != nil {
			err = errors.New("the event is truncated")
		}
	}()

	return decode()
}

// Time returns the event's timestamp, which has a resolution of one second.
func (e *Event) Time() time.Time { return time.Unix(int64(e.Header.Timestamp), 0).UTC() }
