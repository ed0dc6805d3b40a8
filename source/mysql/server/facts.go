package server

import (
	"context"
	"slices"
	"strings"
)

// Facts holds the properties of a server and of the database user.
type Facts struct {
	Host      string
	Version   string
	User      string // quoted for SQL: 'cdc'@'%'
	Variables map[string]string
	RDS       RDSRetention
}

// VariablesSQL reads the variables that the checks use. Which of them exist depends on flavour and
// version.
const VariablesSQL = `SHOW GLOBAL VARIABLES WHERE Variable_name IN ('log_bin', 'binlog_format', 'binlog_row_image', 'binlog_row_metadata',
	'binlog_row_value_options', 'gtid_mode', 'enforce_gtid_consistency', 'gtid_strict_mode', 'server_id', 'read_only',
	'log_replica_updates', 'log_slave_updates', 'replica_parallel_workers', 'slave_parallel_workers', 'replica_preserve_commit_order',
	'slave_preserve_commit_order', 'binlog_expire_logs_seconds', 'binlog_expire_logs_auto_purge', 'expire_logs_days',
	'binlog_transaction_compression', 'log_bin_compress', 'sync_binlog', 'innodb_native_foreign_keys', 'gtid_slave_pos', 'wsrep_on', 'wsrep_gtid_mode',
	'datadir', 'group_replication_group_name', 'rpl_semi_sync_source_enabled', 'rpl_semi_sync_master_enabled', 'rpl_semi_sync_source_wait_point', 'rpl_semi_sync_master_wait_point',
	'binlog_space_limit', 'slave_connections_needed_for_purge', 'binlog_storage_engine', 'innodb_flush_log_at_trx_commit',
	'aurora_version', 'cloudsql_iam_authentication', 'azure_server_name')`

// Inspect reads the server's settings.
func (sess *Session) Inspect(ctx context.Context) (Facts, error) {
	// MariaDB 10 prefixes its version for compatibility with MySQL replication (MDEV-4088).
	version := strings.TrimPrefix(sess.Server.version, "5.5.5-")
	f := Facts{Host: sess.Server.Host, Version: version, Variables: map[string]string{}}

	rows, err := Query[variable](ctx, sess, "reading the settings of "+f.Host, VariablesSQL)
	if err != nil {
		return f, err
	}
	for _, row := range rows {
		f.Variables[strings.ToLower(row.Name)] = row.Value
	}

	user, err := QueryRow[string](ctx, sess, "querying the current user", "SELECT CURRENT_USER()")
	if err != nil {
		return f, err
	}
	f.User = quoteUser(user)

	f.RDS = queryRDSRetention(ctx, sess, f.Variables["datadir"])
	return f, nil
}

// StoresBinlogInInnoDB reports whether InnoDB writes the binlog. See IsInnoDBFile.
func (f Facts) StoresBinlogInInnoDB() bool {
	return f.VariableIs("binlog_storage_engine", "innodb")
}

// LogsCascades reports whether the binlog has the changes that foreign keys make, as since MySQL
// 9.6.
func (f Facts) LogsCascades() bool {
	return !strings.Contains(f.Version, "MariaDB") && f.VersionAtLeast(9, 6) && !f.IsEnabled("innodb_native_foreign_keys")
}

// VariableIs reports whether a variable has one of the values, ignoring case.
func (f Facts) VariableIs(variable string, values ...string) bool {
	has, ok := f.Variables[variable]
	return ok && slices.ContainsFunc(values, func(value string) bool { return strings.EqualFold(has, value) })
}

// FirstExistingVariable returns the first of the variables that exists. Many variables were renamed
// between versions.
func (f Facts) FirstExistingVariable(names ...string) (name, value string) {
	for _, name := range names {
		if value, ok := f.Variables[name]; ok {
			return name, value
		}
	}
	return "", ""
}

// IsEnabled reports whether the first of the variables that exists is on.
func (f Facts) IsEnabled(names ...string) bool {
	_, value := f.FirstExistingVariable(names...)
	return strings.EqualFold(value, "ON") || value == "1"
}

// VersionAtLeast reports whether the server version is major.minor or later.
func (f Facts) VersionAtLeast(major, minor int) bool {
	order, ok := compareVersion(f.Version, major, minor)
	return ok && order >= 0
}
