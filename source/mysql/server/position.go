package server

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

// CurrentPosition returns the end of the server's binlog as a position at which reading can start.
func (sess *Session) CurrentPosition(ctx context.Context) (binlog.Position, error) {
	switch {
	case sess.MariaDB:
		at, err := QueryValue(ctx, sess, "reading the current binlog position", "SELECT @@global.gtid_binlog_pos", gtid.ParseMariaPosition)
		return binlog.Position{Kind: binlog.KindMariaDB, Maria: at}, err
	case sess.Server.GTID:
		at, err := QueryValue(ctx, sess, "reading the current binlog position", "SELECT @@global.gtid_executed", gtid.ParseSet)
		return binlog.Position{Kind: binlog.KindMySQL, Set: at}, err
	default:
		end, err := sess.BinlogEnd(ctx)
		if err == nil && end.Offset > math.MaxUint32 {
			err = fmt.Errorf("the binlog file %s is larger than 4 GiB; run FLUSH BINARY LOGS so that reading can begin in a new file", end.File)
		}

		at := binlog.FilePosition{Server: sess.Server.UUID, File: end.File, Offset: uint32(end.Offset)}
		return binlog.Position{Kind: binlog.KindFile, File: at}, err
	}
}

// EndOfBinlog returns a position that includes every transaction which a query has seen so far.
//
// MySQL commits in three steps: it writes the binlog, commits in InnoDB, and moves the GTID from
// gtid_owned to gtid_executed. A transaction is visible after the second step, so its GTID may be
// in either variable. gtid_owned is read first, so that a GTID that moves between the two reads is
// not missed.
func (sess *Session) EndOfBinlog(ctx context.Context) (end binlog.Position, err error) {
	var owned gtid.Set
	if !sess.MariaDB && sess.Server.GTID {
		if owned, err = sess.queryOwnedGTIDs(ctx); err != nil {
			return end, err
		}
	}

	end, err = sess.CurrentPosition(ctx)
	end.Set = end.Set.Union(owned)
	return end, err
}

// queryOwnedGTIDs returns gtid_owned as a set.
func (sess *Session) queryOwnedGTIDs(ctx context.Context) (set gtid.Set, err error) {
	ids, err := sess.QueryCommittingGTIDs(ctx)
	if err != nil {
		return set, err
	}

	for i, id := range ids {
		ids[i], _, _ = strings.Cut(id, "#")
	}
	set, err = gtid.ParseSet(strings.Join(ids, ","))
	return set, Classify(err, "reading gtid_owned")
}

// QueryPurgedGTIDs returns gtid_purged: the transactions that MySQL has executed but that are not
// in any binlog file. Either the files were purged, or a restored dump ran SET GLOBAL gtid_purged.
// MariaDB has no equivalent.
func (sess *Session) QueryPurgedGTIDs(ctx context.Context) (gtid.Set, error) {
	if sess.MariaDB {
		return gtid.Set{}, nil
	}
	return QueryValue(ctx, sess, "reading the purged GTIDs", "SELECT @@global.gtid_purged", gtid.ParseSet)
}

// BinlogEnd returns the server's current binlog file and offset.
func (sess *Session) BinlogEnd(ctx context.Context) (end binlog.TransactionEnd, err error) {
	const operation = "reading the current binlog position"

	row, err := QueryRow[struct{ File, Offset string }](ctx, sess, operation, sess.Server.BinlogStatusSQL())
	if err != nil {
		return end, err
	}

	end.File = row.File
	end.Offset, err = strconv.ParseUint(row.Offset, 10, 64)
	return end, Classify(err, operation)
}

// BinlogFiles lists the files of the binlog with their sizes.
func (sess *Session) BinlogFiles(ctx context.Context) ([]binlog.File, error) {
	rows, err := Query[struct{ Name, Size string }](ctx, sess, "listing the binlog files", "SHOW BINARY LOGS")
	if err != nil {
		return nil, err
	}

	files := make([]binlog.File, len(rows))
	for i, row := range rows {
		size, err := strconv.ParseUint(row.Size, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("listing the binlog files: %w", err)
		}
		files[i] = binlog.File{Name: row.Name, Size: size}
	}

	return files, nil
}

// BinlogContains reports whether the server's binlog contains everything up to end, the end of
// another server's binlog.
func (sess *Session) BinlogContains(ctx context.Context, end binlog.Position) (bool, error) {
	if sess.MariaDB {
		state, err := sess.QueryMariaState(ctx)
		return err == nil && len(state.Missing(end.Maria)) == 0, err
	}

	own, err := sess.CurrentPosition(ctx)
	return own.HasReached(end), err
}

// MariaState says which transactions a MariaDB server has.
type MariaState struct {
	History    gtid.MariaHistory  // gtid_binlog_state
	Replicated gtid.MariaPosition // gtid_slave_pos
	unlogged   bool               // replicated changes stay out of the binlog
}

