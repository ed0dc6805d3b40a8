package server

import (
	"context"
	"errors"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
)

// maxPrefetched is how many statements one request holds. They stay far below the smallest usual
// max_allowed_packet.
const maxPrefetched = 100

// prefetchedResult is the outcome of a statement that has run before its caller asks for it.
type prefetchedResult struct {
	result *mysql.Result
	err    error
	rows   [][]string // instead of result; see SupplyRows
}

// SupplyRows makes the next call of QueryStrings for a statement return rows that the caller has
// found in another way. Without rows it does nothing.
func (sess *Session) SupplyRows(sql string, rows [][]string) {
	if len(rows) == 0 {
		return
	}

	if sess.prefetched == nil {
		sess.prefetched = map[string]prefetchedResult{}
	}
	sess.prefetched[sql] = prefetchedResult{rows: rows}
}

// Prefetch runs the statements of many tables in a few round trips. The next call of QueryStrings
// for each statement then gets its result. If the server or a proxy cannot do this, QueryStrings
// runs the statements as usual, and so also reports a broken connection.
func (sess *Session) Prefetch(ctx context.Context, tables []string, statements func(table string) []string) {
	if len(tables) < 3 { // switching the option on and off costs as much
		return
	}

	var pending []string
	for _, name := range tables {
		pending = append(pending, statements(name)...)
	}

	defer context.AfterFunc(ctx, sess.abort)()
	if sess.setOption(mysql.MYSQL_OPTION_MULTI_STATEMENTS_ON) != nil {
		return
	}

	sess.prefetched = map[string]prefetchedResult{}
	// The option must not stay on, because the session may run a user's WHERE condition.
	if sess.runTogether(pending) != nil || sess.setOption(mysql.MYSQL_OPTION_MULTI_STATEMENTS_OFF) != nil {
		sess.abort()
	}
}

// runTogether returns only the errors of the connection. The server skips the statements that
// follow a failed one, so the next request begins with those.
func (sess *Session) runTogether(pending []string) (broken error) {
	for len(pending) > 0 && broken == nil {
		_, err := sess.Conn.ExecuteMultiple(strings.Join(pending[:min(len(pending), maxPrefetched)], ";"), func(result *mysql.Result, err error) {
			refused, isServerError := errors.AsType[*mysql.MyError](err)
			switch {
			case err != nil && !isServerError:
				broken = err
			case len(pending) == 0 || isServerError && !isAboutTable(refused): // a proxy may ignore the option
				pending = nil
			default:
				sess.prefetched[pending[0]] = prefetchedResult{result: result, err: err}
				pending = pending[1:]
			}
		})
		broken = errors.Join(broken, err)
	}

	return broken
}

func isAboutTable(err *mysql.MyError) bool {
	return IsMissingPrivilege(err) || err.Code == mysql.ER_NO_SUCH_TABLE || err.Code == mysql.ER_LOCK_WAIT_TIMEOUT
}

// setOption sends COM_SET_OPTION, which go-mysql's client lacks.
func (sess *Session) setOption(option byte) error {
	if err := SendCommand(sess.Conn, []byte{mysql.COM_SET_OPTION, option, 0}); err != nil {
		return err
	}

	response, err := sess.Conn.ReadPacket()
	if err == nil && (len(response) == 0 || response[0] == mysql.ERR_HEADER) {
		return errors.New("the server refuses COM_SET_OPTION")
	}

	return err
}
