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
	codec
}

// xid8OID is missing from package pgtype.
const xid8OID = 5069

// builtinTypes returns the types that docs/reference/messages.md lists. A value of any other type
// is the text that the database prints.
func builtinTypes() []builtin {
	number, bigNumber, text := verbatimDecoder(source.Int), verbatimDecoder(source.BigInt), verbatimDecoder(source.Text)
	return []builtin{
		{pgtype.Int2OID, "int2", source.TypeInt, codec{number, decodeInt2}},
		{pgtype.Int4OID, "int4", source.TypeInt, codec{number, decodeInt4}},
		{pgtype.Int8OID, "int8", source.TypeBigInt, codec{bigNumber, decodeInt8}},
		{pgtype.OIDOID, "oid", source.TypeInt, codec{number, decodeUint4}},
		{pgtype.XIDOID, "xid", source.TypeInt, codec{number, decodeUint4}},
		{pgtype.CIDOID, "cid", source.TypeInt, codec{number, decodeUint4}},
		{xid8OID, "xid8", source.TypeUnsigned, codec{bigNumber, decodeUint8}},
		{pgtype.Float4OID, "float4", source.TypeFloat, codec{floatTextDecoder(32), decodeFloat4}},
		{pgtype.Float8OID, "float8", source.TypeFloat, codec{floatTextDecoder(64), decodeFloat8}},
		{pgtype.NumericOID, "numeric", source.TypeDecimal, codec{text, decodeNumeric}},
		{pgtype.BoolOID, "bool", source.TypeBool, codec{decodeBoolText, decodeBool}},
		{pgtype.TextOID, "text", source.TypeText, codec{text, text}},
		{pgtype.VarcharOID, "varchar", source.TypeText, codec{text, text}},
		{pgtype.BPCharOID, "bpchar", source.TypeText, codec{text, text}},
		{pgtype.NameOID, "name", source.TypeText, codec{text, text}},
		// No binary decoder: only the server can convert a non-ASCII byte from its encoding.
		{pgtype.QCharOID, "char", source.TypeText, codec{decodeCharText, nil}},
		{pgtype.UUIDOID, "uuid", source.TypeText, codec{text, decodeUUID}},
		{pgtype.ByteaOID, "bytea", source.TypeBinary, codec{decodeByteaText, verbatimDecoder(source.Binary)}},
		{pgtype.DateOID, "date", source.TypeDate, codec{text, decodeDate}},
		{pgtype.TimeOID, "time", source.TypeTime, codec{text, decodeTime}},
		{pgtype.TimetzOID, "timetz", source.TypeText, codec{text, decodeTimetz}},
		{pgtype.TimestampOID, "timestamp", source.TypeLocalTimestamp, codec{decodeTimestampText, decodeTimestamp}},
		{pgtype.TimestamptzOID, "timestamptz", source.TypeTimestamp, codec{decodeTimestampText, decodeTimestamptz}},
		{pgtype.JSONOID, "json", source.TypeText, codec{text, text}},
		{pgtype.JSONBOID, "jsonb", source.TypeText, codec{text, decodeJSONB}},
	}
}

// HasBinaryDecoder reports whether values of a built-in type are decoded from binary output too.
func HasBinaryDecoder(oid uint32) bool { return codecOf(oid).binary != nil }

// TextDecoder returns the decoder for a type's text format. For a user-defined type, the decoder
// returns the text unchanged.
func TextDecoder(oid uint32) ValueDecoder { return codecOf(oid).text }

// KindOf returns the kind of the values of a type.
func KindOf(oid uint32) source.Kind {
	switch oid {
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.OIDOID, pgtype.XIDOID, pgtype.CIDOID:
		return source.Int
	case pgtype.Int8OID, xid8OID:
		return source.BigInt
	case pgtype.Float4OID, pgtype.Float8OID:
		return source.Float
	case pgtype.BoolOID:
		return source.Bool
	case pgtype.ByteaOID:
		return source.Binary
	}
	return source.Text
}

// codecOf returns the codec of a built-in type.
func codecOf(oid uint32) codec {
	return findCodec(func(t builtin) bool { return t.oid == oid })
}

// codecByTypeName returns the codec of a type of schema pg_catalog.
func codecByTypeName(name string) codec {
	return findCodec(func(t builtin) bool { return t.name == name })
}

func findCodec(is func(builtin) bool) codec {
	if t := slicesx.Find(builtinTypes(), is); t != nil {
		return t.codec
	}
	return fallbackCodec()
}

// fallbackCodec returns the codec of the types that are not in builtinTypes: ranges, arrays,
// composite and extension types.
func fallbackCodec() codec { return codec{text: verbatimDecoder(source.Text)} }

// verbatimDecoder returns a decoder that copies the bytes unchanged.
func verbatimDecoder(kind source.Kind) ValueDecoder {
	return func(b *source.Batch, wire []byte) (source.Value, error) {
		return source.Value{Kind: kind, Bytes: b.CopyToArena(wire)}, nil
	}
}

func textValue(b *source.Batch, text []byte) source.Value {
	return source.Value{Kind: source.Text, Bytes: b.CopyToArena(text)}
}

// wrongSizeError returns the error for a binary value whose length does not fit its type.
func wrongSizeError(typeName string, wire []byte, want int) error {
	return fmt.Errorf("decoding a %s: the value has %d bytes instead of %d", typeName, len(wire), want)
}
