package server

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// QuoteName quotes an identifier.
func QuoteName(name string) string { return quote.PostgresName(name) }

// QuoteNames quotes identifiers, and joins them with commas.
func QuoteNames(names []string) string { return strings.Join(slicesx.Map(names, QuoteName), ", ") }

// QuoteTable quotes the name of a captured table, schema.table.
func QuoteTable(name string) string { return quote.PostgresName(source.SplitName(name)) }

// QuoteText quotes a string literal.
func QuoteText(text string) string { return quote.PostgresText(text) }

// PublicationOption returns the option of START_REPLICATION that names a publication. The
// replication grammar knows no escapes.
func PublicationOption(name string) string {
	return "publication_names '" + strings.ReplaceAll(pgx.Identifier{name}.Sanitize(), "'", "''") + "'"
}

// JoinStatements puts SQL statements on separate lines, for the suggested remedy in an error.
func JoinStatements(statements []string) string { return strings.Join(statements, "\n") }

// QueryVersion returns server_version_num, such as 150014 for 15.14.
func QueryVersion(ctx context.Context, conn *pgconn.PgConn) (int, error) {
	n, err := QueryInt(ctx, conn, "SELECT current_setting('server_version_num')")
	return n, Classify(err, "reading the server version")
}

// QueryInt runs a statement that returns a single number.
func QueryInt(ctx context.Context, conn *pgconn.PgConn, sql string) (int, error) {
	row, err := QueryRow(ctx, conn, sql, 1)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(row[0])
}

// QueryRow runs a statement that must return exactly one row with the given number of non-null
// columns.
func QueryRow(ctx context.Context, conn *pgconn.PgConn, sql string, columns int) ([]string, error) {
	results, err := conn.Exec(ctx, sql).ReadAll()
	if err != nil {
		return nil, err
	}

	if len(results) != 1 || len(results[0].Rows) != 1 || len(results[0].Rows[0]) != columns {
		return nil, fmt.Errorf("the server did not return exactly one row of %d columns", columns)
	}
	return slicesx.Map(results[0].Rows[0], func(value []byte) string { return string(value) }), nil
}

// QueryLSN evaluates an SQL expression of type pg_lsn.
func QueryLSN(ctx context.Context, conn *pgx.Conn, doing, expression string, args ...any) (pglogrepl.LSN, error) {
	return QueryValue[pglogrepl.LSN](ctx, conn, doing, "SELECT ("+expression+")::text", args...)
}

// Collect runs a query, and returns its rows as converted by to.
func Collect[T any](ctx context.Context, conn *pgx.Conn, to pgx.RowToFunc[T], sql string, args ...any) ([]T, error) {
	rows, _ := conn.Query(ctx, sql, args...) // CollectRows returns the error
	return pgx.CollectRows(rows, to)
}

// WithSettings calls do in a transaction that begins with some SET LOCAL statements.
func WithSettings(ctx context.Context, conn *pgx.Conn, settings string, do func() error) error {
	return pgx.BeginFunc(ctx, conn, func(pgx.Tx) error {
		if _, err := conn.Exec(ctx, settings); err != nil {
			return err
		}
		return do()
	})
}

// QueryValue runs a query that returns one value. doing names the operation in an error.
func QueryValue[T any](ctx context.Context, conn *pgx.Conn, doing, sql string, args ...any) (value T, err error) {
	err = conn.QueryRow(ctx, sql, args...).Scan(&value)
	return value, Classify(err, doing)
}
