package rows

import (
	"fmt"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
)

// TableInfo describes a table beyond the column types in its table map. With
// binlog_row_metadata=FULL, it comes from the table map and matches the rows. Otherwise it comes
// from information_schema and describes the current table.
type TableInfo struct {
	Columns    []ColumnInfo // in binlog order
	PrimaryKey []int        // indexes into Columns, in key order; empty if there is no key
	Substitute bool         // PrimaryKey is really a unique index; only the catalog shows this
	Partial    error        // why the catalog may have hidden columns and the key, or nil
	// versioned means that the last key column may be ROW END, which MariaDB adds to the keys of a
	// system-versioned table. See CompleteFromCatalog.
	versioned bool
}

// Definition returns the names of all columns and of the primary key columns.
func (t *TableInfo) Definition() source.Definition {
	names := slicesx.Map(t.Columns, func(c ColumnInfo) string { return c.Name })
	return source.Definition{Columns: names, PrimaryKey: slicesx.Map(t.PrimaryKey, func(at int) string { return names[at] })}
}

// ColumnInfo describes a column of a TableInfo.
type ColumnInfo struct {
	Name     string
	Unsigned bool
	// Charset is the charset of a string, ENUM or SET, such as "latin1" or "binary". It is "" for
	// other types.
	Charset  string
	Elements []string // labels of an ENUM or SET, in UTF-8
	// DataType is information_schema's DATA_TYPE. It is "" if the column's description comes only
	// from the binlog.
	DataType string
	Fraction int  // DATETIME_PRECISION; set with DataType
	RowEnd   bool // GENERATED ALWAYS AS ROW END; set with DataType
	// ambiguous means that the binlog does not identify the type; see CompleteFromCatalog. MariaDB
	// logs BINARY(16), UUID and INET6 identically, as it does BINARY(4) and INET4. Nor does it log
	// whether its old temporal types have fractional seconds.
	ambiguous bool
}

// DescribeColumn builds a ColumnInfo from information_schema values. dataType must be in lower
// case.
func DescribeColumn(name, dataType, columnType, charset string) ColumnInfo {
	c := ColumnInfo{Name: name, DataType: dataType, Charset: charset}
	switch dataType {
	case "enum", "set":
		c.Elements = ddl.StringLiterals(columnType)
	case "binary", "varbinary", "tinyblob", "blob", "mediumblob", "longblob":
		c.Charset = "binary"
	default:
		c.Unsigned = strings.Contains(strings.ToLower(columnType), "unsigned")
	}

	return c
}

// TableInfoOf reads the metadata of a table map. hasColumnNames is false if binlog_row_metadata is
// not FULL.
func TableInfoOf(m *replication.TableMapEvent, mariaDB bool) (info *TableInfo, hasColumnNames bool, err error) {
	if len(m.ColumnName) == 0 && len(m.ColumnType) > 0 {
		return nil, false, nil
	}

	info, err = readTableInfo(m, mariaDB)
	if err != nil {
		return nil, false, fmt.Errorf("decoding the table map event of %s.%s: %w", m.Schema, m.Table, err)
	}

	return info, true, nil
}

// NeedsCatalog reports whether the binlog metadata is insufficient, so that CompleteFromCatalog
// must be called before NewLayout.
func (t *TableInfo) NeedsCatalog() bool {
	return t.versioned || slices.ContainsFunc(t.Columns, func(c ColumnInfo) bool { return c.ambiguous && c.DataType == "" })
}

// CompleteFromCatalog fills in what the binlog lacks from the table's current definition in
// information_schema (now). Columns are matched by name.
func (t *TableInfo) CompleteFromCatalog(now *TableInfo) {
	for i := range t.Columns {
		c := &t.Columns[i]
		at := slices.IndexFunc(now.Columns, func(n ColumnInfo) bool { return n.Name == c.Name })
		if c.ambiguous && at >= 0 {
			c.DataType = now.Columns[at].DataType
			c.Fraction = now.Columns[at].Fraction
		}

		// An implicit row_end column is not in the catalog.
		c.RowEnd = at >= 0 && now.Columns[at].RowEnd || at < 0 && c.Name == "row_end"
	}

	t.versioned = false
	t.PrimaryKey = slices.DeleteFunc(t.PrimaryKey, func(i int) bool { return t.Columns[i].RowEnd })
}

