package resume

import (
	"context"
	"errors"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// A server can lose the end of its binlog in a crash (with sync_binlog other than 1), a restore or
// a reset. It then reuses the lost GTIDs. Once its GTIDs pass the checkpoint again, nothing appears
// to be missing, and the transactions with reused GTIDs would never be read. So a gap (missed
// changes) is recorded while the GTIDs or the binlog files still show the loss.

// binlogLostError is the error for a server whose binlog once had certain transactions and has lost
// them, for example in a crash. Unlike a lagging replica, such a server will not catch up.
type binlogLostError struct {
	error

	domainsGone bool // the binlog has nothing left in the MariaDB GTID domains of those transactions
}

func (e *binlogLostError) Unwrap() error { return e.error }

func newBinlogLostError(fault error) error {
	return &binlogLostError{source.WrapInLostError(fault), false}
}

// recordGapsIfBinlogLost records a gap (missed changes) for all tables if err is a
// binlogLostError, and returns err. It does so once per position, because a waiting pipeline is
// restarted repeatedly.
func (r *Resumer) recordGapsIfBinlogLost(ctx context.Context, err error, memory source.PipelineState, at binlog.Position) error {
	if !errors.As(err, new(*binlogLostError)) || r.lostAt == at.Encode() {
		return err
	}

	if err := r.captured.RecordLostBinlog(ctx, memory, memory.CapturedTables(), at); err != nil {
		return err
	}

	r.lostAt = at.Encode()
	return err
}

// detectBinlogTruncation checks whether the server has lost the end of its binlog: its files end
// before the last transaction that was read from them. If so, it records missed changes for all
// tables, once per position.
//
// The server may reuse the lost GTIDs, so that new transactions seem to have been read already. A
// server reuses only its own GTIDs, so the check is skipped if the position contains none of them.
func (r *Resumer) detectBinlogTruncation(ctx context.Context, c *server.Session, memory source.PipelineState, at binlog.Position) error {
	read := binlog.SavedOrigin(memory)
	since := func(known source.Coverage) bool { return known.Since != at.Encode() }
	if read.File == "" || read.Server != c.Server.UUID || !slices.ContainsFunc(memory.CapturedTables(), since) {
		return nil
	}

	if own, err := positionHasLocalGTIDs(ctx, c, at); err != nil || !own {
		return err
	}

	files, err := c.BinlogFiles(ctx)
	if server.IsMissingPrivilege(err) {
		return nil
	}
	if err != nil || read.DescribeTruncation(files) == "" {
		return err
	}

	covered := memory.CapturedTables()
	for i := range covered {
		covered[i].Since = at.Encode()
	}

	return r.captured.RecordLostBinlog(ctx, memory, covered, at)
}

// RecoverFromLogLoss returns where reading resumes after a loss: at the end of the binlog. Nothing
// has to be prepared.
func (r *Resumer) RecoverFromLogLoss(ctx context.Context, earlier source.Position, memory source.PipelineState) (source.Position, error) {
	c, err := r.servers.connectAfterLogLoss(ctx, earlier, memory)
	if err != nil {
		return "", err
	}
	defer c.Close()

	end, err := c.CurrentPosition(ctx)
	if err != nil {
		return "", err
	}

	if err := r.dumps.VerifyReadable(ctx, c, end); source.IsLostLog(err) {
		return "", faults.NewRetryableFault("the server cannot read its current binlog file", "run FLUSH BINARY LOGS; on the server to start a new binlog file")
	} else if err != nil {
		return "", err
	}

	r.chosen.Store(&chosenPosition{end.Encode(), c.Server.UUID})
	return end.Encode(), nil
}

// connectAfterLogLoss connects to the server on which a pipeline can start over: a writable server
// that shares the pipeline's history. If two servers qualify, one must have all transactions of the
// other.
func (ch *Chooser) connectAfterLogLoss(ctx context.Context, earlier source.Position, memory source.PipelineState) (found *server.Session, refused error) {
	for _, host := range ch.dialer.Hosts {
		c, err := ch.dialer.TryHost(ctx, host)
		if err == nil {
			if err = ch.requireSharedHistory(ctx, c, earlier, memory); err != nil {
				c.Close()
			}
		}

		switch {
		case err != nil:
			if refused == nil || !kafkasync.Unreachable(err) {
				refused = err
			}
		case found == nil:
			found = c
		default:
			newer, older, err := ch.orderServersByProgress(ctx, found, c)
			older.Close()
			if err != nil {
				newer.Close()
				return nil, err
			}
			found = newer
		}
	}

	if found != nil {
		return found, nil
	}
	return nil, refused
}

// orderServersByProgress determines which of two servers has all transactions of the other.
func (ch *Chooser) orderServersByProgress(ctx context.Context, a, b *server.Session) (newer, older *server.Session, err error) {
	for range 2 {
		if holds, err := supersedes(ctx, a, b); err != nil || holds {
			return a, b, err
		}

		a, b = b, a
	}

	return a, b, ch.splitBrainFault(a.Server.Host, b.Server.Host)
}

// requireSharedHistory returns an error unless the server's binlog once contained pos. It accepts a
// binlog that was since purged or reset, but not a server restored from a backup older than pos. To
// tell a reset from a restore, it checks whether the first binlog file has the number 1.
func (ch *Chooser) requireSharedHistory(ctx context.Context, c *server.Session, pos source.Position, memory source.PipelineState) error {
	at, err := ParseCheckpoint(ch.dialer, pos)
	if err != nil {
		return err
	}

	read := binlog.SavedOrigin(memory)
	if known, err := requireClusterReached(ctx, c, read.Mark); known || err != nil {
		return err
	}

	if read.Server == c.Server.UUID {
		at.Origin = &binlog.Origin{FilePosition: binlog.FilePosition{Server: read.Server, File: binlog.UnreadFile}}
	}
	err = Verify(ctx, c, at)
	if lost, ok := errors.AsType[*binlogLostError](err); !ok || lost.domainsGone {
		if source.IsLostLog(err) {
			return nil
		}
		return err
	}

	files, filesErr := c.BinlogFiles(ctx)
	if filesErr != nil {
		return filesErr
	}
	if len(files) > 0 {
		if _, number, err := binlog.SplitFileName(files[0].Name); err == nil && number == 1 {
			return nil
		}
	}

	return err
}
