package mysql

import (
	"context"
	"slices"
	"strings"
	"time"
)

// checkedServer is one of the servers in the URL.
type checkedServer struct {
	serverFacts

	role            role
	standby         bool          // one of several servers in the URL, and not the one that is read
	oldestBinlogAge time.Duration // see checker.oldestBinlogAge; 0 if unknown
}

// settingsChecker judges the settings of a server. It asks the server nothing.
type settingsChecker struct{ *report }

// checkBinlogSettings checks that the binlog is enabled, is in row format, includes column metadata
// and is synced to disk.
func (c settingsChecker) checkBinlogSettings(f checkedServer) {
	of := f.displayName()
	if !f.variableIs("log_bin", "ON", "1") {
		c.Errorf("M03", "there is no binlog to read", f.adviceToEnableBinlog(), "%s writes no binary log", of)
		return // the other binlog settings are irrelevant
	}
	c.Okf("M03", "the server writes a binary log")
	if format := f.variables["binlog_format"]; !f.variableIs("binlog_format", "ROW", "") && format != "" {
		c.ErrorWithSQLFixf("M04", "the binlog contains SQL statements instead of row changes. Each such statement either causes "+
			"the whole table to be resent or stops the pipeline",
			f.adviceToSetVariables("then reconnect all clients, because open sessions keep the old value", "binlog_format = 'ROW'"),
			"binlog_format of %s is %s", of, format)
	}
	c.Okf("M04", "the binlog is in row format")
	if image := f.variables["binlog_row_metadata"]; !f.variableIs("binlog_row_metadata", "FULL") {
		c.WarnWithSQLFixf(c.chooseByFlavour("M06", "R02"), "the binlog omits column names and keys, so kafkasync uses the current schema. "+
			"Changes that are still unread when an ALTER TABLE runs are recorded as a gap (missed changes)",
			f.adviceToSetVariables("", "binlog_row_metadata = 'FULL'"), "binlog_row_metadata of %s is %s", of, image)
	}
	c.Okf(c.chooseByFlavour("M06", "R02"), "the binlog includes column names")
	if f.variableIs("server_id", "0") {
		c.Errorf("M09", "a server with server_id 0 refuses to send its binlog",
			f.adviceToSetVariables("instead of 1, you can use any positive number that no other server uses", "server_id = 1").Text, "server_id of %s is 0", of)
	}
	c.Okf("M09", "the server has a server_id")
	flush := "sync_binlog"
	if f.storesBinlogInInnoDB() {
		flush = "innodb_flush_log_at_trx_commit"
	}
	if !f.variableIs(flush, "1") {
		c.Hintf("M35", "if the server's machine crashes, the binlog may lose transactions that were already published. In that case, "+
			"all tables are resent or the pipeline stops", f.adviceToSetVariables("with this setting, each commit waits for a disk sync", flush+" = 1").Text,
			"%s does not sync its binlog to disk at each commit: %s is %s", of, flush, f.variables[flush])
	}
	c.Okf("M35", "the binlog is synced to disk at each commit")
}

func (f checkedServer) displayName() string {
	if f.standby {
		return "the standby at " + f.host
	}
	return "the server at " + f.host
}

// checkGTIDSettings checks the GTID settings that are needed to resume on another server after a
// failover.
func (c settingsChecker) checkGTIDSettings(f checkedServer) {
	const why = "after a failover, the position on the old primary cannot be found on the new primary"
	if c.dialer.mariaDB() {
		if !f.isEnabled("gtid_strict_mode") {
			c.Warnf("R03", "two servers may use the same GTID sequence number, so after a failover the pipeline may resume at the wrong position",
				f.adviceToSetVariables("", "gtid_strict_mode = ON").Text, "gtid_strict_mode of %s is OFF", f.displayName())
		}
		c.Okf("R03", "GTID sequence numbers only increase")
		return
	}
	if f.variableIs("gtid_mode", "ON") {
		c.Okf("M08", "every transaction has a GTID")
		return
	}
	fix := f.adviceToEnableGTIDs("raise gtid_mode one step at a time on all servers. A pipeline that has already run stops after this change; " +
		"resume it with kafkasync recover PIPELINE --new-slot")
	if len(c.dialer.hosts) > 1 {
		c.ErrorWithSQLFixf("M08", why, fix, "gtid_mode of %s is %s", f.displayName(), f.variables["gtid_mode"])
		return
	}
	c.WarnWithSQLFixf("M08", why, fix, "gtid_mode of %s is %s", f.displayName(), f.variables["gtid_mode"])
}

