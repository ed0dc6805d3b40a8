package source

import (
	"math"
	"strconv"
)

// AppendFloat appends the shortest decimal that parses back to f, formatted as in ECMAScript:
// without an exponent from 1e-6 to below 1e21, and zero without a sign.
func AppendFloat(dst []byte, f float64, bits int) []byte {
	switch {
	case math.IsNaN(f):
		return append(dst, "NaN"...)
	case math.IsInf(f, 1):
		return append(dst, "Infinity"...)
	case math.IsInf(f, -1):
		return append(dst, "-Infinity"...)
	case f == 0:
		return append(dst, '0')
	}

	size := math.Abs(f)
	if bits == 64 && size >= 1e-6 && size < 1e21 || bits == 32 && float32(size) >= 1e-6 && float32(size) < 1e21 {
		return strconv.AppendFloat(dst, f, 'f', -1, bits)
	}

	dst = strconv.AppendFloat(dst, f, 'e', -1, bits)
	// strconv formats an exponent with at least two digits: 1e-07.
	if n := len(dst); dst[n-4] == 'e' && dst[n-2] == '0' {
		dst = append(dst[:n-2], dst[n-1])
	}
	return dst
}

// AppendJSONString appends a JSON string and escapes only what JSON requires, so that a payload is
// byte-identical to one that was encoded in another language.
func AppendJSONString[S []byte | string](dst []byte, s S) []byte {
	const digits = "0123456789abcdef"
	dst = append(dst, '"')
	from := 0 // the first byte that has not been copied yet
	for i := range len(s) {
		c := s[i]
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}

		dst = append(dst, s[from:i]...)
		from = i + 1

		switch c {
		case '"', '\\':
			dst = append(dst, '\\', c)
		case '\n':
			dst = append(dst, '\\', 'n')
		case '\r':
			dst = append(dst, '\\', 'r')
		case '\t':
			dst = append(dst, '\\', 't')
		case '\b':
			dst = append(dst, '\\', 'b')
		case '\f':
			dst = append(dst, '\\', 'f')
		default:
			dst = append(dst, '\\', 'u', '0', '0', digits[c>>4], digits[c&15])
		}
	}

	dst = append(dst, s[from:]...)
	return append(dst, '"')
}
