package query

import (
	"encoding/hex"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source"
)

// equivalentPostgresType returns the Postgres type that can hold a MySQL column's values, for
// source.ResultColumn.SQLType.
func equivalentPostgresType(f *mysql.Field, as source.JSONFormat) string {
	if as == source.JSON {
		return "jsonb"
	}

	if t := wireTypeOf(f); t != sentInteger {
		// TIME maps to interval, because it ranges from -838 to 838 hours.
		return map[wireType]string{
			sentText: "text", sentBinary: "bytea", sentDecimal: "numeric", sentFloat: "real", sentDouble: "double precision", sentDate: "date",
			sentTime: "interval", sentDatetime: "timestamp without time zone", sentTimestamp: "timestamp with time zone",
		}[t]
	}

	const maxSignedBits = 63
	switch unsigned := f.Flag&mysql.UNSIGNED_FLAG != 0; {
	case f.Type == mysql.MYSQL_TYPE_TINY, f.Type == mysql.MYSQL_TYPE_YEAR, f.Type == mysql.MYSQL_TYPE_SHORT && !unsigned:
		return "smallint"
	case f.Type == mysql.MYSQL_TYPE_SHORT, f.Type == mysql.MYSQL_TYPE_INT24, f.Type == mysql.MYSQL_TYPE_LONG && !unsigned:
		return "integer"
	case f.Type == mysql.MYSQL_TYPE_LONGLONG && unsigned, f.Type == mysql.MYSQL_TYPE_BIT && f.ColumnLength > maxSignedBits:
		return "numeric"
	}

	return "bigint"
}

// fieldsInPostgresFormat returns the current row as text in Postgres input format (see
// source.Query.Exact). Postgres has no zero date, so a zero date becomes NULL.
func (s *documentStatement) fieldsInPostgresFormat() []source.Field {
	fields := make([]source.Field, len(s.fields))
	for i, f := range s.fields {
		value := source.Value{Kind: source.Text, Bytes: f.Value.Bytes}
		switch {
		case f.Value.Kind == source.Null, f.IsZeroDate():
			value = source.Value{Kind: source.Null}
		case f.Value.Kind == source.Binary:
			value.Bytes = hex.AppendEncode([]byte(`\x`), value.Bytes)
		}

		fields[i] = source.Field{Name: f.Name, Value: value, Type: f.Type, Key: f.Key}
	}

	return fields
}
