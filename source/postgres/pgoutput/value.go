package pgoutput

import (
	"fmt"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// ValueDecoder decodes a column's value in the WAL into a Value whose bytes belong to b.
type ValueDecoder func(b *source.Batch, wire []byte) (source.Value, error)

// codec decodes the two formats in which the server sends a type: text, with the settings that
// package postgres applies to each connection, and the binary output of the type's send function.
// Both produce the same Value.
type codec struct {
	text   ValueDecoder
	binary ValueDecoder // nil: unsupported, so the stream uses text format
}

// builtin is a built-in Postgres type (schema pg_catalog) that has its own decoder for the text or
// the binary format.
type builtin struct {
	oid  uint32
	name string
	base source.BaseType
	kind source.Kind
	codec
}

// xid8OID is missing from package pgtype.
const xid8OID = 5069

// builtinTypes returns the types that docs/reference/messages.md lists. A value of any other type
// is the text that the database prints.
func builtinTypes() []builtin {
	number := verbatimDecoder(source.Int)
	bigNumber := verbatimDecoder(source.BigInt)
	text := verbatimDecoder(source.Text)

	return []builtin{
		{pgtype.Int2OID, "int2", source.TypeInt, source.Int, codec{number, sized(2, decodeInt2)}},
		{pgtype.Int4OID, "int4", source.TypeInt, source.Int, codec{number, sized(4, decodeInt4)}},
		{pgtype.Int8OID, "int8", source.TypeBigInt, source.BigInt, codec{bigNumber, sized(8, decodeInt8)}},
		{pgtype.OIDOID, "oid", source.TypeInt, source.Int, codec{number, sized(4, decodeUint4)}},
		{pgtype.XIDOID, "xid", source.TypeInt, source.Int, codec{number, sized(4, decodeUint4)}},
		{pgtype.CIDOID, "cid", source.TypeInt, source.Int, codec{number, sized(4, decodeUint4)}},
		{xid8OID, "xid8", source.TypeUnsigned, source.BigInt, codec{bigNumber, sized(8, decodeUint8)}},
		{pgtype.Float4OID, "float4", source.TypeFloat, source.Float, codec{floatTextDecoder(32), sized(4, decodeFloat4)}},
		{pgtype.Float8OID, "float8", source.TypeFloat, source.Float, codec{floatTextDecoder(64), sized(8, decodeFloat8)}},
		{pgtype.NumericOID, "numeric", source.TypeDecimal, source.Text, codec{text, decodeNumeric}},
		{pgtype.BoolOID, "bool", source.TypeBool, source.Bool, codec{decodeBoolText, decodeBool}},
		{pgtype.TextOID, "text", source.TypeText, source.Text, codec{text, text}},
		{pgtype.VarcharOID, "varchar", source.TypeText, source.Text, codec{text, text}},
		{pgtype.BPCharOID, "bpchar", source.TypeText, source.Text, codec{text, text}},
		{pgtype.NameOID, "name", source.TypeText, source.Text, codec{text, text}},
		// No binary decoder: only the server can convert a non-ASCII byte from its encoding.
		{pgtype.QCharOID, "char", source.TypeText, source.Text, codec{decodeCharText, nil}},
		{pgtype.UUIDOID, "uuid", source.TypeText, source.Text, codec{text, sized(16, decodeUUID)}},
		{pgtype.ByteaOID, "bytea", source.TypeBinary, source.Binary, codec{decodeByteaText, verbatimDecoder(source.Binary)}},
		{pgtype.DateOID, "date", source.TypeDate, source.Text, codec{text, sized(4, decodeDate)}},
		{pgtype.TimeOID, "time", source.TypeTime, source.Text, codec{text, sized(8, decodeTime)}},
		{pgtype.TimetzOID, "timetz", source.TypeText, source.Text, codec{text, sized(12, decodeTimetz)}},
		{pgtype.TimestampOID, "timestamp", source.TypeLocalTimestamp, source.Text, codec{decodeTimestampText, sized(8, decodeTimestamp)}},
		{pgtype.TimestamptzOID, "timestamptz", source.TypeTimestamp, source.Text, codec{decodeTimestampText, sized(8, decodeTimestamptz)}},
		{pgtype.JSONOID, "json", source.TypeText, source.Text, codec{text, text}},
		{pgtype.JSONBOID, "jsonb", source.TypeText, source.Text, codec{text, decodeJSONB}},
	}
}

// HasBinaryDecoder reports whether values of a built-in type are decoded from binary output too.
func HasBinaryDecoder(oid uint32) bool { return codecOf(oid).binary != nil }

// TextDecoder returns the decoder for a type's text format. For a user-defined type, the decoder
// returns the text unchanged.
func TextDecoder(oid uint32) ValueDecoder { return codecOf(oid).text }

// KindOf returns the kind of the values of a type.
func KindOf(oid uint32) source.Kind { return typeByOID(oid).kind }

// codecOf returns the codec of a built-in type.
func codecOf(oid uint32) codec { return typeByOID(oid).codec }

func typeByOID(oid uint32) builtin {
	return findType(func(t builtin) bool { return t.oid == oid })
}

// findType returns the matching entry of builtinTypes. All other types (ranges, arrays, composite
// and extension types) share one entry, which has no OID.
func findType(is func(builtin) bool) builtin {
	if t := slicesx.Find(builtinTypes(), is); t != nil {
		return *t
	}
	return builtin{base: source.TypeText, kind: source.Text, codec: codec{text: verbatimDecoder(source.Text)}}
}

// verbatimDecoder returns a decoder that copies the bytes unchanged.
func verbatimDecoder(kind source.Kind) ValueDecoder {
	return func(b *source.Batch, wire []byte) (source.Value, error) {
		return source.Value{Kind: kind, Bytes: b.CopyToArena(wire)}, nil
	}
}

func textValue(b *source.Batch, text []byte) source.Value {
	return source.Value{Kind: source.Text, Bytes: b.CopyToArena(text)}
}

// sized returns the decoder of a type whose binary values have a fixed size. decode may rely on it.
func sized(size int, decode ValueDecoder) ValueDecoder {
	return func(b *source.Batch, wire []byte) (source.Value, error) {
		if len(wire) != size {
			return source.Value{}, fmt.Errorf("decoding a binary value: it has %d bytes instead of %d", len(wire), size)
		}
		return decode(b, wire)
	}
}
