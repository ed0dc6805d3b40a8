package server

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
)

// Dialer opens the connections of one pipeline. Its URL may lead to several servers, so each
// method says which of them it accepts.
type Dialer struct {
	Settings     *pgx.ConnConfig
	Application  string
	streamServer atomic.Pointer[Identity] // of the last stream; nil: none was opened
}

// NewDialer validates a pipeline's settings. It does not connect.
func NewDialer(cfg Config, application string) (*Dialer, error) {
	if cfg.Slot == "" || cfg.Publication == "" {
		return nil, errors.New("postgres source: slot and publication must be set")
	}

	settings, err := Settings(cfg, application)
	return &Dialer{Settings: settings, Application: application}, err
}

// Connect connects to whichever server the URL leads to.
func (d *Dialer) Connect(ctx context.Context) (*pgx.Conn, error) {
	return Connect(ctx, d.Settings)
}

// FollowStream records the server that a new stream reads.
func (d *Dialer) FollowStream(id Identity) { d.streamServer.Store(&id) }

// StreamServerID tells the last stream's server from its clones. It is "" before the first stream.
func (d *Dialer) StreamServerID() string {
	return cmp.Or(d.streamServer.Load(), &Identity{}).Started
}

// PinnedToStream returns settings that connect only to the last stream's server, if there was one.
func (d *Dialer) PinnedToStream() *pgx.ConnConfig {
	if id := d.streamServer.Load(); id != nil {
		return Pin(d.Settings, id.is)
	}
	return d.Settings
}

// ConnectPrimary connects to the server and rejects a standby, because only a primary's WAL is
// complete.
func (d *Dialer) ConnectPrimary(ctx context.Context) (*pgx.Conn, error) {
	conn, err := d.Connect(ctx)
	if err != nil {
		return nil, err
	}

	var standby bool
	err = conn.QueryRow(ctx, "SELECT pg_is_in_recovery()").Scan(&standby)
	if err == nil {
		err = FirstFault(RejectStandby(standby))
	}

	if err != nil {
		Close(ctx, conn)
		return nil, Classify(err, "checking whether the server is a primary")
	}
	return conn, nil
}

// ConnectForResume connects to the best of the URL's servers for resuming at a checkpoint. The
// caller checks whether that server is good enough.
func (d *Dialer) ConnectForResume(ctx context.Context, at Position) (conn *pgx.Conn, id Identity, err error) {
	// Among several hosts, applications write to the first writable one. If that is a former
	// primary, an operator must hear of it.
	conn, err = Connect(ctx, Pin(d.Settings, func(id Identity) bool { return id.isPrimary(at) || id.Writable && IsMultiHost(d.Settings) }))
	if errors.Is(err, ErrOtherServer) {
		conn, err = d.ConnectPrimary(ctx)
	}
	if err != nil {
		return nil, id, err
	}

	if id, err = Identify(ctx, conn.PgConn()); err != nil {
		Close(ctx, conn)
		return nil, id, err
	}
	return conn, id, nil
}

// ConnectReplication opens a replication connection to the primary.
func (d *Dialer) ConnectReplication(ctx context.Context) (*pgconn.PgConn, error) {
	return connectWalsender(ctx, d.replicationConfig())
}

// ConnectReplicationTo opens a stream's replication connection, to the server whose slot was
// examined. The connection reads all server messages through frontend.
func (d *Dialer) ConnectReplicationTo(ctx context.Context, id Identity, application string, frontend pgconn.BuildFrontendFunc) (*pgconn.PgConn, error) {
	cfg := d.replicationConfig()
	cfg.RuntimeParams["application_name"] = application
	cfg.BuildFrontend = frontend
	cfg.ValidateConnect = thenRequireServer(cfg.ValidateConnect, id.is)

	return findServer(d.Settings, func() (*pgconn.PgConn, error) { return connectWalsender(ctx, cfg) })
}

// replicationConfig returns the settings for a replication connection.
func (d *Dialer) replicationConfig() *pgconn.Config {
	current, _ := reloadCertificates(d.Settings) // the earlier call to connect reports the error
	conn := &current.Config
	setReplicationParams(conn)

	conn.ValidateConnect = checkProxyFirst(conn.ValidateConnect, func(ctx context.Context, _ *pgconn.PgConn) error {
		// A pooler may dedicate a backend to replication, and still share the other backends.
		ordinary, err := d.Connect(ctx)
		if err == nil {
			Close(ctx, ordinary)
		}
		return err
	})
	return conn
}

// setReplicationParams turns the settings of an ordinary connection into those of a replication
// connection.
func setReplicationParams(conn *pgconn.Config) {
	conn.RuntimeParams["replication"] = "database"
	// Creating a slot waits for the locks of all open transactions, and must not give up.
	conn.RuntimeParams["lock_timeout"] = "0"
	conn.RuntimeParams["statement_timeout"] = "0"
	// On Postgres 18 and later, skipped changes are reported only by a warning (see
	// ErrorIfServerSkippedChanges).
	conn.RuntimeParams["client_min_messages"] = "warning"
	// Require a primary. The host name may now resolve to a standby, which would be mistaken for a
	// primary that was restored to an earlier point.
	conn.ValidateConnect = WithSessionSettings(pgconn.ValidateConnectTargetSessionAttrsPrimary)
}

// ProbeAddress reports where the URL leads now. Among several hosts, it prefers a primary, and then
// the stream's own server.
func (d *Dialer) ProbeAddress(ctx context.Context, own Identity) (best redial.Server, err error) {
	reached := false

	conn, err := login(ctx, Pin(d.Settings, func(id Identity) bool {
		server := redial.Server{Same: id.is(own), Primary: id.isPrimary(own.Position)}

		reached = true
		if server.Primary || server.Same && !best.Primary {
			best = server
		}
		return server.Same && server.Primary
	}))

	if err == nil {
		Close(ctx, conn)
	}
	if reached {
		return best, nil
	}
	return best, markIfNotPrimary(err)
}
