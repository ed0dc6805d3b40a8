package server

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
)

// Nothing that we start on a server may outlive us. A client that has crashed or is frozen cancels
// nothing, so each session gets limits that the server enforces by itself:
//
//   - Timeouts end a statement, a wait for a lock, and an idle transaction.
//   - deadClientSettings and clientCheckInterval end the session of a client that is gone.
//   - Commits wait for no standby, because none of the above would end that wait. The exceptions
//     need more: see CancelAbandonedCommits.

const (
	// statementTimeout exceeds every timeout of the client, whose error says more.
	statementTimeout = "2min"
	lockTimeout      = "30s"
	// idleTransactionTimeout keeps a frozen process from holding its locks and its snapshot.
	idleTransactionTimeout = "10s"

	// clientCheckInterval is how often a running statement checks that its client is still
	// connected. Only a server for which canCheckClientSQL is true is sure to accept the setting.
	clientCheckInterval = "5s"
	canCheckClientSQL   = `pg_catalog.version() OPERATOR(pg_catalog.~~) '%linux%'`
)

// sessionSQL overrides settings that would end our session during a large transaction, or prevent
// changes to the publication. It also sets synchronous_commit to local, so that our commits
// (heartbeats, publication changes) do not block while a synchronous standby is down, whatever the
// server's setting becomes. Startup parameters cannot be used instead, because servers and poolers
// reject unknown ones.
//
// JIT is switched off, because a query on a large catalog takes longer to compile than to run.
//
// A server-wide default_transaction_read_only is left on: it is used to fence an old primary, or a
// managed server with a full disk.
const sessionSQL = `SELECT count(set_config(name, CASE name WHEN 'default_transaction_read_only' THEN 'off' WHEN 'synchronous_commit' THEN 'local'
		WHEN 'client_connection_check_interval' THEN '` + clientCheckInterval + `' ELSE '0' END, false)) FROM pg_settings
	WHERE name IN ('transaction_timeout', 'idle_session_timeout') AND setting <> '0'
	   OR name = 'jit' AND setting = 'on'
	   OR name = 'client_connection_check_interval' AND setting = '0' AND ` + canCheckClientSQL + `
	   OR name = 'synchronous_commit'
	   OR name = 'default_transaction_read_only' AND setting = 'on' AND source IN ('global', 'database', 'user', 'database user')`

// deadClientSettings make the server drop a connection whose client has vanished for 24 s, and with
// it the session's locks and snapshot. No statement_timeout interrupts a blocked write. A running
// query notices after clientCheckInterval.
func deadClientSettings() map[string]string {
	return map[string]string{"tcp_user_timeout": "24000", "tcp_keepalives_idle": "10", "tcp_keepalives_interval": "2", "tcp_keepalives_count": "7"}
}

// resultSettings override the defaults of the server, the database and the role that could change a
// result of ours. enforcedConnParameters has those for output formats. Settings that only give
// meaning to the user's SQL, such as default_text_search_config, stay as in any other client.
func resultSettings() map[string]string {
	return map[string]string{
		// It makes a GIN index return a random part of the matching rows.
		"gin_fuzzy_search_limit": "0",
		// A statement must see all commits before it, and a serializable reader could make the
		// application's transactions fail.
		"default_transaction_isolation": "read committed",
		// These change what our SQL means, or what the server prints for us to parse.
		"array_nulls":                 "on",
		"standard_conforming_strings": "on",
		"quote_all_identifiers":       "off",
		// One row's error must not look like an outage.
		"exit_on_error": "off",
	}
}

// WithSessionSettings returns a ValidateConnect hook that runs sessionSQL, applies resultSettings
// and deadClientSettings, and then calls validate, which may be nil.
func WithSessionSettings(validate pgconn.ValidateConnectFunc) pgconn.ValidateConnectFunc {
	sql := sessionSQL + "; " + setConfigSQL(resultSettings(), false) + "; " + setConfigSQL(deadClientSettings(), false)
	return func(ctx context.Context, conn *pgconn.PgConn) error {
		if err := conn.Exec(ctx, sql).Close(); err != nil {
			return fmt.Errorf("setting up the session: %w", err)
		}
		if validate == nil {
			return nil
		}
		return validate(ctx, conn)
	}
}

// enforcedConnParameters returns the connection parameters that the URL cannot override. The text
// decoders rely on the output format that they set.
func enforcedConnParameters(application string) map[string]string {
	return map[string]string{
		"application_name":                    application,
		"client_encoding":                     "UTF8",
		"DateStyle":                           "ISO",
		"IntervalStyle":                       "postgres",
		"bytea_output":                        "hex",
		"extra_float_digits":                  "1", // the shortest exact form of a float
		"TimeZone":                            "UTC",
		"statement_timeout":                   statementTimeout,
		"lock_timeout":                        lockTimeout,
		"idle_in_transaction_session_timeout": idleTransactionTimeout,
	}
}
