package server

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

// Role is a server's role in replication.
type Role struct {
	ReadOnly            bool
	SemiSync            bool   // commits wait for a replica's acknowledgement
	DisabledLogVariable string // the variable that keeps replicated changes out of the binlog, or ""
	Applies             bool   // currently applies changes of other servers
	AppliesUnlogged     bool   // and does not log them
	Galera              GaleraMember
	Group               string // the name of its Group Replication group, or ""
	singlePrimary       bool   // only one member of the group accepts writes

	// CutOff says why the server's cluster commits nothing on it, whatever read_only says. stalled
	// says why it replicates nothing. Both are "" if there is no such reason.
	CutOff, stalled string
	// MissingGrant is the privilege without which CutOff or stalled may be unknown, or "".
	MissingGrant string

	sourceless bool               // it is read-only, and is not known to have a replication source
	history    replicationHistory // only if it applies nothing
	progress   applierProgress
}

// IsPrimary reports whether the application can write to the server.
func (r Role) IsPrimary() bool { return !r.ReadOnly && r.CutOff == "" }

// NoChangesFault returns the fault for a server that receives no changes, and otherwise nil.
func (r Role) NoChangesFault(host string) error {
	why := r.CutOff
	fix := "let the server rejoin its cluster, or list all members in the source URL"
	if why == "" {
		why = r.stalled
		fix = "repair and start replication (see SHOW REPLICA STATUS), or point the source URL at the primary; " +
			"if this server is the primary now, turn read_only off and run RESET REPLICA ALL"
	}

	if why == "" {
		return nil
	}

	return faults.NewRetryableFault(fmt.Sprintf("the server at %s receives no changes: %s", host, why), fix)
}

// QueryRole asks the server for its role. A missing privilege is no error.
func (sess *Session) QueryRole(ctx context.Context) (Role, error) {
	v, err := sess.QueryGlobals(ctx, "checking whether the server is a primary", "VARIABLES", "read_only", "server_id", "gtid_slave_pos",
		"rpl_semi_sync_source_enabled", "rpl_semi_sync_master_enabled", "log_replica_updates", "log_slave_updates",
		"wsrep_on", "wsrep_gtid_mode", "wsrep_gtid_domain_id", "group_replication_group_name", "group_replication_single_primary_mode")
	if err != nil {
		return Role{}, err
	}

	r := Role{
		ReadOnly:      IsReadOnly(v["read_only"]),
		SemiSync:      v["rpl_semi_sync_source_enabled"] == "ON" || v["rpl_semi_sync_master_enabled"] == "ON",
		Group:         v["group_replication_group_name"],
		singlePrimary: v["group_replication_single_primary_mode"] == "ON",
	}

	serverID, _ := strconv.ParseUint(v["server_id"], 10, 32)
	r.progress.serverID = uint32(serverID)

	for _, name := range []string{"log_slave_updates", "log_replica_updates"} { // newer MySQL versions have both
		if v[name] == "OFF" {
			r.DisabledLogVariable = name
		}
	}

	if sess.MariaDB {
		err = r.loadMariaDBReplication(ctx, sess, v)
	} else {
		err = r.loadMySQLReplication(ctx, sess)
	}

	if err == nil && !r.Applies {
		r.history, err = queryReplicationHistory(ctx, sess, v["gtid_slave_pos"])
	}

	// RESET REPLICA ALL removes the channels. MariaDB shows without a privilege whether it applies
	// changes.
	appliesNothing := !r.Applies && (sess.MariaDB || r.MissingGrant == "")
	if r.ReadOnly && appliesNothing && r.stalled == "" {
		r.sourceless = true
		r.stalled = "it is read-only, and replicates from no other server"
	}

	r.AppliesUnlogged = r.Applies && r.DisabledLogVariable != ""
	return r, err
}

