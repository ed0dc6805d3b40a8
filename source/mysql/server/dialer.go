package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-mysql-org/go-mysql/client"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/renewed"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/peer"
)

// ConnectTimeout is the total time allowed for trying each host in the URL once.
const ConnectTimeout = 10 * time.Second

// Dialer opens sessions with the servers in a URL. It is safe for concurrent use.
type Dialer struct {
	Flavour     string
	MariaDB     bool     // Flavour is MariaDB
	Hosts       []string // host:port
	Application string   // the name under which the server shows the connections

	Cascades CascadeMode // see Config

	cfg           Config
	address       *address
	tls           *renewed.FileCache[tlsSettings]
	pipeline      string // for the commands that faults suggest
	log           *slog.Logger
	isReadReplica bool // the server only loads documents, so it may be read-only and have no binlog

	abandoned   abandoned
	lastPrimary atomic.Pointer[replicationHistory] // see rememberRole
}

// NewDialer validates the settings. It does not connect.
func NewDialer(cfg Config, pipeline, application string, log *slog.Logger) (*Dialer, error) {
	to, err := cfg.parseAddress()
	if err != nil {
		return nil, err
	}

	return &Dialer{
		Flavour:     cfg.Flavour,
		MariaDB:     cfg.Flavour == MariaDB,
		Hosts:       to.hosts,
		Application: application,
		cfg:         cfg,
		address:     to,
		tls:         newReloadingTLSSettings(to.tls, cfg, log),
		pipeline:    pipeline,
		log:         log,

		Cascades: cfg.Cascades,
	}, nil
}

// ReadReplica returns a function that returns the dialer for Config.ReadURL, or nil if there is no
// such URL. The URL is validated at the first call.
func (d *Dialer) ReadReplica() func() (*Dialer, error) {
	if d.cfg.ReadURL == "" {
		return nil
	}

	return sync.OnceValues(func() (*Dialer, error) {
		cfg := d.cfg
		cfg.URL = cfg.ReadURL
		cfg.Password = cfg.ReadPassword

		replica, err := NewDialer(cfg, d.pipeline, d.Application, d.log)
		if err == nil {
			replica.isReadReplica = true
		}
		return replica, err
	})
}

