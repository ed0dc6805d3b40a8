package mysql

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source/peer"
)

// connectTimeout bounds one attempt over all hosts.
const connectTimeout = 10 * time.Second

// session is an ordinary connection for SQL. It is for one goroutine.
type session struct {
	conn    *client.Conn
	server  server
	logFile uint64 // number of the log file with the last committed transaction, as committed has seen it last; 0: not yet
}

func (c *session) close() { hangUp(c.conn) }

// hangUp ends a connection as the server expects it: for one that is only cut off, MariaDB writes a warning into its log. Errors do
// not matter.
func hangUp(conn *client.Conn) {
	_ = conn.SetWriteDeadline(time.Now().Add(time.Second))
	_ = conn.Quit() // does not close the connection if it fails
	_ = conn.Close()
}

// ask runs one statement. When ctx ends, it closes the network connection directly: the library's Close writes to
// fields that the running statement uses.
func ask(ctx context.Context, conn *client.Conn, doing, sql string) (*mysql.Result, error) {
	stop := context.AfterFunc(ctx, func() { _ = conn.Conn.Conn.Close() })
	result, err := conn.Execute(sql)
	if !stop() {
		return nil, fmt.Errorf("%s: %w", doing, context.Cause(ctx))
	}
	return result, classify(err, doing)
}

// askTexts returns the rows of a query as text; NULL becomes "".
func (c *session) askTexts(ctx context.Context, doing, sql string) ([][]string, error) {
	return askTexts(ctx, c.conn, doing, sql)
}

func askTexts(ctx context.Context, conn *client.Conn, doing, sql string) ([][]string, error) {
	result, err := ask(ctx, conn, doing, sql)
	if err != nil {
		return nil, err
	}
	if result.Resultset == nil {
		return nil, fmt.Errorf("%s: the server returned no result set", doing)
	}
	rows := make([][]string, result.RowNumber())
	for i := range rows {
		rows[i] = make([]string, result.ColumnNumber())
		for j := range rows[i] {
			if rows[i][j], err = result.GetString(i, j); err != nil {
				return nil, fmt.Errorf("%s: reading column %d: %w", doing, j+1, err)
			}
		}
	}
	return rows, nil
}

// connect opens a connection to a server whose log can be read. If the URL lists several
// servers, it chooses the one that accepts writes: the log of a replica may be behind, or
// incomplete.
func (s *Source) connect(ctx context.Context) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	var best error
	for _, host := range s.to.hosts {
		c, err := s.try(ctx, host)
		if err == nil {
			return c, nil
		}
		if best == nil || !kafkasync.Unreachable(err) {
			best = err // the error of a server that has answered says more than that of one that is down
		}
	}
	return nil, best
}

// try connects to one host, in its share of the time.
func (s *Source) try(ctx context.Context, host string) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout/time.Duration(len(s.to.hosts)))
	defer cancel()
	c, err := s.connectTo(ctx, host)
	if err != nil {
		return nil, err
	}
	if len(s.to.hosts) > 1 && c.server.readOnly {
		c.close()
		return nil, &kafkasync.Fault{
			Class: kafkasync.Wait, What: "no server in the URL accepts writes",
			Fix: fmt.Sprintf("wait for the failover to finish, or add the primary to source.%s.url; "+
				"to read from a replica, list only that replica", s.cfg.Flavour),
			Unreachable: true, // none of the servers that answer is the primary
		}
	}
	return c, nil
}

// connectTo connects to one server, and identifies it.
func (s *Source) connectTo(ctx context.Context, host string) (*session, error) {
	conn, secure, err := s.login(ctx, host)
	if err != nil {
		return nil, err
	}
	c := &session{conn: conn}
	if c.server, err = s.identify(ctx, conn, host); err != nil {
		c.close()
		return nil, err
	}
	c.server.secure = secure
	return c, nil
}

// login connects to one server as securely as the URL asks for. secure is the TLS configuration that was used; nil
// without TLS.
func (s *Source) login(ctx context.Context, host string) (conn *client.Conn, secure *tls.Config, err error) {
	secure = s.security.Get().config(host)
	conn, err = s.dial(ctx, host, secure, plain)
	if err != nil && s.to.tls.mode == tlsPreferred && takesNoTLS(err) {
		secure = nil
		conn, err = s.dial(ctx, host, secure, plain)
	}
	if err != nil {
		return nil, nil, s.connectFault(err, host)
	}
	if _, err := ask(ctx, conn, "preparing a connection", "SET "+sessionSettings); err != nil {
		_ = conn.Close()
		return nil, nil, err
	}
	return conn, secure, nil
}

// sessionSettings are those of every connection for SQL. MariaDB does not know the collation that the library asks for, and would use
// its default charset instead, also for the names of tables. From 8.0.30 on, MySQL can make an invisible primary key for a table, and
// hide that from its catalog, too.
const sessionSettings = "NAMES utf8mb4 /*!80030 , show_gipk_in_create_table_and_information_schema = ON */"

// takesNoTLS reports whether err is the library's error for a server without TLS, which has no type of its own.
func takesNoTLS(err error) bool { return strings.Contains(err.Error(), "does not support TLS") }

// plain is the wrap argument of dial for an ordinary connection: it changes nothing.
func plain(c net.Conn) (net.Conn, error) { return c, nil }

// dial connects and logs in. The library observes ctx while it connects, but not while it waits for an answer; so until
// the login is done, the end of ctx closes the connection.
func (s *Source) dial(ctx context.Context, host string, secure *tls.Config, wrap func(net.Conn) (net.Conn, error)) (*client.Conn, error) {
	password, err := s.to.passwordFor(ctx, host)
	if err != nil {
		return nil, err
	}
	stop := func() bool { return true }
	dial := func(ctx context.Context, network, to string) (net.Conn, error) {
		c, err := (&net.Dialer{}).DialContext(ctx, network, to)
		if err != nil {
			return nil, err
		}
		if err := peer.Watch(c); err != nil { // most questions have no limit: listing the tables may take minutes
			return nil, errors.Join(err, c.Close())
		}
		stop = context.AfterFunc(ctx, func() { _ = c.Close() })
		return wrap(c)
	}
	conn, err := client.ConnectWithDialer(ctx, "tcp", host, s.to.user, password, "", dial, func(c *client.Conn) error {
		c.SetTLSConfig(secure)
		c.SetAttributes(map[string]string{"program_name": s.application})
		return nil
	})
	if !stop() {
		return nil, context.Cause(ctx)
	}
	return conn, err
}
