package mysql

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
)

// checkLog checks that the server writes a log, that the log holds rows, and that it describes their columns.
func (c *checkup) checkLog(f facts) {
	of := f.name()
	if !f.is("log_bin", "ON", "1") {
		c.Errorf("M03", "there is no binlog to read", f.fixLog(), "%s writes no binary log", of)
		return // without a log, its settings do not matter
	}
	c.Okf("M03", "the server writes a binary log")
	if format := f.variables["binlog_format"]; !f.is("binlog_format", "ROW", "") && format != "" {
		c.Errorf("M04", "the binlog contains SQL statements instead of row changes. Each such statement either causes "+
			"the whole table to be resent or stops the pipeline",
			f.set("then reconnect all clients, because open sessions keep the old value", "binlog_format = 'ROW'"),
			"binlog_format of %s is %s", of, format)
	}
	c.Okf("M04", "the binlog is in row format")
	if image := f.variables["binlog_row_metadata"]; !f.is("binlog_row_metadata", "FULL") {
		c.Warnf(c.flavoured("M06", "R02"), "the binlog omits column names and keys, so kafkasync uses the current schema. "+
			"Changes that are still unread when an ALTER TABLE runs are recorded as a gap (missed changes)",
			f.set("", "binlog_row_metadata = 'FULL'"), "binlog_row_metadata of %s is %s", of, image)
	}
	c.Okf(c.flavoured("M06", "R02"), "the binlog includes column names")
	if f.is("server_id", "0") {
		c.Errorf("M09", "a server with server_id 0 refuses to send its binlog",
			f.set("instead of 1, you can use any positive number that no other server uses", "server_id = 1"), "server_id of %s is 0", of)
	}
	c.Okf("M09", "the server has a server_id")
	flush := "sync_binlog"
	if f.logInEngine() {
		flush = "innodb_flush_log_at_trx_commit"
	}
	if !f.is(flush, "1") {
		c.Hintf("M35", "if the server's machine crashes, the binlog may lose transactions that were already published. In that case, "+
			"all tables are resent or the pipeline stops", f.set("with this setting, each commit waits for a disk sync", flush+" = 1"),
			"%s does not sync its binlog to disk at each commit: %s is %s", of, flush, f.variables[flush])
	}
	c.Okf("M35", "the binlog is synced to disk at each commit")
}

// name returns the server as a finding calls it.
func (f facts) name() string {
	if f.standby {
		return "the standby at " + f.host
	}
	return "the server at " + f.host
}

// flavoured returns the argument for the flavour that is checked: some checks have an id for each.
func (c *checkup) flavoured(ofMySQL, ofMariaDB string) string {
	if c.mariaDB() {
		return ofMariaDB
	}
	return ofMySQL
}

// checkPositions checks that reading can go on at another server after a failover, for which GTIDs are needed.
func (c *checkup) checkPositions(f facts) {
	const why = "after a failover, the position on the old primary cannot be found on the new primary"
	if c.mariaDB() {
		if !f.on("gtid_strict_mode") {
			c.Warnf("R03", "two servers may use the same GTID sequence number, so after a failover the pipeline may resume at the wrong position",
				f.set("", "gtid_strict_mode = ON"), "gtid_strict_mode of %s is OFF", f.name())
		}
		c.Okf("R03", "GTID sequence numbers only increase")
		return
	}
	if f.is("gtid_mode", "ON") {
		c.Okf("M08", "every transaction has a GTID")
		return
	}
	fix := f.fixGTIDs("raise gtid_mode one step at a time on all servers. A pipeline that has already run stops after this change; " +
		"resume it with kafkasync recover PIPELINE --new-slot")
	if len(c.source.to.hosts) > 1 {
		c.Errorf("M08", why, fix, "gtid_mode of %s is %s", f.name(), f.variables["gtid_mode"])
		return
	}
	c.Warnf("M08", why, fix, "gtid_mode of %s is %s", f.name(), f.variables["gtid_mode"])
}

