package query

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// serverIDSQL tells a standby from its primary and its siblings, which share all other identifiers.
const serverIDSQL = "extract(epoch FROM pg_postmaster_start_time())::text"

// otherServer is no boolean, so the server quotes it in its error.
const otherServer = "kafkasync: another server"

// pin makes the connection's later proofs and loads fail on any server but the present one. They
// must fail, because an empty result would say that the rows are gone.
func (c *documentConn) pin(ctx context.Context) error {
	var id string
	if err := c.conn.QueryRow(ctx, "SELECT "+serverIDSQL).Scan(&id); err != nil {
		return server.Classify(err, "identifying the server")
	}

	c.pinSQL = pinSQL(id)
	return nil
}

func pinSQL(id string) string {
	return fmt.Sprintf(" WHERE (CASE %s WHEN %s THEN 'true' ELSE '%s' END)::boolean", serverIDSQL, server.QuoteText(id), otherServer)
}

func isOtherServer(err error) bool {
	refused, ok := errors.AsType[*pgconn.PgError](err)
	return ok && strings.Contains(refused.Message, otherServer)
}
