package mysql

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/go-mysql-org/go-mysql/client"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/gtid"
	"github.com/kafkasync/kafkasync/source/faults"
)

// server identifies a server, and holds the properties that matter for reading its log.
type server struct {
	host     string      // as the URL names it, with the port
	secure   *tls.Config // of its connections; nil: none
	identity string      // differs from that of any other server
	uuid     gtid.UUID   // of a MariaDB, which has none: made from its identity
	version  string
	user     string // who we are there, as a statement names it: 'cdc'@'%'
	readOnly bool
	gtid     bool // every transaction has one
	folds    bool // names of tables are kept in lower case
}

// identify reads the identity and the settings of a server. It fails if the server's log cannot be read.
func (s *Source) identify(ctx context.Context, conn *client.Conn, host string) (server, error) {
	found := server{host: host, version: conn.GetServerVersion()}
	if err := s.requireFlavour(found.version); err != nil {
		return server{}, err
	}
	who, gtidMode := "@@global.server_uuid", "@@global.gtid_mode"
	if s.mariaDB() {
		who, gtidMode = "CONCAT_WS('/', @@global.server_id, @@hostname, @@port, @@datadir)", "'ON'"
	}
	rows, err := askTexts(ctx, conn, "identifying the server",
		"SELECT "+who+", @@global.read_only, "+gtidMode+", @@global.lower_case_table_names, @@global.log_bin, CURRENT_USER()")
	if err != nil {
		return server{}, err
	}
	row := rows[0]
	found.identity, found.readOnly, found.gtid, found.folds, found.user = row[0], refusesWrites(row[1]), row[2] == "ON", row[3] != "0", quoteUser(row[5])
	if row[4] != "1" {
		return server{}, &kafkasync.Fault{
			Class: kafkasync.Wait, What: fmt.Sprintf("the server at %s writes no binary log", host),
			Fix: fixNoLog,
		}
	}
	if s.mariaDB() {
		sum := sha256.Sum256([]byte(found.identity))
		copy(found.uuid[:], sum[:])
		return found, nil
	}
	if found.uuid, err = gtid.ParseUUID(found.identity); err != nil {
		return server{}, fmt.Errorf("identifying the server: server_uuid: %w", err)
	}
	return found, nil
}

// quoteUser quotes a user of CURRENT_USER() for a person to type. GRANT needs the host that the user was created with.
func quoteUser(user string) string {
	at := strings.LastIndexByte(user, '@')
	return quoteSQL(user[:at]) + "@" + quoteSQL(user[at+1:])
}

// refusesWrites reads the value of read_only: a boolean, or from MariaDB 12 on a word, of which OFF alone allows
// writes (ON, NO_LOCK and NO_LOCK_NO_ADMIN do not).
func refusesWrites(readOnly string) bool {
	return readOnly != "" && readOnly != "0" && !strings.EqualFold(readOnly, "OFF")
}

func (s *Source) requireFlavour(version string) error {
	is := MySQL
	if strings.Contains(version, "MariaDB") {
		is = MariaDB
	}
	if is == s.cfg.Flavour {
		return nil
	}
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("the server is %s %s", map[string]string{MySQL: "MySQL", MariaDB: "MariaDB"}[is], version),
		Fix: fmt.Sprintf("write %s: instead of %s: under source in the config file", is, s.cfg.Flavour),
	}
}

// showStatus returns the statement that shows where the log ends. MySQL renamed it in 8.2, and dropped the old name in
// 8.4.
func (s server) showStatus(mariaDB bool) string {
	if mariaDB || s.before(8, 2) {
		return "SHOW MASTER STATUS"
	}
	return "SHOW BINARY LOG STATUS"
}

// before reports whether a MySQL is older than a version.
func (s server) before(major, minor int) bool {
	parts := strings.SplitN(s.version, ".", 3)
	if len(parts) < 2 {
		return false
	}
	has, err := strconv.Atoi(parts[0])
	hasMinor, minorErr := strconv.Atoi(parts[1])
	return err == nil && minorErr == nil && (has < major || has == major && hasMinor < minor)
}

