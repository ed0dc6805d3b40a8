package server

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// A session inherits its settings from the server's global values and from init_connect. This file
// overrides those that could change a result of ours. Never assign DEFAULT for that, because it
// means the global value.
//
// Settings that only give meaning to the user's SQL, such as div_precision_increment or
// lc_time_names, stay as in any other client.

// NoSelectLimit is the assignment with which a SELECT without LIMIT returns all rows.
const NoSelectLimit = "sql_select_limit = 18446744073709551615"

// pageTimeout limits the query for one page of a backfill.
const pageTimeout = time.Minute

// sessionSettings returns the arguments of the SET statements that begin every session. The
// server's flavour is not known yet, and each skips the comments for the other.
func sessionSettings() []string {
	both := []string{
		// Otherwise MariaDB would use its default charset, even for table names, because it does not
		// know the collation that go-mysql requests.
		"NAMES utf8mb4",
		// With autocommit off, a query would keep its locks until the session ends.
		"autocommit = 1",
		// MySQL's statement timeout ends only a SELECT, so locks have their own. That one is longer:
		// when it expires, MariaDB omits the locked table from information_schema without an error.
		"lock_wait_timeout = 660",

		// These cut a result without an error. They also apply to SHOW and information_schema.
		NoSelectLimit,
		"max_sort_length = CAST(GREATEST(@@max_sort_length, 1024) AS UNSIGNED)",
		// With max_join_size, the server would refuse to list many tables.
		"sql_big_selects = 1",

		// These change what our SQL means, or what the server prints for us to parse.
		"sql_mode = 'ALLOW_INVALID_DATES'",
		"sql_auto_is_null = 0",
		"sql_buffer_result = 0",
		"sql_quote_show_create = 1",
		"lc_messages = 'en_US'",
	}

	// A server does not notice that the client of a running statement is gone. The timeout is long,
	// because listing very many tables takes minutes.
	const timeout = " /*!80000 , max_execution_time = 600000 */ /*M! , max_statement_time = 600 */"
	// MySQL 8.0.30 and later can generate invisible primary keys.
	const mysql = " /*!80030 , show_gipk_in_create_table_and_information_schema = ON */"
	// MariaDB ends a recursion without an error, and can show a versioned table's past. For that
	// variable alone, DEFAULT means the present.
	const mariaDB = " /*M! , max_recursive_iterations = GREATEST(@@max_recursive_iterations, 1000), system_versioning_asof = DEFAULT */"

	return []string{
		strings.Join(both, ", ") + timeout + mysql + mariaDB,
		"SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
	}
}

// disableCausalReads keeps a Galera member without a majority from failing every SELECT, also those
// that would show its role. It must still refuse to read its outdated tables. A server that was
// built without Galera lacks the variables.
func (sess *Session) disableCausalReads(ctx context.Context) {
	if sess.MariaDB {
		_ = sess.Set(ctx, "preparing a connection", "SESSION wsrep_sync_wait = 0, wsrep_dirty_reads = 0")
	}
}

// SessionSettingsForSelects returns the further session settings of queries for rows. Text arrives
// in the column's charset, as in the binlog. A query on a locked table fails after one second, so
// that the backfill can read other tables and retry this one later. A query whose client has
// vanished holds its metadata lock until pageTimeout, or for net_write_timeout if it is sending
// rows.
func (sess *Session) SessionSettingsForSelects() []string {
	own := sess.Server.StatementTimeoutSetting(pageTimeout)
	if !sess.MariaDB {
		own += ", information_schema_stats_expiry = 0" // row estimates could be a day old
	}

	return []string{
		"SESSION lock_wait_timeout = 1, character_set_results = NULL, time_zone = '+00:00', wait_timeout = 86400, net_write_timeout = 25, " + own,
		"SESSION TRANSACTION READ ONLY",
	}
}

// StatementTimeoutSetting returns the assignment that makes the server end longer queries.
func (i Info) StatementTimeoutSetting(limit time.Duration) string {
	if i.Flavour == MariaDB {
		return fmt.Sprintf("max_statement_time = %g", limit.Seconds())
	}
	return fmt.Sprintf("max_execution_time = %d", limit.Milliseconds())
}