// loadMariaDBReplication starts with status variables, which unlike SHOW REPLICA STATUS need no
// privilege.
func (r *Role) loadMariaDBReplication(ctx context.Context, c *Session, variables map[string]string) error {
	status, err := c.QueryGlobals(ctx, "checking whether the server is a replica", "STATUS",
		"Slaves_running", "Slave_received_heartbeats", "Slave_heartbeat_period",
		"wsrep_cluster_size", "wsrep_ready", "wsrep_cluster_state_uuid", "wsrep_cluster_conf_id", "wsrep_last_committed", "wsrep_local_recv_queue")
	if err != nil {
		return err
	}

	r.Applies = statusShowsReplication("Slaves_running", status["slaves_running"]) || statusShowsReplication("wsrep_cluster_size", status["wsrep_cluster_size"])

	r.Galera = parseGaleraMember(variables, status)
	if r.Galera.On {
		r.progress.queued, _ = strconv.ParseUint(status["wsrep_local_recv_queue"], 10, 64)
		if status["wsrep_ready"] != "ON" {
			r.CutOff = "it is not in the primary component of its Galera cluster (wsrep_ready is OFF)"
		}
		return nil
	}

	replicated := variables["gtid_slave_pos"] != ""
	if !replicated && !r.Applies {
		return nil
	}

	if err = r.loadChannels(ctx, c); IsMissingPrivilege(err) {
		err = nil
		r.MissingGrant = "REPLICA MONITOR ON *.*"
		r.progress.activity = variables["gtid_slave_pos"] + " " + status["slave_received_heartbeats"]
		r.progress.heartbeatPeriod = parseSeconds(status["slave_heartbeat_period"])

		if r.ReadOnly && !r.Applies {
			r.sourceless = true
			r.stalled = "it is read-only, and its replication SQL thread is not running"
		}
	}

	return err
}

// parseSeconds returns 0 for NULL.
func parseSeconds(text string) time.Duration {
	d, _ := time.ParseDuration(text + "s")
	return d
}

// statusShowsReplication reports whether a MariaDB status variable shows that the server applies
// changes from other servers: a running replica thread, or a Galera cluster size above 1.
func statusShowsReplication(variable, value string) bool {
	n, err := strconv.Atoi(value)
	return err == nil && (n > 1 || n == 1 && variable == "Slaves_running")
}

const groupMembersTable = "performance_schema.replication_group_members"

func (r *Role) loadMySQLReplication(ctx context.Context, c *Session) error {
	if err := r.loadChannels(ctx, c); IsMissingPrivilege(err) {
		// Assume that the server applies no unlogged replicated changes.
		r.DisabledLogVariable = ""
		r.MissingGrant = "REPLICATION CLIENT ON *.*"
	} else if err != nil {
		return err
	}

	if r.Group == "" {
		return nil
	}
	r.stalled = "" // only the group's primary runs the channels that its members have

	var members []groupMember
	err := c.unlessDenied(groupMembersTable, func() (err error) {
		members, err = Query[groupMember](ctx, c, "listing the members of the server's group",
			"SELECT MEMBER_STATE, MEMBER_ID = @@global.server_uuid FROM "+groupMembersTable)
		return err
	})
	if IsMissingPrivilege(err) {
		r.MissingGrant = "SELECT ON " + groupMembersTable
		return nil
	}

	r.setMembership(members)
	return err
}

type groupMember struct {
	State  string
	IsSelf bool
}

func (r *Role) setMembership(members []groupMember) {
	joined := false
	unreachable := 0
	for _, m := range members {
		joined = joined || m.IsSelf && (m.State == "ONLINE" || m.State == "RECOVERING")
		if m.State == "UNREACHABLE" {
			unreachable++
		}
	}

	switch {
	case joined && 2*unreachable >= len(members):
		r.CutOff = "it cannot reach a majority of its replication group"
	case joined:
		r.Applies = r.Applies || len(members) > 1
	case r.ReadOnly && !r.Applies: // a writable server is on its own, and merely has the plugin
		r.CutOff = "it has left its replication group"
	}
}

