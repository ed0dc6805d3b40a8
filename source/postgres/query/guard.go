package query

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/source"
)

// execGuarded runs the statements that add queues, in one round trip. It checks the commits first,
// and returns source.ErrNotVisible unless the statements see them. See source.Guard.
func execGuarded(ctx context.Context, conn *pgx.Conn, commits []source.Commit, add func(*pgconn.Batch)) (*pgconn.MultiResultReader, error) {
	var batch pgconn.Batch
	if len(commits) > 0 {
		batch.ExecParams(txSnapshotSQL, nil, nil, nil, nil)
	}
	add(&batch)

	results := conn.PgConn().ExecBatch(ctx, &batch)
	if len(commits) == 0 || results.NextResult() && showsCommits(results.ResultReader().Read(), commits) {
		return results, nil
	}

	// An error of the statements does not count: an outdated row may have caused it.
	if err := results.Close(); conn.IsClosed() {
		return nil, cmp.Or(err, source.ErrNotVisible)
	}
	return nil, source.ErrNotVisible
}

// showsCommits reports whether a result of txSnapshotSQL proves the commits visible.
func showsCommits(result *pgconn.Result, commits []source.Commit) bool {
	if result.Err != nil || len(result.Rows) != 1 {
		return false
	}
	row := result.Rows[0]
	snapshot, err := parseTxSnapshot(string(row[0]), string(row[1]), string(row[2]))
	return err == nil && snapshot.sees(commits)
}
