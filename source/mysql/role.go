package mysql

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

// role is a server's role in replication.
type role struct {
	readOnly            bool
	semiSync            bool   // commits wait for a replica's acknowledgement
	disabledLogVariable string // the variable that keeps replicated changes out of the binlog, or ""
	applies             bool   // currently applies changes of other servers
	appliesUnlogged     bool   // and does not log them
	galera              galeraMember
	group               string // the name of its Group Replication group, or ""
	singlePrimary       bool   // only one member of the group accepts writes

	// cutOff says why the server's cluster commits nothing on it, whatever read_only says. stalled
	// says why it replicates nothing. Both are "" if there is no such reason.
	cutOff, stalled string
	// missingGrant is the privilege without which cutOff or stalled may be unknown, or "".
	missingGrant string
}

// isPrimary reports whether the application can write to the server.
func (r role) isPrimary() bool { return !r.readOnly && r.cutOff == "" }

// noChangesFault returns the fault for a server that receives no changes, and otherwise nil.
func (r role) noChangesFault(host string) error {
	why, fix := r.cutOff, "let the server rejoin its cluster, or list all members in the source URL"
	if why == "" {
		why, fix = r.stalled, "repair and start replication (see SHOW REPLICA STATUS), or point the source URL at the primary; "+
			"if this server is the primary now, turn read_only off and run RESET REPLICA ALL"
	}
	if why == "" {
		return nil
	}
	return &kafkasync.Fault{Class: kafkasync.Wait, What: fmt.Sprintf("the server at %s receives no changes: %s", host, why), Fix: fix}
}

// queryRole asks the server for its role. A missing privilege is no error.
func (c *session) queryRole(ctx context.Context) (role, error) {
	v, err := c.queryNamedValues(ctx, "checking whether the server is a primary", "VARIABLES", "read_only", "gtid_slave_pos",
		"rpl_semi_sync_source_enabled", "rpl_semi_sync_master_enabled", "log_replica_updates", "log_slave_updates",
		"wsrep_on", "wsrep_gtid_mode", "wsrep_gtid_domain_id", "group_replication_group_name", "group_replication_single_primary_mode")
	if err != nil {
		return role{}, err
	}
	r := role{
		readOnly: isReadOnly(v["read_only"]), semiSync: v["rpl_semi_sync_source_enabled"] == "ON" || v["rpl_semi_sync_master_enabled"] == "ON",
		group: v["group_replication_group_name"], singlePrimary: v["group_replication_single_primary_mode"] == "ON",
	}
	for _, name := range []string{"log_slave_updates", "log_replica_updates"} { // newer MySQL versions have both
		if v[name] == "OFF" {
			r.disabledLogVariable = name
		}
	}
	if c.mariaDB() {
		err = r.loadMariaDBReplication(ctx, c, v)
	} else {
		err = r.loadMySQLReplication(ctx, c)
	}

	// RESET REPLICA ALL removes the channels, and with them every sign that the server was a replica.
	// MariaDB shows without a privilege whether it applies changes.
	appliesNothing := !r.applies && (c.mariaDB() || r.missingGrant == "")
	if r.readOnly && appliesNothing {
		r.stalled = cmp.Or(r.stalled, "it is read-only, and replicates from no other server")
	}

	r.appliesUnlogged = r.applies && r.disabledLogVariable != ""
	return r, err
}

// queryNamedValues returns those of some global VARIABLES or STATUS values that the server has, by
// their names in lower case.
func (c *session) queryNamedValues(ctx context.Context, operation, kind string, names ...string) (map[string]string, error) {
	rows, err := c.queryStrings(ctx, operation, "SHOW GLOBAL "+kind+" WHERE Variable_name IN ('"+strings.Join(names, "', '")+"')")
	values := make(map[string]string, len(rows))
	for _, row := range rows {
		values[strings.ToLower(row[0])] = row[1]
	}
	return values, err
}

