package mysql

import (
	"errors"
	"log/slog"
	"math"
	"slices"

	gomysql "github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/events"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// cursor is the stream's place in the binlog. It follows the boundaries of transactions, because
// only those can be checkpoints.
type cursor struct {
	at       binlog.Position       // the end of the last complete transaction
	moved    bool                  // at has changed since takeNextCheckpoint
	advanced bool                  // the current event has moved the position
	ended    binlog.TransactionEnd // file and offset of the last complete transaction's end

	file             string // the current binlog file; "" if unknown
	offset           uint64 // offset in file, if known
	offsetOverflowed bool   // the file exceeds 4 GiB, so event offsets have overflowed

	tx       transaction
	prepared preparedXA       // XA transactions awaiting commit or rollback
	reread   *binlog.Position // the dump's place while that is before at, or nil

	commitTimes binlog.CommitTimes // which the monitor keeps current
	replicaLag  server.LagMeter    // likewise

	domains            []uint32       // MariaDB's GTID domains, as listed at the start of the file
	deletedDomainGTIDs []gtid.MariaID // the last GTID of each domain that the server has deleted

	log *slog.Logger
}

// pass moves the cursor past an event that has been processed.
func (cur *cursor) pass(e *events.Event) {
	cur.advanceFileOffset(e)
	cur.endRereadAtCheckpoint()

	if cur.advanced {
		cur.advanced = false
		cur.ended.File = cur.file
		cur.ended.Offset = cur.offset
	}
}

// advanceFileOffset moves cur.offset past an event. MariaDB 11.4 and later omit the offset from
// some events; for those, the event's size is added instead.
func (cur *cursor) advanceFileOffset(e *events.Event) {
	switch {
	case e.Header.EventType == replication.ROTATE_EVENT || e.IsArtificial() && e.Header.EventType != replication.HEARTBEAT_EVENT:
	case e.Header.LogPos == 0 && e.Header.EventType == replication.FORMAT_DESCRIPTION_EVENT:
		// The server resends a file's first event when a dump starts in the middle of the file.
		cur.offset = max(cur.offset, binlog.FirstOffset+uint64(e.Header.EventSize))
	case e.Header.LogPos == 0:
		if !cur.tx.compressed { // the events in a compressed transaction have no offsets of their own
			cur.offset += uint64(e.Header.EventSize)
		}
	case uint64(e.Header.LogPos)+1<<31 < cur.offset:
		cur.offsetOverflowed = true // LogPos has 32 bits
	default:
		cur.offset = max(cur.offset, uint64(e.Header.LogPos))
	}
}

func (cur *cursor) handleRotate(e *events.Event) error {
	var r replication.RotateEvent
	if err := e.Decode(&r); err != nil {
		return err
	}

	cur.file = string(r.NextLogName)
	cur.offset = r.Position
	cur.offsetOverflowed = false
	if binlog.IsInnoDBFile(cur.file) {
		cur.file = "" // event sizes do not add up to offsets in these files
	}

	cur.advanceToNextFile()
	return nil
}

// advanceToNextFile moves the stream's position to the start of the next binlog file, if the
// position is a file and offset. It does so even if the new file is still empty, because the server
// may purge the previous file.
func (cur *cursor) advanceToNextFile() {
	if cur.at.Kind == binlog.KindFile && cur.at.File.File != cur.file && cur.isBetweenNewTransactions() {
		cur.at.File.File = cur.file
		cur.at.File.Offset = binlog.FirstOffset
		cur.moved = true
	}
}

// advancePastFileHeader moves the stream's position past the header events of a binlog file, if the
// position is a file and offset at the start of that file. An idle MySQL server reports the offset
// after the header events as the end of its binlog.
func (cur *cursor) advancePastFileHeader(e *events.Event) {
	isAtStart := cur.at.Kind == binlog.KindFile && cur.at.File.File == cur.file && cur.at.File.Offset == binlog.FirstOffset
	if isAtStart && cur.isBetweenNewTransactions() && e.Header.LogPos > binlog.FirstOffset {
		cur.at.File.Offset = e.Header.LogPos
		cur.moved = true
	}
}

func (cur *cursor) isBetweenNewTransactions() bool { return !cur.tx.open && cur.reread == nil }

// handleGTIDList reads the GTID list at the start of each MariaDB binlog file. If a GTID domain was
// in the previous file's list but is missing now, the domain was deleted on the server. The stream
// has read all of the domain's transactions, so the domain is removed from the checkpoint.
// Otherwise, at the next start, the server would seem to have lost those transactions.
func (cur *cursor) handleGTIDList(e *events.Event) error {
	if e.IsArtificial() { // only reports how far the server has skipped
		return nil
	}

	var list replication.MariadbGTIDListEvent
	if err := e.Decode(&list); err != nil {
		return err
	}

	before := cur.domains
	cur.domains = slicesx.Map(list.GTIDs, func(id gomysql.MariadbGTID) uint32 { return id.DomainID })

	for _, domain := range before {
		if id, ok := cur.at.Maria.Newest(domain); ok && !slices.Contains(cur.domains, domain) && !slices.Contains(cur.deletedDomainGTIDs, id) {
			cur.deletedDomainGTIDs = append(cur.deletedDomainGTIDs, id)
			cur.moved = true
			cur.advanced = true
		}
	}

	return nil
}

// advancePosition moves the position to the end of e, which ends a transaction or, on MariaDB, the
// first phase of an XA transaction.
func (cur *cursor) advancePosition(e *events.Event) error {
	isRepeat := cur.isRepeat()
	if cur.reread != nil && cur.at.Kind == binlog.KindMariaDB {
		cur.reread.Maria.Add(cur.tx.maria)
	}
	if isRepeat {
		cur.tx = transaction{}
		return nil
	}

	switch cur.at.Kind {
	case binlog.KindMySQL:
		if cur.tx.id.Number == 0 {
			return errors.New("decoding the binlog: a transaction has no GTID")
		}
		cur.at.Set.Add(cur.tx.id)

	case binlog.KindMariaDB:
		if cur.tx.maria == (gtid.MariaID{}) {
			return errors.New("decoding the binlog: a transaction has no GTID")
		}
		cur.at.Maria.Add(cur.tx.maria)

	case binlog.KindFile:
		cur.advanceFileOffset(e)
		if cur.offsetOverflowed || cur.offset > 1<<32-1 { // there is no position until the next file
			cur.tx = transaction{}
			return nil
		}
		cur.at.File.File = cur.file
		cur.at.File.Offset = uint32(cur.offset)
	}

	cur.tx = transaction{}
	cur.moved = true
	cur.advanced = true
	return nil
}

// takeNextCheckpoint returns the end of the last complete transaction. It returns false if that
// position was already returned, or if the prepared XA transactions are not all known yet.
func (cur *cursor) takeNextCheckpoint() (binlog.TransactionEnd, bool) {
	if !cur.moved || cur.reread != nil {
		return binlog.TransactionEnd{}, false
	}

	cur.moved = false
	cur.ended.At = cur.at.WithReread(cur.oldestPreparedStart())

	// Remove deleted MariaDB GTID domains from the returned position only. cur.at keeps them,
	// because it is compared with earlier binlog positions.
	if len(cur.deletedDomainGTIDs) > 0 {
		cur.ended.At.Maria = cur.at.Maria.WithoutIDs(cur.deletedDomainGTIDs)
	}

	return cur.ended, true
}

// isCurrentEventBefore reports whether the current event precedes e in the same binlog.
func (cur *cursor) isCurrentEventBefore(e *binlog.TransactionEnd) bool {
	if e.At.Kind == binlog.KindMariaDB {
		return !cur.at.HasReached(e.At)
	}

	_, number, err := binlog.SplitFileName(cur.file)
	_, last, lastErr := binlog.SplitFileName(e.File)
	return err != nil || lastErr != nil || number < last || number == last && cur.offset < e.Offset
}

// CurrentTransaction implements history.Cursor.
func (cur *cursor) CurrentTransaction() binlog.Position {
	p := binlog.Position{Kind: cur.at.Kind}
	switch p.Kind {
	case binlog.KindMySQL:
		p.Set.Add(cur.tx.id)
	case binlog.KindMariaDB:
		p.Maria.Add(cur.tx.maria)
	case binlog.KindFile:
		p.File = binlog.FilePosition{Server: cur.at.File.Server, File: cur.tx.file, Offset: uint32(min(cur.tx.offset, math.MaxUint32))}
	}

	return p
}

// ReadPosition returns the stream's position plus the GTIDs of prepared XA transactions.
// The server's gtid_executed includes these GTIDs, whereas a MySQL checkpoint does not.
func (cur *cursor) ReadPosition() binlog.Position {
	to := cur.at
	if to.Kind != binlog.KindMySQL || cur.prepared.empty() {
		return to
	}

	to.Set = to.Set.Clone()
	for _, b := range cur.prepared.byXID {
		for _, id := range b.ids {
			to.Set.Add(id)
		}
	}

	return to
}

// addPurgedGTIDs adds GTIDs that no binlog file contains to the stream's position, and reports
// whether the position changed. It leaves out the GTIDs of prepared XA transactions.
func (cur *cursor) addPurgedGTIDs(gone gtid.Set) bool {
	if cur.at.Kind != binlog.KindMySQL {
		return false
	}

	changed := gone.Minus(cur.ReadPosition().Set)
	if changed.Empty() {
		return false
	}

	cur.at.Set = cur.at.Set.Union(changed)
	cur.moved = true
	cur.ended.File = cur.file
	cur.ended.Offset = cur.offset

	return true
}
