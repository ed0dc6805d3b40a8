package query

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// overridableSettings lists the loader's session settings that can change a query's result. The
// caller fills in the fields Value and Default.
func overridableSettings() []documents.OverriddenSetting {
	return []documents.OverriddenSetting{
		{
			Name: "TimeZone", IsTimeZone: true, Trials: []string{"UTC-13", "UTC+12"}, Formats: []source.BaseType{source.TypeTimestamp},
			Fix: "name the time zone in the query, as in (created_at AT TIME ZONE 'Europe/Berlin')::date",
		},
		{
			Name: "DateStyle", Formats: []source.BaseType{source.TypeDate, source.TypeLocalTimestamp, source.TypeTimestamp},
			Fix: "format dates with to_char, and write literals as '2026-11-21'",
		},
		{Name: "IntervalStyle", Fix: "format intervals with to_char or extract"},
		{Name: "bytea_output", Formats: []source.BaseType{source.TypeBinary}, Fix: "format bytea with encode"},
		{Name: "extra_float_digits", Formats: []source.BaseType{source.TypeFloat}, Fix: "round floats, or format them with to_char"},
		{Name: "standard_conforming_strings", Fix: `write strings with backslashes as E'...'`},
		{Name: "array_nulls", Fix: `quote the text NULL in an array, as in '{"NULL"}'`},
	}
}

// OverriddenSettings implements documents.Conn. Connection parameters replace the defaults of the
// server, the database and the role, even in pg_settings.reset_val. So the defaults are read over a
// second connection, which has none of these parameters. Its own SET statements leave reset_val as
// it is.
func (c *documentConn) OverriddenSettings(ctx context.Context) ([]documents.OverriddenSetting, error) {
	const doing = "reading the default session settings"

	settings := c.settings.Copy()
	for _, o := range overridableSettings() {
		delete(settings.RuntimeParams, o.Name)
	}

	client, err := server.Connect(ctx, settings)
	if err != nil {
		return nil, err
	}
	defer server.Close(ctx, client)

	var differing []documents.OverriddenSetting
	for _, o := range overridableSettings() {
		// UTC has many names, so a time zone is compared by its offsets.
		sql := fmt.Sprintf(`SELECT reset_val, extract(timezone FROM now()) = 0 AND extract(timezone FROM now() + '6 months') = 0
			FROM pg_settings WHERE name = '%s'`, o.Name)
		theirs, err := server.QueryRow(ctx, client.PgConn(), sql, 2)
		if err != nil {
			return nil, server.Classify(err, doing)
		}
		ours, err := server.QueryRow(ctx, c.conn.PgConn(), "SELECT current_setting('"+o.Name+"')", 1)
		if err != nil {
			return nil, server.Classify(err, doing)
		}

		o.Value = ours[0]
		o.Default = theirs[0]
		bothUTC := o.IsTimeZone && theirs[1] == "t"
		if o.Value != o.Default && !bothUTC {
			differing = append(differing, o)
		}
	}
	return differing, nil
}

// Set implements documents.Conn.
func (c *documentConn) Set(ctx context.Context, name, value string) error {
	result := c.conn.PgConn().ExecParams(ctx, "SELECT set_config($1, $2, false)", [][]byte{[]byte(name), []byte(value)}, nil, nil, nil).Read()
	return server.Classify(result.Err, "setting "+name)
}

// Columns implements documents.Statement.
func (s *documentStatement) Columns() []source.ResultColumn { return s.columns }

// dataTypeOfResultColumn returns the source.ResultColumn.Type of a result column.
func dataTypeOfResultColumn(f pgconn.FieldDescription, t columnType) source.BaseType {
	const header, scaleBits = 4, 0x7ff // of the type modifier of a numeric
	switch oid := cmp.Or(t.Element, f.DataTypeOID); {
	case t.Nested && t.Element == 0, oid == pgtype.JSONOID, oid == pgtype.JSONBOID:
		return source.TypeUnknown
	case t.Element == pgtype.Float4OID:
		// Assume that a real[] is a vector embedding. Elasticsearch detects an embedding only if
		// the field has no mapping.
		return source.TypeUnknown
	case oid != pgtype.NumericOID:
		return pgoutput.TypeOf(oid, 0, 0).Base
	case f.TypeModifier >= header && (f.TypeModifier-header)&scaleBits == 0:
		return source.TypeUnknown
	}
	return source.TypeDecimal
}

// QueryValue supports source.Pool. The extended protocol allows only one statement.
func (c *documentConn) QueryValue(ctx context.Context, sql string) (value string, err error) {
	err = pgx.BeginTxFunc(ctx, c.conn, pgx.TxOptions{AccessMode: pgx.ReadOnly}, func(pgx.Tx) error {
		rows := c.conn.PgConn().ExecParams(ctx, sql, nil, nil, nil, nil)
		if rows.NextRow() && len(rows.Values()) > 0 {
			value = string(rows.Values()[0])
		}

		_, err := rows.Close()
		return err
	})
	return value, err
}
