package mysql

import "context"

// QueryValue supports source.Pool. The session is read-only.
func (c *documentConn) QueryValue(ctx context.Context, sql string) (string, error) {
	const doing = "running the statement"
	// The client buffers a whole result. After an error the connection is closed, limit and all.
	if err := c.session.exec(ctx, doing, "SET SESSION sql_select_limit = 1"); err != nil {
		return "", err
	}
	rows, err := c.session.queryStrings(ctx, doing, sql)
	if err != nil {
		return "", err
	}
	if err := c.session.exec(ctx, doing, "SET SESSION sql_select_limit = 18446744073709551615"); err != nil || len(rows) == 0 {
		return "", err
	}
	return rows[0][0], nil
}
