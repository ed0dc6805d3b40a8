package pgoutput

import (
	"slices"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"

	"github.com/kafkasync/kafkasync/source"
)

// The server converts all columns of a row to the client's encoding, and ends the stream at a byte
// that it cannot convert, even in a column that nobody reads. Some single-byte encodings leave
// bytes undefined, which the server stores all the same. From such a database, the stream takes the
// raw bytes, and converts only the names and the wanted columns.

// Charset converts a database's raw text to UTF-8. The zero Charset leaves text as it is.
type Charset struct {
	table *charmap.Charmap
	// hasControls is set if the bytes 0x80 to 0x9f are control characters, which table lacks.
	hasControls bool
}

// CharsetOf returns the Charset of a server_encoding, and whether a stream needs it.
func CharsetOf(encoding string) (_ Charset, needed bool) {
	charset, needed := map[string]Charset{
		"WIN874":     {table: charmap.Windows874},
		"WIN1250":    {table: charmap.Windows1250},
		"WIN1251":    {table: charmap.Windows1251},
		"WIN1252":    {table: charmap.Windows1252},
		"WIN1253":    {table: charmap.Windows1253},
		"WIN1254":    {table: charmap.Windows1254},
		"WIN1255":    {table: charmap.Windows1255},
		"WIN1257":    {table: charmap.Windows1257},
		"WIN1258":    {table: charmap.Windows1258},
		"LATIN3":     {table: charmap.ISO8859_3, hasControls: true},
		"ISO_8859_6": {table: charmap.ISO8859_6, hasControls: true},
		"ISO_8859_7": {table: charmap.ISO8859_7, hasControls: true},
		"ISO_8859_8": {table: charmap.ISO8859_8, hasControls: true},
	}[encoding]
	return charset, needed
}

// notUTF8 takes the place of an undefined byte, so that its row counts as one that cannot be
// published.
const notUTF8 = 0xff

// ToUTF8 returns converted text, which may be raw itself.
func (c Charset) ToUTF8(raw []byte) []byte {
	if c.table == nil || !slices.ContainsFunc(raw, func(b byte) bool { return b >= utf8.RuneSelf }) {
		return raw
	}

	text := make([]byte, 0, 2*len(raw))
	for _, b := range raw {
		switch r := c.table.DecodeByte(b); {
		case r != utf8.RuneError:
			text = utf8.AppendRune(text, r)
		case c.hasControls && unicode.IsControl(rune(b)):
			text = utf8.AppendRune(text, rune(b))
		default:
			text = append(text, notUTF8)
		}
	}
	return text
}

// FromUTF8 returns text in the database's encoding. The server must know the text, as it does a
// name from its catalog.
func (c Charset) FromUTF8(text string) string {
	if c.table == nil {
		return text
	}

	var raw []byte
	for _, r := range text {
		b, _ := c.table.EncodeRune(r)
		raw = append(raw, b)
	}
	return string(raw)
}

// readName reads the name of a schema, a table, a column or a type.
func (c Charset) readName(r *reader) string { return string(c.ToUTF8([]byte(r.cString()))) }

// converting returns a codec that also converts the text that it decodes.
func (c Charset) converting(plain codec) codec {
	if c.table == nil {
		return plain
	}

	convert := func(decode ValueDecoder) ValueDecoder {
		return func(b *source.Batch, wire []byte) (source.Value, error) {
			value, err := decode(b, wire)
			if value.Kind == source.Text {
				value.Bytes = c.ToUTF8(value.Bytes)
			}
			return value, err
		}
	}
	return codec{text: convert(plain.text), binary: convert(plain.binary)}
}