// end returns where the log of the server ends, as a position that reading can begin at.
func (c *session) end(ctx context.Context, mariaDB bool) (place, error) {
	switch {
	case mariaDB:
		text, err := c.askTexts(ctx, "reading the current binlog position", "SELECT @@global.gtid_binlog_pos")
		if err != nil {
			return place{}, err
		}
		at, err := gtid.ParseMariaPosition(text[0][0])
		return place{kind: kindMariaDB, maria: at}, err
	case c.server.gtid:
		text, err := c.askTexts(ctx, "reading the current binlog position", "SELECT @@global.gtid_executed")
		if err != nil {
			return place{}, err
		}
		at, err := gtid.ParseSet(text[0][0])
		return place{kind: kindMySQL, set: at}, err
	default:
		file, at, err := c.logEnd(ctx, mariaDB)
		if err == nil && at > 1<<32-1 {
			err = fmt.Errorf("the binlog file %s is larger than 4 GiB; run FLUSH BINARY LOGS so that reading can begin in a new file", file)
		}
		return place{kind: kindFile, file: offset{c.server.uuid, file, uint32(at)}}, err
	}
}

// purged returns what a MySQL has executed and has in no log: it has deleted these files, or a restored dump has added the GTIDs
// with SET GLOBAL gtid_purged. A MariaDB tells nothing of the kind.
func (c *session) purged(ctx context.Context, mariaDB bool) (gtid.Set, error) {
	if mariaDB {
		return gtid.Set{}, nil
	}
	const doing = "reading the purged GTIDs"
	text, err := c.askTexts(ctx, doing, "SELECT @@global.gtid_purged")
	if err != nil {
		return gtid.Set{}, err
	}
	set, err := gtid.ParseSet(text[0][0])
	if err != nil {
		return gtid.Set{}, fmt.Errorf("%s: %w", doing, err)
	}
	return set, nil
}

// logEnd returns the file that the server writes its log to, and how far it is.
func (c *session) logEnd(ctx context.Context, mariaDB bool) (file string, at uint64, err error) {
	rows, err := c.askTexts(ctx, "reading the current binlog position", c.server.showStatus(mariaDB))
	if err != nil {
		return "", 0, err
	}
	if len(rows) == 0 || len(rows[0]) < 2 {
		return "", 0, fmt.Errorf("reading the current binlog position: the server reports no binlog position")
	}
	at, err = strconv.ParseUint(rows[0][1], 10, 64)
	if err != nil {
		return "", 0, fmt.Errorf("reading the current binlog position: %w", err)
	}
	return rows[0][0], at, nil
}

// role is what a server does beside others.
type role struct {
	readOnly bool
	semiSync bool   // it waits for a replica to have a transaction before it commits
	unlogged string // the setting by which the server keeps out of its log what it applies of other servers; "" if it logs that
	applies  bool   // it applies changes of others now, and does not log them: as a replica, or in a Galera cluster
}

// role asks for the role of a server.
func (c *session) role(ctx context.Context, mariaDB bool) (r role, err error) {
	rows, err := c.askTexts(ctx, "checking whether the server is a primary", `SHOW GLOBAL VARIABLES WHERE Variable_name IN
		('read_only', 'rpl_semi_sync_source_enabled', 'rpl_semi_sync_master_enabled', 'log_replica_updates', 'log_slave_updates')`)
	if err != nil {
		return role{}, err
	}
	for _, row := range rows {
		switch row[0] {
		case "read_only":
			r.readOnly = refusesWrites(row[1])
		case "log_replica_updates", "log_slave_updates": // newer MySQLs have both
			if row[1] == "OFF" && r.unlogged == "" {
				r.unlogged = row[0]
			}
		default:
			r.semiSync = r.semiSync || row[1] == "ON"
		}
	}
	switch {
	case r.unlogged == "":
	case mariaDB:
		r.applies, err = c.appliesOnMariaDB(ctx)
	default:
		if r.applies, err = c.replicates(ctx); denied(err) { // such a user can read the log, but learns of nothing that is missing in it
			r.unlogged, err = "", nil
		}
	}
	return r, err
}

