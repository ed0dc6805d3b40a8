package rows

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source"
)

// resultColumn describes a column of a SELECT result in the binary protocol. Text arrives in the
// column's own charset.
type resultColumn struct {
	width     int // in bytes; 0 if the value is length-prefixed
	decode    decoder
	blank     []byte  // the encoded value for a sample row; see SampleRow
	keyIndex  int     // index in the key, or -1
	decodeKey decoder // decodes the value for use in a key condition
	timestamp bool    // a TIMESTAMP, which is sent in the session's time zone
}

// newResultColumn describes a result column with the given DATA_TYPE. The column decodes to the
// same values as it does from the binlog (see decoderOf).
func newResultColumn(f *mysql.Field, dataType string) (resultColumn, error) {
	fixed := func(width int, d decoder) (resultColumn, error) {
		return resultColumn{width: width, decode: d, blank: make([]byte, width)}, nil
	}

	unsigned := f.Flag&mysql.UNSIGNED_FLAG != 0
	switch f.Type {
	case mysql.MYSQL_TYPE_TINY:
		return fixed(1, integerDecoder(source.Int, unsigned))
	case mysql.MYSQL_TYPE_SHORT, mysql.MYSQL_TYPE_YEAR:
		return fixed(2, integerDecoder(source.Int, unsigned))
	case mysql.MYSQL_TYPE_INT24, mysql.MYSQL_TYPE_LONG:
		return fixed(4, integerDecoder(source.Int, unsigned))
	case mysql.MYSQL_TYPE_LONGLONG:
		return fixed(8, integerDecoder(source.BigInt, unsigned))
	case mysql.MYSQL_TYPE_FLOAT:
		return fixed(4, decodeFloat)
	case mysql.MYSQL_TYPE_DOUBLE:
		return fixed(8, decodeDouble)
	case mysql.MYSQL_TYPE_BIT:
		width := int(f.ColumnLength+7) / 8
		return resultColumn{decode: bitDecoder(width), blank: make([]byte, width)}, nil
	case mysql.MYSQL_TYPE_NEWDECIMAL:
		blank := "0"
		if f.Decimal > 0 {
			blank += "." + string(bytes.Repeat([]byte{'0'}, int(f.Decimal)))
		}
		return resultColumn{decode: decodeNumberAndTrimZerofill, blank: []byte(blank)}, nil
	case mysql.MYSQL_TYPE_DATE, mysql.MYSQL_TYPE_NEWDATE:
		return resultColumn{decode: decodeResultDate, blank: epochDate()}, nil
	case mysql.MYSQL_TYPE_DATETIME:
		return resultColumn{decode: resultDatetimeDecoder(int(f.Decimal), ""), blank: epochDate()}, nil
	case mysql.MYSQL_TYPE_TIMESTAMP:
		return resultColumn{decode: resultDatetimeDecoder(int(f.Decimal), "Z"), blank: epochDate(), timestamp: true}, nil
	case mysql.MYSQL_TYPE_TIME:
		return resultColumn{decode: decodeResultTime}, nil
	}

	return newTextResultColumn(f, dataType)
}

// newTextResultColumn describes a result column that the server sends as a string.
func newTextResultColumn(f *mysql.Field, dataType string) (c resultColumn, err error) {
	charset := CharsetOf(uint64(f.Charset))
	switch dataType {
	case "char", "varchar", "tinytext", "text", "mediumtext", "longtext":
		c.decode, err = textDecoder(charset)
	case "enum", "set":
		if charset == charsetBinary {
			charset = "utf8mb4" // labels are text, even with the binary charset
		}
		c.decode, err = textDecoder(charset)
	case "binary":
		c.decode = decodeBytes
		c.blank = make([]byte, f.ColumnLength)
	case "varbinary", "tinyblob", "blob", "mediumblob", "longblob":
		c.decode = decodeBytes
	case "json":
		c.decode = decodeUTF8
		c.blank = []byte("null")
	case "uuid", "inet4", "inet6":
		c.decode = decodeUTF8
		c.blank = []byte(map[string]string{"uuid": "00000000-0000-0000-0000-000000000000", "inet4": "0.0.0.0", "inet6": "::"}[dataType])
	default:
		switch codes := binlogTypeCodes(dataType); {
		case len(codes) == 0:
			return c, fmt.Errorf("the column's type %s is not supported", dataType)
		case !slices.Contains(codes, mysql.MYSQL_TYPE_GEOMETRY) && !slices.Contains(codes, mysql.MYSQL_TYPE_VECTOR):
			return c, ErrAltered
		}
		c.decode = decodeBytes
	}

	return c, err
}

// readRawValue reads this column's undecoded value from a row.
func (c *resultColumn) readRawValue(r *rowReader) []byte {
	if c.width > 0 {
		return r.take(c.width)
	}
	return r.take(int(min(r.readPackedInt(), math.MaxInt32)))
}

// decodeNumberAndTrimZerofill copies a number without its ZEROFILL padding.
func decodeNumberAndTrimZerofill(a *arena, wire []byte) (source.Value, error) {
	at := len(a.bytes)
	if len(wire) > 0 && wire[0] == '-' {
		a.bytes = append(a.bytes, '-')
		wire = wire[1:]
	}

	for len(wire) > 1 && wire[0] == '0' && wire[1] != '.' {
		wire = wire[1:]
	}

	a.bytes = append(a.bytes, wire...)
	return a.valueAppendedSince(source.Text, at)
}

// epochDate returns 1970-01-01 in the binary protocol.
func epochDate() []byte { return []byte{1970 & 0xff, 1970 >> 8, 1, 1} }

