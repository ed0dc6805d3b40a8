package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
)

// Session is a connection that keeps no state on the server, and so works through a pooler in
// transaction mode. Each call is one READ COMMITTED transaction, which begins by applying the
// Connector's settings to itself. The call takes one round trip, so a frozen client holds no locks.
type Session struct {
	conn  *pgx.Conn
	setup []string // the statements that begin each transaction
}

// defaultsSQL reads the defaults that transactionSetup depends on. It runs with the role's
// search_path, so every name is qualified.
const defaultsSQL = `SELECT pg_catalog.current_setting('synchronous_commit'), pg_catalog.current_setting('transaction_timeout', true),
		setting::bool AND source OPERATOR(pg_catalog.=) ANY ('{global,database,user,database user}') AND NOT pg_catalog.pg_is_in_recovery(),
		pg_catalog.pg_backend_pid(), ` + canCheckClientSQL + `
	FROM pg_catalog.pg_settings WHERE name OPERATOR(pg_catalog.=) 'default_transaction_read_only'`

// Open opens a Session.
func (c *Connector) Open(ctx context.Context) (_ *Session, err error) {
	s := &Session{}
	cfg := c.bare.Copy()

	cfg.ValidateConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		row, err := QueryRow(ctx, conn, defaultsSQL, 5)
		if err == nil && row[3] == fmt.Sprint(conn.PID()) { // no proxy, so name the idle backend too
			err = conn.Exec(ctx, "SET application_name = "+QuoteText(c.settings["application_name"])).Close()
		}
		if err != nil {
			return fmt.Errorf("setting up the session: %w", err)
		}

		settings, err := supportedDeadClientSettings(ctx, conn)
		if err != nil {
			return fmt.Errorf("setting up the session: %w", err)
		}
		if row[4] == "t" {
			settings["client_connection_check_interval"] = clientCheckInterval
		}

		readOnlyRole := row[2] == "t"
		s.setup = c.transactionSetup(settings, row[0], row[1], readOnlyRole)

		if c.bare.ValidateConnect != nil {
			err = c.bare.ValidateConnect(ctx, conn)
		}
		if readOnlyRole && errors.Is(err, pgconn.ErrReadOnlyConnection) {
			return nil
		}
		return err
	}

	if s.conn, err = login(ctx, cfg); err != nil {
		if fault, ok := errors.AsType[*kafkasync.Fault](err); ok && fault.Kind == faultkind.Pooler {
			fault.What = "the connection pooler rejects a parameter of the URL"
			fault.Fix = "remove the parameter from source.postgres.url"
		}
		return nil, rewordErrorForTargetDatabase(err)
	}
	return s, nil
}

// supportedDeadClientSettings returns those deadClientSettings that take effect on the server. One
// that its platform lacks, as Windows lacks tcp_user_timeout, stays 0, and the server would log
// that in every transaction.
func supportedDeadClientSettings(ctx context.Context, conn *pgconn.PgConn) (map[string]string, error) {
	settings := deadClientSettings()
	values, err := QueryRow(ctx, conn, setConfigSQL(settings, true), len(settings))
	if err != nil {
		return nil, err
	}

	for i, name := range slices.Sorted(maps.Keys(settings)) {
		if values[i] == "0" {
			delete(settings, name)
		}
	}
	return settings, nil
}

// transactionSetup returns Session.setup for a server with the given defaults. It adds to settings.
func (c *Connector) transactionSetup(settings map[string]string, synchronousCommit, transactionTimeout string, readOnlyRole bool) []string {
	// These two settings end with the transaction even without LOCAL. SET LOCAL and SET TRANSACTION
	// would log a warning, because the transaction is implicit.
	setup := []string{"SET transaction_isolation = 'read committed'"}
	if readOnlyRole {
		setup = append(setup, "SET transaction_read_only = off")
	}

	maps.Copy(settings, c.settings)

	// An acknowledged document must survive a crash or a failover.
	settings["synchronous_commit"] = synchronousCommit
	if synchronousCommit == "off" {
		settings["synchronous_commit"] = "local"
	}

	if transactionTimeout != "" { // Postgres 17 and later
		settings["transaction_timeout"] = "0"
	}
	return append(setup, setConfigSQL(settings, true))
}

func (s *Session) send(ctx context.Context, statements ...*pgx.QueuedQuery) pgx.BatchResults {
	var b pgx.Batch
	for _, sql := range s.setup {
		b.Queue(sql)
	}
	b.QueuedQueries = append(b.QueuedQueries, statements...)
	return s.conn.SendBatch(ctx, &b)
}

// ExecBatch runs the statements of b in one transaction, and calls their callbacks.
func (s *Session) ExecBatch(ctx context.Context, b *pgx.Batch) error {
	err := s.send(ctx, b.QueuedQueries...).Close()
	// After an error, the server skips the statement that would end an explicit transaction.
	if pg := s.conn.PgConn(); pg.TxStatus() != 'I' && pg.Exec(ctx, "ROLLBACK").Close() != nil {
		Close(ctx, s.conn)
	}
	return err
}

// Exec runs one statement.
func (s *Session) Exec(ctx context.Context, sql string, args ...any) error {
	return s.send(ctx, &pgx.QueuedQuery{SQL: sql, Arguments: args}).Close()
}

// Query runs one statement. The rows report any error, including that of the commit.
func (s *Session) Query(ctx context.Context, sql string, args ...any) pgx.Rows {
	r := &sessionRows{results: s.send(ctx, &pgx.QueuedQuery{SQL: sql, Arguments: args})}
	for range s.setup {
		_, err := r.results.Exec()
		r.err = cmp.Or(r.err, err)
	}
	r.Rows, _ = r.results.Query() // the rows have the error, too
	return r
}

// QueryRow is like Query, for a statement that returns at most one row.
func (s *Session) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return sessionRow{s.Query(ctx, sql, args...)}
}

// IsClosed reports whether an error has closed the connection.
func (s *Session) IsClosed() bool { return s.conn.IsClosed() }

// Close closes the connection without waiting for the server.
func (s *Session) Close() error { return s.conn.PgConn().Conn().Close() }

// sessionRows waits for the commit after the last row.
type sessionRows struct {
	pgx.Rows

	results pgx.BatchResults
	err     error
}

func (r *sessionRows) Next() bool {
	more := r.Rows.Next()
	if !more {
		r.Close()
	}
	return more
}

func (r *sessionRows) Close() {
	r.Rows.Close()
	r.err = cmp.Or(r.err, r.Rows.Err(), r.results.Close())
}

func (r *sessionRows) Err() error { return cmp.Or(r.err, r.Rows.Err()) }

type sessionRow struct{ rows pgx.Rows }

func (r sessionRow) Scan(dest ...any) error {
	_, err := pgx.CollectOneRow(r.rows, func(row pgx.CollectableRow) (struct{}, error) { return struct{}{}, row.Scan(dest...) })
	return err
}

// setConfigSQL returns a statement that applies startup parameters to the session, or only to the
// transaction if local is set.
func setConfigSQL(parameters map[string]string, local bool) string {
	var calls []string
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		if name != "replication" && name != "options" { // these two are not server settings
			calls = append(calls, fmt.Sprintf("pg_catalog.set_config(%s, %s, %t)", QuoteText(name), QuoteText(parameters[name]), local))
		}
	}
	return "SELECT " + strings.Join(calls, ", ")
}
