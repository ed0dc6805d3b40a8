package pgoutput

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math"
	"strconv"

	"github.com/kafkasync/kafkasync/source"
)

func decodeInt2(b *source.Batch, wire []byte) (source.Value, error) {
	if len(wire) != 2 {
		return source.Value{}, wrongSizeError("smallint", wire, 2)
	}
	return intValue(b, source.Int, int64(int16(binary.BigEndian.Uint16(wire)))), nil
}

func decodeInt4(b *source.Batch, wire []byte) (source.Value, error) {
	if len(wire) != 4 {
		return source.Value{}, wrongSizeError("integer", wire, 4)
	}
	return intValue(b, source.Int, int64(int32(binary.BigEndian.Uint32(wire)))), nil
}

func decodeInt8(b *source.Batch, wire []byte) (source.Value, error) {
	if len(wire) != 8 {
		return source.Value{}, wrongSizeError("bigint", wire, 8)
	}
	return intValue(b, source.BigInt, int64(binary.BigEndian.Uint64(wire))), nil
}

// decodeUint4 decodes OID, xid and cid.
func decodeUint4(b *source.Batch, wire []byte) (source.Value, error) {
	if len(wire) != 4 {
		return source.Value{}, wrongSizeError("oid", wire, 4)
	}
	return intValue(b, source.Int, int64(binary.BigEndian.Uint32(wire))), nil
}

func decodeUint8(b *source.Batch, wire []byte) (source.Value, error) {
	if len(wire) != 8 {
		return source.Value{}, wrongSizeError("xid8", wire, 8)
	}
	var buf [20]byte
	digits := strconv.AppendUint(buf[:0], binary.BigEndian.Uint64(wire), 10)
	return source.Value{Kind: source.BigInt, Bytes: b.CopyToArena(digits)}, nil
}

func intValue(b *source.Batch, kind source.Kind, n int64) source.Value {
	var buf [20]byte
	return source.Value{Kind: kind, Bytes: b.CopyToArena(strconv.AppendInt(buf[:0], n, 10))}
}

func decodeFloat4(b *source.Batch, wire []byte) (source.Value, error) {
	if len(wire) != 4 {
		return source.Value{}, wrongSizeError("real", wire, 4)
	}
	return floatValue(b, float64(math.Float32frombits(binary.BigEndian.Uint32(wire))), 32), nil
}

func decodeFloat8(b *source.Batch, wire []byte) (source.Value, error) {
	if len(wire) != 8 {
		return source.Value{}, wrongSizeError("double precision", wire, 8)
	}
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
	if len(wire) != 16 {
		return source.Value{}, wrongSizeError("uuid", wire, 16)
	}

	var out [36]byte
	hex.Encode(out[0:], wire[0:4])
	hex.Encode(out[9:], wire[4:6])
	hex.Encode(out[14:], wire[6:8])
	hex.Encode(out[19:], wire[8:10])
	hex.Encode(out[24:], wire[10:16])
	out[8], out[13], out[18], out[23] = '-', '-', '-', '-'
	return textValue(b, out[:]), nil
}

// decodeJSONB decodes a version byte, then the text.
func decodeJSONB(b *source.Batch, wire []byte) (source.Value, error) {
	if len(wire) == 0 || wire[0] != 1 {
		return source.Value{}, fmt.Errorf("decoding a jsonb: the value begins with the bytes %.2x, not with format version 1", wire)
	}
	return textValue(b, wire[1:]), nil
}
