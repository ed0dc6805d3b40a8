// Package codec encodes and decodes numbers and strings for the commands and snapshots of the
// replicated state, and for messages between nodes.
//
// The encoding is canonical: integers are eight bytes, big-endian; a string
// follows its length in four bytes; a bool is the byte 0 or 1. So equal values
// have equal bytes, and decoded values encode to the same bytes. The encoding never changes.
package codec

import (
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"slices"
)

// ErrMalformed is returned for input that is not a valid encoding.
var ErrMalformed = errors.New("the data is malformed")

// PutInt appends an integer.
func PutInt(b []byte, v int64) []byte { return binary.BigEndian.AppendUint64(b, uint64(v)) }

// PutUint appends an unsigned integer.
func PutUint(b []byte, v uint64) []byte { return binary.BigEndian.AppendUint64(b, v) }

// PutString appends a string.
func PutString(b []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint32(b, uint32(len(s))), s...)
}

// PutBool appends a bool.
func PutBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

// PutList appends the length of a list, and then each element with put.
func PutList[T any](b []byte, list []T, put func([]byte, T) []byte) []byte {
	b = PutUint(b, uint64(len(list)))
	for _, element := range list {
		b = put(b, element)
	}
	return b
}

// PutMap appends the size of a map, and then each key with its value, sorted by key.
func PutMap[T any](b []byte, values map[string]T, put func([]byte, T) []byte) []byte {
	return PutList(b, slices.Sorted(maps.Keys(values)), func(b []byte, key string) []byte {
		return put(PutString(b, key), values[key])
	})
}

// Reader decodes values from the front of Rest. Once a value is missing, Failed is set and all
// later values are zero.
type Reader struct {
	Rest   []byte
	Failed bool
}

func (r *Reader) readBytes(n int) []byte {
	if r.Failed || n > len(r.Rest) {
		r.Failed = true
		return nil
	}
	head := r.Rest[:n]
	r.Rest = r.Rest[n:]
	return head
}

// Byte reads one byte.
func (r *Reader) Byte() byte {
	if b := r.readBytes(1); b != nil {
		return b[0]
	}
	return 0
}

// Uint reads an unsigned integer.
func (r *Reader) Uint() uint64 {
	if b := r.readBytes(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

// Int reads an integer.
func (r *Reader) Int() int64 { return int64(r.Uint()) }

func (r *Reader) readLength() int {
	b := r.readBytes(4)
	if b == nil {
		return 0
	}

	n := binary.BigEndian.Uint32(b)
	if n > math.MaxInt32 {
		r.Failed = true
		return 0
	}
	return int(n)
}

// Text reads a string.
func (r *Reader) Text() string { return string(r.readBytes(r.readLength())) }

// Bool reads a bool. Any byte other than 0 or 1 is malformed.
func (r *Reader) Bool() bool {
	b := r.Byte()
	r.Failed = r.Failed || b > 1
	return b == 1
}

// List reads what PutList wrote. It calls read for each element, and returns nil for an empty list.
func List[T any](r *Reader, read func() T) (list []T) {
	for n := r.Uint(); n > 0 && !r.Failed; n-- {
		list = append(list, read())
	}
	return list
}

// Map reads what PutMap wrote. It calls read for each value. Unsorted keys are malformed.
func Map[T any](r *Reader, read func() T) map[string]T {
	values := map[string]T{}
	last := ""

	for n := r.Uint(); n > 0 && !r.Failed; n-- {
		key := r.Text()
		if len(values) > 0 && key <= last {
			r.Failed = true
		}
		last = key
		values[key] = read()
	}
	return values
}

// CheckFullyDecoded returns ErrMalformed unless all values were read and no bytes are left.
func (r *Reader) CheckFullyDecoded() error {
	if r.Failed || len(r.Rest) > 0 {
		return ErrMalformed
	}
	return nil
}