// loadChannels checks the threads of the server's replication channels. A promoted replica often
// keeps its stopped channel, so on a writable server only an error of the SQL thread counts.
func (r *Role) loadChannels(ctx context.Context, c *Session) error {
	statement, _ := c.Server.ReplicationStatusQueries()
	return c.unlessDenied(statement, func() error {
		result, err := c.QueryResult(ctx, "checking whether the server is a replica", statement)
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

			applies := value("Replica_SQL_Running", "Slave_SQL_Running") == "Yes"
			errno := value("Last_SQL_Errno")
			r.Applies = r.Applies || applies
			r.progress.reported = max(r.progress.reported, parseSeconds(value("Seconds_Behind_Source", "Seconds_Behind_Master")))

			switch {
			case !applies && errno != "0":
				r.stalled = "its replication SQL thread has stopped with error " + errno
			case !r.ReadOnly:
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
func (sess *Session) unlessDenied(name string, query func() error) error {
	if last, ok := sess.denied[name]; ok && time.Since(last.at) < time.Minute {
		return last.err
	}

	err := query()
	if IsMissingPrivilege(err) {
		if sess.denied == nil {
			sess.denied = map[string]denial{}
		}
		sess.denied[name] = denial{err, time.Now()}
	}

	return err
}

// peerTimeout limits the questions to the other members of a group, one of which may be down.
const peerTimeout = 2 * time.Second

// peerInterval is the minimum time between two rounds of these questions.
const peerInterval = 5 * time.Second

// QueryRoleAmongHosts is QueryRole, but also recognizes a group's expelled primary if the user may
// not list the group's members: another host is the primary, and has transactions that this one
// lacks.
func (d *Dialer) QueryRoleAmongHosts(ctx context.Context, c *Session) (Role, error) {
	r, err := c.QueryRole(ctx)
	if err != nil {
		return r, err
	}

	d.rememberRole(r)
	if r.Group == "" || r.MissingGrant == "" || !r.singlePrimary || r.ReadOnly || time.Since(c.peersAsked) < peerInterval {
		return r, nil
	}
	c.peersAsked = time.Now()

	var newest atomic.Pointer[binlog.Position]
	var peers sync.WaitGroup
	for _, host := range slicesx.Without(d.Hosts, c.Server.Host) {
		peers.Go(func() {
			if end, ok := d.binlogEndOfGroupPrimary(ctx, host, r.Group); ok {
				newest.Store(&end)
			}
		})
	}

	peers.Wait()
	if newest.Load() == nil {
		return r, nil
	}

	own, err := c.CurrentPosition(ctx)
	if err == nil && newest.Load().Set.Minus(own.Set).HasTransactionFrom(binlog.ParseUUIDOrZero(r.Group)) {
		r.CutOff = "its replication group has elected another primary"
	}

	return r, err
}

// binlogEndOfGroupPrimary returns false unless host responds, and is a writable member of a group.
func (d *Dialer) binlogEndOfGroupPrimary(ctx context.Context, host, group string) (end binlog.Position, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()

	c, err := d.ConnectTo(ctx, host)
	if err != nil {
		return end, false
	}
	defer c.Close()

	name, err := QueryRow[string](ctx, c, "identifying the server's group", "SELECT @@global.group_replication_group_name")
	if err != nil || c.Server.ReadOnly || name != group {
		return end, false
	}

	end, err = c.CurrentPosition(ctx)
	return end, err == nil
}

// IsReadOnlyNonLoggingReplica reports whether the server is read-only and does not log the changes
// that it replicates. No change can then reach its binlog.
func (r Role) IsReadOnlyNonLoggingReplica() bool { return r.AppliesUnlogged && r.ReadOnly }

// RequireChanges returns an error if the server that is read receives no changes. Of several hosts
// the primary is read, whose own replication does not matter.
func (d *Dialer) RequireChanges(host string, r Role) error {
	if len(d.Hosts) > 1 || d.isReadOnlyPrimary(r) {
		r.stalled = ""
	}
	return r.NoChangesFault(host)
}

// A read-only server without a replication source is either a primary under maintenance, which has
// every change, or a replica after RESET REPLICA ALL, which gets no more. It counts as a primary if
// it has never replicated a transaction, or none since it was last seen to accept writes.
