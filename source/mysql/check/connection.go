package check

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// connect checks each server in the URL, and keeps the connection to the one that a pipeline would
// read. It returns false if there is none.
func (c *checker) connect(ctx context.Context) bool {
	hosts := c.dialer.Hosts
	followed := c.findHostToResumeFrom(ctx)

	for _, host := range hosts {
		conn, found := c.connectAndCheckServer(ctx, host)
		switch {
		case conn == nil:
		case c.conn == nil && (len(hosts) == 1 || found.role.IsPrimary() && (followed == "" || followed == host)):
			c.conn = conn
			c.server = found
		default:
			found.standby = true
			found.name = "the standby at " + host

			c.settings.checkBinlogSettings(found)
			c.settings.checkGTIDSettings(found)
			c.settings.checkRetention(found)
			c.settings.checkReceivesChanges(found)
			c.settings.checkReplicaSettings(found)
			c.settings.checkGaleraNode(found)
			c.settings.checkSemiSync(found)
			conn.Close()
		}
	}

	if c.conn == nil {
		if !c.HasProblem(finding.MySQLPrivileges, finding.Flavour, finding.MySQLVersion) {
			c.Errorf(finding.MySQLReplica, "the pipeline waits for a writable server",
				"wait for the failover to finish, or add the primary to source."+
					c.dialer.Flavour+".url; to read from a replica, list only that replica",
				"no server in the URL accepts writes")
		}
		return false
	}

	c.Okf(finding.Flavour,
		"the server is %s", map[string]string{server.MySQL: "MySQL", server.MariaDB: "MariaDB"}[c.dialer.Flavour])
	c.Okf(finding.MySQLVersion, "the server version is %s", c.server.Version)
	if server.IsReadOnly(c.server.Variables["read_only"]) {
		c.Okf(finding.MySQLReplica,
			"the server is read-only; kafkasync reads from it because it is the only host in the URL")
	}

	return true
}

// findHostToResumeFrom fetches the checkpoint from a running node, and returns the host that can
// resume from that checkpoint, or "" if unknown. Taking the first writable host could be wrong,
// because it may be an old primary that has restarted.
func (c *checker) findHostToResumeFrom(ctx context.Context) string {
	if len(c.dialer.Hosts) == 1 || c.opts.Checkpoint == nil {
		return ""
	}

	checkpoint, err := c.opts.Checkpoint(ctx)
	if err != nil {
		return ""
	}

	at, err := binlog.ParsePosition(checkpoint)
	if err != nil {
		return ""
	}

	conn, err := c.servers.Connect(ctx, at)
	if err != nil {
		c.resumeErr = err // reported by checkCheckpoint
		return ""
	}
	defer conn.Close()

	return conn.Server.Host
}

// connectAndCheckServer connects to one server and checks its flavour and version. The connection
// is nil if a check fails.
func (c *checker) connectAndCheckServer(ctx context.Context, host string) (*server.Session, checkedServer) {
	limit, cancel := context.WithTimeout(ctx, server.ConnectTimeout)
	defer cancel()

	conn, err := c.dialer.Authenticate(limit, host)
	if err != nil {
		c.reportFailure(finding.MySQLPrivileges, err)
		return nil, checkedServer{}
	}
	if err := conn.Server.RequireFlavour(); err != nil {
		c.reportFailure(finding.Flavour, err)
		conn.Close()
		return nil, checkedServer{}
	}

	facts, err := conn.Inspect(ctx)
	if err != nil {
		c.reportFailure(finding.MySQLPrivileges, err) // for example, an expired password
		conn.Close()
		return nil, checkedServer{}
	}

	found := checkedServer{Facts: facts, name: "the server at " + host}
	if !c.settings.checkVersion(found) {
		conn.Close()
		return nil, checkedServer{}
	}

	conn.Server.GTID = found.VariableIs("gtid_mode", "ON")
	if found.role, err = c.dialer.QueryRoleAmongHosts(ctx, conn); err != nil {
		c.reportFailure(finding.MySQLReplica, err)
	}

	return conn, found
}

// checkVersion reports whether the server version is supported.
func (c settingsChecker) checkVersion(f checkedServer) bool {
	const why = "the binlog of this version does not include column names and keys"
	switch {
	case c.dialer.MariaDB && !f.VersionAtLeast(10, 6):
		c.Errorf(finding.MySQLVersion, "backfills cannot read tables on this version, so missed changes cannot be repaired",
			"upgrade the server to MariaDB 10.6 or later", "the server at %s is MariaDB %s", f.Host, f.Version)
		return false
	case !c.dialer.MariaDB && !f.VersionAtLeast(8, 0):
		c.Errorf(finding.MySQLVersion, why, "upgrade the server to MySQL 8.0 or later",
			"the server at %s is MySQL %s", f.Host, f.Version)
		return false
	}

	product, major, minor := newestTestedVersion(c.dialer.MariaDB)
	if f.VersionAtLeast(major, minor+1) {
		c.HintUntestedVersion(finding.MySQLVersion, product, f.Version, fmt.Sprintf("%d.%d", major, minor))
	}
	return true
}

// newestTestedVersion returns the newest release series that the tests run on.
func newestTestedVersion(mariaDB bool) (product string, major, minor int) {
	if mariaDB {
		return "MariaDB", 11, 8
	}
	return "MySQL", 9, 7
}

// checkNetwork checks that the connection is encrypted, that no load balancer is in between, and
// that the clocks agree.
func (c *checker) checkNetwork(ctx context.Context) {
	if c.conn.Server.TLS == nil {
		c.Hintf(finding.Encryption, "others on the network can read the changes, and can impersonate the server",
			"set tls=verify-full and ssl-ca=/path/to/ca.pem in source."+c.dialer.Flavour+".url", "the connection is not encrypted")
	}
	c.Okf(finding.Encryption, "the connection is encrypted")

	c.checkForLoadBalancer(ctx)
	c.checkClock(ctx)
}

// checkForLoadBalancer checks that a second connection leads to the same server. Behind a load
// balancer it may not.
func (c *checker) checkForLoadBalancer(ctx context.Context) {
	if c.dialer.Identify(ctx, c.conn) != nil {
		return // checkBinlogAccess reports this error
	}

	limit, cancel := context.WithTimeout(ctx, server.ConnectTimeout)
	defer cancel()
	second, err := c.dialer.ConnectTo(limit, c.server.Host)
	if err != nil {
		c.reportFailure(finding.SameServer, err)
		return
	}
	defer second.Close()

	if second.Server.Identity != c.conn.Server.Identity {
		c.Errorf(finding.SameServer,
			"kafkasync would read the binlog from one server, but query the binlog position on a different server",
			"replace the load balancer or proxy with the database server's own address in source."+c.dialer.Flavour+".url; "+
				"if there are several servers, list all of them",
			"two connections to %s reach different servers", c.server.Host)
	}

	c.Okf(finding.SameServer, "all connections reach the same server")
}

func (c *checker) checkClock(ctx context.Context) {
	var clock source.Clock
	if _, err := server.ObserveClock(ctx, c.conn, &clock); err != nil {
		c.reportFailure(finding.MySQLClock, err)
		return
	}

	c.CheckClock(finding.MySQLClock, c.server.name, clock.Offset())
}
