package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// binlogCluster is what Galera and Group Replication share. The pipeline's URL lists all members.
type binlogCluster struct {
	*dbMachines

	flavour string
	daemons map[*dbMember]devstack.MySQLDaemon
}

// newBinlogCluster creates the members' data directories. It starts no server.
func newBinlogCluster(t *testing.T, flavour devstack.Component) *binlogCluster {
	t.Helper()
	devtest.InstallComponents(t, flavour)
	c := &binlogCluster{
		dbMachines: newDBMachines(t, dialMySQL),
		flavour:    string(flavour),
		daemons:    map[*dbMember]devstack.MySQLDaemon{},
	}

	for _, m := range c.members {
		var err error
		c.daemons[m], err = devstack.PrepareMySQL(t.Context(), flavour, m.dir)
		must(t, err)
	}
	return c
}

// configure writes a member's my.cnf. Each member creates the user itself, outside of the binlog.
func (c *binlogCluster) configure(m *dbMember, serverID int, init, settings string) {
	c.t.Helper()
	file := m.write(c.t, "init.sql", "SET sql_log_bin = OFF;\n"+init+
		"CREATE USER IF NOT EXISTS admin IDENTIFIED BY 'secret';\nGRANT ALL ON *.* TO admin WITH GRANT OPTION;\n")
	m.write(c.t, "my.cnf", fmt.Sprintf(`[mysqld]
server_id = %d
bind_address = %s
report_host = %[2]s
skip_name_resolve
init_file = %s
tmpdir = %s
socket = mysqld.sock
pid_file = mysqld.pid
secure_file_priv = ""
log_bin = binlog
relay_log = relay
binlog_row_metadata = FULL
sync_binlog = 0
innodb_flush_log_at_trx_commit = 2
innodb_buffer_pool_size = 32M
innodb_use_native_aio = OFF
%s`, serverID, m.ip, file, m.dir, settings))
}

func (c *binlogCluster) start(m *dbMember, args ...string) {
	c.t.Helper()
	m.awaitOff(c.t)
	// After a crash, the PID in this file may belong to another process of the new PID namespace.
	must(c.t, os.RemoveAll(filepath.Join(m.dir, "data/mysqld.sock.lock")))
	daemon := c.daemons[m]
	m.process = m.start(c.t,
		slices.Concat([]string{"env", "PATH=" + os.Getenv("PATH") + ":" + daemon.BinDir}, daemon.Line, args)...)
}

func (c *binlogCluster) source() string {
	return fmt.Sprintf("{%s: {url: 'mysql://admin@%s/', password: secret}}", c.flavour, c.addresses("3306"))
}

func (*binlogCluster) withholds() string { return "" }

// reader returns the only member that sends its binlog.
func (c *binlogCluster) reader() *dbMember {
	c.t.Helper()
	var found []*dbMember
	c.await(func(ctx context.Context) error {
		const sql = "SELECT COUNT(*) > 0 FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'"
		found = slices.DeleteFunc(slices.Clone(c.members), func(m *dbMember) bool {
			return m.expect(ctx, sql, "1") != nil
		})
		if len(found) != 1 {
			return fmt.Errorf("got %d members that send their binlog, want 1", len(found))
		}
		return nil
	})
	return found[0]
}

// galeraCluster is MariaDB with Galera. The load writes to all members.
type galeraCluster struct {
	*binlogCluster

	sharedGTIDs bool
}

func startGalera(t *testing.T, sharedGTIDs bool) (dbCluster, *dbMachines) {
	t.Helper()
	devtest.InstallComponents(t, devstack.ComponentRsync)
	g := &galeraCluster{newBinlogCluster(t, devstack.ComponentMariaDB), sharedGTIDs}

	for i, m := range g.members {
		gtids := ""
		if sharedGTIDs {
			gtids = fmt.Sprintf("wsrep_gtid_mode = ON\nwsrep_gtid_domain_id = 100\ngtid_domain_id = %d\n", i+1)
		}
		// MariaDB's documentation asks for one server_id. It also makes different GTIDs look alike.
		g.configure(m, 1, "SET wsrep_on = OFF;\n", fmt.Sprintf(`binlog_format = ROW
log_slave_updates = ON
innodb_log_file_size = 8M
wsrep_on = ON
wsrep_provider = %s
wsrep_provider_options = "gcache.size=16M;pc.recovery=false"
wsrep_cluster_address = gcomm://%s
wsrep_node_address = %s
wsrep_sync_wait = 1
%s`, g.daemons[m].Galera, g.addresses("4567"), m.ip, gtids))
		if i == 0 {
			g.start(m, "--wsrep-new-cluster")
		} else {
			g.start(m)
		}
		g.await(func(ctx context.Context) error {
			_, err := g.role(ctx, m)
			return err
		})
	}

	_, err := g.members[0].query(t.Context(), "CREATE SCHEMA local", "CREATE TABLE local.notes (n INT) ENGINE = Aria")
	must(t, err)
	return g, g.dbMachines
}

