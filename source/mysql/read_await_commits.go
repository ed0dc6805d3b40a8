package mysql

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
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
		last := &binlog.TransactionEnd{At: binlog.Position{Kind: binlog.KindMariaDB}, File: file, Offset: at}
		settled = func(ctx context.Context) (bool, error) {
			done, err := c.queryLastCommittedPosition(ctx)
			return done.Includes(last), err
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
