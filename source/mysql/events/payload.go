package events

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/go-mysql-org/go-mysql/replication"
	"github.com/klauspost/compress/zstd"
)

const (
	// maxWindow limits the zstd window, and so the memory for decompression. It is the window size
	// of MySQL's highest compression level, 22.
	maxWindow = 128 << 20
	// maxInnerEventSize is the largest event that MySQL allows.
	maxInnerEventSize = 1 << 30
)

// Payload is a compressed transaction. It is decompressed as a stream, so it needs memory only for
// one compressed chunk, the zstd window and one event.
type Payload struct {
	wire *spool // the compressed data after the first chunk
	zstd *zstd.Decoder
	next *Event // returned by Peek, and not consumed yet
	buf  []byte // backs next; reused, to avoid garbage as large as the transaction
}

// OpenPayload parses the type-length-value fields that precede the compressed data, and starts
// decompression.
func OpenPayload(e *Event) (*Payload, error) {
	const (
		endField, sizeField, kindField = 0, 1, 2
		zstdKind                       = 0
	)

	rest := e.Body()
	kind := uint64(zstdKind)
	for {
		field, r, err := readPackedInt(rest)
		if err != nil {
			return nil, err
		}

		rest = r
		if field == endField {
			break
		}

		length, r, err := readPackedInt(rest)
		if err != nil || uint64(len(r)) < length {
			return nil, errors.New("decoding the binlog: a compressed transaction is truncated")
		}
		if field == kindField {
			if kind, _, err = readPackedInt(r[:length]); err != nil {
				return nil, err
			}
		}

		rest = r[length:]
	}

	if kind != zstdKind {
		return nil, fmt.Errorf("decoding the binlog: a transaction is compressed with the unknown algorithm %d; only zstd is supported", kind)
	}

	decoder, err := zstd.NewReader(io.MultiReader(bytes.NewReader(rest), e.overflow), zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(maxWindow))
	if err != nil {
		return nil, fmt.Errorf("decompressing a transaction: %w", err)
	}

	return &Payload{wire: e.overflow, zstd: decoder}, nil
}

// readPackedInt reads a length-encoded integer.
func readPackedInt(p []byte) (n uint64, rest []byte, err error) {
	short := errors.New("decoding the binlog: a compressed transaction is truncated")
	if len(p) == 0 {
		return 0, nil, short
	}

	size := map[byte]int{0xfc: 2, 0xfd: 3, 0xfe: 8}[p[0]]
	if size == 0 {
		return uint64(p[0]), p[1:], nil
	}
	if len(p) < 1+size {
		return 0, nil, short
	}

	var wide [8]byte
	copy(wide[:], p[1:1+size])
	return binary.LittleEndian.Uint64(wide[:]), p[1+size:], nil
}

// Peek returns the transaction's next event without consuming it, or nil at the end. The event is
// valid until the following one is read.
func (p *Payload) Peek() (*Event, error) {
	if p.next != nil {
		return p.next, nil
	}

	p.buf = slices.Grow(p.buf[:0], replication.EventHeaderSize)
	raw := p.buf[:replication.EventHeaderSize]
	if _, err := io.ReadFull(p.zstd, raw); err != nil {
		if errors.Is(err, io.EOF) {
			return nil, nil //nolint:nilnil // the end, which is no error
		}
		return nil, fmt.Errorf("decompressing a transaction: %w", err)
	}

	size := binary.LittleEndian.Uint32(raw[9:])
	if size < replication.EventHeaderSize || size > maxInnerEventSize {
		return nil, fmt.Errorf("decompressing a transaction: an event has the invalid size of %d bytes", size)
	}

	p.buf = slices.Grow(raw, int(size)-len(raw))
	raw = p.buf[:size]
	if _, err := io.ReadFull(p.zstd, raw[replication.EventHeaderSize:]); err != nil {
		return nil, fmt.Errorf("decompressing a transaction: %w", err)
	}

	e, err := New(raw)
	if err != nil {
		return nil, err
	}

	e.Header.LogPos = 0 // meaningless: the server set it before knowing the binlog offset
	p.next = &e
	return p.next, nil
}

// ConsumePeekedEvent consumes the event that Peek returned.
func (p *Payload) ConsumePeekedEvent() { p.next = nil }

// Close frees the memory and the file of the transaction.
func (p *Payload) Close() {
	p.zstd.Close()
	p.wire.free()
}
