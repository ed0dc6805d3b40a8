package mysql

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// AwaitOpenTransactions implements source.Reader. It waits for the transactions that were sent to
// binlog readers but are not yet visible to other sessions. The wait is short, unless
// semi-synchronous replication is waiting for a replica. Later transactions need no wait, because
// they are read from the binlog in full.
func (r *reader) AwaitOpenTransactions(ctx context.Context) error {
	err := r.connect(ctx)
	if err == nil {
		err = r.awaitPendingCommits(ctx)
	}
	if err != nil {
		r.disconnect()
	}
	return r.dialer.withPipelineName(err)
}

func (r *reader) awaitPendingCommits(ctx context.Context) error {
	c := r.session
	// The wait has no timeout, so each query needs one in case the connection is silent.
	const timeout = 3 * queryTimeout
	first, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var settled func(context.Context) (bool, error)
	switch {
	case r.session.mariaDB():
		file, at, err := c.binlogEnd(first)
		if err != nil {
			return err
		}
		last := &transactionEnd{at: position{kind: kindMariaDB}, file: file, offset: at}
		settled = func(ctx context.Context) (bool, error) {
			done, err := c.queryLastCommittedPosition(ctx)
			return done.includes(last), err
		}
	case c.server.gtid:
		before, err := c.queryCommittingGTIDs(first)
		if err != nil {
			return err
		}
		settled = func(ctx context.Context) (bool, error) {
			now, err := c.queryCommittingGTIDs(ctx)
			return !slices.ContainsFunc(before, func(id string) bool { return slices.Contains(now, id) }), err
		}
	default:
		before, err := c.querySemiSyncCounters(first)
		if err != nil {
			return err
		}
		settled = func(ctx context.Context) (bool, error) {
			now, err := c.querySemiSyncCounters(ctx)
			return now.allFinishedSince(before), err
		}
	}
	for {
		poll, cancel := context.WithTimeout(ctx, timeout)
		done, err := settled(poll)
		cancel()
		if done || err != nil {
			return err
		}
		if !wait.For(ctx, commitPollInterval) {
			return context.Cause(ctx)
		}
	}
}

// queryCommittingGTIDs lists the transactions that have a GTID but are not committed yet. MySQL
// shows them as "uuid:7#12:8#13, uuid:tag:9#14", where the numbers after # are session ids.
func (c *session) queryCommittingGTIDs(ctx context.Context) ([]string, error) {
	rows, err := c.queryStrings(ctx, "checking which transactions are being committed", "SELECT @@global.gtid_owned")
	if err != nil {
		return nil, err
	}
	var ids []string
	for group := range strings.SplitSeq(rows[0][0], ",") {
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

// semiSyncCounters counts the transactions that are waiting for a replica, and those that have
// finished waiting.
type semiSyncCounters struct{ waiting, ended int }

// allFinishedSince compares c with an earlier reading of the counters (before). It reports whether
// all transactions that were in the binlog at that time have finished waiting for a replica. If n
// commit groups were waiting then, n+1 must have finished, because one more group may already have
// been in the binlog, queued behind the others.
func (c semiSyncCounters) allFinishedSince(before semiSyncCounters) bool {
	return c.waiting == 0 || c.ended > before.ended+before.waiting
}

// querySemiSyncCounters reads the semi-sync counters. Without GTIDs, they are MySQL's only evidence
// of transactions that are logged but not committed.
func (c *session) querySemiSyncCounters(ctx context.Context) (a semiSyncCounters, err error) {
	const operation = "checking which transactions are waiting for a replica"
	counts := map[string]*int{
		"Rpl_semi_sync_source_wait_sessions": &a.waiting, "Rpl_semi_sync_source_yes_tx": &a.ended, "Rpl_semi_sync_source_no_tx": &a.ended,
		"Rpl_semi_sync_master_wait_sessions": &a.waiting, "Rpl_semi_sync_master_yes_tx": &a.ended, "Rpl_semi_sync_master_no_tx": &a.ended,
	}
	rows, err := c.queryStrings(ctx, operation, "SHOW GLOBAL STATUS WHERE Variable_name IN ('"+strings.Join(slices.Sorted(maps.Keys(counts)), "', '")+"')")
	for _, row := range rows {
		n, err := strconv.Atoi(row[1])
		if err != nil {
			return a, fmt.Errorf("%s: %w", operation, err)
		}
		*counts[row[0]] += n
	}
	return a, err
}
