package server

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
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

	rows, err := c.QueryStrings(ctx, "identifying the server",
		"SELECT "+who+", @@global.read_only, "+gtidMode+", @@global.lower_case_table_names, @@global.log_bin, CURRENT_USER(), "+
			"CONNECTION_ID(), CONCAT_WS(':', @@hostname, @@port)")
	if err != nil {
		return err
	}

	found := c.Server
	row := rows[0]
	found.Identity = row[0]
	found.ReadOnly = IsReadOnly(row[1])
	found.GTID = row[2] == "ON"
	found.LowerCaseNames = row[3] != "0"
	found.User = quoteUser(row[5])
	found.Thread = row[6]

	if row[4] != "1" && needsBinlog {
		return faults.NewRetryableFault(fmt.Sprintf("the server at %s writes no binary log", found.Host), fixNoBinlog)
	}

	if d.MariaDB {
		sum := sha256.Sum256([]byte(found.Identity))
		copy(found.UUID[:], sum[:])
	} else {
		if found.UUID, err = gtid.ParseUUID(found.Identity); err != nil {
			return fmt.Errorf("identifying the server: server_uuid: %w", err)
		}
		found.Identity += "/" + row[7] // a copy of the disk has the same server_uuid
	}

	c.Server = found
	return nil
}

// quoteUser quotes the result of CURRENT_USER() for SQL that is shown to an operator. GRANT needs
// the host that the user was created with.
func quoteUser(user string) string {
	at := strings.LastIndexByte(user, '@')
	return quoteForDisplay(user[:at]) + "@" + quoteForDisplay(user[at+1:])
}

// IsReadOnly parses read_only. The value is a boolean or, in MariaDB 12 and later, one of OFF, ON,
// NO_LOCK and NO_LOCK_NO_ADMIN, of which only OFF allows writes.
func IsReadOnly(readOnly string) bool {
	return readOnly != "" && readOnly != "0" && !strings.EqualFold(readOnly, "OFF")
}

// RequireFlavour returns a fault if the server is not of the flavour that the config file names.
func (s Info) RequireFlavour() error {
	is := MySQL
	if strings.Contains(s.version, "MariaDB") {
		is = MariaDB
	}

	if is == s.Flavour {
		return nil
	}

	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  fmt.Sprintf("the server is %s %s", map[string]string{MySQL: "MySQL", MariaDB: "MariaDB"}[is], s.version),
		Fix:   fmt.Sprintf("write %s: instead of %s: under source in the config file", is, s.Flavour),
	}
}