func (*galeraCluster) role(ctx context.Context, m *dbMember) (bool, error) {
	return true, m.expect(ctx, "SHOW STATUS WHERE variable_name IN ('wsrep_local_state_comment', 'wsrep_ready')",
		"wsrep_local_state_comment Synced wsrep_ready ON")
}

// prepare writes to a table that Galera does not replicate. That puts the member's own GTIDs ahead
// of the others', or gives it a GTID domain that they lack.
func (g *galeraCluster) prepare() (*dbMember, bool) {
	g.t.Helper()
	read := g.reader()
	_, err := read.query(g.t.Context(), slices.Repeat([]string{"INSERT INTO local.notes VALUES (1)"}, 30)...)
	must(g.t, err)
	return read, g.sharedGTIDs
}

func (g *galeraCluster) switchover(from, _ *dbMember) {
	g.t.Helper()
	_, err := from.query(g.t.Context(), "SHUTDOWN")
	must(g.t, err)
	from.exit(g.t)
}

// rejoin recovers the member's position first, as galera_recovery does. Without it, a crashed
// member would copy all data, and lose its binlog.
func (g *galeraCluster) rejoin(m *dbMember) {
	g.t.Helper()
	if m.alive() {
		return
	}

	g.start(m, "--wsrep-recover")
	m.exit(g.t)
	found := regexp.MustCompile(`Recovered position: (\S+)`).FindStringSubmatch(m.Log())
	if found == nil {
		g.t.Fatalf("member %s has recovered no position", m.name)
	}
	g.start(m, "--wsrep-start-position="+found[1])
}

// groupCluster is MySQL with Group Replication and a single primary.
type groupCluster struct{ *binlogCluster }

func startGroupReplication(t *testing.T) (dbCluster, *dbMachines) {
	t.Helper()
	g := &groupCluster{newBinlogCluster(t, devstack.ComponentMySQL)}
	for i, m := range g.members {
		g.configure(m, i+1, "", fmt.Sprintf(`gtid_mode = ON
enforce_gtid_consistency = ON
mysqlx = OFF
innodb_redo_log_capacity = 8M
plugin_load_add = group_replication.so
group_replication_group_name = 5ca1ab1e-0000-4000-8000-000000000001
group_replication_local_address = %s:33061
group_replication_group_seeds = %s
group_replication_start_on_boot = OFF
group_replication_recovery_get_public_key = ON
group_replication_member_expel_timeout = 0
`, m.ip, g.addresses("33061")))
		g.start(m)
	}

	for i, m := range g.members {
		g.join(m, i == 0)
	}
	return g, g.dbMachines
}

// join makes a member leave whatever group it believes to be in, and join the real one.
func (g *groupCluster) join(m *dbMember, bootstrap bool) {
	g.t.Helper()
	g.await(func(ctx context.Context) error {
		_, err := m.query(ctx,
			"STOP GROUP_REPLICATION", fmt.Sprintf("SET GLOBAL group_replication_bootstrap_group = %t", bootstrap),
			"START GROUP_REPLICATION USER = 'admin', PASSWORD = 'secret'",
			"SET GLOBAL group_replication_bootstrap_group = OFF")
		return err
	})
	g.await(func(ctx context.Context) error {
		_, err := g.role(ctx, m)
		return err
	})
}

func (*groupCluster) role(ctx context.Context, m *dbMember) (bool, error) {
	err := m.expect(ctx, `SELECT SUM(member_id = @@server_uuid) = 1 
		AND 2 * COUNT(*) > (SELECT COUNT(*) FROM performance_schema.replication_group_members)
		FROM performance_schema.replication_group_members WHERE member_state = 'ONLINE'`, "1")
	return err == nil && m.expect(ctx, "SELECT @@super_read_only", "0") == nil, err
}

// prepare returns the primary. After a switchover, kafkasync may still read the former one.
func (g *groupCluster) prepare() (primary *dbMember, portable bool) {
	g.t.Helper()
	g.await(func(ctx context.Context) error {
		for _, primary = range g.members {
			if writable, _ := g.role(ctx, primary); writable {
				return nil
			}
		}
		return errors.New("there is no primary")
	})
	return primary, true
}

func (g *groupCluster) switchover(from, to *dbMember) {
	g.t.Helper()
	uuid, err := to.query(g.t.Context(), "SELECT @@server_uuid")
	must(g.t, err)
	_, err = from.query(g.t.Context(), fmt.Sprintf("SELECT group_replication_set_as_primary('%s')", uuid[0][0]))
	must(g.t, err)
}

func (g *groupCluster) rejoin(m *dbMember) {
	g.t.Helper()
	if !m.alive() {
		g.start(m)
	}
	if _, err := g.role(g.t.Context(), m); err != nil {
		g.join(m, false)
	}
}
