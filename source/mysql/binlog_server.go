package mysql

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
)

// binlogServer opens connections to one server, and to no other server that its address may lead to.
type binlogServer struct {
	dialer *dialer
	server server
}

// pin returns the way to connect to a session's server again.
func (d *dialer) pin(c *session) binlogServer { return binlogServer{d, c.server} }

// connect opens a session. It fails if the address now points to a different server.
func (l binlogServer) connect(ctx context.Context) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	return redial.Find(func() (*session, error) {
		c, err := l.dialer.connectTo(ctx, l.server.host)
		if err == nil && c.server.identity != l.server.identity {
			c.close()
			return nil, redial.OtherServer(fmt.Errorf("the address %s now points to a different server", l.server.host))
		}
		return c, err
	})
}

// connectForDump opens the connection that will carry the binlog, through wrap. After an error, the
// caller must close the connection that wrap was given.
func (l binlogServer) connectForDump(ctx context.Context, wrap func(net.Conn) (net.Conn, error)) (*session, error) {
	host := l.server.host
	c, err := l.dialer.dial(ctx, host, l.server.tlsConfig, wrap)
	if err != nil {
		return nil, l.dialer.classifyConnectError(err, host)
	}

	c.disableCausalReads(ctx)

	if err := l.dialer.identifyServer(ctx, c); err != nil {
		return nil, err
	}
	if c.server.identity != l.server.identity {
		return nil, redial.OtherServer(&kafkasync.Fault{What: fmt.Sprintf("two consecutive connections to %s reached different servers", host)})
	}

	return c, nil
}

// watchAddress returns an error once the server's host leads to another server; see redial.Watch.
// It does not notice a switch to another host of the URL.
func (l binlogServer) watchAddress(ctx context.Context, onProblem func(error)) error {
	probe := func(ctx context.Context) (redial.Server, error) {
		c, err := l.dialer.connectTo(ctx, l.server.host)
		if err != nil {
			return redial.Server{}, err
		}
		defer c.close()
		r, err := c.queryRole(ctx)
		return redial.Server{Same: c.server.identity == l.server.identity, Primary: r.isPrimary()}, err
	}
	return redial.Watch(ctx, probe, onProblem)
}

// isRunningQuery reports whether the connection that has identified l.server is running a query.
func (l binlogServer) isRunningQuery(ctx context.Context) (bool, error) {
	c, err := l.connect(ctx)
	if err != nil {
		return false, err
	}
	defer c.close()
	command, _, err := c.threadState(ctx, l.server.thread)
	return command != "" && command != "Sleep", err
}

// awaitIdleDump returns true once a dump thread is not busy, or false once ctx ends.
func (l binlogServer) awaitIdleDump(ctx context.Context, thread string) bool {
	busy := func(ctx context.Context) (bool, error) {
		c, err := l.connect(ctx)
		if err != nil {
			return false, err
		}
		defer c.close()

		return c.isDumpBusy(ctx, thread)
	}

	_ = redial.WhileBusy(ctx, busy, func(ctx context.Context) error {
		<-ctx.Done()
		return nil
	})

	return ctx.Err() == nil
}

// isDumpBusy reports whether a dump thread is reading the binlog. If its connection is dead, the
// thread has ended, or waits for the request, for more transactions or for the network.
func (c *session) isDumpBusy(ctx context.Context, thread string) (bool, error) {
	command, state, err := c.threadState(ctx, thread)
	waits := command == "Sleep" || strings.Contains(state, "has sent all binlog") || state == "Sending to client" || state == "Writing to net"
	return command != "" && !waits, err
}

// threadState returns what another connection of the same user is doing; "" if it has ended.
func (c *session) threadState(ctx context.Context, thread string) (command, state string, err error) {
	const id, commandColumn, stateColumn = 0, 4, 6
	rows, err := c.queryStrings(ctx, "checking whether the server is busy", "SHOW PROCESSLIST")
	if i := slices.IndexFunc(rows, func(row []string) bool { return len(row) > stateColumn && row[id] == thread }); i >= 0 {
		return rows[i][commandColumn], rows[i][stateColumn], nil
	}
	return "", "", err
}
