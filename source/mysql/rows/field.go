package rows

import (
	"errors"
	"fmt"
	"slices"

	"github.com/go-mysql-org/go-mysql/mysql"
)

// field is a column's type in a table map, and the size of its values.
type field struct {
	code   byte // the type code; the real type for ENUM and SET
	meta   uint16
	prefix int // size of the length prefix; 0 for values of fixed width
	width  int // in bytes; the maximum for CHAR and BINARY
}

// Type codes for which go-mysql has no constants.
const (
	typeBlobCompressed    = 140 // MariaDB
	typeVarcharCompressed = 141 // MariaDB
)

// newField reads the type and the metadata of a column in a table map (MySQL source,
// Field::save_field_metadata and calc_field_size).
func newField(code byte, meta uint16) (field, error) {
	f := field{code: code, meta: meta}
	low := int(meta & 0xff)
	high := int(meta >> 8)

	switch code {
	case mysql.MYSQL_TYPE_NULL:
	case mysql.MYSQL_TYPE_TINY, mysql.MYSQL_TYPE_YEAR:
		f.width = 1
	case mysql.MYSQL_TYPE_SHORT:
		f.width = 2
	case mysql.MYSQL_TYPE_INT24, mysql.MYSQL_TYPE_DATE, mysql.MYSQL_TYPE_NEWDATE, mysql.MYSQL_TYPE_TIME:
		f.width = 3
	case mysql.MYSQL_TYPE_LONG, mysql.MYSQL_TYPE_FLOAT, mysql.MYSQL_TYPE_TIMESTAMP:
		f.width = 4
	case mysql.MYSQL_TYPE_LONGLONG, mysql.MYSQL_TYPE_DOUBLE, mysql.MYSQL_TYPE_DATETIME:
		f.width = 8
	case mysql.MYSQL_TYPE_TIME2:
		f.width = 3 + (low+1)/2
	case mysql.MYSQL_TYPE_TIMESTAMP2:
		f.width = 4 + (low+1)/2
	case mysql.MYSQL_TYPE_DATETIME2:
		f.width = 5 + (low+1)/2
	case mysql.MYSQL_TYPE_BIT: // whole bytes, plus leftover bits
		f.width = high + (low+7)/8
		if f.width > 8 {
			return field{}, fmt.Errorf("in the binlog, the BIT column has %d bits, but the maximum is 64", 8*high+low)
		}
	case mysql.MYSQL_TYPE_NEWDECIMAL:
		if low > high || high > 65 {
			return field{}, fmt.Errorf("in the binlog, the column has the invalid type DECIMAL(%d,%d)", high, low)
		}
		f.width = decimalSize(high-low) + decimalSize(low)
	case mysql.MYSQL_TYPE_VARCHAR, mysql.MYSQL_TYPE_VAR_STRING:
		f.width = int(meta)
		f.prefix = lengthPrefixSize(int(meta))
	case mysql.MYSQL_TYPE_BLOB, mysql.MYSQL_TYPE_GEOMETRY, mysql.MYSQL_TYPE_JSON, mysql.MYSQL_TYPE_VECTOR:
		if low < 1 || low > 4 {
			return field{}, fmt.Errorf("in the binlog, the column has type %d with a length prefix of %d bytes, but only 1 to 4 are valid",
				code, low)
		}
		f.prefix = low
	case mysql.MYSQL_TYPE_STRING:
		return newStringField(high, low)
	case typeBlobCompressed, typeVarcharCompressed:
		if meta == 0 {
			return field{}, errors.New("the column is COMPRESSED, and the binlog does not give its length")
		}
		f.prefix = low
		if code == typeVarcharCompressed {
			f.prefix = lengthPrefixSize(int(meta))
		}
	default:
		return field{}, fmt.Errorf("in the binlog, the column has type %d, which is not supported", code)
	}

	if code == mysql.MYSQL_TYPE_TIME2 || code == mysql.MYSQL_TYPE_TIMESTAMP2 || code == mysql.MYSQL_TYPE_DATETIME2 {
		if low > 6 {
			return field{}, fmt.Errorf("in the binlog, the column has a fractional seconds precision of %d, but the maximum is 6", low)
		}
	}

	return f, nil
}

// newStringField parses the two metadata bytes of a fixed-length string: the real type and the
// length. The length's two high bits are stored, inverted, in the type byte.
func newStringField(kind, length int) (field, error) {
	code := byte(kind)
	switch {
	case code == mysql.MYSQL_TYPE_ENUM && (length == 1 || length == 2),
		code == mysql.MYSQL_TYPE_SET && length >= 1 && length <= 8:
		return field{code: code, meta: uint16(length), width: length}, nil
	case code == mysql.MYSQL_TYPE_ENUM, code == mysql.MYSQL_TYPE_SET:
		return field{}, fmt.Errorf("the binlog describes the column as an ENUM or SET of %d bytes, which is invalid", length)
	case kind != 0: // 0: from a server before 5.0
		length |= (kind&0x30 ^ 0x30) << 4
		if code|0x30 != mysql.MYSQL_TYPE_STRING {
			return field{}, fmt.Errorf("in the binlog, the column has the string type %d, which is not supported", code)
		}
	}

	return field{code: mysql.MYSQL_TYPE_STRING, width: length, prefix: lengthPrefixSize(length)}, nil
}

