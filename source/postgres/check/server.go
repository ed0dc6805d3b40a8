package check

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

const (
	minSenderTimeout = 10 * time.Second
	minSlotKeepMB    = 1024
	minSlotIdle      = 24 * time.Hour
	minPasswordLeft  = 30 * 24 * time.Hour
)

// checkIsSupportedPrimary reports whether the server is a supported primary, so that other checks
// can run.
func checkIsSupportedPrimary(c *checker) bool {
	s := c.server
	if c.reportFaultIfAny(finding.PostgresVersion, s.RequireVersion()) {
		return false
	}
	if server.HasConcurrentDDLDecodingBug(s.Version) {
		c.Warnf(finding.PostgresVersion, "after a schema change that runs while other transactions are open, "+
			"logical decoding may fail permanently, which stops the pipeline", server.FixDDLDecodingBug,
			"the server is Postgres %d.%d, which has a known bug in logical decoding", s.Version/10000, s.Version%10000)
	}
	if major := s.Version / 10000; major > server.NewestTestedVersion {
		c.HintUntestedVersion(finding.PostgresVersion, "Postgres", strconv.Itoa(major), strconv.Itoa(server.NewestTestedVersion))
	}
	c.Okf(finding.PostgresVersion, "the server is Postgres %d.%d", s.Version/10000, s.Version%10000)

	if c.reportFaultIfAny(finding.Primary, server.RejectStandby(s.Recovery)) {
		return false
	}
	if s.ReadOnly {
		// The pipeline can still start on a read-only server, if the publication already exists.
		fix := "ALTER SYSTEM RESET default_transaction_read_only; -- first fix the reason why it was set, " +
			"such as a full disk or a failover\nSELECT pg_reload_conf(); -- " + server.ManagedServerNote
		if p := s.DetectProvider(); p.Name != "" {
			fix = p.FormatAdvice("fix the reason why the server was made read-only, such as a full disk or a failover")
		}
		c.Errorf(finding.Primary, "the publication cannot be created or changed", fix,
			"the server is read-only: default_transaction_read_only is on in its configuration")
	}
	c.Okf(finding.Primary, "the server is a primary")
	return true
}

func checkSettings(c *checker) {
	s := c.server
	c.reportFaultIfAny(finding.WALLevel, s.RequireLogicalWAL())
	c.reportFaultIfAny(finding.WALLevel, s.RequireOutputPlugin())
	c.Okf(finding.WALLevel, "wal_level is %s, which allows logical decoding on this server", s.WALLevel)

	if s.Encoding == "SQL_ASCII" {
		c.Warnf(finding.Encoding, "SQL_ASCII does not enforce an encoding, and text that is not UTF-8 cannot be published",
			fmt.Sprintf("CREATE DATABASE %s ENCODING 'UTF8' TEMPLATE template0; -- then copy the data into the new database with pg_dump",
				server.QuoteName(s.Database+"_utf8")), "the encoding of database %s is SQL_ASCII", s.Database)
	}
	c.Okf(finding.Encoding, "the database is encoded in %s", s.Encoding)
}

// checkReplicationLimits checks for a free slot and walsender, and a sufficient wal_sender_timeout.
func checkReplicationLimits(c *checker) {
	s := c.server
	c.reportFaultIfAny(finding.FreeSlots, s.RequireFreeSlotAndSender(c.slot != nil))
	c.Okf(finding.FreeSlots,
		"%d of %d slots and %d of %d walsenders are in use", s.Slots, s.MaxSlots, s.Senders, s.MaxSenders)

	if s.SenderTimeout > 0 && s.SenderTimeout < minSenderTimeout {
		c.Warnf(finding.SenderTimeout,
			"the server drops the replication connection if the network or kafkasync stalls for longer than this timeout",
			fmt.Sprintf("ALTER ROLE %s IN DATABASE %s SET wal_sender_timeout = '60s';", server.QuoteName(s.Role), server.QuoteName(s.Database)),
			"wal_sender_timeout is only %v", s.SenderTimeout)
	}
	c.Okf(finding.SenderTimeout, "wal_sender_timeout is %v", s.SenderTimeout)
}

// checkRetention checks how much WAL the server retains for an inactive slot, and for how long.
func checkRetention(c *checker) {
	s := c.server
	p := s.DetectProvider()
	keep := s.AdviseSlotLimit()

	if p.DropsSlotWhen != "" {
		c.Hintf(finding.WALRetention, "if the slot is dropped, changes are missed, and all tables have to be resent",
			"do not leave the pipeline paused or stopped for long; see "+server.HostedDocsPath,
			"%s drops an inactive slot %s", p.Name, p.DropsSlotWhen)
	}

	switch {
	case s.SlotKeepMB < 0 && p.DropsSlotWhen != "":
	case s.SlotKeepMB < 0:
		c.WarnWithSQLFixf(finding.WALRetention, "while kafkasync is down, the server retains WAL until the disk is full", keep,
			"max_slot_wal_keep_size has no limit")
	case s.SlotKeepMB < minSlotKeepMB:
		c.Warnf(finding.WALRetention,
			"if kafkasync lags by more than this size, the server invalidates the slot, and changes are missed", keep.Text.String(),
			"max_slot_wal_keep_size is only %d MB", s.SlotKeepMB)
	}
	c.Okf(finding.WALRetention, "the server retains up to %d MB of WAL for a slot", s.SlotKeepMB)

	if s.Version < 180000 {
		return
	}

	if s.SlotIdle > 0 && s.SlotIdle < minSlotIdle {
		c.Warnf(finding.IdleSlotTimeout,
			"if kafkasync is down for longer than this timeout, the server invalidates the slot, and changes are missed",
			s.AdviseSetting("idle_replication_slot_timeout", "259200", "259200 seconds is three days; or use 0 (no timeout), "+
				"and rely on max_slot_wal_keep_size"),
			"idle_replication_slot_timeout is only %v", s.SlotIdle)
	}
	c.Okf(finding.IdleSlotTimeout, "the server keeps an inactive slot for at least a day")
}

