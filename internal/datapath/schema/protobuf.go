package schema

import (
	"encoding/binary"
	"slices"
	"strconv"

	"github.com/kafkasync/kafkasync/source"
)

func protobufType(t source.Type) string {
	switch t.Base {
	case source.TypeBigInt:
		return "int64"
	case source.TypeUnsigned:
		return "uint64"
	case source.TypeFloat:
		return "double"
	case source.TypeBool:
		return "bool"
	case source.TypeBinary:
		return "bytes"
	default:
		return "string"
	}
}

// tag returns the field's Protobuf tag: its number and wire type.
func (f *field) tag() uint64 {
	const varint, fixed64, lengthDelimited = 0, 1, 2
	switch f.Base {
	case source.TypeFloat:
		return uint64(f.number)<<3 | fixed64
	case source.TypeBinary, source.TypeText:
		return uint64(f.number)<<3 | lengthDelimited
	default:
		return uint64(f.number)<<3 | varint
	}
}

// appendProtobuf appends a row, or returns the field that cannot hold its column's value.
func (w *Writer) appendProtobuf(dst []byte, row []source.Value) ([]byte, *fieldMapping) {
	dst = append(dst, 0) // message index: the first message in the file
	for i := range w.slots {
		one := &w.slots[i]
		if v := &row[one.column]; !isNull(v) {
			var ok bool
			if dst, ok = appendProtobufValue(append(dst, one.label...), one.Base, v); !ok {
				return dst, one
			}
		}
	}
	return dst, nil
}

func appendProtobufValue(dst []byte, base source.BaseType, v *source.Value) ([]byte, bool) {
	switch base {
	case source.TypeBigInt:
		n, ok := asInt(v)
		return binary.AppendUvarint(dst, uint64(n)), ok
	case source.TypeUnsigned:
		n, ok := asUnsigned(v)
		return binary.AppendUvarint(dst, n), ok
	case source.TypeFloat:
		return appendDouble(dst, v)
	case source.TypeBool:
		return appendBool(dst, v)
	case source.TypeBinary:
		return append(binary.AppendUvarint(dst, uint64(len(v.Bytes))), v.Bytes...), v.Kind == source.Binary
	default:
		return append(binary.AppendUvarint(dst, uint64(len(v.Bytes))), v.Bytes...), fitsTextField(v)
	}
}

func (s *Schema) readProtobuf(r *valueDecoder, row []source.Value) {
	if r.readUvarint() != 0 {
		r.markMalformed()
	}

	for len(r.rest) > 0 {
		tag := r.readUvarint()
		at := slices.IndexFunc(s.fields, func(f field) bool { return f.tag() == tag })
		if at < 0 {
			r.markMalformed()
			return
		}

		switch s.fields[at].Base {
		case source.TypeBigInt:
			row[at] = integerValue(int64(r.readUvarint()))
		case source.TypeUnsigned:
			row[at] = source.Value{Kind: source.BigInt, Bytes: strconv.AppendUint(nil, r.readUvarint(), 10)}
		case source.TypeFloat:
			row[at] = r.readDouble()
		case source.TypeBool:
			row[at] = r.readBool()
		case source.TypeBinary:
			row[at] = source.Value{Kind: source.Binary, Bytes: r.readBytes(r.readUvarint())}
		default:
			row[at] = source.Value{Kind: source.Text, Bytes: r.readBytes(r.readUvarint())}
		}
	}
}
