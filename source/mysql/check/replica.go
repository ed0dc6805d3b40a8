package check

import (
	"context"
	"errors"
	"strconv"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/dump"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// checkReplica checks that the server, if it is a replica, logs the changes of its primary.
func (c *checker) checkReplica(ctx context.Context) {
	status, _ := c.conn.Server.ReplicationStatusQueries()
	rows, err := c.conn.QueryStrings(ctx, "checking whether the server is a replica", status)

	replica := len(rows) > 0 || server.IsMissingPrivilege(err) && c.server.Variables["gtid_slave_pos"] != ""
	if replica {
		c.settings.checkReplicaSettings(c.server)
	}

	switch {
	case server.IsMissingPrivilege(err):
		c.Hintf(finding.MySQLReplica,
			"if the server is a replica that has lost its primary or does not log replicated changes, those changes are not published",
			"GRANT "+c.chooseByFlavour("REPLICATION CLIENT", "REPLICA MONITOR")+" ON *.* TO "+c.server.User+";",
			"the user lacks the privilege to check whether the server is a replica")
	case err != nil:
		c.reportFailure(finding.MySQLReplica, err)
	case !replica:
		c.Okf(finding.MySQLReplica, "the server is not a replica")
	}

	if name := c.server.disabledReplicaLoggingVariable(); name != "" && len(c.dialer.Hosts) > 1 && !c.server.IsEnabled("wsrep_on") && !replica {
		c.Warnf(finding.MySQLReplica, "while the server is a replica, its binlog omits the replicated changes. "+
			"If the server is promoted before the pipeline has read these changes, the pipeline stops",
			c.server.AdviceToSetAndRestart(name+"=ON"), "if %s becomes a replica, it will not log replicated changes: %s is OFF", c.server.name, name)
	}
}

// checkReceivesChanges checks that a replica or a member of a cluster still gets the changes of the
// other servers.
func (c settingsChecker) checkReceivesChanges(f checkedServer) {
	err := f.role.NoChangesFault(f.Host)
	if !f.standby {
		err = c.dialer.RequireChanges(f.Host, f.role)
	}

	if warning := c.dialer.ReadOnlyPrimaryFault(f.Host, f.role); warning != nil {
		c.Warnf(finding.MySQLReplica, warning.Err.Error(), warning.Fix, "%s", warning.What)
	}

	switch fault, found := errors.AsType[*kafkasync.Fault](err); {
	case found && f.standby:
		c.Warnf(finding.MySQLReplica, "the server cannot take over without losing changes", fault.Fix, "%s", fault.What)
	case found:
		c.Errorf(finding.MySQLReplica, "changes on the other servers are not published", fault.Fix, "%s", fault.What)
	case f.role.Group != "" && f.role.MissingGrant != "" && !f.standby:
		c.WarnWithSQLFixf(finding.MySQLReplica,
			"if the server loses contact with its group, changes may go unpublished without a warning",
			faults.SQLFix("GRANT "+f.role.MissingGrant+" TO "+f.User+";", ""),
			"the user lacks the privilege to check whether the server is in the majority of its replication group")
	}
}

// disabledReplicaLoggingVariable returns the name of the variable log_replica_updates (or
// log_slave_updates) if it is off. It returns "" if the server logs replicated changes.
func (s checkedServer) disabledReplicaLoggingVariable() string {
	if name, _ := s.FirstExistingVariable("log_replica_updates", "log_slave_updates"); !s.IsEnabled(name) {
		return name
	}
	return ""
}

// checkReplicaSettings checks that a replica or standby writes replicated changes to its binlog,
// and commits them in their original order.
func (c settingsChecker) checkReplicaSettings(f checkedServer) {
	if name := f.disabledReplicaLoggingVariable(); name != "" {
		c.Errorf(finding.MySQLReplica, "the primary's changes are not in the replica's binlog, and would not be published",
			c.withPipelineName(f.AdviceToSetAndRestart(name+"=ON")+", or read from the primary"+server.BackfillHint().String()),
			"%s is a replica, and does not log replicated changes: %s is OFF", f.name, name)
	}
	c.Okf(finding.MySQLReplica, "the server is a replica, and logs replicated changes")

	workers, count := f.FirstExistingVariable("replica_parallel_workers", "slave_parallel_workers")
	n, err := strconv.Atoi(count)
	order, _ := f.FirstExistingVariable("replica_preserve_commit_order", "slave_preserve_commit_order")
	if order != "" && err == nil && n > 1 && !f.IsEnabled(order) {
		c.Hintf(finding.CommitOrder,
			"transactions that change different rows may be published out of commit order; changes to the same row stay in order",
			f.AdviceToSetVariables("run this between STOP REPLICA SQL_THREAD and START REPLICA SQL_THREAD", order+" = ON").Text.String(),
			"%s applies transactions in parallel (%s=%d) and does not preserve their commit order", f.name, workers, n)
	}

	c.Okf(finding.CommitOrder, "the server does not reorder replicated commits")
}

// checkGaleraNode checks that a Galera node also logs the writes of the other nodes, and that GTIDs
// are the same on all nodes.
func (c settingsChecker) checkGaleraNode(f checkedServer) {
	if !f.IsEnabled("wsrep_on") {
		return
	}

	if !f.IsEnabled("log_slave_updates") {
		c.Errorf(finding.Galera,
			"writes to the other servers of the cluster are not in this server's binlog, and would not be published",
			c.withPipelineName(server.AdviceToEditOptionFile("log_slave_updates=ON")+server.BackfillHint().String()),
			"%s is a member of a Galera cluster, and logs only its own writes: log_slave_updates is OFF", f.name)
	}

	if !f.IsEnabled("wsrep_gtid_mode") {
		c.Warnf(finding.Galera, "each server of the cluster numbers transactions differently. After a failover, "+
			"the pipeline cannot find its stored position, so it resends all tables or stops",
			server.AdviceToEditOptionFile("wsrep_gtid_mode=ON, wsrep_gtid_domain_id (the same on all servers) and gtid_domain_id (different on each server)"),
			"%s is a member of a Galera cluster, and wsrep_gtid_mode is OFF", f.name)
	}

	c.Okf(finding.Galera, "the server logs all writes of its Galera cluster, with the cluster's GTIDs")
}

// checkSemiSync checks that a server commits a transaction only after a replica has received it.
// Otherwise a promoted replica may lack published transactions.
func (c settingsChecker) checkSemiSync(f checkedServer) {
	switch {
	case len(c.dialer.Hosts) == 1:
		return
	case f.IsEnabled("wsrep_on") || f.Variables["group_replication_group_name"] != "":
		c.Okf(finding.SemiSync, "the servers of the database cluster commit synchronously")
		return
	}

	enabled, _ := f.FirstExistingVariable("rpl_semi_sync_source_enabled", "rpl_semi_sync_master_enabled")
	point, waits := f.FirstExistingVariable("rpl_semi_sync_source_wait_point", "rpl_semi_sync_master_wait_point")
	const why = "after a failover, the new primary may lack changes that were already published, " +
		"so consumers may keep values that the database no longer has"

	if f.StoresBinlogInInnoDB() {
		c.Hintf(finding.SemiSync, why, "remove binlog_storage_engine from the server's option file, "+
			"and enable semi-synchronous replication; see docs/get-started/mysql.md",
			"%s cannot wait for a replica before it commits, because its binlog is stored in InnoDB (binlog_storage_engine)", f.name)
		return
	}

	if f.IsEnabled(enabled) && !f.VariableIs(point, "AFTER_SYNC") {
		c.Warnf(finding.SemiSync, why, f.AdviceToSetVariables("", point+" = 'AFTER_SYNC'").Text.String(),
			"%s commits each transaction before a replica has acknowledged it: %s is %s", f.name, point, waits)
	}

	if !f.IsEnabled(enabled) && !f.standby {
		c.Hintf(finding.SemiSync, why,
			"enable semi-synchronous replication, with AFTER_SYNC as the wait point and a long timeout; see docs/get-started/mysql.md",
			"%s does not wait for a replica before it commits", f.name)
	}

	c.Okf(finding.SemiSync, "a transaction commits only after a replica has received it")
}

// checkServerIDConflicts checks that neither the server nor another binlog reader uses one of the
// pipeline's server ids. Readers that share an id disconnect each other.
func (c *checker) checkServerIDConflicts(ctx context.Context) {
	nodes := max(1, c.opts.Nodes)
	ours := func(id string) bool {
		n, err := strconv.ParseUint(id, 10, 32)
		return err == nil && n >= uint64(c.serverID) && n < uint64(c.serverID)+uint64(nodes)
	}

	const why = "binlog readers that share a server_id keep disconnecting each other"
	fix := "set source." + c.dialer.Flavour + ".server_id to a number that no server or other binlog reader uses, or remove the setting"
	if nodes > 1 {
		fix += "; the " + human.PluralizeWithoutCommas(nodes, "node") + " use consecutive ids, starting at this number"
	}

	if ours(c.server.Variables["server_id"]) {
		c.Errorf(finding.UniqueServerID, why, fix, "the pipeline and the database server both use the server_id %s",
			c.server.Variables["server_id"])
	}

	_, readers := c.conn.Server.ReplicationStatusQueries()
	rows, err := server.Query[struct{ ServerID, Host string }](ctx, c.conn, "listing the binlog readers", readers)
	switch {
	case server.IsMissingPrivilege(err):
		c.Okf(finding.UniqueServerID,
			"the pipeline's server_id differs from the server's; other binlog readers were not checked, "+
				"because the user lacks the privilege to list them")
		return
	case err != nil:
		c.reportFailure(finding.UniqueServerID, err)
		return
	}

	for _, row := range rows {
		if ours(row.ServerID) && row.Host != dump.ReportedReplicaHostName(c.opts.Application) {
			c.Errorf(finding.UniqueServerID, why, fix,
				"another binlog reader (%q) uses the pipeline's server_id %s", row.Host, row.ServerID)
		}
	}

	c.Okf(finding.UniqueServerID, "no other binlog reader uses the pipeline's server_id")
}
