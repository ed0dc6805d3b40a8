package rows

import (
	"bytes"
	"encoding/base64"
	"math"
	"strconv"

	"github.com/go-mysql-org/go-mysql/mysql"
)

// appendJSONDouble appends a number so that it cannot be mistaken for an integer (MySQL source,
// my_gcvt), using the shortest digits that round-trip. It uses scientific notation if the exponent
// is below -15, or if the number is whole and the exponent is at least 15.
func appendJSONDouble(dst []byte, f float64) []byte {
	const farthest = 15
	var buf [32]byte
	digits, power, _ := bytes.Cut(strconv.AppendFloat(buf[:0], f, 'e', -1, 64), []byte("e"))
	exponent, _ := strconv.Atoi(string(power))

	whole := f == math.Trunc(f)
	if f == 0 || exponent >= -farthest && (exponent < farthest || !whole) {
		dst = strconv.AppendFloat(dst, f, 'f', -1, 64)
		if whole {
			dst = append(dst, ".0"...)
		}
		return dst
	}

	dst = append(append(dst, digits...), 'e')
	return strconv.AppendInt(dst, int64(exponent), 10)
}

// printOpaque prints a value of a non-JSON MySQL type.
func (p *jsonPrinter) printOpaque(kind byte, raw []byte) error {
	switch kind {
	case mysql.MYSQL_TYPE_NEWDECIMAL:
		if len(raw) < 2 {
			return errJSON
		}

		f, err := newField(kind, uint16(raw[0])<<8|uint16(raw[1]))
		if err != nil {
			return err
		}
		if f.width != len(raw)-2 {
			return errJSON
		}

		_, err = p.decodeDecimal(raw[2:], int(raw[0]), int(raw[1]))
		return err

	case mysql.MYSQL_TYPE_DATE, mysql.MYSQL_TYPE_TIME, mysql.MYSQL_TYPE_DATETIME, mysql.MYSQL_TYPE_TIMESTAMP:
		if len(raw) != 8 {
			return errJSON
		}
		p.printTemporal(kind, int64(littleEndian(raw)))
		return nil
	}

	p.bytes = append(p.bytes, `"base64:type`...)
	p.bytes = strconv.AppendInt(p.bytes, int64(kind), 10)
	p.bytes = append(p.bytes, ':')

	const line = 57 // bytes per line: the server wraps base64 at 76 characters
	for ; len(raw) > line; raw = raw[line:] {
		p.bytes = base64.StdEncoding.AppendEncode(p.bytes, raw[:line])
		p.bytes = append(p.bytes, `\n`...)
	}

	p.bytes = base64.StdEncoding.AppendEncode(p.bytes, raw)
	p.bytes = append(p.bytes, '"')
	return nil
}

// printTemporal prints a date, a time or both. The low 24 bits of packed are the microseconds; the
// higher bits hold the other fields, packed as in a binlog row.
func (p *jsonPrinter) printTemporal(kind byte, packed int64) {
	p.bytes = append(p.bytes, '"')
	if packed < 0 {
		packed = -packed
		p.bytes = append(p.bytes, '-')
	}

	whole := packed >> 24
	months := int(whole >> 22)
	c := dateTimeFields{
		year: months / 13, month: months % 13, day: int(whole >> 17 & 31),
		hour: int(whole >> 12 & 31), minute: int(whole >> 6 & 63), second: int(whole & 63),
		micros: int(packed & (1<<24 - 1)),
	}

	if kind == mysql.MYSQL_TYPE_TIME {
		c.hour = int(whole >> 12 & 1023)
	} else {
		p.appendDate(c)
	}

	switch kind {
	case mysql.MYSQL_TYPE_DATETIME, mysql.MYSQL_TYPE_TIMESTAMP:
		p.bytes = append(p.bytes, ' ')
		fallthrough
	case mysql.MYSQL_TYPE_TIME:
		p.appendTimeOfDay(c)
		p.appendFraction(c.micros, 6)
	}

	p.bytes = append(p.bytes, '"')
}
