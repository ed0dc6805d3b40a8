package pgoutput

import (
	"bytes"
	"encoding/binary"
)

// reader reads the fields of a message. If a field is missing, it sets broken and returns
// zeros from then on, so a caller can check broken once, at the end.
type reader struct {
	rest   []byte
	broken bool
}

func (r *reader) take(n int) []byte {
	if n < 0 || n > len(r.rest) {
		r.rest = nil
		r.broken = true
		return nil
	}

	taken := r.rest[:n]
	r.rest = r.rest[n:]
	return taken
}

func (r *reader) byte() byte {
	if p := r.take(1); p != nil {
		return p[0]
	}
	return 0
}

func (r *reader) uint16() uint16 {
	if p := r.take(2); p != nil {
		return binary.BigEndian.Uint16(p)
	}
	return 0
}

func (r *reader) uint32() uint32 {
	if p := r.take(4); p != nil {
		return binary.BigEndian.Uint32(p)
	}
	return 0
}

func (r *reader) uint64() uint64 {
	if p := r.take(8); p != nil {
		return binary.BigEndian.Uint64(p)
	}
	return 0
}

// uvarint reads a number of variable length, which occurs only in the buffered rows of streamed
// transactions, never in the server's messages.
func (r *reader) uvarint() uint64 {
	n, size := binary.Uvarint(r.rest)
	if size <= 0 {
		r.rest = nil
		r.broken = true
		return 0
	}

	r.rest = r.rest[size:]
	return n
}

// cString reads a string that ends with a zero byte.
func (r *reader) cString() string {
	end := bytes.IndexByte(r.rest, 0)
	if end < 0 {
		r.rest = nil
		r.broken = true
		return ""
	}

	text := string(r.rest[:end])
	r.rest = r.rest[end+1:]
	return text
}
