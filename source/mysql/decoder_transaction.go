package mysql

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/events"
)

// transaction is the state of the transaction being read, from its GTID event to its last event.
type transaction struct {
	open                bool
	untilCommit         bool // ends with a commit, rather than with its first query
	id                  gtid.ID
	maria               gtid.MariaID
	committed           time.Time
	compressed          bool   // the transaction is compressed
	xid                 string // set for the prepare phase of an XA transaction
	onePhase            string // XID of an XA COMMIT ... ONE PHASE
	file                string // file and offset identify a transaction without a GTID
	offset              uint64
	cachedPositionText  string         // cached result of positionText
	lastPublishedChange map[string]int // for each table, the number of its last change in earlier batches
	savepoints          map[string]int // the number of the last change before each savepoint
}

// positionText returns the transaction's position as shown in the "pos" header.
func (t *transaction) positionText() string {
	if t.cachedPositionText != "" {
		return t.cachedPositionText
	}
	switch {
	case t.id.Number != 0:
		t.cachedPositionText = t.id.String()
	case t.maria != gtid.MariaID{}:
		t.cachedPositionText = t.maria.String()
	default:
		t.cachedPositionText = t.file + ":" + strconv.FormatUint(t.offset, 10)
	}
	return t.cachedPositionText
}

// beginMySQLTransaction handles the GTID event that starts every MySQL transaction.
func (dec *decoder) beginMySQLTransaction(e *events.Event) error {
	g := new(replication.GTIDEvent)
	if e.Header.EventType == replication.GTID_TAGGED_LOG_EVENT {
		tagged := new(replication.GtidTaggedLogEvent)
		if err := e.Decode(tagged); err != nil {
			return err
		}
		g = &tagged.GTIDEvent
	} else if err := e.Decode(g); err != nil {
		return err
	}
	if err := dec.requireNoOpenTransaction(); err != nil {
		return err
	}
	dec.tx = transaction{open: true, committed: eventTime(e), file: dec.file, offset: uint64(e.Header.LogPos)}
	if g.TransactionLength > uint64(e.Header.EventSize) {
		// Use the offset at which the transaction ends, because a replica that has applied the
		// transaction is at that position.
		dec.tx.offset += g.TransactionLength - uint64(e.Header.EventSize)
	}
	if g.ImmediateCommitTimestamp != 0 {
		dec.tx.committed = time.UnixMicro(int64(g.ImmediateCommitTimestamp)).UTC()
	}
	if e.Header.EventType == replication.ANONYMOUS_GTID_EVENT {
		if dec.at.kind == kindMySQL {
			fault, _ := faultForBinlogReadError("anonymous transaction")
			return fault
		}
		return nil
	}
	if len(g.SID) != len(gtid.UUID{}) || g.GNO < 1 {
		return errors.New("decoding the binlog: a transaction's GTID is damaged")
	}
	dec.tx.id = gtid.ID{Source: gtid.UUID(g.SID), Tag: g.Tag.String(), Number: g.GNO}
	return nil
}

// Flags of MariaDB's GTID event.
const (
	mariaStandalone  = 1
	mariaGroupCommit = 2
	mariaPreparedXA  = 64
)

// beginMariaDBTransaction handles the GTID event that starts every MariaDB transaction. A
// standalone transaction is a single query; the others end with a commit.
func (dec *decoder) beginMariaDBTransaction(e *events.Event) error {
	var g replication.MariadbGTIDEvent
	if err := e.Decode(&g); err != nil {
		return err
	}
	if err := dec.requireNoOpenTransaction(); err != nil {
		return err
	}
	id := gtid.MariaID{Domain: g.GTID.DomainID, Server: e.Header.ServerID, Sequence: g.GTID.SequenceNumber}
	dec.tx = transaction{open: true, untilCommit: g.Flags&mariaStandalone == 0, maria: id, committed: eventTime(e)}
	if g.Flags&mariaPreparedXA != 0 {
		var err error
		if dec.tx.xid, err = parseMariaDBXID(e.Body(), g.Flags); err != nil {
			return err
		}
		return dec.prepared.begin(dec.tx.xid)
	}
	return nil
}

