package rows

import (
	"errors"
	"fmt"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source"
)

// decoder converts a column's binlog encoding to a value. The value's bytes point into wire or into
// the arena.
type decoder func(a *arena, wire []byte) (source.Value, error)

// maxKeptMemory is how much memory a buffer keeps between events.
const maxKeptMemory = 1 << 20

// arena is the buffer for the values of one row.
type arena struct{ bytes []byte }

func (a *arena) reset() { a.bytes = a.bytes[:0] }

// freeIfOversized frees the memory that an unusually large row needed.
func (a *arena) freeIfOversized() {
	if cap(a.bytes) > maxKeptMemory {
		a.bytes = nil
	}
}

// bytesAppendedSince returns the arena's bytes from the offset start to the end.
func (a *arena) bytesAppendedSince(start int) []byte { return a.bytes[start:len(a.bytes):len(a.bytes)] }

func (a *arena) valueAppendedSince(kind source.Kind, start int) (source.Value, error) {
	return source.Value{Kind: kind, Bytes: a.bytesAppendedSince(start)}, nil
}

// decoderOf returns the decoder for a wanted column. Its values follow the table of types in
// docs/reference/messages.md.
func decoderOf(f field, info *ColumnInfo) (decoder, error) {
	if info.DataType != "" && len(binlogTypeCodes(info.DataType)) == 0 {
		return nil, fmt.Errorf("the column's type %s is not supported", info.DataType)
	}

	switch f.code {
	case mysql.MYSQL_TYPE_TINY, mysql.MYSQL_TYPE_SHORT, mysql.MYSQL_TYPE_INT24, mysql.MYSQL_TYPE_LONG:
		return integerDecoder(source.Int, info.Unsigned), nil
	case mysql.MYSQL_TYPE_LONGLONG:
		return integerDecoder(source.BigInt, info.Unsigned), nil
	case mysql.MYSQL_TYPE_YEAR:
		return decodeYear, nil
	case mysql.MYSQL_TYPE_BIT:
		return bitDecoder(f.width), nil
	case mysql.MYSQL_TYPE_FLOAT:
		return decodeFloat, nil
	case mysql.MYSQL_TYPE_DOUBLE:
		return decodeDouble, nil
	case mysql.MYSQL_TYPE_NEWDECIMAL:
		return decimalDecoder(int(f.meta>>8), int(f.meta&0xff)), nil
	case mysql.MYSQL_TYPE_DATE, mysql.MYSQL_TYPE_NEWDATE:
		return decodeDate, nil
	case mysql.MYSQL_TYPE_TIME:
		return decodeOldTime, nil
	case mysql.MYSQL_TYPE_DATETIME:
		return decodeOldDatetime, nil
	case mysql.MYSQL_TYPE_TIMESTAMP:
		return decodeOldTimestamp, nil
	case mysql.MYSQL_TYPE_TIME2:
		return timeDecoder(int(f.meta)), nil
	case mysql.MYSQL_TYPE_DATETIME2:
		return datetimeDecoder(int(f.meta)), nil
	case mysql.MYSQL_TYPE_TIMESTAMP2:
		return timestampDecoder(int(f.meta)), nil
	case mysql.MYSQL_TYPE_ENUM:
		return decoderForEnumColumn(f.width, info)
	case mysql.MYSQL_TYPE_SET:
		return decoderForSetColumn(f.width, info)
	case mysql.MYSQL_TYPE_JSON:
		return decodeJSON, nil
	case mysql.MYSQL_TYPE_GEOMETRY, mysql.MYSQL_TYPE_VECTOR:
		return decodeBytes, nil
	case mysql.MYSQL_TYPE_STRING:
		return fixedLengthStringDecoder(f, info)
	case typeBlobCompressed, typeVarcharCompressed:
		return nil, errors.New("the column is COMPRESSED, so its values cannot be read from the binlog: " +
			"remove the COMPRESSED attribute with ALTER TABLE ... MODIFY")
	case mysql.MYSQL_TYPE_VARCHAR, mysql.MYSQL_TYPE_VAR_STRING, mysql.MYSQL_TYPE_BLOB:
		return textDecoder(info.Charset)
	}

	return nil, fmt.Errorf("in the binlog, the column has type %d, which cannot be decoded", f.code)
}

// fixedLengthStringDecoder returns the decoder for fixed-length types: CHAR, BINARY and MariaDB's
// plugin types.
func fixedLengthStringDecoder(f field, info *ColumnInfo) (decoder, error) {
	switch {
	case info.ambiguous && info.DataType == "":
		return nil, fmt.Errorf("the binlog does not show whether the column's %d bytes are BINARY, UUID, INET6 or INET4", f.width)
	case info.DataType == "uuid", info.DataType == "inet6", info.DataType == "inet4":
		return uuidOrInetDecoder(info.DataType, f.width)
	case info.Charset == charsetBinary:
		return binaryDecoder(f.width), nil
	}

	return textDecoder(info.Charset) // the server, too, prints CHAR without its padding
}

func decodeBytes(_ *arena, wire []byte) (source.Value, error) {
	return source.Value{Kind: source.Binary, Bytes: wire}, nil
}

// binaryDecoder returns the decoder for BINARY(width). The decoder restores the trailing zero
// bytes, which the binlog omits.
func binaryDecoder(width int) decoder {
	return func(a *arena, wire []byte) (source.Value, error) {
		if len(wire) > width {
			return source.Value{}, wrongSizeError("BINARY", wire, width)
		}

		at := len(a.bytes)
		a.bytes = append(a.bytes, wire...)
		for range width - len(wire) {
			a.bytes = append(a.bytes, 0)
		}

		return a.valueAppendedSince(source.Binary, at)
	}
}

// wrongSizeError returns the error for a value whose length does not match its type.
func wrongSizeError(name string, wire []byte, want int) error {
	return fmt.Errorf("decoding a %s: the value has %d bytes instead of %d", name, len(wire), want)
}
