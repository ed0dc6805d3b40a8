package postgres

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
)

// serverDialer opens the connections of one pipeline. Its URL may lead to several servers, so each
// method says which of them it accepts.
type serverDialer struct {
	settings     *pgx.ConnConfig
	application  string
	streamServer atomic.Pointer[identity] // of the last stream; nil: none was opened
}

// newDialer validates a pipeline's settings. It does not connect.
func newDialer(cfg Config, application string) (*serverDialer, error) {
	if cfg.Slot == "" || cfg.Publication == "" {
		return nil, errors.New("postgres source: slot and publication must be set")
	}

	settings, err := connConfig(cfg, application)
	return &serverDialer{settings: settings, application: application}, err
}

// connect connects to whichever server the URL leads to.
func (d *serverDialer) connect(ctx context.Context) (*pgx.Conn, error) {
	return connect(ctx, d.settings)
}

// followStream records the server that a new stream reads.
func (d *serverDialer) followStream(id identity) { d.streamServer.Store(&id) }

// streamServerID tells the last stream's server from its clones. It is "" before the first stream.
func (d *serverDialer) streamServerID() string {
	return cmp.Or(d.streamServer.Load(), &identity{}).started
}

// pinnedToStream returns settings that connect only to the last stream's server, if there was one.
func (d *serverDialer) pinnedToStream() *pgx.ConnConfig {
	if id := d.streamServer.Load(); id != nil {
		return pin(d.settings, id.is)
	}
	return d.settings
}

// connectPrimary connects to the server and rejects a standby, because only a primary's WAL is
// complete.
func (d *serverDialer) connectPrimary(ctx context.Context) (*pgx.Conn, error) {
	conn, err := d.connect(ctx)
	if err != nil {
		return nil, err
	}
	var standby bool
	err = conn.QueryRow(ctx, "SELECT pg_is_in_recovery()").Scan(&standby)
	if err == nil {
		err = firstFault(rejectStandby(standby))
	}
	if err != nil {
		closeConn(ctx, conn)
		return nil, classifyError(err, "checking whether the server is a primary")
	}
	return conn, nil
}

// connectForResume connects to the best of the URL's servers for resuming at a checkpoint. The
// caller checks whether that server is good enough.
func (d *serverDialer) connectForResume(ctx context.Context, at walPosition) (conn *pgx.Conn, id identity, err error) {
	// Among several hosts, applications write to the first writable one. If that is a former primary,
	// an operator must hear of it.
	conn, err = connect(ctx, pin(d.settings, func(id identity) bool { return id.isPrimary(at) || id.writable && isMultiHost(d.settings) }))
	if errors.Is(err, errOtherServer) {
		conn, err = d.connectPrimary(ctx)
	}
	if err != nil {
		return nil, id, err
	}
	if id, err = identify(ctx, conn.PgConn()); err != nil {
		closeConn(ctx, conn)
		return nil, id, err
	}
	return conn, id, nil
}

// connectReplication opens a replication connection to the primary.
func (d *serverDialer) connectReplication(ctx context.Context) (*pgconn.PgConn, error) {
	return connectWalsender(ctx, d.replicationConfig())
}

// connectReplicationTo opens a stream's replication connection, to the server whose slot was
// examined. The connection reads all server messages through frontend.
func (d *serverDialer) connectReplicationTo(ctx context.Context, id identity, application string, frontend pgconn.BuildFrontendFunc) (*pgconn.PgConn, error) {
	cfg := d.replicationConfig()
	cfg.RuntimeParams["application_name"] = application
	cfg.BuildFrontend = frontend
	cfg.ValidateConnect = thenRequireServer(cfg.ValidateConnect, id.is)

	return findServer(d.settings, func() (*pgconn.PgConn, error) { return connectWalsender(ctx, cfg) })
}

// replicationConfig returns the settings for a replication connection.
func (d *serverDialer) replicationConfig() *pgconn.Config {
	current, _ := reloadCertificates(d.settings) // the earlier call to connect reports the error
	conn := &current.Config
	setReplicationParams(conn)
	conn.ValidateConnect = checkProxyFirst(conn.ValidateConnect, func(ctx context.Context, _ *pgconn.PgConn) error {
		// A pooler may dedicate a backend to replication, and still share the other backends.
		ordinary, err := d.connect(ctx)
		if err == nil {
			closeConn(ctx, ordinary)
		}
		return err
	})
	return conn
}

// setReplicationParams turns the settings of an ordinary connection into those of a replication
// connection.
func setReplicationParams(conn *pgconn.Config) {
	conn.RuntimeParams["replication"] = "database"
	// On Postgres 18 and later, skipped changes are reported only by a warning (see
	// errorIfServerSkippedChanges).
	conn.RuntimeParams["client_min_messages"] = "warning"
	// Require a primary. The host name may now resolve to a standby, which would be mistaken for a
	// primary that was restored to an earlier point.
	conn.ValidateConnect = withSessionSettings(pgconn.ValidateConnectTargetSessionAttrsPrimary)
}

// probeAddress reports where the URL leads now. Among several hosts, it prefers a primary, and then
// the stream's own server.
func (d *serverDialer) probeAddress(ctx context.Context, own identity) (best redial.Server, err error) {
	reached := false
	conn, err := login(ctx, pin(d.settings, func(id identity) bool {
		server := redial.Server{Same: id.is(own), Primary: id.isPrimary(own.walPosition)}
		if reached = true; server.Primary || server.Same && !best.Primary {
			best = server
		}
		return server.Same && server.Primary
	}))
	if err == nil {
		closeConn(ctx, conn)
	}
	if reached {
		return best, nil
	}
	return best, markIfNotPrimary(err)
}
