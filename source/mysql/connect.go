package mysql

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/go-mysql-org/go-mysql/client"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/renewed"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/peer"
)

// connectTimeout is the total time allowed for trying each host in the URL once.
const connectTimeout = 10 * time.Second

// dialer opens sessions with the servers in a URL. It is safe for concurrent use.
type dialer struct {
	flavour     string
	hosts       []string // host:port
	application string   // the name under which the server shows the connections

	cfg           Config
	address       *address
	tls           *renewed.FileCache[tlsSettings]
	pipeline      string // for the commands that faults suggest
	log           *slog.Logger
	isReadReplica bool // the server only loads documents, so it may be read-only and have no binlog
}

// newDialer validates the settings. It does not connect.
func newDialer(cfg Config, pipeline, application string, log *slog.Logger) (*dialer, error) {
	to, err := cfg.parseAddress()
	if err != nil {
		return nil, err
	}

	return &dialer{
		flavour:     cfg.Flavour,
		hosts:       to.hosts,
		application: application,
		cfg:         cfg,
		address:     to,
		tls:         newReloadingTLSSettings(to.tls, cfg, log),
		pipeline:    pipeline,
		log:         log,
	}, nil
}

// readReplica returns a function that returns the dialer for Config.ReadURL, or nil if there is no
// such URL. The URL is validated at the first call.
func (d *dialer) readReplica() func() (*dialer, error) {
	if d.cfg.ReadURL == "" {
		return nil
	}

	return sync.OnceValues(func() (*dialer, error) {
		cfg := d.cfg
		cfg.URL = cfg.ReadURL
		cfg.Password = cfg.ReadPassword

		replica, err := newDialer(cfg, d.pipeline, d.application, d.log)
		if err == nil {
			replica.isReadReplica = true
		}
		return replica, err
	})
}

// connect opens a connection to a server whose binlog can be read. If the URL lists several
// servers, it chooses the writable one, because a replica's binlog may lag or be incomplete.
func (d *dialer) connect(ctx context.Context) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	var best error
	for _, host := range d.hosts {
		c, err := d.tryHostForBinlog(ctx, host)
		if err == nil {
			return c, nil
		}
		if best == nil || !kafkasync.Unreachable(err) {
			best = err // an error from a reachable server is more informative
		}
	}
	return nil, best
}

// timeoutPerHost returns each host's share of connectTimeout.
func (d *dialer) timeoutPerHost() time.Duration {
	return connectTimeout / time.Duration(len(d.hosts))
}

// tryHost is connectIfPrimary within timeoutPerHost.
func (d *dialer) tryHost(ctx context.Context, host string) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, d.timeoutPerHost())
	defer cancel()

	return d.connectIfPrimary(ctx, host)
}

// connectIfPrimary connects to one host. If the URL lists several hosts, a server that is read-only
// or cut off from its cluster is an error.
func (d *dialer) connectIfPrimary(ctx context.Context, host string) (*session, error) {
	c, err := d.connectTo(ctx, host)
	if err != nil || len(d.hosts) == 1 || d.isReadReplica {
		return c, err
	}
	if err := d.requirePrimary(ctx, c); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

func (d *dialer) requirePrimary(ctx context.Context, c *session) error {
	if !c.server.readOnly {
		if r, err := c.queryRole(ctx); err != nil || r.isPrimary() {
			return err
		}
	}
	return d.noPrimaryFault()
}

func (d *dialer) noPrimaryFault() error {
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: "no server in the URL accepts writes",
		Fix: fmt.Sprintf("wait for the failover to finish, or add the primary to source.%s.url; "+
			"to read from a replica, list only that replica", d.flavour),
		Unreachable: true, // no reachable server is the primary
	}
}