// mayBeRowEndColumn reports whether a MariaDB column has a type that ROW END can have.
func (t *TableInfo) mayBeRowEndColumn(m *replication.TableMapEvent, i int) bool {
	return m.ColumnType[i] == mysql.MYSQL_TYPE_TIMESTAMP2 && m.ColumnMeta[i] == 6 || m.ColumnType[i] == mysql.MYSQL_TYPE_LONGLONG && t.Columns[i].Unsigned
}

// IsSequence reports whether t has the columns of a MariaDB sequence, which is logged as a table.
func (t *TableInfo) IsSequence() bool {
	names := [...]string{"next_not_cached_value", "minimum_value", "maximum_value", "start_value", "increment", "cache_size", "cycle_option", "cycle_count"}
	return len(t.PrimaryKey) == 0 && slices.EqualFunc(t.Columns, names[:], func(c ColumnInfo, name string) bool { return c.Name == name })
}

func readTableInfo(m *replication.TableMapEvent, mariaDB bool) (*TableInfo, error) {
	if len(m.ColumnName) != len(m.ColumnType) || len(m.ColumnMeta) != len(m.ColumnType) {
		return nil, fmt.Errorf("the event has %d column names for %d columns", len(m.ColumnName), len(m.ColumnType))
	}

	info := &TableInfo{Columns: make([]ColumnInfo, len(m.ColumnType))}
	var numbers, texts, choices, enums, sets int
	for i := range info.Columns {
		c := &info.Columns[i]
		c.Name = string(m.ColumnName[i])

		var err error
		switch code := realColumnType(m, i); {
		case isNumeric(code):
			if numbers/8 < len(m.SignednessBitmap) {
				c.Unsigned = m.SignednessBitmap[numbers/8]>>(7-numbers%8)&1 != 0
			}
			numbers++
		case code == mysql.MYSQL_TYPE_ENUM:
			c.Charset, c.Elements, err = enumOrSetInfo(m, choices, m.EnumStrValue, enums)
			choices++
			enums++
		case code == mysql.MYSQL_TYPE_SET:
			c.Charset, c.Elements, err = enumOrSetInfo(m, choices, m.SetStrValue, sets)
			choices++
			sets++
		case hasCollation(code, mariaDB):
			c.Charset = CharsetOf(collationAt(m.DefaultCharset, m.ColumnCharset, texts))
			c.ambiguous = mariaDB && mayBeUUIDOrInetColumn(m, i, c.Charset)
			texts++
		default:
			c.ambiguous = mariaDB && (&field{code: code}).isLegacyTemporal()
		}
		if err != nil {
			return nil, fmt.Errorf("column %q: %w", c.Name, err)
		}
	}

	for _, i := range m.PrimaryKey {
		if i >= uint64(len(info.Columns)) {
			return nil, fmt.Errorf("the primary key refers to column index %d, but the table has %d columns", i, len(info.Columns))
		}
		info.PrimaryKey = append(info.PrimaryKey, int(i))
	}

	if n := len(info.PrimaryKey); mariaDB && n > 1 {
		info.versioned = info.mayBeRowEndColumn(m, info.PrimaryKey[n-1])
	}

	return info, nil
}

// realColumnType returns the type of a column. A table map lists ENUM and SET as strings, with the
// real type in the metadata.
func realColumnType(m *replication.TableMapEvent, i int) byte {
	code := m.ColumnType[i]
	kind := byte(m.ColumnMeta[i] >> 8)
	if code == mysql.MYSQL_TYPE_STRING && (kind == mysql.MYSQL_TYPE_ENUM || kind == mysql.MYSQL_TYPE_SET) {
		return kind
	}
	return code
}

// mayBeUUIDOrInetColumn reports whether a MariaDB column may have a plugin type: UUID, INET6 or
// INET4.
func mayBeUUIDOrInetColumn(m *replication.TableMapEvent, i int, charset string) bool {
	length := m.ColumnMeta[i] & 0xff
	return m.ColumnType[i] == mysql.MYSQL_TYPE_STRING && charset == charsetBinary && (length == 16 || length == 4)
}

// isNumeric reports whether a type has a bit in the signedness bitmap.
func isNumeric(code byte) bool {
	switch code {
	case mysql.MYSQL_TYPE_TINY, mysql.MYSQL_TYPE_SHORT, mysql.MYSQL_TYPE_INT24, mysql.MYSQL_TYPE_LONG, mysql.MYSQL_TYPE_LONGLONG,
		mysql.MYSQL_TYPE_NEWDECIMAL, mysql.MYSQL_TYPE_FLOAT, mysql.MYSQL_TYPE_DOUBLE, mysql.MYSQL_TYPE_YEAR:
		return true
	}
	return false
}

