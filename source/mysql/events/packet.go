package events

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"
)

const (
	// maxEvent is the largest event that MySQL allows, plus some slack.
	maxEvent    = 1<<30 + 1<<20
	maxResponse = 64 << 10 // the largest packet that is not an event
)

// packetReceiver is an io.Writer that assembles a binlog event from the bytes of a MySQL protocol
// packet. It is reused for each packet. The event's header arrives first and gives the event's
// size, so the buffer for the event can be allocated at the right size.
type packetReceiver struct {
	reserve func(size int) error           // waits for room in the queue
	alloc   func(size int) []byte          // returns a buffer of at least this capacity
	spill   func(size int) (*spool, error) // returns a spool for a large payload
	status  []byte                         // the first byte, or all of a non-event packet
	head    []byte                         // the header bytes received so far
	event   Event
	left    int   // bytes of the event still to come
	err     error // Write's error, kept because go-mysql returns only its text
}

// Write implements io.Writer.
func (p *packetReceiver) Write(b []byte) (n int, err error) {
	if n, err = p.write(b); err != nil {
		p.err = err
	}
	return n, err
}

func (p *packetReceiver) write(b []byte) (int, error) {
	n := len(b)

	if len(p.status) == 0 && n > 0 {
		p.status = append(p.status, b[0])
		b = b[1:]
	}
	if len(b) == 0 {
		return n, nil
	}

	if p.status[0] != mysql.OK_HEADER {
		if len(p.status)+len(b) > maxResponse {
			return 0, fmt.Errorf("the server's response is longer than %d bytes", maxResponse)
		}

		p.status = append(p.status, b...)
		return n, nil
	}

	b = p.readHeader(b)
	if p.err != nil {
		return 0, p.err
	}

	for len(b) > 0 {
		if p.left == 0 {
			return 0, errors.New("the server sent a packet that is longer than the binlog event in it")
		}

		took, err := p.appendBody(b)
		if err != nil {
			return 0, err
		}
		b = b[took:]
	}

	return n, nil
}

// readHeader reads the event's header, and makes room for the event. It returns the bytes after the
// header.
func (p *packetReceiver) readHeader(b []byte) []byte {
	if p.event.Raw != nil {
		return b
	}

	took := min(replication.EventHeaderSize-len(p.head), len(b))
	p.head = append(p.head, b[:took]...)
	b = b[took:]
	if len(p.head) < replication.EventHeaderSize {
		return b
	}

	p.err = p.event.Header.Decode(p.head)
	if p.err != nil {
		return nil
	}

	size := int(p.event.Header.EventSize)
	if size > maxEvent {
		p.err = fmt.Errorf("the server sent an event of %d bytes, which exceeds the limit of %d bytes", size, maxEvent)
		return nil
	}
	p.err = p.reserve(size)
	if p.err != nil {
		return nil
	}

	first := size
	if p.event.Header.EventType == replication.TRANSACTION_PAYLOAD_EVENT {
		first = min(size, chunkSize)
	}

	p.event.Raw = append(p.alloc(first), p.head...)
	p.left = size - len(p.head)
	return b
}

// appendBody appends bytes to the event's buffer, or to its spool once the buffer is full, and
// returns how many bytes it consumed.
func (p *packetReceiver) appendBody(b []byte) (took int, err error) {
	b = b[:min(len(b), p.left)]

	if raw := &p.event.Raw; len(*raw) < cap(*raw) {
		took = min(cap(*raw)-len(*raw), len(b))
		*raw = append(*raw, b[:took]...)
	} else {
		if p.event.overflow == nil {
			if p.event.overflow, err = p.spill(p.left); err != nil {
				return 0, err
			}
		}
		took, err = p.event.overflow.Write(b)
	}

	p.left -= took
	return took, err
}

// discardPartialEvent frees a partially received event.
func (p *packetReceiver) discardPartialEvent() { p.event.overflow.free() }

// takeEvent returns the event with any checksum removed, and resets p for the next packet.
func (p *packetReceiver) takeEvent(checksum bool) (Event, error) {
	e := p.event
	if p.left > 0 || e.Raw == nil {
		return Event{}, errors.New("a binlog event is truncated")
	}

	p.status = p.status[:0]
	p.head = p.head[:0]
	p.event = Event{}

	if !checksum || e.Header.EventType == replication.FORMAT_DESCRIPTION_EVENT {
		return e, nil
	}
	if err := e.verifyAndStripChecksum(); err != nil {
		e.overflow.free()
		return Event{}, err
	}

	return e, nil
}

// verifyAndStripChecksum checks the checksum in the last four bytes, and removes it.
func (e *Event) verifyAndStripChecksum() error {
	left := e.size() - replication.BinlogChecksumLength
	if left < replication.EventHeaderSize {
		return errors.New("a binlog event is too short to contain a header and a checksum")
	}

	here := min(left, len(e.Raw))
	sum, rest, err := e.overflow.updateCRC(crc32.ChecksumIEEE(e.Raw[:here]), left-here)
	if err != nil {
		return err
	}

	// The checksum may begin in memory (e.Raw) and end in the temporary file.
	stored := append(e.Raw[here:len(e.Raw):len(e.Raw)], rest...)
	if sum != binary.LittleEndian.Uint32(stored) {
		return fmt.Errorf("the checksum of a binlog event (%s, %d bytes) does not match: "+
			"the event was corrupted in transit or in the binlog file", e.Header.EventType, e.size())
	}

	e.Raw = e.Raw[:len(e.Raw)-e.overflow.trimEnd(len(stored))]
	return nil
}