// QueryMariaState reads the GTID state of a MariaDB server.
func (sess *Session) QueryMariaState(ctx context.Context) (s MariaState, err error) {
	row, err := QueryRow[struct{ History, Replicated, Logs string }](ctx, sess, "reading the binlog's GTID state",
		"SELECT @@global.gtid_binlog_state, @@global.gtid_slave_pos, @@global.log_slave_updates")
	if err != nil {
		return s, err
	}

	if s.History, err = gtid.ParseMariaHistory(row.History); err != nil {
		return s, fmt.Errorf("reading the binlog's GTID state: %w", err)
	}
	if s.Replicated, err = gtid.ParseMariaPosition(row.Replicated); err != nil {
		return s, fmt.Errorf("reading the server's replication position: %w", err)
	}
	s.unlogged = row.Logs == "0"
	return s, nil
}

// Missing returns the GTIDs in a position that the binlog lacks.
//
// A GTID is not missing if it is the last one replicated in its domain (gtid_slave_pos). The server
// can stream from that GTID even if its binlog lacks it, as after a restore from a backup or when
// replicated changes are not logged. If gtid_slave_pos is further ahead, the GTID is missing: the
// pipeline needs the transactions in between, and the binlog lacks them.
func (s MariaState) Missing(at gtid.MariaPosition) []gtid.MariaID {
	return slices.DeleteFunc(s.History.UnknownGTIDs(at), func(id gtid.MariaID) bool {
		return (s.unlogged || !s.History.HasDomain(id.Domain)) && s.Replicated.IsNewestInDomain(id)
	})
}

// CommitPollInterval is the pause between two questions about which transactions are committed.
const CommitPollInterval = 100 * time.Millisecond

// QueryLastCommittedPosition returns how far the server has committed, which may be before the end
// of its binlog.
func (sess *Session) QueryLastCommittedPosition(ctx context.Context) (s binlog.Committed, err error) {
	const operation = "checking which transactions the server has committed"

	if !sess.MariaDB {
		s.Set, err = QueryValue(ctx, sess, operation, "SELECT @@global.gtid_executed", gtid.ParseSet)
		return s, err
	}

	status, err := sess.QueryGlobals(ctx, operation, "STATUS", "Binlog_snapshot_file", "Binlog_snapshot_position")
	if err != nil {
		return s, err
	}

	if _, s.File, err = binlog.SplitFileName(status["binlog_snapshot_file"]); err == nil {
		s.Offset, err = strconv.ParseUint(status["binlog_snapshot_position"], 10, 64)
	}
	if err != nil {
		return s, fmt.Errorf("%s: %w", operation, err)
	}

	if s.File != sess.binlogFile {
		// MariaDB can report a new Binlog_snapshot_file while the old file's last transactions are
		// still waiting for a replica, and so are not committed. Query the end of the binlog, which
		// blocks until they commit.
		if _, err := sess.BinlogEnd(ctx); err != nil {
			return s, err
		}
		sess.binlogFile = s.File
	}

	return s, nil
}

// QueryCommittingGTIDs lists the transactions that have a GTID but are not committed yet. MySQL
// shows them as "uuid:7#12:8#13, uuid:tag:9#14", where the numbers after # are session ids.
func (sess *Session) QueryCommittingGTIDs(ctx context.Context) ([]string, error) {
	owned, err := QueryRow[string](ctx, sess, "checking which transactions are being committed", "SELECT @@global.gtid_owned")
	if err != nil {
		return nil, err
	}

	var ids []string
	for group := range strings.SplitSeq(owned, ",") {
		source := ""
		for part := range strings.SplitSeq(strings.TrimSpace(group), ":") {
			if strings.Contains(part, "#") {
				ids = append(ids, source+part)
			} else {
				source += part + ":"
			}
		}
	}

	return ids, nil
}

// SemiSyncCounters counts the transactions that are waiting for a replica, and those that have
// finished waiting.
type SemiSyncCounters struct{ Waiting, Ended int }

// AllFinishedSince compares c with an earlier reading of the counters (before). It reports whether
// all transactions that were in the binlog at that time have finished waiting for a replica. If n
// commit groups were waiting then, n+1 must have finished, because one more group may already have
// been in the binlog, queued behind the others.
func (c SemiSyncCounters) AllFinishedSince(before SemiSyncCounters) bool {
	return c.Waiting == 0 || c.Ended > before.Ended+before.Waiting
}

// QuerySemiSyncCounters reads the semi-sync counters. Without GTIDs, they are MySQL's only evidence
// of transactions that are logged but not committed.
func (sess *Session) QuerySemiSyncCounters(ctx context.Context) (a SemiSyncCounters, err error) {
	const operation = "checking which transactions are waiting for a replica"

	status, err := sess.QueryGlobals(ctx, operation, "STATUS",
		"Rpl_semi_sync_master_no_tx", "Rpl_semi_sync_master_wait_sessions", "Rpl_semi_sync_master_yes_tx",
		"Rpl_semi_sync_source_no_tx", "Rpl_semi_sync_source_wait_sessions", "Rpl_semi_sync_source_yes_tx")
	for name, value := range status {
		n, err := strconv.Atoi(value)
		switch {
		case err != nil:
			return a, fmt.Errorf("%s: %w", operation, err)
		case strings.HasSuffix(name, "_wait_sessions"):
			a.Waiting += n
		default:
			a.Ended += n
		}
	}

	return a, err
}
