package server

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

// CommitPollInterval is the pause between two questions about which transactions are committed.
const CommitPollInterval = 100 * time.Millisecond

// QueryLastCommittedPosition returns how far the server has committed, which may be before the end
// of its binlog.
func (c *Session) QueryLastCommittedPosition(ctx context.Context) (s binlog.Committed, err error) {
	const operation = "checking which transactions the server has committed"

	if !c.MariaDB {
		s.Set, err = QueryValue(ctx, c, operation, "SELECT @@global.gtid_executed", gtid.ParseSet)
		return s, err
	}

	status, err := c.QueryGlobals(ctx, operation, "STATUS", "Binlog_snapshot_file", "Binlog_snapshot_position")
	if err != nil {
		return s, err
	}

	if _, s.File, err = binlog.SplitFileName(status["binlog_snapshot_file"]); err == nil {
		s.Offset, err = strconv.ParseUint(status["binlog_snapshot_position"], 10, 64)
	}
	if err != nil {
		return s, fmt.Errorf("%s: %w", operation, err)
	}

	if s.File != c.binlogFile {
		// MariaDB can report a new Binlog_snapshot_file while the old file's last transactions are
		// still waiting for a replica, and so are not committed. Query the end of the binlog, which
		// blocks until they commit.
		if _, err := c.BinlogEnd(ctx); err != nil {
			return s, err
		}
		c.binlogFile = s.File
	}

	return s, nil
}

// QueryCommittingGTIDs lists the transactions that have a GTID but are not committed yet. MySQL
// shows them as "uuid:7#12:8#13, uuid:tag:9#14", where the numbers after # are session ids.
func (c *Session) QueryCommittingGTIDs(ctx context.Context) ([]string, error) {
	owned, err := QueryRow[string](ctx, c, "checking which transactions are being committed", "SELECT @@global.gtid_owned")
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
func (c *Session) QuerySemiSyncCounters(ctx context.Context) (a SemiSyncCounters, err error) {
	const operation = "checking which transactions are waiting for a replica"

	status, err := c.QueryGlobals(ctx, operation, "STATUS",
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