// serverFacts holds the properties of a server and of the database user.
type serverFacts struct {
	host      string
	version   string
	user      string // quoted for SQL: 'cdc'@'%'
	variables map[string]string
	rds       rdsRetention
}

// variablesSQL reads the variables that the checks use. Which of them exist depends on flavour and
// version.
const variablesSQL = `SHOW GLOBAL VARIABLES WHERE Variable_name IN ('log_bin', 'binlog_format', 'binlog_row_image', 'binlog_row_metadata',
	'binlog_row_value_options', 'gtid_mode', 'enforce_gtid_consistency', 'gtid_strict_mode', 'server_id', 'read_only',
	'log_replica_updates', 'log_slave_updates', 'replica_parallel_workers', 'slave_parallel_workers', 'replica_preserve_commit_order',
	'slave_preserve_commit_order', 'binlog_expire_logs_seconds', 'binlog_expire_logs_auto_purge', 'expire_logs_days',
	'binlog_transaction_compression', 'log_bin_compress', 'sync_binlog', 'innodb_native_foreign_keys', 'gtid_slave_pos', 'wsrep_on', 'wsrep_gtid_mode',
	'datadir', 'group_replication_group_name', 'rpl_semi_sync_source_enabled', 'rpl_semi_sync_master_enabled', 'rpl_semi_sync_source_wait_point', 'rpl_semi_sync_master_wait_point',
	'binlog_space_limit', 'slave_connections_needed_for_purge', 'binlog_storage_engine', 'innodb_flush_log_at_trx_commit',
	'aurora_version', 'cloudsql_iam_authentication', 'azure_server_name')`

// inspect reads the server's settings.
func (c *session) inspect(ctx context.Context) (serverFacts, error) {
	// MariaDB 10 prefixes its version for compatibility with MySQL replication (MDEV-4088).
	version := strings.TrimPrefix(c.server.version, "5.5.5-")
	f := serverFacts{host: c.server.host, version: version, variables: map[string]string{}}
	rows, err := c.queryStrings(ctx, "reading the settings of "+f.host, variablesSQL)
	if err != nil {
		return f, err
	}
	for _, row := range rows {
		f.variables[strings.ToLower(row[0])] = row[1]
	}
	if rows, err = c.queryStrings(ctx, "querying the current user", "SELECT CURRENT_USER()"); err != nil {
		return f, err
	}
	f.user = quoteUser(rows[0][0])
	f.rds = queryRDSRetention(ctx, c, f.variables["datadir"])
	return f, nil
}

// storesBinlogInInnoDB reports whether InnoDB writes the binlog. See isInnoDBBinlog.
func (f serverFacts) storesBinlogInInnoDB() bool {
	return f.variableIs("binlog_storage_engine", "innodb")
}

// logsCascades reports whether the binlog has the changes that foreign keys make, as since MySQL 9.6.
func (f serverFacts) logsCascades() bool {
	return !strings.Contains(f.version, "MariaDB") && f.versionAtLeast(9, 6) && !f.isEnabled("innodb_native_foreign_keys")
}

// variableIs reports whether a variable has one of the values, ignoring case.
func (f serverFacts) variableIs(variable string, values ...string) bool {
	has, ok := f.variables[variable]
	return ok && slices.ContainsFunc(values, func(value string) bool { return strings.EqualFold(has, value) })
}

// firstExistingVariable returns the first of the variables that exists. Many variables were renamed
// between versions.
func (f serverFacts) firstExistingVariable(names ...string) (name, value string) {
	for _, name := range names {
		if value, ok := f.variables[name]; ok {
			return name, value
		}
	}
	return "", ""
}

func (f serverFacts) isEnabled(names ...string) bool {
	_, value := f.firstExistingVariable(names...)
	return strings.EqualFold(value, "ON") || value == "1"
}

// versionAtLeast reports whether the server version is major.minor or later.
func (f serverFacts) versionAtLeast(major, minor int) bool {
	order, ok := compareVersion(f.version, major, minor)
	return ok && order >= 0
}