// facts are the properties of a server, and of our user on it.
type facts struct {
	host      string
	version   string
	user      string // as a statement names it: 'cdc'@'%'
	standby   bool   // one of several servers, and read-only
	encrypted bool   // the connection
	variables map[string]string
	managed   managed
	purgedAt  time.Duration // see Source.purgedAt; 0 also if that is not known
}

// variablesSQL reads the variables that the checks use. Which of them exist depends on flavour and version.
const variablesSQL = `SHOW GLOBAL VARIABLES WHERE Variable_name IN ('log_bin', 'binlog_format', 'binlog_row_image', 'binlog_row_metadata',
	'binlog_row_value_options', 'gtid_mode', 'enforce_gtid_consistency', 'gtid_strict_mode', 'server_id', 'read_only',
	'log_replica_updates', 'log_slave_updates', 'replica_parallel_workers', 'slave_parallel_workers', 'replica_preserve_commit_order',
	'slave_preserve_commit_order', 'binlog_expire_logs_seconds', 'binlog_expire_logs_auto_purge', 'expire_logs_days',
	'binlog_transaction_compression', 'log_bin_compress', 'sync_binlog', 'innodb_native_foreign_keys', 'gtid_slave_pos', 'wsrep_on', 'wsrep_gtid_mode',
	'datadir', 'group_replication_group_name', 'rpl_semi_sync_source_enabled', 'rpl_semi_sync_master_enabled', 'rpl_semi_sync_source_wait_point', 'rpl_semi_sync_master_wait_point',
	'binlog_space_limit', 'slave_connections_needed_for_purge', 'binlog_storage_engine', 'innodb_flush_log_at_trx_commit',
	'aurora_version', 'cloudsql_iam_authentication', 'azure_server_name')`

func inspectServer(ctx context.Context, conn *client.Conn, host string) (facts, error) {
	// MariaDB sends this prefix before its version, for clients that expect a MySQL.
	version := strings.TrimPrefix(conn.GetServerVersion(), "5.5.5-")
	f := facts{host: host, version: version, variables: map[string]string{}}
	rows, err := askTexts(ctx, conn, "reading the settings of "+host, variablesSQL)
	if err != nil {
		return f, err
	}
	for _, row := range rows {
		f.variables[strings.ToLower(row[0])] = row[1]
	}
	if rows, err = askTexts(ctx, conn, "querying the current user", "SELECT CURRENT_USER()"); err != nil {
		return f, err
	}
	f.user = quoteUser(rows[0][0])
	f.managed = askManaged(ctx, conn, f.variables["datadir"])
	return f, nil
}

// logInEngine reports whether InnoDB writes the log: see inEngine.
func (f facts) logInEngine() bool { return f.is("binlog_storage_engine", "innodb") }

// is reports whether a variable has one of the values, in any spelling.
func (f facts) is(variable string, values ...string) bool {
	has, ok := f.variables[variable]
	for _, value := range values {
		if ok && strings.EqualFold(has, value) {
			return true
		}
	}
	return false
}

// either returns the first of the variables that the server has: many were renamed.
func (f facts) either(names ...string) (name, value string) {
	for _, name := range names {
		if value, ok := f.variables[name]; ok {
			return name, value
		}
	}
	return "", ""
}

func (f facts) on(names ...string) bool {
	_, value := f.either(names...)
	return strings.EqualFold(value, "ON") || value == "1"
}

// atLeast compares the version.
func (f facts) atLeast(major, minor int) bool {
	parts := strings.SplitN(f.version, ".", 3)
	if len(parts) < 2 {
		return false
	}
	has, err := strconv.Atoi(parts[0])
	hasMinor, minorErr := strconv.Atoi(parts[1])
	return err == nil && minorErr == nil && (has > major || has == major && hasMinor >= minor)
}
