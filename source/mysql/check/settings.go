package check

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// checkedServer is one of the servers in the URL.
type checkedServer struct {
	server.Facts

	name            string // as findings call the server
	role            server.Role
	standby         bool          // one of several servers in the URL, and not the one that is read
	oldestBinlogAge time.Duration // see checker.oldestBinlogAge; 0 if unknown
}

// settingsChecker judges the settings of a server. It asks the server nothing.
type settingsChecker struct{ *report }

// checkBinlogSettings checks that the binlog is enabled, is in row format, includes column metadata
// and is synced to disk.
func (c settingsChecker) checkBinlogSettings(f checkedServer) {
	if !f.VariableIs("log_bin", "ON", "1") {
		c.Errorf(finding.LogBin, "there is no binlog to read", f.AdviceToEnableBinlog(), "%s writes no binary log", f.name)
		return // the other binlog settings are irrelevant
	}
	c.Okf(finding.LogBin, "the server writes a binary log")

	if format := f.Variables["binlog_format"]; !f.VariableIs("binlog_format", "ROW", "") && format != "" {
		c.ErrorWithSQLFixf(finding.BinlogFormat,
			"the binlog contains SQL statements instead of row changes. Each such statement either causes "+
				"the whole table to be resent or stops the pipeline",
			f.AdviceToSetVariables("then reconnect all clients, because open sessions keep the old value", "binlog_format = 'ROW'"),
			"binlog_format of %s is %s", f.name, format)
	}
	c.Okf(finding.BinlogFormat, "the binlog is in row format")

	if image := f.Variables["binlog_row_metadata"]; !f.VariableIs("binlog_row_metadata", "FULL") {
		c.WarnWithSQLFixf(c.chooseByFlavour(finding.RowMetadata,
			finding.MariaDBRowMetadata), "the binlog omits column names and keys, so kafkasync uses the current schema. "+
			"Changes that are still unread when an ALTER TABLE runs may be recorded as a gap (missed changes)",
			f.AdviceToSetVariables("", "binlog_row_metadata = 'FULL'"), "binlog_row_metadata of %s is %s", f.name, image)
	}
	c.Okf(c.chooseByFlavour(finding.RowMetadata, finding.MariaDBRowMetadata), "the binlog includes column names")

	if f.VariableIs("server_id", "0") {
		c.Errorf(finding.ServerID, "a server with server_id 0 refuses to send its binlog",
			f.AdviceToSetVariables("instead of 1, you can use any positive number that no other server uses", "server_id = 1").Text.String(), "server_id of %s is 0", f.name)
	}
	c.Okf(finding.ServerID, "the server has a server_id")

	flush := "sync_binlog"
	if f.StoresBinlogInInnoDB() {
		flush = "innodb_flush_log_at_trx_commit"
	}

	if !f.VariableIs(flush, "1") {
		c.Hintf(finding.SyncBinlog,
			"if the server's machine crashes, the binlog may lose transactions that were already published. In that case, "+
				"all tables are resent or the pipeline stops", f.AdviceToSetVariables("with this setting, each commit waits for a disk sync", flush+" = 1").Text.String(),
			"%s does not sync its binlog to disk at each commit: %s is %s", f.name, flush, f.Variables[flush])
	}
	c.Okf(finding.SyncBinlog, "the binlog is synced to disk at each commit")
}

// checkGTIDSettings checks the GTID settings that are needed to resume on another server after a
// failover.
func (c settingsChecker) checkGTIDSettings(f checkedServer) {
	const why = "after a failover, the position on the old primary cannot be found on the new primary"

	if c.dialer.MariaDB {
		if !f.IsEnabled("gtid_strict_mode") {
			c.Warnf(finding.GTIDStrictMode,
				"two servers may use the same GTID sequence number, so after a failover the pipeline may resume at the wrong position",
				f.AdviceToSetVariables("", "gtid_strict_mode = ON").Text.String(), "gtid_strict_mode of %s is OFF", f.name)
		}
		c.Okf(finding.GTIDStrictMode, "GTID sequence numbers only increase")
		return
	}

	if f.VariableIs("gtid_mode", "ON") {
		c.Okf(finding.GTIDMode, "every transaction has a GTID")
		return
	}

	fix := f.AdviceToEnableGTIDs("raise gtid_mode one step at a time on all servers. A pipeline that has already run stops after this change; " +
		"resume it with kafkasync recover PIPELINE --new-slot")
	if len(c.dialer.Hosts) > 1 {
		c.ErrorWithSQLFixf(finding.GTIDMode, why, fix, "gtid_mode of %s is %s", f.name, f.Variables["gtid_mode"])
		return
	}

	c.WarnWithSQLFixf(finding.GTIDMode, why, fix, "gtid_mode of %s is %s", f.name, f.Variables["gtid_mode"])
}