// BinlogStatusSQL returns the statement that shows where the binlog ends. MySQL renamed it in 8.2,
// and dropped the old name in 8.4.
func (s Info) BinlogStatusSQL() string {
	if order, ok := compareVersion(s.version, 8, 2); s.Flavour == MariaDB || ok && order < 0 {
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

// CurrentPosition returns the end of the server's binlog as a position at which reading can start.
func (c *Session) CurrentPosition(ctx context.Context) (binlog.Position, error) {
	switch {
	case c.MariaDB:
		at, err := QueryValue(ctx, c, "reading the current binlog position", "SELECT @@global.gtid_binlog_pos", gtid.ParseMariaPosition)
		return binlog.Position{Kind: binlog.KindMariaDB, Maria: at}, err
	case c.Server.GTID:
		at, err := QueryValue(ctx, c, "reading the current binlog position", "SELECT @@global.gtid_executed", gtid.ParseSet)
		return binlog.Position{Kind: binlog.KindMySQL, Set: at}, err
	default:
		end, err := c.BinlogEnd(ctx)
		if err == nil && end.Offset > math.MaxUint32 {
			err = fmt.Errorf("the binlog file %s is larger than 4 GiB; run FLUSH BINARY LOGS so that reading can begin in a new file", end.File)
		}
		return binlog.Position{Kind: binlog.KindFile, File: binlog.FilePosition{Server: c.Server.UUID, File: end.File, Offset: uint32(end.Offset)}}, err
	}
}

// QueryPurgedGTIDs returns gtid_purged: the transactions that MySQL has executed but that are not
// in any binlog file. Either the files were purged, or a restored dump ran SET GLOBAL gtid_purged.
// MariaDB has no equivalent.
func (c *Session) QueryPurgedGTIDs(ctx context.Context) (gtid.Set, error) {
	if c.MariaDB {
		return gtid.Set{}, nil
	}
	return QueryValue(ctx, c, "reading the purged GTIDs", "SELECT @@global.gtid_purged", gtid.ParseSet)
}

// BinlogEnd returns the server's current binlog file and offset.
func (c *Session) BinlogEnd(ctx context.Context) (end binlog.TransactionEnd, err error) {
	const operation = "reading the current binlog position"

	rows, err := c.QueryStrings(ctx, operation, c.Server.BinlogStatusSQL())
	if err != nil {
		return end, err
	}
	if len(rows) == 0 || len(rows[0]) < 2 {
		return end, errors.New(operation + ": the server reports no binlog position")
	}

	end.File = rows[0][0]
	end.Offset, err = strconv.ParseUint(rows[0][1], 10, 64)
	return end, Classify(err, operation)
}

// BinlogFiles lists the files of the binlog with their sizes.
func (c *Session) BinlogFiles(ctx context.Context) ([]binlog.File, error) {
	rows, err := c.QueryStrings(ctx, "listing the binlog files", "SHOW BINARY LOGS")
	if err != nil {
		return nil, err
	}

	files := make([]binlog.File, len(rows))
	for i, row := range rows {
		size, err := strconv.ParseUint(row[1], 10, 64)
		if err != nil {
			return nil, fmt.Errorf("listing the binlog files: %w", err)
		}
		files[i] = binlog.File{Name: row[0], Size: size}
	}

	return files, nil
}

// BinlogContains reports whether the server's binlog contains everything up to end, the end of
// another server's binlog.
func (c *Session) BinlogContains(ctx context.Context, end binlog.Position) (bool, error) {
	if c.MariaDB {
		lacks, _, _, err := c.MissingGTIDs(ctx, end.Maria)
		return len(lacks) == 0, err
	}

	own, err := c.CurrentPosition(ctx)
	return own.HasReached(end), err
}

// MissingGTIDs returns the GTIDs in a position that MariaDB's binlog lacks. history is the server's
// gtid_binlog_state, and replicated is its gtid_slave_pos.
func (c *Session) MissingGTIDs(ctx context.Context, at gtid.MariaPosition) (ids []gtid.MariaID, history gtid.MariaHistory, replicated gtid.MariaPosition, err error) {
	rows, err := c.QueryStrings(ctx, "reading the binlog's GTID state", "SELECT @@global.gtid_binlog_state, @@global.gtid_slave_pos, @@global.log_slave_updates")
	if err != nil {
		return nil, history, replicated, err
	}

	if history, err = gtid.ParseMariaHistory(rows[0][0]); err != nil {
		return nil, history, replicated, fmt.Errorf("reading the binlog's GTID state: %w", err)
	}
	if replicated, err = gtid.ParseMariaPosition(rows[0][1]); err != nil {
		return nil, history, replicated, fmt.Errorf("reading the server's replication position: %w", err)
	}

	// A GTID is not missing if it is the last one replicated in its domain (gtid_slave_pos). The
	// server can stream from that GTID even if its binlog lacks it, as after a restore from a
	// backup or when replicated changes are not logged. If gtid_slave_pos is further ahead, the
	// GTID is missing: the pipeline needs the transactions in between, and the binlog lacks them.
	unlogged := rows[0][2] == "0"
	ids = slices.DeleteFunc(history.UnknownGTIDs(at), func(id gtid.MariaID) bool {
		return (unlogged || !history.HasDomain(id.Domain)) && replicated.IsNewestInDomain(id)
	})

	return ids, history, replicated, nil
}

// ReplicationStatusQueries returns the statements that show a server's replication status and its
// binlog readers. MySQL 8.0.22 introduced SHOW REPLICA STATUS and SHOW REPLICAS; MySQL 8.4 removed
// the older statements.
func (s Info) ReplicationStatusQueries() (status, readers string) {
	switch order, ok := compareVersion(s.version, 8, 1); {
	case s.Flavour == MariaDB:
		// Without ALL, named (multi-source) connections are omitted.
		return "SHOW ALL REPLICAS STATUS", "SHOW REPLICA HOSTS"
	case ok && order >= 0:
		return "SHOW REPLICA STATUS", "SHOW REPLICAS"
	default:
		return "SHOW SLAVE STATUS", "SHOW SLAVE HOSTS"
	}
}