// lengthPrefixSize returns the size of the length prefix for values of at most longest bytes.
func lengthPrefixSize(longest int) int {
	if longest < 256 {
		return 1
	}
	return 2
}

func (f *field) isJSON() bool { return f.code == mysql.MYSQL_TYPE_JSON }

// checkAgainstCatalog returns an error if the binlog does not give the size of a column's values,
// or if the column's type in information_schema differs from the binlog because the table was
// altered.
func (f *field) checkAgainstCatalog(info *ColumnInfo) error {
	switch {
	case info.DataType == "":
		if info.ambiguous && f.isLegacyTemporal() {
			return errors.New("the binlog does not give the column's size, " +
				"because the column uses the date and time format of MariaDB before 10.1")
		}
		return nil
	case len(binlogTypeCodes(info.DataType)) > 0 && !slices.Contains(binlogTypeCodes(info.DataType), f.code):
		return fmt.Errorf("the column now has type %s, but has type code %d in the binlog: "+
			"the row was written when the table had a different definition", info.DataType, f.code)
	case f.isLegacyTemporal() && info.Fraction > 0:
		return errors.New("the column has fractional seconds in the format of MariaDB before 10.1, which cannot be read from the binlog: " +
			"run ALTER TABLE ... MODIFY on the column with mysql56_temporal_format=ON")
	}

	return nil
}

// isLegacyTemporal reports whether f is a temporal type in the format used before MySQL 5.6.
// MariaDB added fractional seconds to that format, but does not log their size.
func (f *field) isLegacyTemporal() bool {
	return f.code == mysql.MYSQL_TYPE_TIME || f.code == mysql.MYSQL_TYPE_DATETIME || f.code == mysql.MYSQL_TYPE_TIMESTAMP
}

// binlogTypeCodes returns the binlog type codes for an information_schema DATA_TYPE. It returns nil
// for unknown plugin types, whose values can only be skipped.
func binlogTypeCodes(dataType string) []byte {
	switch dataType {
	case "tinyint":
		return []byte{mysql.MYSQL_TYPE_TINY}
	case "smallint":
		return []byte{mysql.MYSQL_TYPE_SHORT}
	case "mediumint":
		return []byte{mysql.MYSQL_TYPE_INT24}
	case "int":
		return []byte{mysql.MYSQL_TYPE_LONG}
	case "bigint":
		return []byte{mysql.MYSQL_TYPE_LONGLONG}
	case "decimal":
		return []byte{mysql.MYSQL_TYPE_NEWDECIMAL}
	case "float":
		return []byte{mysql.MYSQL_TYPE_FLOAT}
	case "double":
		return []byte{mysql.MYSQL_TYPE_DOUBLE}
	case "bit":
		return []byte{mysql.MYSQL_TYPE_BIT}
	case "year":
		return []byte{mysql.MYSQL_TYPE_YEAR}
	case "date":
		return []byte{mysql.MYSQL_TYPE_DATE, mysql.MYSQL_TYPE_NEWDATE}
	case "time":
		return []byte{mysql.MYSQL_TYPE_TIME, mysql.MYSQL_TYPE_TIME2}
	case "datetime":
		return []byte{mysql.MYSQL_TYPE_DATETIME, mysql.MYSQL_TYPE_DATETIME2}
	case "timestamp":
		return []byte{mysql.MYSQL_TYPE_TIMESTAMP, mysql.MYSQL_TYPE_TIMESTAMP2}
	case "char", "binary", "uuid", "inet4", "inet6":
		return []byte{mysql.MYSQL_TYPE_STRING}
	case "varchar", "varbinary":
		return []byte{mysql.MYSQL_TYPE_VARCHAR, mysql.MYSQL_TYPE_VAR_STRING, typeVarcharCompressed}
	case "tinytext", "text", "mediumtext", "longtext", "tinyblob", "blob", "mediumblob", "longblob":
		return []byte{mysql.MYSQL_TYPE_BLOB, typeBlobCompressed}
	case "enum":
		return []byte{mysql.MYSQL_TYPE_ENUM}
	case "set":
		return []byte{mysql.MYSQL_TYPE_SET}
	case "json":
		return []byte{mysql.MYSQL_TYPE_JSON}
	case "vector":
		return []byte{mysql.MYSQL_TYPE_VECTOR, mysql.MYSQL_TYPE_VARCHAR} // MySQL, MariaDB
	case "geometry", "point", "linestring", "polygon", "multipoint", "multilinestring", "multipolygon", "geomcollection", "geometrycollection":
		return []byte{mysql.MYSQL_TYPE_GEOMETRY}
	}
	return nil
}
