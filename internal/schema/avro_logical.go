package schema

import (
	"bytes"
	"encoding/binary"
	"math/big"
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// appendDecimal appends a decimal of Avro: its digits without the point, as a big-endian number in two's complement. It reports false
// for NaN, for a number with other digits than the type has, and for a text such as 007, which is not the number 7.
func appendDecimal(dst []byte, t source.Type, v *source.Value) ([]byte, bool) {
	text, negative := bytes.CutPrefix(v.Bytes, []byte("-"))
	whole, fraction, _ := bytes.Cut(text, []byte("."))
	var room [40]byte
	digits := append(append(room[:0], whole...), fraction...)
	if v.Kind == source.Binary || len(whole) == 0 || len(whole) > 1 && whole[0] == '0' || len(fraction) != t.Scale || len(bytes.TrimLeft(digits, "0")) > t.Precision ||
		len(bytes.TrimLeft(digits, "0123456789")) > 0 {
		return dst, false
	}
	const fitInt64 = 18 // digits
	if len(digits) > fitInt64 {
		n, _ := new(big.Int).SetString(string(digits), 10) // they are digits
		size := n.BitLen()/8 + 1
		if negative && n.Sign() != 0 {
			n.Sub(new(big.Int).Lsh(big.NewInt(1), uint(8*size)), n)
		}
		return appendAvroBytes(dst, n.FillBytes(make([]byte, size))), true
	}
	n, _ := strconv.ParseInt(string(digits), 10, 64) // as above
	if negative {
		n = -n
	}
	b := binary.BigEndian.AppendUint64(room[:0], uint64(n))
	for len(b) > 1 && b[0] == byte(int8(b[1])>>7) { // the first byte only repeats the sign
		b = b[1:]
	}
	return appendAvroBytes(dst, b), true
}

// decimalText returns a decimal of Avro as the database prints it.
func decimalText(b []byte, scale int) []byte {
	n := new(big.Int).SetBytes(b)
	if len(b) > 0 && int8(b[0]) < 0 {
		n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(b))))
	}
	return []byte(new(big.Rat).SetFrac(n, new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(scale)), nil)).FloatString(scale))
}

const secondsOfDay = 24 * 60 * 60

// timeLayout returns the spelling of a date or time in docs/messages.md.
func timeLayout(base source.Base) string {
	switch base {
	case source.TypeDate:
		return time.DateOnly
	case source.TypeTime:
		return "15:04:05.999999"
	case source.TypeLocalTimestamp:
		return "2006-01-02T15:04:05.999999"
	default:
		return "2006-01-02T15:04:05.999999Z"
	}
}

// asTime returns a date as days since 1970, a time as microseconds since midnight, and a timestamp as those since 1970. It reports false
// outside of the years 1 to 9999, and of the hours of a day: the readers of many languages fail there.
func asTime(base source.Base, v *source.Value) (int64, bool) {
	t, err := time.Parse(timeLayout(base), string(v.Bytes))
	switch {
	case err != nil || v.Kind != source.Text:
		return 0, false
	case base == source.TypeTime:
		return t.AddDate(1970, 0, 0).UnixMicro(), true // it is parsed as a time of the year 0
	case base == source.TypeDate:
		return t.Unix() / secondsOfDay, t.Year() > 0
	}
	return t.UnixMicro(), t.Year() > 0
}

// timeText reverses asTime.
func timeText(base source.Base, n int64) []byte {
	t := time.UnixMicro(n)
	if base == source.TypeDate {
		t = time.Unix(n*secondsOfDay, 0)
	}
	return t.UTC().AppendFormat(nil, timeLayout(base))
}
