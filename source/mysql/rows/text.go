package rows

import (
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// decoderForEnumColumn returns the decoder for an ENUM, which the binlog stores as the label's
// number. 0 is the invalid value, and is printed as "".
func decoderForEnumColumn(width int, info *ColumnInfo) (decoder, error) {
	elements, err := enumOrSetLabels(info, width, 1<<(8*width)-1)
	if err != nil {
		return nil, err
	}

	return func(_ *arena, wire []byte) (source.Value, error) {
		n := littleEndian(wire)
		switch {
		case n == 0:
			return source.Value{Kind: source.Text, Bytes: []byte{}}, nil
		case n > uint64(len(elements)):
			return source.Value{}, fmt.Errorf("decoding an ENUM: the row contains value number %d, but the type has %d values", n, len(elements))
		}

		return source.Value{Kind: source.Text, Bytes: elements[n-1]}, nil
	}, nil
}

// decoderForSetColumn returns the decoder for a SET, which the binlog stores as a bitmask.
func decoderForSetColumn(width int, info *ColumnInfo) (decoder, error) {
	elements, err := enumOrSetLabels(info, width, 8*width)
	if err != nil {
		return nil, err
	}

	return func(a *arena, wire []byte) (source.Value, error) {
		at := len(a.bytes)
		n := littleEndian(wire)
		if n>>len(elements) != 0 {
			return source.Value{}, fmt.Errorf("decoding a SET: the row contains the bitmask %#x, but the type has only %d elements", n, len(elements))
		}

		for i := range elements {
			if n>>i&1 == 0 {
				continue
			}
			if len(a.bytes) > at {
				a.bytes = append(a.bytes, ',')
			}
			a.bytes = append(a.bytes, elements[i]...)
		}

		return a.valueAppendedSince(source.Text, at)
	}, nil
}

// enumOrSetLabels returns the elements of an enum or a set whose values have width bytes in the
// binlog.
func enumOrSetLabels(info *ColumnInfo, width, maxElements int) ([][]byte, error) {
	if len(info.Elements) > maxElements {
		return nil, fmt.Errorf("the column now has %d ENUM or SET values, too many for its %d-byte width in the binlog: "+
			"the row was written when the table had a different definition", len(info.Elements), width)
	}

	if len(info.Elements) == 0 {
		if _, err := textDecoder(info.Charset); err != nil {
			return nil, err
		}
		return nil, errors.New("the column's ENUM or SET values are unknown")
	}

	return slicesx.Map(info.Elements, func(e string) []byte { return []byte(e) }), nil
}

// decodeUTF8 decodes text that is already UTF-8. It replaces invalid bytes, such as unpaired
// surrogates, which some server versions accepted.
func decodeUTF8(a *arena, wire []byte) (source.Value, error) {
	if utf8.Valid(wire) {
		return source.Value{Kind: source.Text, Bytes: wire}, nil
	}

	at := len(a.bytes)
	for len(wire) > 0 {
		r, n := utf8.DecodeRune(wire)
		a.bytes = utf8.AppendRune(a.bytes, r)
		wire = wire[n:]
	}

	return a.valueAppendedSince(source.Text, at)
}
