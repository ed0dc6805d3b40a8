package rows

import (
	"fmt"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source"
)

// Types returns the column types of the decoded rows. info must be the one passed to NewLayout.
func (l *Layout) Types(info *TableInfo) []source.Type {
	types := make([]source.Type, len(l.new))
	for i := range l.columns {
		if c := &l.columns[i]; c.slot >= 0 {
			types[c.slot] = sourceTypeOf(c.field, &info.Columns[i])
		}
	}

	return types
}

// TypeFromCatalog returns the type that a column has when decoded from the binlog, given its
// DATA_TYPE and COLUMN_TYPE in information_schema.
func TypeFromCatalog(dataType, columnType string) source.Type {
	codes := binlogTypeCodes(dataType)
	if len(codes) == 0 {
		return source.Type{Base: source.TypeText}
	}

	var size, scale int
	// A missing size or scale stays 0.
	_, _ = fmt.Sscanf(strings.ToLower(columnType), dataType+"(%d,%d)", &size, &scale)

	info := DescribeColumn("", dataType, columnType, "")
	if dataType == "vector" { // MariaDB logs it as a VARBINARY
		info.Charset = charsetBinary
	}

	return sourceTypeOf(field{code: codes[0], meta: uint16(size<<8 | scale), width: (size + 7) / 8}, &info)
}

// sourceTypeOf returns the source.Type of a binlog column's decoded values (see decoderOf).
func sourceTypeOf(f field, info *ColumnInfo) source.Type {
	base := source.TypeText
	switch f.code {
	case mysql.MYSQL_TYPE_NEWDECIMAL:
		return source.DecimalType(int(f.meta>>8), int(f.meta&0xff))
	case mysql.MYSQL_TYPE_TINY, mysql.MYSQL_TYPE_SHORT, mysql.MYSQL_TYPE_INT24, mysql.MYSQL_TYPE_LONG, mysql.MYSQL_TYPE_YEAR:
		base = source.TypeInt
	case mysql.MYSQL_TYPE_LONGLONG:
		base = source.TypeBigInt
		if info.Unsigned {
			base = source.TypeUnsigned
		}
	case mysql.MYSQL_TYPE_BIT:
		base = source.TypeInt
		if f.width > 4 {
			base = source.TypeUnsigned
		}
	case mysql.MYSQL_TYPE_FLOAT, mysql.MYSQL_TYPE_DOUBLE:
		base = source.TypeFloat
	case mysql.MYSQL_TYPE_DATE, mysql.MYSQL_TYPE_NEWDATE:
		base = source.TypeDate
	case mysql.MYSQL_TYPE_TIME, mysql.MYSQL_TYPE_TIME2:
		base = source.TypeTime
	case mysql.MYSQL_TYPE_DATETIME, mysql.MYSQL_TYPE_DATETIME2:
		base = source.TypeLocalTimestamp
	case mysql.MYSQL_TYPE_TIMESTAMP, mysql.MYSQL_TYPE_TIMESTAMP2:
		base = source.TypeTimestamp
	case mysql.MYSQL_TYPE_GEOMETRY, mysql.MYSQL_TYPE_VECTOR:
		base = source.TypeBinary
	case mysql.MYSQL_TYPE_STRING, mysql.MYSQL_TYPE_VARCHAR, mysql.MYSQL_TYPE_VAR_STRING, mysql.MYSQL_TYPE_BLOB:
		if info.Charset == charsetBinary && !slices.Contains([]string{"uuid", "inet4", "inet6"}, info.DataType) {
			base = source.TypeBinary
		}
	}

	return source.Type{Base: base}
}
