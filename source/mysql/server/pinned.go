package server

import (
	"context"
	"fmt"
	"net"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
)

// Pinned opens connections to one server, and to no other server that its address may lead to.
type Pinned struct {
	dialer *Dialer
	Server Info
}

// Pin returns the way to connect to a session's server again.
func (d *Dialer) Pin(c *Session) Pinned { return Pinned{d, c.Server} }

// Connect opens a session. It fails if the address now points to a different server.
func (p Pinned) Connect(ctx context.Context) (*Session, error) {
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()

	return redial.Find(func() (*Session, error) {
		c, err := p.dialer.ConnectTo(ctx, p.Server.Host)
		if err == nil && c.Server.Identity != p.Server.Identity {
			c.Close()
			return nil, redial.OtherServer(fmt.Errorf("the address %s now points to a different server", p.Server.Host))
		}
		return c, err
	})
}

// ConnectForDump opens the connection that will carry the binlog, through wrap. After an error, the
// caller must close the connection that wrap was given.
func (p Pinned) ConnectForDump(ctx context.Context, wrap func(net.Conn) (net.Conn, error)) (*Session, error) {
	host := p.Server.Host
	c, err := p.dialer.dial(ctx, host, p.Server.TLS, wrap)
	if err != nil {
		return nil, p.dialer.classifyConnectError(err, host)
	}

	c.disableCausalReads(ctx)

	if err := p.dialer.Identify(ctx, c); err != nil {
		return nil, err
	}
	if c.Server.Identity != p.Server.Identity {
		return nil, redial.OtherServer(&kafkasync.Fault{What: fmt.Sprintf("two consecutive connections to %s reached different servers", host)})
	}

	return c, nil
}

// WatchAddress returns an error once the server's host leads to another server; see redial.Watch.
// It does not notice a switch to another host of the URL.
func (p Pinned) WatchAddress(ctx context.Context, onProblem func(error)) error {
	probe := func(ctx context.Context) (redial.Server, error) {
		c, err := p.dialer.ConnectTo(ctx, p.Server.Host)
		if err != nil {
			return redial.Server{}, err
		}
		defer c.Close()

		r, err := c.QueryRole(ctx)
		return redial.Server{Same: c.Server.Identity == p.Server.Identity, Primary: r.IsPrimary()}, err
	}

	return redial.Watch(ctx, probe, onProblem)
}

// IsRunningQuery reports whether the connection that has identified p.server is running a query.
func (p Pinned) IsRunningQuery(ctx context.Context) (bool, error) {
	c, err := p.Connect(ctx)
	if err != nil {
		return false, err
	}
	defer c.Close()

	found, err := c.queryThread(ctx, p.Server.Thread)
	return found.Command != "" && found.Command != "Sleep", err
}

// AwaitIdleDump returns true once a dump thread is not busy, or false once ctx ends.
func (p Pinned) AwaitIdleDump(ctx context.Context, thread string) bool {
	busy := func(ctx context.Context) (bool, error) {
		c, err := p.Connect(ctx)
		if err != nil {
			return false, err
		}
		defer c.Close()

		return c.IsDumpBusy(ctx, thread)
	}

	_ = redial.WhileBusy(ctx, busy, func(ctx context.Context) error {
		<-ctx.Done()
		return nil
	})

	return ctx.Err() == nil
}

// IsDumpBusy reports whether a dump thread is reading the binlog. If its connection is dead, the
// thread has ended, or waits for the request, for more transactions or for the network.
func (sess *Session) IsDumpBusy(ctx context.Context, thread string) (bool, error) {
	found, err := sess.queryThread(ctx, thread)
	state := found.State
	waits := found.Command == "Sleep" || strings.Contains(state, "has sent all binlog") || state == "Sending to client" || state == "Writing to net"
	return found.Command != "" && !waits, err
}

const processListSQL = "SHOW PROCESSLIST"

// threadActivity is a row of processListSQL. Info has the first 100 characters of the statement.
type threadActivity struct{ ID, User, Host, DB, Command, Time, State, Info string }

// queryThread asks what another connection of the same user is doing. The result is zero if the
// connection has ended.
func (sess *Session) queryThread(ctx context.Context, thread string) (threadActivity, error) {
	rows, err := Query[threadActivity](ctx, sess, "checking whether the server is busy", processListSQL)
	for _, row := range rows {
		if row.ID == thread {
			return row, nil
		}
	}

	return threadActivity{}, err
}