// loadMariaDBReplication starts with status variables, which unlike SHOW REPLICA STATUS need no
// privilege.
func (r *role) loadMariaDBReplication(ctx context.Context, c *session, variables map[string]string) error {
	status, err := c.queryNamedValues(ctx, "checking whether the server is a replica", "STATUS",
		"Slaves_running", "wsrep_cluster_size", "wsrep_ready", "wsrep_cluster_state_uuid", "wsrep_cluster_conf_id", "wsrep_last_committed")
	if err != nil {
		return err
	}
	r.applies = statusShowsReplication("Slaves_running", status["slaves_running"]) || statusShowsReplication("wsrep_cluster_size", status["wsrep_cluster_size"])
	if r.galera = parseGaleraMember(variables, status); r.galera.on {
		if status["wsrep_ready"] != "ON" {
			r.cutOff = "it is not in the primary component of its Galera cluster (wsrep_ready is OFF)"
		}
		return nil
	}
	replicated := variables["gtid_slave_pos"] != ""
	if !replicated && !r.applies {
		return nil
	}
	if err = r.loadChannels(ctx, c); isMissingPrivilege(err) {
		if r.missingGrant, err = "REPLICA MONITOR ON *.*", nil; r.readOnly && !r.applies {
			r.stalled = "it is read-only, and its replication SQL thread is not running"
		}
	}
	return err
}

// statusShowsReplication reports whether a MariaDB status variable shows that the server applies
// changes from other servers: a running replica thread, or a Galera cluster size above 1.
func statusShowsReplication(variable, value string) bool {
	n, err := strconv.Atoi(value)
	return err == nil && (n > 1 || n == 1 && variable == "Slaves_running")
}

const groupMembersTable = "performance_schema.replication_group_members"

func (r *role) loadMySQLReplication(ctx context.Context, c *session) error {
	if err := r.loadChannels(ctx, c); isMissingPrivilege(err) {
		// Assume that the server applies no unlogged replicated changes.
		r.disabledLogVariable, r.missingGrant = "", "REPLICATION CLIENT ON *.*"
	} else if err != nil {
		return err
	}
	if r.group == "" {
		return nil
	}
	r.stalled = "" // only the group's primary runs the channels that its members have
	var members [][]string
	err := c.unlessDenied(groupMembersTable, func() (err error) {
		members, err = c.queryStrings(ctx, "listing the members of the server's group", "SELECT MEMBER_STATE, MEMBER_ID = @@global.server_uuid FROM "+groupMembersTable)
		return err
	})
	if isMissingPrivilege(err) {
		r.missingGrant = "SELECT ON " + groupMembersTable
		return nil
	}
	r.setMembership(members)
	return err
}

// setMembership takes the state of each member of the group, and "1" if that member is the server.
func (r *role) setMembership(members [][]string) {
	joined, unreachable := false, 0
	for _, m := range members {
		joined = joined || m[1] == "1" && (m[0] == "ONLINE" || m[0] == "RECOVERING")
		if m[0] == "UNREACHABLE" {
			unreachable++
		}
	}
	switch {
	case joined && 2*unreachable >= len(members):
		r.cutOff = "it cannot reach a majority of its replication group"
	case joined:
		r.applies = r.applies || len(members) > 1
	case r.readOnly && !r.applies: // a writable server is on its own, and merely has the plugin
		r.cutOff = "it has left its replication group"
	}
}

