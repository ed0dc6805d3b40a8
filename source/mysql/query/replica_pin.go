package query

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// serverIDSQL tells servers apart, also replicas that were cloned with their server_id.
const serverIDSQL = "CRC32(CONCAT_WS(':', @@global.server_id, @@global.hostname, @@global.port))"

// maxUnsigned overflows if anything is added to it, and the server quotes it in its error.
const maxUnsigned = "18446744073709551615"

// pin makes the connection's later proofs and loads fail on any server but the present one. They
// must fail, because an empty result would say that the rows are gone.
func (c *documentConn) pin(ctx context.Context) error {
	id, err := server.QueryRow[int64](ctx, c.session, "identifying the server", "SELECT "+serverIDSQL)
	if err != nil {
		return err
	}

	c.pinSQL = pinSQL(id)
	return nil
}

func pinSQL(id int64) string { return fmt.Sprintf("%s + (%s <> %d) > 0", maxUnsigned, serverIDSQL, id) }

// pinned returns a condition for the connection's statements. The pin comes first, because the
// optimizer stops at a term that is never true.
func (c *documentConn) pinned(condition string) string {
	if c.pinSQL == "" {
		return condition
	}
	return c.pinSQL + " AND (" + condition + ")"
}

func isOtherServer(err error) bool {
	refused, ok := errors.AsType[*mysql.MyError](err)
	return ok && refused.Code == mysql.ER_DATA_OUT_OF_RANGE && strings.Contains(refused.Message, maxUnsigned+" + ")
}
