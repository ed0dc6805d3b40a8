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
	// maxEvent is the largest event that MySQL allows, with some room to spare.
	maxEvent  = 1<<30 + 1<<20
	maxAnswer = 64 << 10 // the largest packet that is no event
)

// packet receives one packet after the other. The event's header comes first and has its size, so that memory of the
// right size is taken.
type packet struct {
	room   func(size int) error           // waits until there is room for an event of that size
	memory func(size int) []byte          // returns memory of at least this size, for the beginning of an event
	spill  func(size int) (*spool, error) // returns a spool of this size, for the rest of a large compressed transaction
	status []byte                         // the first byte of a packet, and the whole of one that is no event
	head   []byte                         // the part of the event's header that has arrived
	event  Event
	left   int   // bytes of the event to come
	err    error // the error of Write, of which the library returns only the text
}

// Write takes the next bytes.
func (p *packet) Write(b []byte) (n int, err error) {
	if n, err = p.write(b); err != nil {
		p.err = err
	}
	return n, err
}

func (p *packet) write(b []byte) (int, error) {
	n := len(b)
	if len(p.status) == 0 && n > 0 {
		p.status, b = append(p.status, b[0]), b[1:]
	}
	if len(b) == 0 {
		return n, nil
	}
	if p.status[0] != mysql.OK_HEADER {
		if len(p.status)+len(b) > maxAnswer {
			return 0, fmt.Errorf("the server's response is longer than %d bytes", maxAnswer)
		}
		p.status = append(p.status, b...)
		return n, nil
	}
	if b = p.begin(b); p.err != nil {
		return 0, p.err
	}
	for len(b) > 0 {
		if p.left == 0 {
			return 0, errors.New("the server sent a packet that is longer than the binlog event in it")
		}
		took, err := p.fill(b)
		if err != nil {
			return 0, err
		}
		b = b[took:]
	}
	return n, nil
}

// begin reads the event's header, and makes room for the event. It returns the bytes after the header.
func (p *packet) begin(b []byte) []byte {
	if p.event.Raw != nil {
		return b
	}
	took := min(replication.EventHeaderSize-len(p.head), len(b))
	p.head, b = append(p.head, b[:took]...), b[took:]
	if len(p.head) < replication.EventHeaderSize {
		return b
	}
	if p.err = p.event.Header.Decode(p.head); p.err != nil {
		return nil
	}
	size := int(p.event.Header.EventSize)
	if size > maxEvent {
		p.err = fmt.Errorf("the server sent an event of %d bytes, which exceeds the limit of %d bytes", size, maxEvent)
		return nil
	}
	if p.err = p.room(size); p.err != nil {
		return nil
	}
	first := size
	if p.event.Header.EventType == replication.TRANSACTION_PAYLOAD_EVENT {
		first = min(size, piece)
	}
	p.event.Raw = append(p.memory(first), p.head...)
	p.left = size - len(p.head)
	return b
}

// fill adds bytes to the event's memory, or to its spool once that is full, and returns how many it took.
func (p *packet) fill(b []byte) (took int, err error) {
	b = b[:min(len(b), p.left)]
	if raw := &p.event.Raw; len(*raw) < cap(*raw) {
		took = min(cap(*raw)-len(*raw), len(b))
		*raw = append(*raw, b[:took]...)
	} else {
		if p.event.more == nil {
			if p.event.more, err = p.spill(p.left); err != nil {
				return 0, err
			}
		}
		took, err = p.event.more.Write(b)
	}
	p.left -= took
	return took, err
}

// drop frees an event that has arrived only in part.
func (p *packet) drop() { p.event.more.free() }

// take returns the event, without the checksum that it may have, and is ready for the next packet.
func (p *packet) take(checksum bool) (Event, error) {
	e := p.event
	if p.left > 0 || e.Raw == nil {
		return Event{}, errors.New("a binlog event is truncated")
	}
	p.status, p.head, p.event = p.status[:0], p.head[:0], Event{}
	if !checksum || e.Header.EventType == replication.FORMAT_DESCRIPTION_EVENT {
		return e, nil
	}
	if err := e.verify(); err != nil {
		e.more.free()
		return Event{}, err
	}
	return e, nil
}

// verify compares the checksum, which is the last four bytes, and cuts it off.
func (e *Event) verify() error {
	left := e.size() - replication.BinlogChecksumLength
	if left < replication.EventHeaderSize {
		return errors.New("a binlog event is too short to contain a header and a checksum")
	}
	here := min(left, len(e.Raw))
	sum, rest, err := e.more.sum(crc32.ChecksumIEEE(e.Raw[:here]), left-here)
	if err != nil {
		return err
	}
	stored := append(e.Raw[here:len(e.Raw):len(e.Raw)], rest...) // the checksum may begin in raw and end in the spool
	if sum != binary.LittleEndian.Uint32(stored) {
		return fmt.Errorf("the checksum of a binlog event (%s, %d bytes) does not match: "+
			"the event was corrupted in transit or in the binlog file", e.Header.EventType, e.size())
	}
	e.Raw = e.Raw[:len(e.Raw)-e.more.cut(len(stored))]
	return nil
}