// parseResultDatetime parses a date of the binary protocol, which omits trailing zero fields.
func parseResultDatetime(wire []byte) (dateTimeFields, error) {
	var whole [11]byte
	if len(wire) > len(whole) {
		return dateTimeFields{}, wrongSizeError("date", wire, len(whole))
	}

	copy(whole[:], wire)
	return dateTimeFields{
		year: int(binary.LittleEndian.Uint16(whole[:])), month: int(whole[2]), day: int(whole[3]),
		hour: int(whole[4]), minute: int(whole[5]), second: int(whole[6]), micros: int(binary.LittleEndian.Uint32(whole[7:])),
	}, nil
}

// shiftDatetime adds a duration to a date of the binary protocol. A zero date or an invalid value
// is returned unchanged.
func shiftDatetime(wire []byte, by time.Duration) []byte {
	c, err := parseResultDatetime(wire)
	if err != nil || c.isZeroDate() {
		return wire
	}

	t := time.Date(c.year, time.Month(c.month), c.day, c.hour, c.minute, c.second, 0, time.UTC).Add(by)
	later := binary.LittleEndian.AppendUint16(nil, uint16(t.Year()))
	later = append(later, byte(t.Month()), byte(t.Day()), byte(t.Hour()), byte(t.Minute()), byte(t.Second()))
	return binary.LittleEndian.AppendUint32(later, uint32(c.micros))
}

func decodeResultDate(a *arena, wire []byte) (source.Value, error) {
	c, err := parseResultDatetime(wire)
	if err != nil {
		return source.Value{}, err
	}

	at := len(a.bytes)
	a.appendDate(c)
	return a.valueAppendedSince(source.Text, at)
}

// resultDatetimeDecoder returns the decoder for a date and time with the given fractional digits.
// zone is appended unless the value is a zero date.
func resultDatetimeDecoder(digits int, zone string) decoder {
	return func(a *arena, wire []byte) (source.Value, error) {
		c, err := parseResultDatetime(wire)
		if err != nil {
			return source.Value{}, err
		}

		at := len(a.bytes)
		if _, err := a.datetimeValue(c, digits); err != nil {
			return source.Value{}, err
		}
		if !c.isZeroDate() {
			a.bytes = append(a.bytes, zone...)
		}

		return a.valueAppendedSince(source.Text, at)
	}
}

// parseResultTime parses a TIME of the binary protocol: a sign, days and the time of day.
func parseResultTime(wire []byte) (c dateTimeFields, negative bool, err error) {
	var whole [12]byte
	if len(wire) > len(whole) {
		return c, false, wrongSizeError("TIME", wire, len(whole))
	}

	copy(whole[:], wire)
	return dateTimeFields{
		hour: int(binary.LittleEndian.Uint32(whole[1:]))*24 + int(whole[5]), minute: int(whole[6]), second: int(whole[7]),
		micros: int(binary.LittleEndian.Uint32(whole[8:])),
	}, whole[0] != 0, nil
}

func decodeResultTime(a *arena, wire []byte) (source.Value, error) {
	c, negative, err := parseResultTime(wire)
	if err != nil {
		return source.Value{}, err
	}
	return a.durationValue(c, negative)
}

// paginationKeyDecoder returns a decoder that prints a key column exactly, for comparison in a
// WHERE clause. Text stays in its charset.
func paginationKeyDecoder(f *mysql.Field, decode decoder) decoder {
	switch f.Type {
	case mysql.MYSQL_TYPE_TINY, mysql.MYSQL_TYPE_SHORT, mysql.MYSQL_TYPE_YEAR, mysql.MYSQL_TYPE_INT24, mysql.MYSQL_TYPE_LONG, mysql.MYSQL_TYPE_LONGLONG,
		mysql.MYSQL_TYPE_BIT, mysql.MYSQL_TYPE_NEWDECIMAL, mysql.MYSQL_TYPE_DATE, mysql.MYSQL_TYPE_NEWDATE, mysql.MYSQL_TYPE_TIME:
		return decode
	case mysql.MYSQL_TYPE_FLOAT:
		return func(a *arena, wire []byte) (source.Value, error) {
			return a.appendFloatAsDouble(float64(math.Float32frombits(binary.LittleEndian.Uint32(wire))))
		}
	case mysql.MYSQL_TYPE_DOUBLE:
		return func(a *arena, wire []byte) (source.Value, error) {
			return a.appendFloatAsDouble(math.Float64frombits(binary.LittleEndian.Uint64(wire)))
		}
	case mysql.MYSQL_TYPE_DATETIME, mysql.MYSQL_TYPE_TIMESTAMP:
		return decodeDatetimeAsSQLText
	}

	return decodeBytes
}

// appendFloatAsDouble prints f in double precision, because the server converts a FLOAT to DOUBLE
// before comparing it.
func (a *arena) appendFloatAsDouble(f float64) (source.Value, error) {
	at := len(a.bytes)
	a.bytes = strconv.AppendFloat(a.bytes, f, 'e', -1, 64)
	return a.valueAppendedSince(source.Text, at)
}

// decodeDatetimeAsSQLText writes a date and time in a format that all server versions accept.
func decodeDatetimeAsSQLText(a *arena, wire []byte) (source.Value, error) {
	c, err := parseResultDatetime(wire)
	at := len(a.bytes)

	a.appendDate(c)
	a.bytes = append(a.bytes, ' ')
	a.appendTimeOfDay(c)
	a.appendFraction(c.micros, 6)

	return source.Value{Kind: source.Text, Bytes: a.bytesAppendedSince(at)}, err
}
