package server

import (
	"context"
	"fmt"
	"reflect"
	"strconv"
	"strings"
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

// Query runs a statement, and returns each row as a T. T is either one value, or a struct whose
// exported fields take the first columns in order. Further columns are ignored, because newer
// servers add some to SHOW statements.
//
// A value is a string, an int or a bool, and NULL is its zero value. 1, ON and YES are true.
func Query[T any](ctx context.Context, c *Session, operation, sql string) ([]T, error) {
	texts, err := c.QueryStrings(ctx, operation, sql)
	if err != nil {
		return nil, err
	}

	rows := make([]T, len(texts))
	for i, columns := range texts {
		if _, ok := scan(reflect.ValueOf(&rows[i]).Elem(), columns); !ok {
			return nil, fmt.Errorf("%s: the server returned too few columns", operation)
		}
	}
	return rows, nil
}

// scan fills v from the first of the columns, and returns the others.
func scan(v reflect.Value, columns []string) (rest []string, ok bool) {
	if len(columns) == 0 {
		return nil, false
	}

	switch text := columns[0]; v.Kind() {
	case reflect.Struct:
		for _, field := range v.Fields() {
			columns, ok = scan(field, columns)
		}
		return columns, ok
	case reflect.Bool:
		v.SetBool(text == "1" || text == "ON" || text == "YES")
	case reflect.Int, reflect.Int64:
		n, _ := strconv.ParseInt(text, 10, 64)
		v.SetInt(n)
	default:
		v.SetString(text)
	}
	return columns[1:], true
}

// QueryRow is Query for a statement that always returns one row.
func QueryRow[T any](ctx context.Context, c *Session, operation, sql string) (row T, err error) {
	rows, err := Query[T](ctx, c, operation, sql)
	if err != nil {
		return row, err
	}
	if len(rows) == 0 {
		return row, fmt.Errorf("%s: the server returned no row", operation)
	}
	return rows[0], nil
}

// QueryValue runs a statement that returns one value, and parses that value.
func QueryValue[T any](ctx context.Context, c *Session, operation, sql string, parse func(string) (T, error)) (value T, err error) {
	text, err := QueryRow[string](ctx, c, operation, sql)
	if err != nil {
		return value, err
	}

	value, err = parse(text)
	return value, Classify(err, operation)
}

// variable is a row of SHOW VARIABLES or SHOW STATUS.
type variable struct{ Name, Value string }

// QueryGlobals returns those of some global VARIABLES or STATUS values that the server has, by
// their names in lower case.
func (sess *Session) QueryGlobals(ctx context.Context, operation, kind string, names ...string) (map[string]string, error) {
	rows, err := Query[variable](ctx, sess, operation,
		"SHOW GLOBAL "+kind+" WHERE Variable_name IN ('"+strings.Join(names, "', '")+"')")

	values := make(map[string]string, len(rows))
	for _, row := range rows {
		values[strings.ToLower(row.Name)] = row.Value
	}
	return values, err
}
