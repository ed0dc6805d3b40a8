package rows

import (
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
	"golang.org/x/text/transform"

	"github.com/kafkasync/kafkasync/source"
)

// charsetBinary is the charset of columns that hold bytes, not text.
const charsetBinary = "binary"

// textDecoder returns the decoder that converts a MySQL charset to UTF-8. A character that has no
// Unicode equivalent becomes U+FFFD.
func textDecoder(charset string) (decoder, error) {
	switch charset {
	case charsetBinary:
		return decodeBytes, nil
	case "utf8mb4", "utf8mb3", "utf8", "ascii":
		return decodeUTF8, nil
	case "ucs2", "utf16":
		return wideDecoder("UTF-16", 2, unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM)), nil
	case "utf16le":
		return wideDecoder("UTF-16", 2, unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)), nil
	case "utf32":
		return wideDecoder("UTF-32", 4, utf32.UTF32(utf32.BigEndian, utf32.IgnoreBOM)), nil
	case "":
		return nil, errors.New("the column's charset is unknown")
	}

	if high := charsForBytes128To255(charset); high != "" {
		return singleByteDecoder(charset, high), nil
	}
	if d := multiByteCharsetByName(charset); d != nil {
		return d.newDecoder(), nil
	}

	return nil, fmt.Errorf("the column's charset %s cannot be converted to UTF-8: change the column with ALTER TABLE ... "+
		"MODIFY ... CHARACTER SET utf8mb4", charset)
}

// ToUTF8 converts text from a charset to UTF-8. If that fails, it returns the text unchanged.
func ToUTF8(text []byte, charset string) string {
	decode, err := textDecoder(charset)
	if err != nil {
		return string(text)
	}

	var a arena
	value, err := decode(&a, text)
	if err != nil {
		return string(text)
	}

	return string(value.Bytes)
}

// singleByteDecoder returns the decoder for a single-byte charset. The first 128 characters are
// ASCII, except in swe7.
func singleByteDecoder(charset, charsAbove127 string) decoder {
	var table [256]rune
	for i := range 128 {
		table[i] = rune(i)
	}
	if charset == "swe7" {
		for i, r := range map[int]rune{'@': 'É', '[': 'Ä', '\\': 'Ö', ']': 'Å', '^': 'Ü', '`': 'é', '{': 'ä', '|': 'ö', '}': 'å', '~': 'ü'} {
			table[i] = r
		}
	}
	copy(table[128:], []rune(charsAbove127))

	return func(a *arena, wire []byte) (source.Value, error) {
		at := len(a.bytes)
		for _, b := range wire {
			a.bytes = utf8.AppendRune(a.bytes, table[b])
		}

		return a.valueAppendedSince(source.Text, at)
	}
}

// newDecoder returns a decoder from this charset to UTF-8. It uses golang.org/x/text, except
// for the characters that MySQL maps differently (c.exceptions).
func (c *multiByteCharset) newDecoder() decoder {
	convert := c.encoding.NewDecoder()

	return func(a *arena, wire []byte) (source.Value, error) {
		at := len(a.bytes)
		from := 0
		for i := 0; i < len(wire); {
			if wire[i] < utf8.RuneSelf {
				i++
				continue
			}

			n := min(c.length(wire[i:]), len(wire)-i)
			r, ok := c.mySQLSpecificRune(uint32(bigEndian(wire[i : i+n])))
			if !ok {
				i += n
				continue
			}

			if err := a.appendAsUTF8(convert, wire[from:i]); err != nil {
				return source.Value{}, err
			}
			a.bytes = utf8.AppendRune(a.bytes, r)
			i += n
			from = i
		}

		if err := a.appendAsUTF8(convert, wire[from:]); err != nil {
			return source.Value{}, err
		}

		return a.valueAppendedSince(source.Text, at)
	}
}

func (a *arena) appendAsUTF8(t transform.Transformer, text []byte) error {
	t.Reset()

	for {
		wrote, read, err := t.Transform(a.bytes[len(a.bytes):cap(a.bytes)], text, true)
		a.bytes = a.bytes[:len(a.bytes)+wrote]
		text = text[read:]
		switch {
		case err == nil:
			return nil
		case !errors.Is(err, transform.ErrShortDst):
			return fmt.Errorf("converting text to UTF-8: %w", err)
		}

		a.bytes = slices.Grow(a.bytes, 2*len(text)+utf8.UTFMax)
	}
}

// wideDecoder returns the decoder for a charset whose code units have several bytes.
func wideDecoder(name string, unitBytes int, charset encoding.Encoding) decoder {
	convert := charset.NewDecoder()

	return func(a *arena, wire []byte) (source.Value, error) {
		if len(wire)%unitBytes != 0 {
			return source.Value{}, fmt.Errorf("converting text to UTF-8: the %s value has %d bytes, which is not a multiple of %d",
				name, len(wire), unitBytes)
		}

		at := len(a.bytes)
		if err := a.appendAsUTF8(convert, wire); err != nil {
			return source.Value{}, err
		}

		return a.valueAppendedSince(source.Text, at)
	}
}
