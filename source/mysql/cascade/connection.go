package cascade

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Lookups run beside the binlog stream, on SQL sessions that may idle for hours. The server closes
// such a session after wait_timeout, which must not count as a failed lookup. And the server sends
// a transaction's events before other sessions can see its commit, so a lookup must first wait for
// that.

// connection is a session that is opened when it is needed, and closed after any error.
type connection struct {
	server  server.Pinned
	session *server.Session
}

// use calls do with the session. The server may have closed an older session meanwhile, so a
// failure on such a one is tried again on a new one, unless it took long.
func (c *connection) use(ctx context.Context, do func(*server.Session) error) error {
	const atOnce = 100 * time.Millisecond

	for {
		wasOpen := c.session != nil
		if err := c.open(ctx); err != nil {
			return err
		}

		began := time.Now()
		err := do(c.session)
		if err == nil {
			return nil
		}

		c.close()
		if !wasOpen || time.Since(began) > atOnce {
			return err
		}
	}
}

func (c *connection) open(ctx context.Context) error {
	if c.session != nil {
		return nil
	}

	session, err := c.server.Connect(ctx)
	if err != nil {
		return err
	}

	c.session = session
	settings := append(session.SessionSettingsForSelects(), session.Server.StatementTimeoutSetting(server.QueryTimeout))
	if err = session.Set(ctx, "preparing to follow cascades", settings...); err != nil {
		c.close()
	}
	return err
}

func (c *connection) close() {
	if c.session != nil {
		c.session.Close()
		c.session = nil
	}
}

// isRefusal reports whether the server has answered with an error.
func isRefusal(err error) bool { return errors.As(err, new(*mysql.MyError)) }

// awaitVisible waits until queries see the transactions that the stream has read, up to a position.
// The server sends a transaction before it commits, and may wait for a replica in between.
func awaitVisible(ctx context.Context, c *server.Session, read binlog.Position) error {
	end := binlog.TransactionEnd{At: read}
	if c.MariaDB { // which does not tell whether a GTID is committed
		var err error
		if end, err = c.BinlogEnd(ctx); err != nil {
			return err
		}
	}

	for pause := time.Millisecond; ; pause = min(2*pause, server.CommitPollInterval) {
		committed, err := c.QueryLastCommittedPosition(ctx)
		if err != nil || committed.Includes(&end) {
			return err
		}

		if !wait.For(ctx, pause) {
			return fmt.Errorf("waiting for the server to commit: %w", context.Cause(ctx))
		}
	}
}