// tryHostForBinlog is tryHost, but may also consult the other hosts. That can take seconds, which a
// document loader need not spend: the checkpoint soon tells it which server is out of date.
func (d *dialer) tryHostForBinlog(ctx context.Context, host string) (*session, error) {
	c, err := d.tryHost(ctx, host)
	if err != nil || len(d.hosts) == 1 || d.mariaDB() {
		return c, err
	}
	r, err := d.queryRoleAmongHosts(ctx, c)
	if err != nil || !r.isPrimary() {
		c.close()
		return nil, cmp.Or(err, d.noPrimaryFault())
	}
	return c, nil
}

// connectTo connects to one server, and identifies it.
func (d *dialer) connectTo(ctx context.Context, host string) (*session, error) {
	c, err := d.authenticate(ctx, host)
	if err != nil {
		return nil, err
	}

	if err := d.identifyServer(ctx, c); err != nil {
		c.close()
		return nil, err
	}

	return c, nil
}

// authenticate connects to one server with the TLS mode of the URL. It does not identify the server.
func (d *dialer) authenticate(ctx context.Context, host string) (*session, error) {
	c, err := d.dial(ctx, host, d.tls.Reload().config(host), func(c net.Conn) (net.Conn, error) {
		if d.address.tls.mode != tlsPreferred {
			return c, nil
		}
		return awaitGreeting(c), nil
	})
	if err != nil {
		return nil, d.classifyConnectError(err, host)
	}

	if err := c.set(ctx, "preparing a connection", sessionSettings); err != nil {
		_ = c.conn.Close()
		return nil, err
	}

	c.disableCausalReads(ctx)
	return c, nil
}

// disableCausalReads keeps a Galera member without a majority from failing every SELECT, also those
// that would show its role. A server that was built without Galera lacks the variable.
func (c *session) disableCausalReads(ctx context.Context) {
	if c.mariaDB() {
		_ = c.set(ctx, "preparing a connection", "SESSION wsrep_sync_wait = 0")
	}
}

// sessionSettings apply to every SQL connection. Without SET NAMES, MariaDB would use its default
// charset, even for table names, because it does not know the collation that go-mysql requests. The
// second setting reveals the invisible primary keys that MySQL 8.0.30 and later can generate.
const sessionSettings = "NAMES utf8mb4 /*!80030 , show_gipk_in_create_table_and_information_schema = ON */"

// dial connects and authenticates. go-mysql ignores ctx during the handshake, so dial closes the
// connection itself if ctx is canceled.
func (d *dialer) dial(ctx context.Context, host string, secure *tls.Config, wrap func(net.Conn) (net.Conn, error)) (*session, error) {
	password, err := d.address.passwordFor(ctx, host)
	if err != nil {
		return nil, err
	}
	stop := func() bool { return true }
	dial := func(ctx context.Context, network, to string) (net.Conn, error) {
		c, err := (&net.Dialer{}).DialContext(ctx, network, to)
		if err != nil {
			return nil, err
		}
		// Most queries have no timeout, because listing the tables may take minutes. So rely on a
		// TCP timeout to end a query whose server has become unreachable.
		if err := peer.SetTCPUserTimeout(c); err != nil {
			return nil, errors.Join(err, c.Close())
		}
		stop = context.AfterFunc(ctx, func() { _ = c.Close() })
		wrapped, err := wrap(documents.Metered(ctx, c))
		if greeted, ok := wrapped.(*greetedConn); ok && greeted.lacksTLS {
			secure = nil
		}
		return wrapped, err
	}
	conn, err := client.ConnectWithDialer(ctx, "tcp", host, d.address.user, password, "", dial, func(c *client.Conn) error {
		c.SetTLSConfig(secure)
		c.SetAttributes(map[string]string{"program_name": d.application})
		return nil
	})
	if !stop() {
		return nil, context.Cause(ctx)
	}
	if err != nil {
		return nil, err
	}

	found := server{host: host, flavour: d.flavour, login: d.address.user, tlsConfig: secure, version: conn.GetServerVersion()}
	return &session{conn: conn, server: found}, nil
}