// reportConnectError reports a failed connection: under check ID P05 if a connection pooler caused
// it, otherwise under P04.
func (c *checker) reportConnectError(err error) {
	if errors.Is(err, server.ErrPooled) || server.HasSQLState(err, "08P01") {
		// SQLSTATE 08P01 means that a pooler rejected a startup parameter, which Postgres itself
		// always accepts.
		c.failed(finding.Pooler, err)
		return
	}
	c.failed(finding.ReplicationRole, err)
}

// checkReplicationConnection opens a replication connection, as the pipeline does, and returns
// false if it finds a pooler. Reading the role's attributes is not enough: pg_hba.conf or a managed
// service may still reject the connection.
func checkReplicationConnection(ctx context.Context, c *checker) bool {
	conn, err := c.dialer.ConnectReplication(ctx)
	if err == nil {
		defer server.Close(ctx, conn)
		c.serverPosition, err = server.IdentifySystem(ctx, conn)
	}

	var fault *kafkasync.Fault
	if server.HasSQLState(err, "42501") && errors.As(err, &fault) {
		// Detect the hosting provider from c.server, because the host name may not reveal it.
		fix := c.server.DetectProvider().GrantReplicationFix(c.server.Role)
		fault.WithFix(fix.Text)
		fault.SQL = fix.SQL
	}
	if err != nil {
		c.reportConnectError(err)
		return !c.HasProblem(finding.Pooler)
	}

	if left := c.server.PasswordLeft; left < minPasswordLeft && c.settings.Password != "" {
		c.Warnf(finding.ReplicationRole,
			"once the password expires, new connections are rejected: backfills cannot run, and the pipeline cannot reconnect",
			server.SQLToDisablePasswordExpiry(c.server.Role)+" -- or, before the password expires, set a new password and a later VALID UNTIL date", "the password of role %s expires in %s",
			c.server.Role, human.PluralizeWithoutCommas(int(left.Hours()), "hour"))
	}
	c.Okf(finding.ReplicationRole, "role %s has the replication privilege", c.server.Role)

	if server.IsProxied(conn) {
		c.Okf(finding.Pooler, "the proxy in front of the server gives each connection a dedicated backend")
	} else {
		c.Okf(finding.Pooler, "the connection is direct")
	}
	return true
}

// hintIfSuperuser gives a hint if the role is a superuser. It is not a warning, because everything
// works.
func hintIfSuperuser(c *checker) {
	if !c.server.Superuser {
		c.Okf(finding.Superuser, "role %s is not a superuser", c.server.Role)
		return
	}

	const role = "kafkasync"
	c.Hintf(finding.Superuser, "the role's password is in the config file, and gives access to the whole server",
		"CREATE ROLE "+role+" LOGIN REPLICATION PASSWORD '...'; GRANT CONNECT, CREATE ON DATABASE "+server.QuoteName(c.server.Database)+" TO "+role+"; "+
			"-- then make the new role the owner of the tables, or have their owner create the publication",
		"role %s is a superuser, which is more than kafkasync needs", c.server.Role)
}

// checkSyncReplication warns of the wildcard, which lets any client become a synchronous standby.
// kafkasync itself avoids that: see ../confirm.go.
func checkSyncReplication(ctx context.Context, c *checker) {
	var standbys string
	err := c.conn.QueryRow(ctx, "SELECT current_setting('synchronous_standby_names')").Scan(&standbys)
	if c.failed(finding.SyncReplication, server.Classify(err, "reading the synchronous replication settings")) {
		return
	}

	if strings.Contains(standbys, "*") {
		c.Warnf(finding.SyncReplication,
			"another replication client can acknowledge commits that no standby has",
			"replace * with the application_name of each standby: "+c.server.AdviseSetting("synchronous_standby_names", "FIRST 1 (...)", ""),
			"any replication client can become a synchronous standby (synchronous_standby_names is %s)", standbys)
		return
	}

	c.Okf(finding.SyncReplication, "no other replication client can become a synchronous standby")
}

func checkClock(ctx context.Context, c *checker) {
	var clock source.Clock
	if err := server.ObserveClock(ctx, c.conn, &clock); c.failed(finding.PostgresClock, err) {
		return
	}
	c.CheckClock(finding.PostgresClock, "the server", clock.Offset())
}

// adviseWALRetention returns the advice to set max_slot_wal_keep_size.
func (c *checker) adviseWALRetention(megabytes int, remark string) string {
	return c.server.AdviseSetting("max_slot_wal_keep_size", strconv.Itoa(megabytes), "the size is in MB; "+remark)
}
