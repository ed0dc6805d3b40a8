package pgoutput

import (
	"encoding/binary"
	"fmt"
	"math"
	"strconv"

	"github.com/kafkasync/kafkasync/source"
)

func decodeInt2(b *source.Batch, wire []byte) (source.Value, error) {
	return intValue(b, source.Int, int64(int16(binary.BigEndian.Uint16(wire)))), nil
}

func decodeInt4(b *source.Batch, wire []byte) (source.Value, error) {
	return intValue(b, source.Int, int64(int32(binary.BigEndian.Uint32(wire)))), nil
}

func decodeInt8(b *source.Batch, wire []byte) (source.Value, error) {
	return intValue(b, source.BigInt, int64(binary.BigEndian.Uint64(wire))), nil
}

// decodeUint4 decodes OID, xid and cid.
func decodeUint4(b *source.Batch, wire []byte) (source.Value, error) {
	return intValue(b, source.Int, int64(binary.BigEndian.Uint32(wire))), nil
}

func decodeUint8(b *source.Batch, wire []byte) (source.Value, error) {
	var buf [20]byte
	digits := strconv.AppendUint(buf[:0], binary.BigEndian.Uint64(wire), 10)
	return source.Value{Kind: source.BigInt, Bytes: b.CopyToArena(digits)}, nil
}

func intValue(b *source.Batch, kind source.Kind, n int64) source.Value {
	var buf [20]byte
	return source.Value{Kind: kind, Bytes: b.CopyToArena(strconv.AppendInt(buf[:0], n, 10))}
}

func decodeFloat4(b *source.Batch, wire []byte) (source.Value, error) {
	return floatValue(b, float64(math.Float32frombits(binary.BigEndian.Uint32(wire))), 32), nil
}

func decodeFloat8(b *source.Batch, wire []byte) (source.Value, error) {
	return floatValue(b, math.Float64frombits(binary.BigEndian.Uint64(wire)), 64), nil
}

func floatValue(b *source.Batch, f float64, bits int) source.Value {
	var buf [32]byte
	return source.Value{Kind: source.Float, Bytes: b.CopyToArena(source.AppendFloat(buf[:0], f, bits))}
}

func decodeBool(b *source.Batch, wire []byte) (source.Value, error) {
	if len(wire) != 1 || wire[0] > 1 {
		return source.Value{}, fmt.Errorf("decoding a bool: the value %x is neither 00 nor 01", wire)
	}
	return boolValue(b, wire[0] == 1), nil
}

func boolValue(b *source.Batch, is bool) source.Value {
	var buf [5]byte
	return source.Value{Kind: source.Bool, Bytes: b.CopyToArena(strconv.AppendBool(buf[:0], is))}
}

func decodeUUID(b *source.Batch, wire []byte) (source.Value, error) {
	out := source.UUIDText(wire)
	return textValue(b, out[:]), nil
}

// decodeJSONB decodes a version byte, then the text.
func decodeJSONB(b *source.Batch, wire []byte) (source.Value, error) {
	if len(wire) == 0 || wire[0] != 1 {
		return source.Value{}, fmt.Errorf("decoding a jsonb: the value begins with the bytes %.2x, not with format version 1", wire)
	}
	return textValue(b, wire[1:]), nil
}
