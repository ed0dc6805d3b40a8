package backfill

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// AwaitOpenTransactions implements source.Reader. It waits for the transactions that were sent to
// binlog readers but are not yet visible to other sessions. The wait is short, unless
// semi-synchronous replication is waiting for a replica. Later transactions need no wait, because
// they are read from the binlog in full.
func (r *Reader) AwaitOpenTransactions(ctx context.Context) error {
	err := r.Connect(ctx)
	if err == nil {
		err = r.awaitPendingCommits(ctx)
	}
	if err != nil {
		r.disconnect()
	}

	return r.dialer.WithPipelineName(err)
}

func (r *Reader) awaitPendingCommits(ctx context.Context) error {
	c := r.Session

	// The wait has no timeout, so each query needs one in case the connection is silent.
	const timeout = 3 * server.QueryTimeout
	first, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	var settled func(context.Context) (bool, error)
	switch {
	case c.MariaDB:
		last, err := c.BinlogEnd(first)
		if err != nil {
			return err
		}
		settled = func(ctx context.Context) (bool, error) {
			done, err := c.QueryLastCommittedPosition(ctx)
			return done.Includes(&last), err
		}

	case c.Server.GTID:
		before, err := c.QueryCommittingGTIDs(first)
		if err != nil {
			return err
		}
		settled = func(ctx context.Context) (bool, error) {
			now, err := c.QueryCommittingGTIDs(ctx)
			return !slices.ContainsFunc(before, func(id string) bool { return slices.Contains(now, id) }), err
		}

	default:
		before, err := c.QuerySemiSyncCounters(first)
		if err != nil {
			return err
		}
		settled = func(ctx context.Context) (bool, error) {
			now, err := c.QuerySemiSyncCounters(ctx)
			return now.AllFinishedSince(before), err
		}
	}

	for {
		poll, cancel := context.WithTimeout(ctx, timeout)
		done, err := settled(poll)
		cancel()
		if done || err != nil {
			return err
		}

		if !wait.For(ctx, server.CommitPollInterval) {
			return context.Cause(ctx)
		}
	}
}
