package mysql

import (
	"context"
	"slices"
	"strings"
)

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

// storesBinlogInInnoDB reports whether InnoDB writes the binlog. See IsInnoDBFile.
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