// parseMariaDBXID parses the XID at the end of a GTID event, and formats it as XA statements do.
func parseMariaDBXID(body []byte, flags byte) (string, error) {
	at := 13 // sequence number, domain, flags
	if flags&mariaGroupCommit != 0 {
		at += 8
	}
	const fixed = 6 // format, and two lengths
	if len(body) < at+fixed {
		return "", errors.New("decoding the binlog: the id of an XA transaction is truncated")
	}
	format, global, branch := binary.LittleEndian.Uint32(body[at:]), int(body[at+4]), int(body[at+5])
	data := body[at+fixed:]
	if len(data) < global+branch {
		return "", errors.New("decoding the binlog: the id of an XA transaction is truncated")
	}
	return fmt.Sprintf("X'%X',X'%X',%d", data[:global], data[global:global+branch], format), nil
}

// readCompressedTransaction reads a whole compressed transaction. If it returns errBatchFull, the
// next call continues with the event that did not fit.
func (dec *decoder) readCompressedTransaction(ctx context.Context, b *source.Batch, e *events.Event) error {
	if !dec.tx.open {
		return fmt.Errorf("decoding the binlog: found %s outside of a transaction", e.Header.EventType)
	}
	if dec.payload == nil {
		var err error
		if dec.payload, err = events.OpenPayload(e); err != nil {
			return err
		}
		dec.tx.compressed = true
		dec.advanceFileOffset(e) // the inner events end where e ends
	}
	for {
		inner, err := dec.payload.Peek()
		if err != nil {
			return err
		}
		if inner == nil {
			dec.freeCompressedTransaction()
			if dec.tx.open {
				return errors.New("decoding the binlog: a compressed transaction has no commit event")
			}
			return nil
		}
		if err := dec.dispatchEvent(ctx, b, inner); err != nil {
			return err
		}
		dec.payload.ConsumePeekedEvent()
	}
}

func (dec *decoder) freeCompressedTransaction() {
	if dec.payload == nil {
		return
	}
	dec.payload.Close()
	dec.payload = nil
}

// discardOpenTransaction discards an unterminated transaction.
func (dec *decoder) discardOpenTransaction(ctx context.Context, b *source.Batch) {
	if dec.tx.xid != "" {
		dec.prepared.drop(dec.tx.xid)
	}
	dec.handleRollback(ctx, b)
	dec.tx = transaction{}
	dec.tables.clearTableIDs()
}

// requireNoOpenTransaction fails if a transaction begins before the previous one has ended, because
// the binlog may lack the rest of the previous one.
func (dec *decoder) requireNoOpenTransaction() error {
	if dec.tx.open {
		return fmt.Errorf("decoding the binlog: a new transaction begins before transaction %s has ended", dec.tx.positionText())
	}
	return nil
}

// endTransaction moves the position to the end of the transaction.
func (dec *decoder) endTransaction(e *events.Event) error {
	if !dec.tx.open {
		return fmt.Errorf("decoding the binlog: found %s outside of a transaction", e.Header.EventType)
	}
	return dec.advancePosition(e)
}

// advancePosition moves the position to the end of e, which ends a transaction or, on MariaDB, the
// first phase of an XA transaction.
func (dec *decoder) advancePosition(e *events.Event) error {
	switch dec.at.kind {
	case kindMySQL:
		if dec.tx.id.Number == 0 {
			return errors.New("decoding the binlog: a transaction has no GTID")
		}
		dec.at.set.Add(dec.tx.id)
	case kindMariaDB:
		if dec.tx.maria == (gtid.MariaID{}) {
			return errors.New("decoding the binlog: a transaction has no GTID")
		}
		dec.at.maria.Add(dec.tx.maria)
	case kindFile:
		dec.advanceFileOffset(e)
		if dec.offsetOverflowed || dec.offset > 1<<32-1 { // there is no position until the next file
			dec.tx = transaction{}
			dec.tables.clearTableIDs()
			return nil
		}
		dec.at.file.file, dec.at.file.offset = dec.file, uint32(dec.offset)
	}
	dec.tx = transaction{}
	dec.tables.clearTableIDs()
	dec.moved, dec.advanced = true, true
	return nil
}

// Rolled-back changes normally do not reach the binlog, with two exceptions. MariaDB logs a whole
// transaction followed by ROLLBACK if the transaction created or dropped a temporary table. Both
// servers log part of a transaction followed by ROLLBACK TO in that case, and also if the
// transaction changed a non-transactional table, such as a MyISAM table.

// trackPublishedChanges records the changes of a batch that the stream is returning, so that a
// later rollback can tell which changes were already published.
func (dec *decoder) trackPublishedChanges(b *source.Batch) {
	dec.trackUncommittedRows(b)
	dec.returnedChangeCount += len(b.Changes)
}

