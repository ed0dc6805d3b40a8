package pgoutput

import (
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

const (
	microsPerSecond = 1_000_000
	microsPerDay    = 86_400 * microsPerSecond
)

// decodeDate decodes days since 2000-01-01.
func decodeDate(b *source.Batch, wire []byte) (source.Value, error) {
	days := int32(binary.BigEndian.Uint32(wire))
	var buf [32]byte
	out := buf[:0]
	switch days {
	case math.MaxInt32:
		out = append(out, "infinity"...)
	case math.MinInt32:
		out = append(out, "-infinity"...)
	default:
		var bc bool
		out, bc = appendDate(out, int64(days))
		if bc {
			out = append(out, " BC"...)
		}
	}
	return textValue(b, out), nil
}

// decodeTime decodes microseconds since midnight, up to 24:00:00.
func decodeTime(b *source.Batch, wire []byte) (source.Value, error) {
	micros := int64(binary.BigEndian.Uint64(wire))
	if micros < 0 || micros > microsPerDay {
		return source.Value{}, timeOutOfRangeError(micros)
	}

	var buf [32]byte
	return textValue(b, appendTime(buf[:0], micros)), nil
}

// decodeTimetz decodes a time, then the offset of its zone in seconds west of Greenwich.
func decodeTimetz(b *source.Batch, wire []byte) (source.Value, error) {
	micros := int64(binary.BigEndian.Uint64(wire))
	west := int32(binary.BigEndian.Uint32(wire[8:]))
	if micros < 0 || micros > microsPerDay || west <= -86_400 || west >= 86_400 {
		return source.Value{}, timeOutOfRangeError(micros)
	}

	var buf [32]byte
	out := appendTime(buf[:0], micros)

	sign := byte('+')
	east := uint32(-west)
	if west > 0 {
		sign = '-'
		east = uint32(west)
	}

	out = appendTwoDigits(append(out, sign), east/3600)
	if east%3600 != 0 {
		out = appendTwoDigits(append(out, ':'), east/60%60)
	}
	if east%60 != 0 {
		out = appendTwoDigits(append(out, ':'), east%60)
	}
	return textValue(b, out), nil
}

func timeOutOfRangeError(micros int64) error {
	return fmt.Errorf("decoding a time: the value (%d microseconds) or its time zone offset is out of range", micros)
}

func decodeTimestamp(b *source.Batch, wire []byte) (source.Value, error) {
	return timestampValue(b, wire, "", "")
}

func decodeTimestamptz(b *source.Batch, wire []byte) (source.Value, error) {
	return timestampValue(b, wire, "+00", "Z")
}

// timestampValue decodes microseconds since 2000-01-01 to the same value that decodeTimestampText
// gives for the text form. The result is normally ISO 8601, and ends in isoZoneSuffix, such as "Z".
// A date before Christ keeps Postgres's own format, and uses bcZoneSuffix instead, such as "+00".
func timestampValue(b *source.Batch, wire []byte, bcZoneSuffix, isoZoneSuffix string) (source.Value, error) {
	micros := int64(binary.BigEndian.Uint64(wire))
	var buf [48]byte
	out := buf[:0]
	switch micros {
	case math.MaxInt64:
		return textValue(b, append(out, "infinity"...)), nil
	case math.MinInt64:
		return textValue(b, append(out, "-infinity"...)), nil
	}

	days := micros / microsPerDay
	micros -= days * microsPerDay
	if micros < 0 {
		days--
		micros += microsPerDay
	}

	out, bc := appendDate(out, days)
	if bc {
		out = appendTime(append(out, ' '), micros)
		out = append(append(out, bcZoneSuffix...), " BC"...)
	} else {
		out = append(appendTime(append(out, 'T'), micros), isoZoneSuffix...)
	}
	return textValue(b, out), nil
}

// appendDate appends a Gregorian date as year, month and day, and reports whether the year is
// before Christ.
func appendDate(dst []byte, days int64) (out []byte, bc bool) {
	year, month, day := time.Unix(Epoch/microsPerSecond+days*86_400, 0).UTC().Date()
	bc = year <= 0
	if bc {
		year = 1 - year
	}

	dst = appendYear(dst, uint32(year))
	dst = appendTwoDigits(append(dst, '-'), uint32(month))
	return appendTwoDigits(append(dst, '-'), uint32(day)), bc
}

// appendYear appends a year, padded with zeros to at least four digits.
func appendYear(dst []byte, year uint32) []byte {
	if year > 9999 {
		dst = appendYear(dst, year/10)
		return append(dst, byte('0'+year%10))
	}
	return appendTwoDigits(appendTwoDigits(dst, year/100), year%100)
}

func appendTwoDigits(dst []byte, n uint32) []byte {
	return append(dst, byte('0'+n/10), byte('0'+n%10))
}

// appendTime appends hours, minutes and seconds, and the fraction without trailing zeros.
func appendTime(dst []byte, micros int64) []byte {
	seconds := uint32(micros / microsPerSecond)
	fraction := uint32(micros % microsPerSecond)

	dst = appendTwoDigits(dst, seconds/3600)
	dst = appendTwoDigits(append(dst, ':'), seconds/60%60)
	dst = appendTwoDigits(append(dst, ':'), seconds%60)
	if fraction == 0 {
		return dst
	}

	dst = append(dst, '.')
	for unit := uint32(microsPerSecond / 10); fraction > 0; unit /= 10 {
		dst = append(dst, byte('0'+fraction/unit))
		fraction %= unit
	}
	return dst
}
