package pgoutput

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"strconv"

	"github.com/kafkasync/kafkasync/source"
)

func decodeBoolText(b *source.Batch, text []byte) (source.Value, error) {
	switch string(text) {
	case "t":
		return boolValue(b, true), nil
	case "f":
		return boolValue(b, false), nil
	}
	return source.Value{}, fmt.Errorf("decoding a bool: the value %q is neither t nor f", text)
}

// decodeTimestampText converts "2026-11-21 10:50:00.5+00" (DateStyle ISO, in UTC) to
// ISO 8601, "2026-11-21T10:50:00.5Z". Values that have no such form (infinity,
// years before Christ) stay as the database prints them. The server already prints the
// fraction without trailing zeros.
func decodeTimestampText(b *source.Batch, text []byte) (source.Value, error) {
	out := b.CopyToArena(text)
	at := bytes.IndexByte(out, ' ')
	if at < 0 || bytes.HasSuffix(out, []byte(" BC")) {
		return source.Value{Kind: source.Text, Bytes: out}, nil
	}

	out[at] = 'T'
	if zone, isUTC := bytes.CutSuffix(out, []byte("+00")); isUTC {
		out = append(zone, 'Z') // does not allocate: "Z" is shorter than "+00"
	}
	return source.Value{Kind: source.Text, Bytes: out}, nil
}

// floatTextDecoder returns a decoder that parses a float and formats it again, because the server's
// text differs from the format that we publish. The server uses another notation (1e+15, 1e-07). It
// sometimes also prints other digits (9.999999999999999e+22 for 1e+23), to suit parsers that do not
// round to even.
func floatTextDecoder(bits int) ValueDecoder {
	return func(b *source.Batch, text []byte) (source.Value, error) {
		f, err := strconv.ParseFloat(string(text), bits)
		if err != nil {
			return source.Value{}, fmt.Errorf("decoding a float: %q is not a valid number", text)
		}
		return floatValue(b, f, bits), nil
	}
}

// decodeByteaText decodes the format of bytea_output hex.
func decodeByteaText(b *source.Batch, text []byte) (source.Value, error) {
	digits, isHex := bytes.CutPrefix(text, []byte(`\x`))
	if !isHex {
		return source.Value{}, fmt.Errorf(`decoding a bytea: the value begins with %.10q, not with the hex prefix \x`, text)
	}

	raw := b.CopyToArena(digits[:len(digits)/2])
	if _, err := hex.Decode(raw, digits); err != nil {
		return source.Value{}, fmt.Errorf("decoding a bytea: %w", err)
	}
	return source.Value{Kind: source.Binary, Bytes: raw}, nil
}

// decodeCharText decodes the type "char", which holds one byte of any value. Up to Postgres 15 the
// server sends a byte beyond ASCII unchanged, although that is not UTF-8; later versions print
// \351.
func decodeCharText(b *source.Batch, text []byte) (source.Value, error) {
	if len(text) == 1 && text[0] >= 0x80 {
		c := text[0]
		text = []byte{'\\', '0' + c>>6, '0' + c>>3&7, '0' + c&7}
	}
	return textValue(b, text), nil
}