// Connect opens a connection to a server whose binlog can be read. If the URL lists several
// servers, it chooses the writable one, because a replica's binlog may lag or be incomplete.
func (d *Dialer) Connect(ctx context.Context) (*Session, error) {
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()

	var best error
	for _, host := range d.Hosts {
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

// TimeoutPerHost returns each host's share of ConnectTimeout.
func (d *Dialer) TimeoutPerHost() time.Duration {
	return ConnectTimeout / time.Duration(len(d.Hosts))
}

// TryHost is ConnectIfPrimary within TimeoutPerHost.
func (d *Dialer) TryHost(ctx context.Context, host string) (*Session, error) {
	ctx, cancel := context.WithTimeout(ctx, d.TimeoutPerHost())
	defer cancel()

	return d.ConnectIfPrimary(ctx, host)
}

// ConnectIfPrimary connects to one host. If the URL lists several hosts, a server that is read-only
// or cut off from its cluster is an error.
func (d *Dialer) ConnectIfPrimary(ctx context.Context, host string) (*Session, error) {
	c, err := d.ConnectTo(ctx, host)
	if err != nil || len(d.Hosts) == 1 || d.isReadReplica {
		return c, err
	}

	if err := d.requirePrimary(ctx, c); err != nil {
		c.Close()
		return nil, err
	}

	return c, nil
}

func (d *Dialer) requirePrimary(ctx context.Context, c *Session) error {
	if !c.Server.ReadOnly {
		if r, err := c.QueryRole(ctx); err != nil || r.IsPrimary() {
			return err
		}
	}

	return d.noPrimaryFault()
}

func (d *Dialer) noPrimaryFault() error {
	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  "no server in the URL accepts writes",
		Fix: fmt.Sprintf("wait for the failover to finish, or add the primary to source.%s.url; "+
			"to read from a replica, list only that replica", d.Flavour),
		Unreachable: true, // no reachable server is the primary
	}
}

// tryHostForBinlog is TryHost, but may also consult the other hosts. That can take seconds, which a
// document loader need not spend: the checkpoint soon tells it which server is out of date.
func (d *Dialer) tryHostForBinlog(ctx context.Context, host string) (*Session, error) {
	c, err := d.TryHost(ctx, host)
	if err != nil || len(d.Hosts) == 1 || d.MariaDB {
		return c, err
	}

	r, err := d.QueryRoleAmongHosts(ctx, c)
	if err != nil || !r.IsPrimary() {
		c.Close()
		return nil, cmp.Or(err, d.noPrimaryFault())
	}

	return c, nil
}

// ConnectTo connects to one server, and identifies it.
func (d *Dialer) ConnectTo(ctx context.Context, host string) (*Session, error) {
	return d.connectTo(ctx, host, !d.isReadReplica)
}

// TryHostForQueries is TryHost, but accepts the URL's only host even if it writes no binlog.
func (d *Dialer) TryHostForQueries(ctx context.Context, host string) (*Session, error) {
	if len(d.Hosts) > 1 {
		return d.TryHost(ctx, host)
	}

	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()

	return d.connectTo(ctx, host, false)
}

func (d *Dialer) connectTo(ctx context.Context, host string, needsBinlog bool) (*Session, error) {
	c, err := d.Authenticate(ctx, host)
	if err != nil {
		return nil, err
	}

	if err := d.identify(ctx, c, needsBinlog); err != nil {
		c.Close()
		return nil, err
	}

	return c, nil
}

// Authenticate connects to one server with the TLS mode of the URL. It does not identify the
// server.
func (d *Dialer) Authenticate(ctx context.Context, host string) (*Session, error) {
	c, err := d.dial(ctx, host, d.tls.Reload().config(host), func(c net.Conn) (net.Conn, error) {
		if d.address.tls.mode != tlsPreferred {
			return c, nil
		}
		return awaitGreeting(c), nil
	})
	if err != nil {
		return nil, d.classifyConnectError(err, host)
	}

	if err := c.Set(ctx, "preparing a connection", sessionSettings()...); err != nil {
		_ = c.Conn.Close()
		return nil, err
	}

	c.disableCausalReads(ctx)
	return c, nil
}

// dial is logIn, but may repeat a recent refusal instead.
func (d *Dialer) dial(ctx context.Context, host string, secure *tls.Config, wrap func(net.Conn) (net.Conn, error)) (c *Session, _ error) {
	err := d.spaceOutRefusals(ctx, host, func() (err error) {
		c, err = d.logIn(ctx, host, secure, wrap)
		return err
	})
	return c, err
}

// logIn connects and authenticates. go-mysql ignores ctx during the handshake, so logIn closes the
// connection itself if ctx is canceled.
func (d *Dialer) logIn(ctx context.Context, host string, secure *tls.Config, wrap func(net.Conn) (net.Conn, error)) (*Session, error) {
	password, err := d.address.passwordFor(ctx, host)
	if err != nil {
		return nil, err
	}

	guard := &loginGuard{allowsClearText: d.address.allowsClearText()}
	stop := func() bool { return true }
	dial := func(ctx context.Context, network, to string) (net.Conn, error) {
		c, err := (&net.Dialer{}).DialContext(ctx, network, to)
		if err != nil {
			return nil, err
		}

		// Most queries have no deadline, because listing the tables may take minutes. So rely on a
		// TCP timeout to end a query whose server has become unreachable.
		if err := peer.SetTCPUserTimeout(c); err != nil {
			return nil, errors.Join(err, c.Close())
		}

		stop = context.AfterFunc(ctx, func() { _ = c.Close() })
		wrapped, err := wrap(documents.Metered(ctx, c))
		if greeted, ok := wrapped.(*greetedConn); ok && greeted.lacksTLS {
			secure = nil
		}

		guard.Conn = wrapped
		return guard, err
	}

	conn, err := client.ConnectWithDialer(ctx, "tcp", host, d.address.user, password, "", dial, func(c *client.Conn) error {
		guard.login = c
		c.SetTLSConfig(secure)
		c.SetAttributes(map[string]string{"program_name": d.Application})
		return nil
	})
	if !stop() {
		return nil, context.Cause(ctx)
	}
	if err := cmp.Or(guard.finish(), err); err != nil {
		return nil, err
	}

	found := Info{
		Host:    host,
		Flavour: d.Flavour,
		Login:   d.address.user,
		TLS:     secure,
		version: conn.GetServerVersion(),
	}
	return &Session{Conn: conn, MariaDB: d.MariaDB, Server: found, abandoned: &d.abandoned}, nil
}