// replicates reports whether a MySQL applies the changes of others.
func (c *session) replicates(ctx context.Context) (bool, error) {
	statement, _ := replicaStatements(false, facts{version: c.server.version})
	result, err := ask(ctx, c.conn, "checking whether the server is a replica", statement)
	if err != nil || result.Resultset == nil {
		return false, err
	}
	for i := range result.RowNumber() {
		for _, column := range []string{"Replica_SQL_Running", "Slave_SQL_Running"} { // one of them, by version
			if running, err := result.GetStringByName(i, column); err == nil && running == "Yes" {
				return true, nil
			}
		}
	}
	return false, nil
}

// appliesOnMariaDB is replicates for a MariaDB, also in a Galera cluster. Everybody may see these counters, unlike SHOW REPLICA STATUS.
func (c *session) appliesOnMariaDB(ctx context.Context) (bool, error) {
	rows, err := c.askTexts(ctx, "checking whether the server is a replica",
		"SHOW GLOBAL STATUS WHERE Variable_name IN ('Slaves_running', 'wsrep_cluster_size')")
	return slices.ContainsFunc(rows, func(row []string) bool { return countsOthers(row[0], row[1]) }), err
}

// countsOthers reports whether a counter of a MariaDB shows that it applies the changes of other servers: a running thread of a
// replica, or a Galera cluster, in which it counts itself.
func countsOthers(counter, value string) bool {
	n, err := strconv.Atoi(value)
	return err == nil && (n > 1 || n == 1 && counter == "Slaves_running")
}

// idle reports whether nothing would ever come from a server: applications cannot write on it, and it does not log what it applies.
func (r role) idle() bool { return r.applies && r.readOnly }

// unloggedFault returns the fault for a server that applies the changes of others and does not log them.
func unloggedFault(host, setting string) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("the server at %s replicates changes from other servers but does not write them to "+
			"its binlog: %s is OFF", host, setting),
		Risk: "the replicated changes", Fix: inFile(setting+"=ON") + ", or read from the primary" + thenBackfill,
	}
}

// thenBackfill ends each fix for a server that does not log what it applies: what it has applied until then stays missing.
const thenBackfill = "; then publish the missing changes: kafkasync backfill start " + faults.Pipeline + " --table TABLE"

// notePartly keeps for the status whether changes of other servers are missing, and logs it once.
func (s *Source) notePartly(ctx context.Context, host string, r role) {
	var why error
	if r.applies {
		why = s.explain(unloggedFault(host, r.unlogged))
	}
	if was := s.partly.Swap(&why); why != nil && (was == nil || *was == nil || (*was).Error() != why.Error()) {
		s.log.WarnContext(ctx, "changes replicated from other servers are missing from the binlog", "err", why)
	}
}

// neverLogged reports whether a MySQL has never logged the transactions that its log lacks after a place: they are of others, and it does
// not log those. That is only known of the server that was read up to there. On another one, they may be what was to be read next.
func (c *session) neverLogged(ctx context.Context, at place, gone gtid.Set) (bool, error) {
	if at.readOn != c.server.uuid || gone.Names(c.server.uuid) {
		return false, nil
	}
	r, err := c.role(ctx, false)
	return r.unlogged != "", err
}

// withUnlogged adds to a place what a MySQL has applied and not logged, without which it would refuse to send its log. The position gets
// it from takePurged.
func (c *session) withUnlogged(ctx context.Context, r role, at place) (place, error) {
	if r.unlogged == "" || at.kind != kindMySQL {
		return at, nil
	}
	purged, err := c.purged(ctx, false)
	if err != nil || purged.Minus(at.set).Names(c.server.uuid) { // its own are needed
		return at, err
	}
	at.set = at.set.Union(purged)
	return at, nil
}
