package pgoutput

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/kafkasync/kafkasync/source"
)

// The signs of a numeric in binary form.
const (
	numericPositive = 0x0000
	numericNegative = 0x4000
	numericNaN      = 0xC000
	numericInf      = 0xD000
	numericMinusInf = 0xF000
	maxNumericScale = 0x3FFF
)

// decodeNumeric decodes a binary numeric, whose decimal digits are stored in groups of four. The
// fields are: the number of groups, the weight of the first group (a power of 10000), the sign, the
// number of digits after the decimal point, and the groups. Omitted groups are zero.
func decodeNumeric(b *source.Batch, wire []byte) (source.Value, error) {
	if len(wire) < 8 {
		return source.Value{}, fmt.Errorf("decoding a numeric: the value has %d bytes, fewer than its 8-byte header", len(wire))
	}

	count := int(binary.BigEndian.Uint16(wire))
	weight := int(int16(binary.BigEndian.Uint16(wire[2:])))
	sign := binary.BigEndian.Uint16(wire[4:])
	scale := int(binary.BigEndian.Uint16(wire[6:]))
	groups := wire[8:]
	if len(groups) != 2*count || scale > maxNumericScale {
		return source.Value{}, fmt.Errorf("decoding a numeric: malformed value (%d bytes, %d digit groups, scale %d)", len(wire), count, scale)
	}

	var buf [64]byte
	out := buf[:0]
	switch sign {
	case numericPositive:
	case numericNegative:
		out = append(out, '-')
	case numericNaN:
		return textValue(b, []byte("NaN")), nil
	case numericInf:
		return textValue(b, []byte("Infinity")), nil
	case numericMinusInf:
		return textValue(b, []byte("-Infinity")), nil
	default:
		return source.Value{}, fmt.Errorf("decoding a numeric: unknown sign %#x", sign)
	}

	out, ok := appendNumeric(out, groups, weight, scale)
	if !ok {
		return source.Value{}, errors.New("decoding a numeric: malformed value (a digit group exceeds 9999)")
	}
	return textValue(b, out), nil
}

// appendNumeric appends a numeric in decimal notation, without its sign. ok is false if a
// base-10000 digit exceeds 9999.
func appendNumeric(dst, base10000Digits []byte, weight, scale int) (out []byte, ok bool) {
	for i := 0; i < len(base10000Digits); i += 2 {
		if binary.BigEndian.Uint16(base10000Digits[i:]) > 9999 {
			return dst, false
		}
	}

	if weight < 0 {
		dst = append(dst, '0')
	}
	for i := 0; i <= weight; i++ {
		dst = appendBase10000Digit(dst, base10000Digits, i)
		if i == 0 { // without leading zeros
			first := dst[len(dst)-4:]
			for len(first) > 1 && first[0] == '0' {
				first = first[1:]
			}
			dst = append(dst[:len(dst)-4], first...)
		}
	}

	if scale == 0 {
		return dst, true
	}

	dst = append(dst, '.')
	end := len(dst) + scale
	for i := weight + 1; len(dst) < end; i++ {
		dst = appendBase10000Digit(dst, base10000Digits, i)
	}
	return dst[:end], true
}

// appendBase10000Digit appends group i as four decimal digits, or 0000 if i is out of range.
func appendBase10000Digit(dst, groups []byte, i int) []byte {
	n := uint16(0)
	if i >= 0 && 2*i < len(groups) {
		n = binary.BigEndian.Uint16(groups[2*i:])
	}
	return append(dst, byte('0'+n/1000), byte('0'+n/100%10), byte('0'+n/10%10), byte('0'+n%10))
}
