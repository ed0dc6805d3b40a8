package server

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/source/faults"
)

// Info identifies a server, and holds the properties that matter for reading its binlog.
type Info struct {
	Host           string      // host:port, as in the URL
	Flavour        string      // MySQL or MariaDB
	Login          string      // the user in the URL
	TLS            *tls.Config // nil without TLS
	Identity       string      // unique among servers
	UUID           gtid.UUID   // derived from identity on MariaDB, which has no server UUID
	Thread         string      // the ID of the connection that has identified the server
	version        string
	User           string // the current user, quoted for SQL: 'cdc'@'%'
	ReadOnly       bool
	GTID           bool // every transaction has a GTID
	LowerCaseNames bool // table names are stored in lower case
}

// Identify completes c.server with the server's identity and settings. It fails if the server
// has the wrong flavour, or if it writes no binlog and is not the read replica.
func (d *Dialer) Identify(ctx context.Context, c *Session) error {
	return d.identify(ctx, c, !d.isReadReplica)
}

func (d *Dialer) identify(ctx context.Context, c *Session, needsBinlog bool) error {
	if err := c.Server.RequireFlavour(); err != nil {
		return err
	}

	who := "@@global.server_uuid"
	gtidMode := "@@global.gtid_mode"
	if d.MariaDB {
		who = "CONCAT_WS('/', @@global.server_id, @@hostname, @@port, @@datadir)"
		gtidMode = "'ON'"
	}

	row, err := QueryRow[struct {
		Identity, ReadOnly    string
		GTID                  bool
		LowerCaseNames        int
		WritesBinlog          bool
		User, Thread, Address string
	}](ctx, c, "identifying the server",
		"SELECT "+who+", @@global.read_only, "+gtidMode+", @@global.lower_case_table_names, @@global.log_bin, CURRENT_USER(), "+
			"CONNECTION_ID(), CONCAT_WS(':', @@hostname, @@port)")
	if err != nil {
		return err
	}

	found := c.Server
	found.Identity = row.Identity
	found.ReadOnly = IsReadOnly(row.ReadOnly)
	found.GTID = row.GTID
	found.LowerCaseNames = row.LowerCaseNames != 0
	found.User = quoteUser(row.User)
	found.Thread = row.Thread

	if !row.WritesBinlog && needsBinlog {
		return faults.NewRetryableFault(fmt.Sprintf("the server at %s writes no binary log", found.Host), fixNoBinlog)
	}

	if d.MariaDB {
		sum := sha256.Sum256([]byte(found.Identity))
		copy(found.UUID[:], sum[:])
	} else {
		if found.UUID, err = gtid.ParseUUID(found.Identity); err != nil {
			return fmt.Errorf("identifying the server: server_uuid: %w", err)
		}
		found.Identity += "/" + row.Address // a copy of the disk has the same server_uuid
	}

	c.Server = found
	return nil
}

// quoteUser quotes the result of CURRENT_USER() for SQL that is shown to an operator. GRANT needs
// the host that the user was created with.
func quoteUser(user string) string {
	at := strings.LastIndexByte(user, '@')
	return quote.MySQLAccount(user[:at], user[at+1:])
}

// IsReadOnly parses read_only. The value is a boolean or, in MariaDB 12 and later, one of OFF, ON,
// NO_LOCK and NO_LOCK_NO_ADMIN, of which only OFF allows writes.
func IsReadOnly(readOnly string) bool {
	return readOnly != "" && readOnly != "0" && !strings.EqualFold(readOnly, "OFF")
}

// RequireFlavour returns a fault if the server is not of the flavour that the config file names.
func (i Info) RequireFlavour() error {
	is := MySQL
	if strings.Contains(i.version, "MariaDB") {
		is = MariaDB
	}

	if is == i.Flavour {
		return nil
	}

	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  fmt.Sprintf("the server is %s %s", map[string]string{MySQL: "MySQL", MariaDB: "MariaDB"}[is], i.version),
		Fix:   fmt.Sprintf("write %s: instead of %s: under source in the config file", is, i.Flavour),
	}
}

// BinlogStatusSQL returns the statement that shows where the binlog ends. MySQL renamed it in 8.2,
// and dropped the old name in 8.4.
func (i Info) BinlogStatusSQL() string {
	if order, ok := compareVersion(i.version, 8, 2); i.Flavour == MariaDB || ok && order < 0 {
		return "SHOW MASTER STATUS"
	}
	return "SHOW BINARY LOG STATUS"
}

// compareVersion compares a server version with major.minor, like cmp.Compare. ok is false if the
// version is malformed.
func compareVersion(version string, major, minor int) (order int, ok bool) {
	parts := strings.SplitN(version, ".", 3)
	if len(parts) < 2 {
		return 0, false
	}

	hasMajor, majorErr := strconv.Atoi(parts[0])
	hasMinor, minorErr := strconv.Atoi(parts[1])

	order = cmp.Or(cmp.Compare(hasMajor, major), cmp.Compare(hasMinor, minor))
	return order, majorErr == nil && minorErr == nil
}

// ReplicationStatusQueries returns the statements that show a server's replication status and its
// binlog readers. MySQL 8.0.22 introduced SHOW REPLICA STATUS and SHOW REPLICAS; MySQL 8.4 removed
// the older statements.
func (i Info) ReplicationStatusQueries() (status, readers string) {
	switch order, ok := compareVersion(i.version, 8, 1); {
	case i.Flavour == MariaDB:
		// Without ALL, named (multi-source) connections are omitted.
		return "SHOW ALL REPLICAS STATUS", "SHOW REPLICA HOSTS"
	case ok && order >= 0:
		return "SHOW REPLICA STATUS", "SHOW REPLICAS"
	default:
		return "SHOW SLAVE STATUS", "SHOW SLAVE HOSTS"
	}
}