// hasCollation reports whether a type has an entry in the list of collations.
func hasCollation(code byte, mariaDB bool) bool {
	switch code {
	case mysql.MYSQL_TYPE_STRING, mysql.MYSQL_TYPE_VAR_STRING, mysql.MYSQL_TYPE_VARCHAR, mysql.MYSQL_TYPE_BLOB, typeVarcharCompressed, typeBlobCompressed:
		return true
	case mysql.MYSQL_TYPE_GEOMETRY:
		return mariaDB
	case mysql.MYSQL_TYPE_VECTOR: // MariaDB's is a VARCHAR in the binlog
		return true
	}
	return false
}

// collationAt returns the collation of the nth column that has one, or 0. A table map lists either
// one collation per column, or a default followed by pairs of a column and its collation.
func collationAt(defaultAndOverrides, perColumn []uint64, n int) uint64 {
	if len(defaultAndOverrides) == 0 {
		if n < len(perColumn) {
			return perColumn[n]
		}
		return 0
	}

	for i := 1; i+1 < len(defaultAndOverrides); i += 2 {
		if defaultAndOverrides[i] == uint64(n) {
			return defaultAndOverrides[i+1]
		}
	}

	return defaultAndOverrides[0]
}

// enumOrSetInfo returns the charset and labels of an ENUM or SET column. n is the column's index
// among all ENUM and SET columns, and lists[listIndex] holds its undecoded labels.
func enumOrSetInfo(m *replication.TableMapEvent, n int, lists [][][]byte, listIndex int) (charset string, elements []string, err error) {
	charset = CharsetOf(collationAt(m.EnumSetDefaultCharset, m.EnumSetColumnCharset, n))
	convert, _ := textDecoder(charset)
	if listIndex >= len(lists) || convert == nil {
		// The labels are unknown. That is an error only if the column has to be decoded, and
		// enumOrSetLabels reports it then.
		return charset, nil, nil
	}

	if charset == charsetBinary {
		convert = decodeUTF8 // labels are text, even with the binary charset
	}

	var a arena
	for _, raw := range lists[listIndex] {
		text, err := convert(&a, raw)
		if err != nil {
			return "", nil, err
		}
		elements = append(elements, string(text.Bytes))
	}

	return charset, elements, nil
}

// FixCompressedColumnMeta reparses the column metadata of a table map that has MariaDB COMPRESSED
// columns. go-mysql does not know that these columns have metadata, and so misreads that of the
// following columns.
func FixCompressedColumnMeta(m *replication.TableMapEvent, body []byte) error {
	if !slices.Contains(m.ColumnType, typeBlobCompressed) && !slices.Contains(m.ColumnType, typeVarcharCompressed) {
		return nil
	}

	r := rowReader{rest: body}
	r.take(8) // table id and flags
	for range 2 {
		r.take(int(r.byte()) + 1) // a NUL-terminated name
	}
	r.take(int(r.readPackedInt())) // the types

	lengths := rowReader{rest: r.take(int(r.readPackedInt()))}
	meta := make([]uint16, len(m.ColumnType))
	for i, code := range m.ColumnType {
		switch code {
		case mysql.MYSQL_TYPE_STRING, mysql.MYSQL_TYPE_NEWDECIMAL:
			meta[i] = uint16(bigEndian(lengths.take(2)))
		case mysql.MYSQL_TYPE_VARCHAR, mysql.MYSQL_TYPE_VAR_STRING, mysql.MYSQL_TYPE_BIT, typeVarcharCompressed:
			meta[i] = uint16(littleEndian(lengths.take(2)))
		case mysql.MYSQL_TYPE_BLOB, mysql.MYSQL_TYPE_GEOMETRY, mysql.MYSQL_TYPE_FLOAT, mysql.MYSQL_TYPE_DOUBLE,
			mysql.MYSQL_TYPE_TIME2, mysql.MYSQL_TYPE_DATETIME2, mysql.MYSQL_TYPE_TIMESTAMP2, typeBlobCompressed:
			meta[i] = uint16(lengths.byte())
		}
	}

	if r.broken || lengths.broken || len(lengths.rest) != 0 {
		return fmt.Errorf("decoding the table map event of %s.%s: the column metadata does not match the column types", m.Schema, m.Table)
	}

	m.ColumnMeta = meta
	return nil
}
