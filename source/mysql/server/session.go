package server

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source"
)

// QueryTimeout limits a query that should be answered at once.
const QueryTimeout = 10 * time.Second

// Error codes for which the library has no constants.
const (
	erMariaDBTimeout = 1969
	erMySQLTimeout   = 3024
)

// IsStatementTimeout reports whether the server has ended a statement that took too long.
func IsStatementTimeout(err error) bool { return HasErrorCode(err, erMySQLTimeout, erMariaDBTimeout) }

// Session is an ordinary SQL connection. It is not safe for concurrent use.
type Session struct {
	Conn       *client.Conn
	MariaDB    bool // rather than MySQL
	Server     Info
	binlogFile uint64                      // file number last seen by QueryLastCommittedPosition; initially 0
	prefetched map[string]prefetchedResult // by statement
	denied     map[string]denial           // see unlessDenied
	peersAsked time.Time                   // see QueryRoleAmongHosts
	abandoned  *abandoned                  // the dialer's
}

// Close sends COM_QUIT before closing, because MariaDB logs a warning for each aborted connection.
// Errors are ignored.
func (sess *Session) Close() {
	_ = sess.Conn.SetWriteDeadline(time.Now().Add(time.Second))
	_ = sess.Conn.Quit() // does not close the connection if it fails
	_ = sess.Conn.Close()
}

// abort closes the network connection directly, because the library's Close would race with a
// running statement.
func (sess *Session) abort() { _ = sess.Conn.Conn.Conn.Close() }

// Exec runs one statement, and ignores its result.
func (sess *Session) Exec(ctx context.Context, operation, sql string) error {
	_, err := sess.QueryResult(ctx, operation, sql)
	return err
}

// Set runs SET with each of the settings.
func (sess *Session) Set(ctx context.Context, operation string, settings ...string) error {
	for _, setting := range settings {
		if err := sess.Exec(ctx, operation, "SET "+setting); err != nil {
			return err
		}
	}

	return nil
}

// QueryResult runs one statement. Canceling ctx closes the connection.
func (sess *Session) QueryResult(ctx context.Context, operation, sql string) (*mysql.Result, error) {
	sent := sentStatement{sess.Server.Host, sql}
	if err := sess.abandoned.await(ctx, sess, sent); err != nil {
		return nil, fmt.Errorf("%s: %w", operation, err)
	}

	stop := context.AfterFunc(ctx, sess.abort)
	result, err := sess.Conn.Execute(sql)
	if !stop() {
		sess.abandoned.add(sent, sess.Conn.GetConnectionID())
		return nil, fmt.Errorf("%s: %w", operation, context.Cause(ctx))
	}

	return result, Classify(err, operation)
}

// QueryStrings returns the rows of a statement as text, with "" for NULL. It is for callers that
// do not know the columns, or do not read them. Others use Query.
func (sess *Session) QueryStrings(ctx context.Context, operation, sql string) ([][]string, error) {
	early, ok := sess.prefetched[sql]
	delete(sess.prefetched, sql)
	if early.rows != nil {
		return early.rows, nil
	}

	result := early.result
	err := Classify(early.err, operation)
	if !ok {
		result, err = sess.QueryResult(ctx, operation, sql)
	}
	if err != nil {
		return nil, err
	}

	return resultStrings(result, operation)
}

// SendCommand sends a command for which the library has no method. WritePacket needs room for the
// packet header before the body.
func SendCommand(conn *client.Conn, body []byte) error {
	const header = 4
	conn.ResetSequence()
	return conn.WritePacket(append(make([]byte, header, header+len(body)), body...))
}

func resultStrings(result *mysql.Result, operation string) (rows [][]string, err error) {
	if result.Resultset == nil {
		return nil, fmt.Errorf("%s: the server returned no result set", operation)
	}

	rows = make([][]string, result.RowNumber())
	for i := range rows {
		rows[i] = make([]string, result.ColumnNumber())
		for j := range rows[i] {
			if rows[i][j], err = result.GetString(i, j); err != nil {
				return nil, fmt.Errorf("%s: reading column %d: %w", operation, j+1, err)
			}
		}
	}

	return rows, nil
}

// RunOrCloseOnCancel runs do, and closes the connection if ctx is canceled first.
func (sess *Session) RunOrCloseOnCancel(ctx context.Context, do func() error) error {
	stop := context.AfterFunc(ctx, sess.abort)
	err := do()
	if !stop() {
		return context.Cause(ctx)
	}

	return err
}

// ObserveClock compares the server's clock with the local clock, and returns the server's time.
func ObserveClock(ctx context.Context, c *Session, clock *source.Clock) (time.Time, error) {
	asked := time.Now()
	// UNIX_TIMESTAMP(NOW(6)) would be wrong in the hour that repeats when daylight saving time
	// ends.
	seconds, err := QueryValue(ctx, c, "reading the server's clock", "SELECT @@timestamp", func(text string) (float64, error) {
		return strconv.ParseFloat(text, 64)
	})
	if err != nil {
		return time.Time{}, err
	}

	now := time.UnixMicro(int64(seconds * 1e6)).UTC()
	clock.Observe(asked, now, time.Now())
	return now, nil
}
