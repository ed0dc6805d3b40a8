package schema

import (
	"bytes"
	"encoding/binary"
	"math/big"
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// appendDecimal appends an Avro decimal: the unscaled value as a big-endian two's complement
// number. It returns false for NaN, for a number that does not match the type's precision and
// scale, and for text such as 007, which is not the number 7.
func appendDecimal(dst []byte, t source.Type, v *source.Value) ([]byte, bool) {
	text, negative := bytes.CutPrefix(v.Bytes, []byte("-"))
	whole, fraction, _ := bytes.Cut(text, []byte("."))
	var room [40]byte
	digits := append(append(room[:0], whole...), fraction...)

	hasLeadingZero := len(whole) > 1 && whole[0] == '0'
	if v.Kind == source.Binary || len(whole) == 0 || hasLeadingZero || len(fraction) != t.Scale ||
		len(bytes.TrimLeft(digits, "0")) > t.Precision || len(bytes.TrimLeft(digits, "0123456789")) > 0 {
		return dst, false
	}

	const fitInt64 = 18 // digits
	if len(digits) > fitInt64 {
		n, _ := new(big.Int).SetString(string(digits), 10) // validated above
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
	for len(b) > 1 && b[0] == byte(int8(b[1])>>7) { // the first byte is only sign extension
		b = b[1:]
	}
	return appendAvroBytes(dst, b), true
}

// decimalText formats an Avro decimal as the database prints it.
func decimalText(b []byte, scale int) []byte {
	n := new(big.Int).SetBytes(b)
	if len(b) > 0 && int8(b[0]) < 0 {
		n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(b))))
	}
	return []byte(new(big.Rat).SetFrac(n, new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(scale)), nil)).FloatString(scale))
}

const secondsPerDay = 24 * 60 * 60

// timeLayout returns the date or time format that docs/reference/messages.md specifies.
func timeLayout(base source.BaseType) string {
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

// toAvroTime converts a date to days since 1970, a time to microseconds since midnight, and a
// timestamp to microseconds since 1970. It returns false outside the years 1 to 9999 or the 24
// hours of a day, where many languages' readers fail.
func toAvroTime(base source.BaseType, v *source.Value) (int64, bool) {
	t, err := time.Parse(timeLayout(base), string(v.Bytes))
	switch {
	case err != nil || v.Kind != source.Text:
		return 0, false
	case base == source.TypeTime:
		return t.AddDate(1970, 0, 0).UnixMicro(), true // a time is parsed as being in the year 0
	case base == source.TypeDate:
		return t.Unix() / secondsPerDay, t.Year() > 0
	}
	return t.UnixMicro(), t.Year() > 0
}

// formatAvroTime reverses toAvroTime.
func formatAvroTime(base source.BaseType, n int64) []byte {
	t := time.UnixMicro(n)
	if base == source.TypeDate {
		t = time.Unix(n*secondsPerDay, 0)
	}
	return t.UTC().AppendFormat(nil, timeLayout(base))
}
