package query

import (
	"context"

	"github.com/jackc/pgx/v5"
)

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
