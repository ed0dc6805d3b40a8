// Package pgoutputtest builds messages as a Postgres server sends them, for tests without a server.
package pgoutputtest

import "encoding/binary"

// Message builds one protocol message. Strings are terminated by a zero byte; the size of an
// integer is that of its Go type.
func Message(parts ...any) []byte {
	var m []byte
	for _, part := range parts {
		switch p := part.(type) {
		case byte:
			m = append(m, p)
		case rune:
			m = append(m, byte(p))
		case string:
			m = append(append(m, p...), 0)
		case uint16:
			m = binary.BigEndian.AppendUint16(m, p)
		case uint32:
			m = binary.BigEndian.AppendUint32(m, p)
		case uint64:
			m = binary.BigEndian.AppendUint64(m, p)
		case []byte:
			m = append(m, p...)
		}
	}
	return m
}

// Tuple builds the columns of a row: nil is null, "\x00" is unchanged TOAST, a
// string is in text form, bytes are in binary form.
func Tuple(values ...any) []byte {
	m := Message(uint16(len(values)))
	for _, v := range values {
		text, _ := v.(string)
		wire, isBinary := v.([]byte)
		switch {
		case v == nil:
			m = append(m, 'n')
		case isBinary:
			m = append(Message(m, 'b', uint32(len(wire))), wire...)
		case text == "\x00":
			m = append(m, 'u')
		default:
			m = append(Message(m, 't', uint32(len(text))), text...)
		}
	}
	return m
}
