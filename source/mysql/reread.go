package mysql

import (
	"context"
	"math"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/resume"
)

// The binlog has an XA transaction's rows at XA PREPARE, and they are published at XA COMMIT. A
// stream that resumes in between needs those rows again. A MySQL GTID set simply omits a prepared
// transaction. The other kinds of position cannot, and on a busy server some transaction is always
// prepared. So their checkpoints also say where the oldest one begins: binlog.Position.Reread.
//
// The next stream starts its dump there. Up to the checkpoint it only collects the prepared
// transactions, and publishes nothing.

// findRereadStart returns where the dump must start to collect the prepared transactions, or nil.
// If the server cannot send them, the commit of each will be a gap.
func (s *Source) findRereadStart(ctx context.Context, from *resume.Start, checkpoint binlog.Position) (*binlog.Position, error) {
	isSameHistory := from.At.WithReread(nil).Encode() == checkpoint.WithReread(nil).Encode()
	if checkpoint.Reread == nil || !isSameHistory {
		return nil, nil
	}

	err := s.dumps.VerifyReadable(ctx, from.Session, *checkpoint.Reread)
	if source.IsLostLog(err) || kafkasync.ClassOf(err) == kafkasync.Stop {
		s.log.WarnContext(ctx, "the rows of prepared XA transactions cannot be read again, so their commits will resend the tables", "err", err)
		return nil, nil
	}
	return new(checkpoint.Reread.Clone()), err
}

// isRepeat reports whether an earlier stream has handled the open transaction.
func (cur *cursor) isRepeat() bool {
	if cur.reread == nil || cur.at.Kind != binlog.KindMariaDB {
		return cur.reread != nil
	}

	// Another server may interleave the domains differently.
	read, _ := cur.reread.Maria.Newest(cur.tx.maria.Domain)
	handled, ok := cur.at.Maria.Newest(cur.tx.maria.Domain)
	return ok && read != handled
}

// dumpPosition returns a position from which the server would send the open transaction again.
func (cur *cursor) dumpPosition() binlog.Position {
	if cur.reread != nil {
		return cur.reread.Clone()
	}
	return cur.at.Clone()
}

// endRereadAtCheckpoint follows the dump between transactions, until it has reached the position.
func (cur *cursor) endRereadAtCheckpoint() {
	if cur.reread == nil || cur.tx.open {
		return
	}

	if cur.at.Kind == binlog.KindFile && cur.file != "" {
		cur.reread.File.File = cur.file
		cur.reread.File.Offset = uint32(min(cur.offset, math.MaxUint32))
	}
	if cur.reread.HasReached(cur.at) {
		cur.reread = nil
	}
}

// oldestPreparedStart returns the Reread of a checkpoint at the cursor's position.
func (cur *cursor) oldestPreparedStart() *binlog.Position {
	var oldest *xaBranch
	for _, b := range cur.prepared.byXID {
		if b.start != nil && (oldest == nil || b.number < oldest.number) {
			oldest = b
		}
	}

	if oldest == nil {
		return nil
	}
	return oldest.start
}
