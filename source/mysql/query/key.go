package query

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
)

// wireType groups the column types whose values have the same text form and the same SQL literals.
type wireType int

const (
	sentText wireType = iota
	sentBinary
	sentInteger
	sentDecimal
	sentFloat
	sentDouble
	sentDate
	sentTime
	sentDatetime
	sentTimestamp
)

func wireTypeOf(f *mysql.Field) wireType {
	const binaryCharset = 63

	switch f.Type {
	case mysql.MYSQL_TYPE_TINY, mysql.MYSQL_TYPE_SHORT, mysql.MYSQL_TYPE_YEAR, mysql.MYSQL_TYPE_INT24, mysql.MYSQL_TYPE_LONG, mysql.MYSQL_TYPE_LONGLONG, mysql.MYSQL_TYPE_BIT:
		return sentInteger
	case mysql.MYSQL_TYPE_NEWDECIMAL:
		return sentDecimal
	case mysql.MYSQL_TYPE_FLOAT:
		return sentFloat
	case mysql.MYSQL_TYPE_DOUBLE:
		return sentDouble
	case mysql.MYSQL_TYPE_DATE, mysql.MYSQL_TYPE_NEWDATE:
		return sentDate
	case mysql.MYSQL_TYPE_TIME:
		return sentTime
	case mysql.MYSQL_TYPE_DATETIME:
		return sentDatetime
	case mysql.MYSQL_TYPE_TIMESTAMP:
		return sentTimestamp
	case mysql.MYSQL_TYPE_JSON:
		return sentText
	}

	if f.Charset == binaryCharset && f.Flag&(mysql.ENUM_FLAG|mysql.SET_FLAG) == 0 {
		return sentBinary
	}
	return sentText
}

func (t wireType) kind() source.Kind {
	switch t {
	case sentBinary:
		return source.Binary
	case sentInteger:
		return source.BigInt
	case sentFloat, sentDouble:
		return source.Float
	default:
		return source.Text
	}
}

// appendLiteral appends a key value as an SQL literal. Every value is validated or hex-encoded, to
// prevent SQL injection.
func (t wireType) appendLiteral(dst, value []byte) ([]byte, error) {
	switch t {
	case sentText:
		return append(hex.AppendEncode(append(dst, "_utf8mb4 X'"...), value), '\''), nil
	case sentBinary:
		return append(hex.AppendEncode(append(dst, "_binary X'"...), value), '\''), nil

	case sentInteger, sentDecimal:
		if !isDecimalNumber(value) {
			return dst, fmt.Errorf("%.100q is not a number", value)
		}
		return append(dst, value...), nil

	case sentFloat, sentDouble:
		bits := 64
		if t == sentFloat {
			bits = 32 // the server widens a FLOAT to a DOUBLE to compare it
		}

		f, err := strconv.ParseFloat(string(value), bits)
		if err != nil || bytes.ContainsAny(value, "NI") {
			// The servers have neither NaN nor Infinity.
			return dst, fmt.Errorf("%.100q is not a number", value)
		}
		return strconv.AppendFloat(dst, f, 'e', -1, 64), nil

	default:
		if len(value) == 0 || len(bytes.Trim(value, "0123456789-:. TZ")) > 0 {
			return dst, fmt.Errorf("%.100q is not a date or time", value)
		}

		text := bytes.Replace(bytes.TrimSuffix(value, []byte("Z")), []byte("T"), []byte(" "), 1)
		return fmt.Appendf(dst, "'%s'", text), nil
	}
}

func isDecimalNumber(text []byte) bool {
	whole, fraction, hasPoint := bytes.Cut(bytes.TrimPrefix(text, []byte("-")), []byte("."))
	return isDigits(whole) && (!hasPoint || isDigits(fraction))
}

func isDigits(text []byte) bool {
	return len(text) > 0 && !slices.ContainsFunc(text, func(c byte) bool { return c < '0' || c > '9' })
}

// keyIndex finds keys by their exact bytes.
type keyIndex struct {
	last          map[string]int // the index of the last key with these bytes
	prevDuplicate []int          // for each key, the index of the previous equal key, or -1
	buffer        []byte
}

func newKeyIndex(keys []documents.Key) *keyIndex {
	x := &keyIndex{last: make(map[string]int, len(keys)), prevDuplicate: make([]int, len(keys))}
	ends := make([]int, len(keys))

	for n, key := range keys {
		for _, v := range key {
			x.appendKeyColumn(v)
		}
		ends[n] = len(x.buffer)
	}

	all := string(x.buffer)
	from := 0
	for n, to := range ends {
		x.prevDuplicate[n] = x.find(x.buffer[from:to])
		x.last[all[from:to]] = n
		from = to
	}

	return x
}

func (i *keyIndex) appendKeyColumn(v source.Value) {
	i.buffer = append(binary.AppendUvarint(i.buffer, uint64(len(v.Bytes))), v.Bytes...)
}

func (i *keyIndex) find(key []byte) int {
	if n, ok := i.last[string(key)]; ok {
		return n
	}
	return -1
}