// loadChannels checks the threads of the server's replication channels. A promoted replica often
// keeps its stopped channel, so on a writable server only an error of the SQL thread counts.
func (r *role) loadChannels(ctx context.Context, c *session) error {
	statement, _ := c.server.replicationStatusQueries()
	return c.unlessDenied(statement, func() error {
		result, err := c.queryResult(ctx, "checking whether the server is a replica", statement)
		if err != nil || result.Resultset == nil {
			return err
		}
		for i := range result.RowNumber() {
			value := func(columns ...string) (text string) { // a column's name depends on the version
				for _, column := range columns {
					if found, err := result.GetStringByName(i, column); err == nil {
						text = found
					}
				}
				return text
			}
			applies, errno := value("Replica_SQL_Running", "Slave_SQL_Running") == "Yes", value("Last_SQL_Errno")
			switch r.applies = r.applies || applies; {
			case !applies && errno != "0":
				r.stalled = "its replication SQL thread has stopped with error " + errno
			case !r.readOnly:
			case !applies:
				r.stalled = "its replication SQL thread is not running"
			case value("Replica_IO_Running", "Slave_IO_Running") != "Yes":
				r.stalled = cmp.Or(r.stalled, "its replication I/O thread is not connected to the primary")
			}
		}
		return nil
	})
}

// denial is a query's failure for lack of a privilege.
type denial struct {
	err error
	at  time.Time
}

// unlessDenied runs a query, or repeats its denial of the last minute. The server counts and may
// audit each denial, and the monitor polls every second.
func (c *session) unlessDenied(name string, query func() error) error {
	if last, ok := c.denied[name]; ok && time.Since(last.at) < time.Minute {
		return last.err
	}
	err := query()
	if isMissingPrivilege(err) {
		if c.denied == nil {
			c.denied = map[string]denial{}
		}
		c.denied[name] = denial{err, time.Now()}
	}
	return err
}

// peerTimeout limits the questions to the other members of a group, one of which may be down.
const peerTimeout = 2 * time.Second

// peerInterval is the minimum time between two rounds of these questions.
const peerInterval = 5 * time.Second

// queryRoleAmongHosts is queryRole, but also recognizes a group's expelled primary if the user may
// not list the group's members: another host is the primary, and has transactions that this one
// lacks.
func (d *dialer) queryRoleAmongHosts(ctx context.Context, c *session) (role, error) {
	r, err := c.queryRole(ctx)
	if err != nil || r.group == "" || r.missingGrant == "" || !r.singlePrimary || r.readOnly || time.Since(c.peersAsked) < peerInterval {
		return r, err
	}
	c.peersAsked = time.Now()
	var newest atomic.Pointer[binlog.Position]
	var peers sync.WaitGroup
	for _, host := range slices.DeleteFunc(slices.Clone(d.hosts), func(host string) bool { return host == c.server.host }) {
		peers.Go(func() {
			if end, ok := d.binlogEndOfGroupPrimary(ctx, host, r.group); ok {
				newest.Store(&end)
			}
		})
	}
	if peers.Wait(); newest.Load() == nil {
		return r, nil
	}
	own, err := c.currentPosition(ctx)
	if err == nil && newest.Load().Set.Minus(own.Set).HasTransactionFrom(binlog.ParseUUIDOrZero(r.group)) {
		r.cutOff = "its replication group has elected another primary"
	}
	return r, err
}

// binlogEndOfGroupPrimary returns false unless host responds, and is a writable member of a group.
func (d *dialer) binlogEndOfGroupPrimary(ctx context.Context, host, group string) (binlog.Position, bool) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	c, err := d.connectTo(ctx, host)
	if err != nil {
		return binlog.Position{}, false
	}
	defer c.close()
	rows, err := c.queryStrings(ctx, "identifying the server's group", "SELECT @@global.group_replication_group_name")
	if err != nil || c.server.readOnly || rows[0][0] != group {
		return binlog.Position{}, false
	}
	end, err := c.currentPosition(ctx)
	return end, err == nil
}

// isReadOnlyNonLoggingReplica reports whether the server is read-only and does not log the changes
// that it replicates. No change can then reach its binlog.
func (r role) isReadOnlyNonLoggingReplica() bool { return r.appliesUnlogged && r.readOnly }

// requireChanges returns an error if the server that is read receives no changes. Of several hosts
// the primary is read, whose own replication does not matter.
func (d *dialer) requireChanges(host string, r role) error {
	if len(d.hosts) > 1 {
		r.stalled = ""
	}
	return r.noChangesFault(host)
}
