package mysql

import (
	"context"
	"errors"
	"net"
	"reflect"
	"time"

	"golang.org/x/sys/unix"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/backfill"
	"github.com/kafkasync/kafkasync/source/mysql/cascade"
)

// MaxPrepared exports maxPreparedXABytes to the tests in package mysql_test.
const MaxPrepared = maxPreparedXABytes

// SetWriteTimeout is for a test that cannot wait for netWriteTimeout.
func (s *Source) SetWriteTimeout(d time.Duration) { s.dumps.WriteTimeout = d }

// SetPatience sets how long to wait for a server that lacks transactions and makes no progress.
func (s *Source) SetPatience(d time.Duration) { s.resumer.CatchUp.Limit = d }

// QueryOnReader runs a query on a reader's connection, to read that session's status counters.
func QueryOnReader(ctx context.Context, r source.Reader, sql string) ([][]string, error) {
	return r.(*backfill.Reader).Session.QueryStrings(ctx, "counting", sql)
}

// LimitStatements is for a test that cannot wait for the timeout of a page.
func LimitStatements(ctx context.Context, r source.Reader, limit time.Duration) error {
	c := r.(*backfill.Reader).Session
	return c.Set(ctx, "limiting statements", c.Server.StatementTimeoutSetting(limit))
}

// TCPUserTimeout returns the TCP_USER_TIMEOUT of a reader's connection.
func TCPUserTimeout(r source.Reader) (time.Duration, error) {
	// Each wrapper embeds the connection that it wraps.
	conn := r.(*backfill.Reader).Session.Conn.Conn.Conn
	for reflect.TypeOf(conn) != reflect.TypeFor[*net.TCPConn]() {
		conn = reflect.ValueOf(conn).Elem().FieldByName("Conn").Interface().(net.Conn)
	}

	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		return 0, err
	}

	ms := 0
	var sockoptErr error
	err = raw.Control(func(fd uintptr) {
		ms, sockoptErr = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
	})
	return time.Duration(ms) * time.Millisecond, errors.Join(err, sockoptErr)
}

// IsDumpBusy asks over a reader's connection whether a stream's dump thread is busy.
func IsDumpBusy(ctx context.Context, r source.Reader, s source.Stream) (bool, error) {
	return r.(*backfill.Reader).Session.IsDumpBusy(ctx, s.(*stream).dump.Thread)
}

// QueryCheck returns the function that tells whether a reader's connection is running a query.
func QueryCheck(r source.Reader, s source.Stream) func(context.Context) (bool, error) {
	return s.(*stream).dialer.Pin(r.(*backfill.Reader).Session).IsRunningQuery
}

// NextCheck returns when a stream next compares definitions with the catalog, or else the zero time.
func NextCheck(s source.Stream) time.Time { return s.(*stream).history.FlushDeadline() }

// CascadeLimits returns the limits of the streams that are opened later, for a test to change.
func (s *Source) CascadeLimits() *cascade.Limits { return &s.cascadeLimits }
