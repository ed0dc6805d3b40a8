package postgres

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
)

// connectPrimary connects to the server and rejects a standby, because only a primary's WAL is
// complete.
func (s *Source) connectPrimary(ctx context.Context) (*pgx.Conn, error) {
	conn, err := connect(ctx, s.conn)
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
func (s *Source) connectForResume(ctx context.Context, at walPosition) (conn *pgx.Conn, id identity, err error) {
	// Among several hosts, applications write to the first writable one. If that is a former primary,
	// an operator must hear of it.
	conn, err = connect(ctx, pin(s.conn, func(id identity) bool { return id.isPrimary(at) || id.writable && isMultiHost(s.conn) }))
	if errors.Is(err, errOtherServer) {
		conn, err = s.connectPrimary(ctx)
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

// connectReplication opens a replication connection. All of its bytes are read through w.
func (s *Source) connectReplication(ctx context.Context, w *messageReader, application string) (*pgconn.PgConn, error) {
	return connectWalsender(ctx, s.replicationConfig(w, application))
}

// connectReplicationTo opens a replication connection to the server whose slot was examined.
func (s *Source) connectReplicationTo(ctx context.Context, id identity, w *messageReader, application string) (*pgconn.PgConn, error) {
	cfg := s.replicationConfig(w, application)
	cfg.ValidateConnect = thenRequireServer(cfg.ValidateConnect, id.is)
	return findServer(s.conn, func() (*pgconn.PgConn, error) { return connectWalsender(ctx, cfg) })
}

// replicationConfig returns the settings for a replication connection. The connection reads all
// server messages through w.
func (s *Source) replicationConfig(w *messageReader, application string) *pgconn.Config {
	current, _ := reloadCertificates(s.conn) // the earlier call to connect reports the error
	conn := &current.Config
	setReplicationParams(conn)
	conn.ValidateConnect = checkProxyFirst(conn.ValidateConnect, func(ctx context.Context, _ *pgconn.PgConn) error {
		// A pooler may dedicate a backend to replication, and still share the other backends.
		ordinary, err := connect(ctx, s.conn)
		if err == nil {
			closeConn(ctx, ordinary)
		}
		return err
	})
	conn.RuntimeParams["application_name"] = application
	conn.BuildFrontend = w.newFrontend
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

// watchAddress ends a stream once the URL no longer leads to its server.
func (s *Source) watchAddress(ctx context.Context, own identity, abort func(error)) {
	probe := func(ctx context.Context) (redial.Server, error) { return s.probeAddress(ctx, own) }
	if err := redial.Watch(ctx, probe, func(why error) { s.addressProblem.Store(&why) }); err != nil {
		abort(err)
	}
}

// probeAddress reports where the URL leads now. Among several hosts, it prefers a primary, and then
// the stream's own server.
func (s *Source) probeAddress(ctx context.Context, own identity) (best redial.Server, err error) {
	reached := false
	conn, err := login(ctx, pin(s.conn, func(id identity) bool {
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
