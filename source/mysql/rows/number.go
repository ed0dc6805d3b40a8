package rows

import (
	"encoding/binary"
	"fmt"
	"math"
	"strconv"

	"github.com/kafkasync/kafkasync/source"
)

// integerDecoder returns the decoder of integers of any width.
func integerDecoder(kind source.Kind, unsigned bool) decoder {
	if unsigned {
		return func(a *arena, wire []byte) (source.Value, error) {
			at := len(a.bytes)
			a.bytes = strconv.AppendUint(a.bytes, littleEndian(wire), 10)
			return a.valueAppendedSince(kind, at)
		}
	}

	return func(a *arena, wire []byte) (source.Value, error) {
		at := len(a.bytes)
		unused := 64 - 8*len(wire)
		a.bytes = strconv.AppendInt(a.bytes, int64(littleEndian(wire)<<unused)>>unused, 10)
		return a.valueAppendedSince(kind, at)
	}
}

// decodeYear decodes a YEAR, which is stored as the years since 1900. 0 means the year 0000.
func decodeYear(a *arena, wire []byte) (source.Value, error) {
	at := len(a.bytes)
	year := uint64(wire[0])
	if year != 0 {
		year += 1900
	}

	a.bytes = strconv.AppendUint(a.bytes, year, 10)
	return a.valueAppendedSince(source.Int, at)
}

// bitDecoder returns the decoder for BIT(n), which is stored as an integer. width is its size in
// bytes.
func bitDecoder(width int) decoder {
	kind := source.Int
	if width > 4 {
		kind = source.BigInt
	}

	return func(a *arena, wire []byte) (source.Value, error) {
		at := len(a.bytes)
		a.bytes = strconv.AppendUint(a.bytes, bigEndian(wire), 10)
		return a.valueAppendedSince(kind, at)
	}
}

func decodeFloat(a *arena, wire []byte) (source.Value, error) {
	at := len(a.bytes)
	a.bytes = source.AppendFloat(a.bytes, float64(math.Float32frombits(binary.LittleEndian.Uint32(wire))), 32)
	return a.valueAppendedSince(source.Float, at)
}

func decodeDouble(a *arena, wire []byte) (source.Value, error) {
	at := len(a.bytes)
	a.bytes = source.AppendFloat(a.bytes, math.Float64frombits(binary.LittleEndian.Uint64(wire)), 64)
	return a.valueAppendedSince(source.Float, at)
}

// groupDigits is the number of digits in each four-byte group of a DECIMAL. Leftover digits at
// either end use as few bytes as possible.
const groupDigits = 9

// bytesForLeftoverDigits returns the number of bytes for a partial group of digits.
func bytesForLeftoverDigits(digits int) int { return (digits + 1) / 2 }

// decimalSize returns the number of bytes for the digits on one side of the point.
func decimalSize(digits int) int {
	return digits/groupDigits*4 + bytesForLeftoverDigits(digits%groupDigits)
}

func decimalDecoder(precision, scale int) decoder {
	return func(a *arena, wire []byte) (source.Value, error) { return a.decodeDecimal(wire, precision, scale) }
}

// decodeDecimal decodes a DECIMAL(precision, scale). To make the bytes sort like the numbers, the
// encoding inverts all bits of a negative number, and then flips the first bit of every number.
func (a *arena) decodeDecimal(wire []byte, precision, scale int) (source.Value, error) {
	first := bytesForLeftoverDigits((precision - scale) % groupDigits)
	whole := decimalSize(precision - scale)
	last := whole + scale/groupDigits*4
	at := len(a.bytes)

	if len(wire) == 0 {
		return source.Value{}, wrongSizeError("DECIMAL", wire, 1)
	}

	var invert byte
	if wire[0]&0x80 == 0 {
		invert = 0xff
		a.bytes = append(a.bytes, '-')
	}

	var plain [32]byte // 65 digits need 30
	n := copy(plain[:], wire)
	plain[0] ^= 0x80
	for i := range plain[:n] {
		plain[i] ^= invert
	}

	digits := len(a.bytes)
	ok := a.tryAppendZeroPaddedDigits(plain[:first], (precision-scale)%groupDigits)
	ok = a.tryAppendDecimalDigits(plain[first:whole]) && ok
	a.trimLeadingZeros(digits)

	if scale > 0 {
		a.bytes = append(a.bytes, '.')
		ok = a.tryAppendDecimalDigits(plain[whole:last]) && ok
		ok = a.tryAppendZeroPaddedDigits(plain[last:n], scale%groupDigits) && ok
	}

	if !ok {
		return source.Value{}, fmt.Errorf("decoding a DECIMAL(%d,%d): the bytes %x are invalid: a digit group is out of range",
			precision, scale, wire)
	}

	return a.valueAppendedSince(source.Text, at)
}

// tryAppendDecimalDigits appends digits of a DECIMAL, which MySQL stores in groups of nine digits
// per four bytes. It returns false if a group holds a number with more than nine digits.
func (a *arena) tryAppendDecimalDigits(packedDigits []byte) bool {
	ok := true
	for ; len(packedDigits) > 0; packedDigits = packedDigits[4:] {
		ok = a.tryAppendZeroPaddedDigits(packedDigits[:4], groupDigits) && ok
	}
	return ok
}

func (a *arena) tryAppendZeroPaddedDigits(group []byte, digits int) bool {
	n := bigEndian(group)
	end := len(a.bytes) + digits

	for range digits {
		a.bytes = append(a.bytes, '0')
	}

	for i := end - 1; i >= end-digits; i-- {
		a.bytes[i] = byte('0' + n%10)
		n /= 10
	}

	return n == 0
}

// trimLeadingZeros removes leading zeros from the digits that start at an offset in the arena, and
// leaves at least one digit.
func (a *arena) trimLeadingZeros(at int) {
	if at == len(a.bytes) {
		a.bytes = append(a.bytes, '0')
		return
	}

	zeros := 0
	for zeros < len(a.bytes)-at-1 && a.bytes[at+zeros] == '0' {
		zeros++
	}

	a.bytes = append(a.bytes[:at], a.bytes[at+zeros:]...)
}
