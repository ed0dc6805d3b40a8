package query

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// groupConcatSetting raises the length at which the server silently truncates an aggregate.
//
// The value must not be near a power of two. MySQL derives the 32-bit size of a derived table's
// column from it, multiplying by the bytes per character for each enclosing expression. With 2^28,
// the size overflowed to 0, and the aggregate came back as "".
const groupConcatSetting = "group_concat_max_len = 250000000"

// sqlToSetSQLMode returns the assignment that copies some flags of the server's global
// sql_mode into the session. These flags, such as ANSI_QUOTES, change what the user's query means,
// and are harmless to the SQL that kafkasync generates. The other flags are not copied:
// NO_ZERO_DATE would hide rows whose key is a zero date, and PAD_CHAR_TO_FULL_LENGTH would change
// keys.
func sqlToSetSQLMode() string {
	modes := []string{"@@sql_mode"}
	for _, mode := range []string{
		"ANSI_QUOTES", "PIPES_AS_CONCAT", "REAL_AS_FLOAT", "NO_UNSIGNED_SUBTRACTION", "TIME_TRUNCATE_FRACTIONAL", "TIME_ROUND_FRACTIONAL",
	} {
		modes = append(modes, fmt.Sprintf("IF(FIND_IN_SET('%[1]s', @@global.sql_mode), '%[1]s', NULL)", mode))
	}

	return "sql_mode = CONCAT_WS(',', " + strings.Join(modes, ", ") + ")"
}

// OverriddenSettings implements documents.Conn. UTC has many names, so the server's time zone
// counts as UTC if its offset is zero both now and in six months.
func (c *documentConn) OverriddenSettings(ctx context.Context) ([]documents.OverriddenSetting, error) {
	row, err := server.QueryRow[struct {
		Mode, DefaultMode, Zone, DefaultZone string
		DefaultIsUTC                         bool
	}](ctx, c.session, "reading the default session settings", `SELECT @@session.sql_mode, @@global.sql_mode,
		@@session.time_zone, @@global.time_zone,
		CONVERT_TZ(NOW(), '+00:00', @@global.time_zone) = NOW() AND
		CONVERT_TZ(NOW() + INTERVAL 6 MONTH, '+00:00', @@global.time_zone) = NOW() + INTERVAL 6 MONTH`)
	if err != nil {
		return nil, err
	}

	all := []documents.OverriddenSetting{{
		Name:    "sql_mode",
		Value:   row.Mode,
		Default: row.DefaultMode,
		Fix:     "rewrite the query so that its result does not depend on sql_mode, for example on how zero or invalid dates are handled",
	}}
	if !row.DefaultIsUTC {
		all = append(all, documents.OverriddenSetting{
			Name:       "time_zone",
			IsTimeZone: true,
			Value:      row.Zone,
			Default:    row.DefaultZone,
			Trials:     []string{"+13:00", "-12:00"},
			Formats:    []source.BaseType{source.TypeTimestamp},
			Fix:        "name the time zone in the query, as in DATE(CONVERT_TZ(created_at, @@session.time_zone, 'Europe/Berlin'))",
		})
	}

	return all, nil
}

// Set implements documents.Conn. It sends the value in hex, because quoting depends on sql_mode.
func (c *documentConn) Set(ctx context.Context, name, value string) error {
	return c.session.Exec(ctx, "setting "+name, "SET SESSION "+name+" = _utf8mb4 X'"+hex.EncodeToString([]byte(value))+"'")
}

// Columns implements documents.Statement.
func (s *documentStatement) Columns() []source.ResultColumn {
	columns := make([]source.ResultColumn, len(s.columns))
	for i, f := range s.fields {
		columns[i] = source.ResultColumn{
			Name:    f.Name,
			Key:     slices.Contains(s.keyIndexes, i),
			Spatial: !s.spec.Exact && s.columns[i].Type == mysql.MYSQL_TYPE_GEOMETRY,
		}
		if f.As != source.JSON {
			columns[i].Type = resultType(&s.columns[i])
		}
		if s.spec.Exact {
			columns[i].SQLType = equivalentPostgresType(&s.columns[i], f.As)
			columns[i].KeyOrder = slices.Index(s.keyIndexes, i) + 1
		}
	}

	return columns
}

// resultType returns source.ResultColumn.Type for a column that is not JSON.
func resultType(f *mysql.Field) source.BaseType {
	switch t := wireTypeOf(f); {
	case f.Type == mysql.MYSQL_TYPE_NULL, t == sentDecimal && f.Decimal == 0:
		return source.TypeUnknown
	default:
		return map[wireType]source.BaseType{
			sentText: source.TypeText, sentBinary: source.TypeBinary, sentInteger: source.TypeBigInt, sentDecimal: source.TypeDecimal,
			sentFloat: source.TypeFloat, sentDouble: source.TypeFloat, sentDate: source.TypeDate, sentTime: source.TypeTime,
			sentDatetime: source.TypeLocalTimestamp, sentTimestamp: source.TypeTimestamp,
		}[t]
	}
}

// QueryValue supports source.Pool. The session is read-only.
func (c *documentConn) QueryValue(ctx context.Context, sql string) (string, error) {
	const doing = "running the statement"

	// The client buffers a whole result. After an error the connection is closed, limit and all.
	if err := c.session.Exec(ctx, doing, "SET SESSION sql_select_limit = 1"); err != nil {
		return "", err
	}

	values, err := server.Query[string](ctx, c.session, doing, sql)
	if err != nil {
		return "", err
	}

	if err := c.session.Exec(ctx, doing, "SET SESSION "+server.NoSelectLimit); err != nil || len(values) == 0 {
		return "", err
	}

	return values[0], nil
}
