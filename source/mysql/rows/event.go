package rows

import (
	"bytes"
	"compress/zlib"
	"errors"
	"fmt"
	"io"

	"github.com/go-mysql-org/go-mysql/replication"
)

// rowsEvent is the body of a rows event, parsed up to its first row.
type rowsEvent struct {
	before, after           []byte // bitmaps of the columns in each image; nil without that image
	beforeCount, afterCount int    // how many bits are set
	partial                 bool   // the after image may contain partial JSON updates
	compressed              bool
	rest                    rowReader // the rows
}

// parseRows parses the body of a rows event (MySQL source, binlog_event rows_event.h): a 6-byte
// table id, 2 bytes of flags, length-prefixed extra data (version 2 only), the column count, and
// the column bitmaps of one or two images.
func parseRows(kind replication.EventType, body []byte, columns int) (e rowsEvent, err error) {
	e = rowsEvent{rest: rowReader{rest: body}}

	var before, after, extra bool
	switch kind {
	case replication.WRITE_ROWS_EVENTv2:
		after, extra = true, true
	case replication.UPDATE_ROWS_EVENTv2:
		before, after, extra = true, true, true
	case replication.PARTIAL_UPDATE_ROWS_EVENT:
		before, after, extra, e.partial = true, true, true, true
	case replication.DELETE_ROWS_EVENTv2:
		before, extra = true, true
	case replication.WRITE_ROWS_EVENTv1:
		after = true
	case replication.UPDATE_ROWS_EVENTv1:
		before, after = true, true
	case replication.DELETE_ROWS_EVENTv1:
		before = true
	case replication.MARIADB_WRITE_ROWS_COMPRESSED_EVENT_V1:
		after, e.compressed = true, true
	case replication.MARIADB_UPDATE_ROWS_COMPRESSED_EVENT_V1:
		before, after, e.compressed = true, true, true
	case replication.MARIADB_DELETE_ROWS_COMPRESSED_EVENT_V1:
		before, e.compressed = true, true
	default:
		return rowsEvent{}, fmt.Errorf("event %s (%d) is not a supported rows event", kind, byte(kind))
	}

	r := &e.rest
	r.take(8)
	if extra {
		r.take(int(littleEndian(r.take(2))) - 2)
	}

	width := r.readPackedInt()
	if r.broken {
		return rowsEvent{}, errTruncated
	}
	if width != uint64(columns) {
		return rowsEvent{}, fmt.Errorf("the event has %d columns, but its table map event has %d", width, columns)
	}

	if before {
		e.before = r.take((columns + 7) / 8)
	}
	if after {
		e.after = r.take((columns + 7) / 8)
	}
	if r.broken {
		return rowsEvent{}, errTruncated
	}

	if before {
		e.beforeCount = countBits(e.before, columns)
	}
	if after {
		e.afterCount = countBits(e.after, columns)
	}

	return e, nil
}

// rowReader reads the fields of an event body. After reading past the end, it sets broken and
// returns zeros, so that a caller can check once for several fields.
type rowReader struct {
	rest   []byte
	broken bool
}

func (r *rowReader) take(n int) []byte {
	if n < 0 || n > len(r.rest) {
		r.rest = nil
		r.broken = true
		return nil
	}

	taken := r.rest[:n:n]
	r.rest = r.rest[n:]
	return taken
}

func (r *rowReader) byte() byte {
	if p := r.take(1); p != nil {
		return p[0]
	}
	return 0
}

// readPackedInt reads a length-encoded integer.
func (r *rowReader) readPackedInt() uint64 {
	switch first := r.byte(); first {
	case 0xfc:
		return littleEndian(r.take(2))
	case 0xfd:
		return littleEndian(r.take(3))
	case 0xfe:
		return littleEndian(r.take(8))
	case 0xfb, 0xff: // NULL and the error marker are not numbers
		r.rest = nil
		r.broken = true
		return 0
	default:
		return uint64(first)
	}
}

// readRawValue reads the encoded value of a column.
func (r *rowReader) readRawValue(f *field) []byte {
	n := f.width
	switch f.prefix {
	case 0:
	case 1:
		n = int(r.byte())
	default:
		n = int(littleEndian(r.take(f.prefix)))
	}

	return r.take(n)
}

// readPartialJSONBitmap reads the bitmap that marks which JSON columns have only a partial update
// in the next row image. It returns nil if there are no partial updates.
func (r *rowReader) readPartialJSONBitmap(json int) ([]byte, error) {
	const partialJSON = 1
	options := r.readPackedInt()

	var partial []byte
	if options&partialJSON != 0 {
		partial = r.take((json + 7) / 8)
	}

	switch {
	case r.broken:
		return nil, errTruncated
	case options&^partialJSON != 0:
		return nil, fmt.Errorf("the event has the unsupported row value options %#x: expected 0 or 1", options)
	}

	return partial, nil
}

func littleEndian(p []byte) uint64 {
	n := uint64(0)
	for i, b := range p {
		n |= uint64(b) << (8 * i)
	}
	return n
}

func bigEndian(p []byte) uint64 {
	n := uint64(0)
	for _, b := range p {
		n = n<<8 | uint64(b)
	}
	return n
}

// inflater decompresses the rows that MariaDB compresses with log_bin_compress. It reuses its
// memory.
type inflater struct {
	in   bytes.Reader
	zlib io.ReadCloser
	out  bytes.Buffer
}

// inflate returns the decompressed rows, which are valid until the next call. packed starts with a
// byte that holds the method and the size of the length field, followed by the length.
func (i *inflater) inflate(packed []byte) ([]byte, error) {
	r := rowReader{rest: packed}
	head := r.byte()

	const zlibMethod = 0
	if method := head >> 4 & 7; method != zlibMethod {
		return nil, fmt.Errorf("the rows are compressed by method %d, which is not supported", method)
	}

	size := bigEndian(r.take(int(head & 7)))
	if r.broken {
		return nil, errTruncated
	}

	i.in.Reset(r.rest)
	if i.zlib == nil {
		z, err := zlib.NewReader(&i.in)
		if err != nil {
			return nil, fmt.Errorf("decompressing rows: %w", err)
		}
		i.zlib = z
	} else if err := i.zlib.(zlib.Resetter).Reset(&i.in, nil); err != nil {
		return nil, fmt.Errorf("decompressing rows: %w", err)
	}

	if i.out.Cap() > maxKeptMemory {
		i.out = bytes.Buffer{}
	}
	i.out.Reset()

	// The length may be corrupt, so allocate only for data that actually arrives.
	n, err := io.Copy(&i.out, io.LimitReader(i.zlib, int64(min(size, 1<<32))+1))
	if err == nil && uint64(n) != size {
		err = errors.New("the decompressed length differs from the length in the event")
	}
	if err != nil {
		return nil, fmt.Errorf("decompressing rows: %w", err)
	}

	return i.out.Bytes(), nil
}