// trackUncommittedRows records which tables in the batch have rows from the open transaction. These
// rows are published before the stream knows whether the transaction rolls them back.
func (dec *decoder) trackUncommittedRows(b *source.Batch) {
	var last *source.Table
	for i := len(b.Changes) - 1; i >= 0 && dec.tx.containsChange(&b.Changes[i]); i-- {
		if table := b.Changes[i].Table; table != last {
			if last = table; dec.tx.lastPublishedChange == nil {
				dec.tx.lastPublishedChange = map[string]int{}
			}
			dec.tx.lastPublishedChange[table.Name] = max(dec.tx.lastPublishedChange[table.Name], dec.returnedChangeCount+i+1)
		}
	}
}

// containsChange reports whether a change belongs to this transaction.
func (t *transaction) containsChange(c *source.Change) bool {
	return t.open && c.Place == t.positionText()
}

// handleRollback handles a ROLLBACK by removing the transaction's changes from the batch. Tables
// with changes that were already published get a gap, so that a backfill corrects them.
func (dec *decoder) handleRollback(ctx context.Context, b *source.Batch) {
	n := len(b.Changes)
	for n > 0 && dec.tx.containsChange(&b.Changes[n-1]) {
		n--
	}
	truncateBatch(b, n)
	dec.requestBackfillsAfterRollback(ctx, 0)
}

// truncateBatch keeps only the first n changes of a batch.
func truncateBatch(b *source.Batch, n int) {
	clear(b.Changes[n:])
	b.Changes = b.Changes[:n]
}

// setSavepoint records a savepoint, replacing any older one of the same name.
func (dec *decoder) setSavepoint(b *source.Batch, name string) {
	// The server ignores accents when it compares savepoint names. A savepoint with a non-ASCII
	// name may thus have replaced any other savepoint, so forget them all.
	beyondASCII := strings.ContainsFunc(name, func(r rune) bool { return r >= utf8.RuneSelf })
	if beyondASCII || len(dec.tx.savepoints) >= maxCached {
		clear(dec.tx.savepoints)
	}
	if name == "" || beyondASCII {
		return
	}
	if dec.tx.savepoints == nil {
		dec.tx.savepoints = map[string]int{}
	}
	dec.tx.savepoints[name] = dec.returnedChangeCount + len(b.Changes)
}

// handleRollbackToSavepoint handles a ROLLBACK TO. If the savepoint is unknown, any change of the
// transaction may have been rolled back.
func (dec *decoder) handleRollbackToSavepoint(ctx context.Context, b *source.Batch, savepoint string) {
	last, known := dec.tx.savepoints[savepoint]
	if known {
		truncateBatch(b, max(0, last-dec.returnedChangeCount))
		maps.DeleteFunc(dec.tx.savepoints, func(_ string, at int) bool { return at > last })
	} else {
		dec.trackUncommittedRows(b)
	}
	dec.requestBackfillsAfterRollback(ctx, last)
}

// requestBackfillsAfterRollback requests a backfill of each table whose changes were published and
// then rolled back. Changes are numbered consecutively, and the rollback undid those after
// lastKeptChange. Later rollbacks need not consider the same changes again, because a backfill
// republishes the whole table.
func (dec *decoder) requestBackfillsAfterRollback(ctx context.Context, lastKeptChange int) {
	for table, newest := range dec.tx.lastPublishedChange {
		if newest > lastKeptChange {
			dec.coverage.queueGap(ctx, dec.at, causeRollback, table)
			delete(dec.tx.lastPublishedChange, table)
		}
	}
}

// maxTransactionWait limits how long a read waits for the rest of a transaction. The server sends a
// transaction only after logging all of it, so the rest normally arrives immediately.
const maxTransactionWait = 100 * time.Millisecond

// awaitRestOfTransaction waits for the next event of an open MariaDB transaction, and reports
// whether an event arrived. Waiting keeps the transaction in one batch if it fits, so that a
// rollback can drop its rows before they are published. The deadline is the time `began` plus
// maxTransactionWait.
func (s *stream) awaitRestOfTransaction(ctx context.Context, began time.Time) bool {
	if !s.decoder.tx.open || !s.dialer.mariaDB() {
		return false
	}
	select {
	case <-s.dump.queue.Filled:
		return true
	case <-time.After(time.Until(began.Add(maxTransactionWait))):
	case <-ctx.Done():
	}
	return false
}
