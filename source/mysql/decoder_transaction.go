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
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/events"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// transaction is the state of the transaction being read, from its GTID event to its last event.
type transaction struct {
	open               bool
	untilCommit        bool // ends with a commit, rather than with its first query
	id                 gtid.ID
	maria              gtid.MariaID
	committed          time.Time
	compressed         bool   // the transaction is compressed
	xid                string // set for the prepare phase of an XA transaction
	onePhase           string // XID of an XA transaction that commits without being prepared
	file               string // file and offset identify a transaction without a GTID
	offset             uint64
	cachedPositionText string // cached result of positionText

	// Changes are numbered from the start of the batch in which the transaction began.
	returnedChangeCount int            // the changes in the batches that were returned since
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
func (cur *cursor) beginMySQLTransaction(e *events.Event) error {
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

	if err := cur.requireNoOpenTransaction(); err != nil {
		return err
	}

	cur.tx = transaction{open: true, committed: e.Time(), file: cur.file, offset: uint64(e.Header.LogPos)}
	if g.TransactionLength > uint64(e.Header.EventSize) {
		// Use the offset at which the transaction ends, because a replica that has applied the
		// transaction is at that position.
		cur.tx.offset += g.TransactionLength - uint64(e.Header.EventSize)
	}
	if g.ImmediateCommitTimestamp != 0 {
		cur.tx.committed = time.UnixMicro(int64(g.ImmediateCommitTimestamp)).UTC()
	}
	if g.OriginalCommitTimestamp != 0 {
		cur.replicaLag.ObserveTransaction(e.Header.ServerID, time.UnixMicro(int64(g.OriginalCommitTimestamp)), cur.tx.committed)
	}

	if e.Header.EventType == replication.ANONYMOUS_GTID_EVENT {
		if cur.at.Kind == binlog.KindMySQL {
			fault, _ := server.FaultForBinlogReadError("anonymous transaction")
			return fault
		}
		return nil
	}

	if len(g.SID) != len(gtid.UUID{}) || g.GNO < 1 {
		return errors.New("decoding the binlog: a transaction's GTID is damaged")
	}

	cur.tx.id = gtid.ID{Source: gtid.UUID(g.SID), Tag: g.Tag.String(), Number: g.GNO}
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
func (cur *cursor) beginMariaDBTransaction(e *events.Event) error {
	var g replication.MariadbGTIDEvent
	if err := e.Decode(&g); err != nil {
		return err
	}

	if err := cur.requireNoOpenTransaction(); err != nil {
		return err
	}

	id := gtid.MariaID{Domain: g.GTID.DomainID, Server: e.Header.ServerID, Sequence: g.GTID.SequenceNumber}
	cur.tx = transaction{
		open:        true,
		untilCommit: g.Flags&mariaStandalone == 0,
		maria:       id,
		committed:   cur.commitTimes.Estimate(id, e.Time()),
	}
	cur.replicaLag.ObserveTransaction(id.Server, e.Time(), cur.tx.committed)

	if g.Flags&mariaPreparedXA != 0 {
		var err error
		if cur.tx.xid, err = parseMariaDBXID(e.Body(), g.Flags); err != nil {
			return err
		}
		return cur.beginXA(cur.tx.xid)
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

	format := binary.LittleEndian.Uint32(body[at:])
	global := int(body[at+4])
	branch := int(body[at+5])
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
		dec.cursor.advanceFileOffset(e) // the inner events end where e ends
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

// rollBack takes back the changes of the open transaction, and queues a gap for the published ones.
func (dec *decoder) rollBack(ctx context.Context, b *source.Batch) {
	dec.prepared.drop(dec.tx.xid)
	dec.cascades.observeRollback(ctx)
	dec.coverage.QueueGap(ctx, capture.CauseRollback, dec.tx.handleRollback(b)...)
}

// discardOpenTransaction discards an unterminated transaction.
func (dec *decoder) discardOpenTransaction(ctx context.Context, b *source.Batch) {
	dec.rollBack(ctx, b)
	*dec.tx = transaction{}
	dec.tables.clearTableIDs()
}

// requireNoOpenTransaction fails if a transaction begins before the previous one has ended, because
// the binlog may lack the rest of the previous one.
func (cur *cursor) requireNoOpenTransaction() error {
	if cur.tx.open {
		return fmt.Errorf("decoding the binlog: a new transaction begins before transaction %s has ended", cur.tx.positionText())
	}
	return nil
}

// endTransaction moves the position to the end of the transaction.
func (dec *decoder) endTransaction(e *events.Event) error {
	if !dec.tx.open {
		return fmt.Errorf("decoding the binlog: found %s outside of a transaction", e.Header.EventType)
	}

	dec.tables.clearTableIDs()
	dec.cascades.observeCommit()
	return dec.cursor.advancePosition(e)
}

// Rolled-back changes normally do not reach the binlog, with two exceptions. MariaDB logs a whole
// transaction followed by ROLLBACK if the transaction created or dropped a temporary table. Both
// servers log part of a transaction followed by ROLLBACK TO in that case, and also if the
// transaction changed a non-transactional table, such as a MyISAM table.

// trackPublishedChanges records the changes of a batch that the stream is returning, so that a
// later rollback can tell which changes were already published.
func (t *transaction) trackPublishedChanges(b *source.Batch) {
	t.trackUncommittedRows(b)
	t.returnedChangeCount += len(b.Changes)
}

// trackUncommittedRows records which tables in the batch have rows from the open transaction. These
// rows are published before the stream knows whether the transaction rolls them back.
func (t *transaction) trackUncommittedRows(b *source.Batch) {
	var last *source.Table
	for i := len(b.Changes) - 1; i >= 0 && t.containsChange(&b.Changes[i]); i-- {
		if table := b.Changes[i].Table; table != last {
			last = table
			if t.lastPublishedChange == nil {
				t.lastPublishedChange = map[string]int{}
			}

			t.lastPublishedChange[table.Name] = max(t.lastPublishedChange[table.Name], t.returnedChangeCount+i+1)
		}
	}
}

// containsChange reports whether a change belongs to this transaction.
func (t *transaction) containsChange(c *source.Change) bool {
	return t.open && c.Place == t.positionText()
}

// handleRollback handles a ROLLBACK by removing the transaction's changes from the batch. It
// returns the tables with changes that were already published, which a backfill must correct.
func (t *transaction) handleRollback(b *source.Batch) (stale []string) {
	n := len(b.Changes)
	for n > 0 && t.containsChange(&b.Changes[n-1]) {
		n--
	}

	truncateBatch(b, n)
	return t.takeRolledBackTables(0)
}

// truncateBatch keeps only the first n changes of a batch.
func truncateBatch(b *source.Batch, n int) {
	clear(b.Changes[n:])
	b.Changes = b.Changes[:n]
}

// setSavepoint records a savepoint, replacing any older one of the same name.
func (t *transaction) setSavepoint(b *source.Batch, name string) {
	// The server ignores accents when it compares savepoint names. A savepoint with a non-ASCII
	// name may thus have replaced any other savepoint, so forget them all.
	beyondASCII := strings.ContainsFunc(name, func(r rune) bool { return r >= utf8.RuneSelf })
	if beyondASCII || len(t.savepoints) >= capture.MaxCached {
		clear(t.savepoints)
	}

	if name == "" || beyondASCII {
		return
	}

	if t.savepoints == nil {
		t.savepoints = map[string]int{}
	}
	t.savepoints[name] = t.returnedChangeCount + len(b.Changes)
}

// handleRollbackToSavepoint is handleRollback for a ROLLBACK TO. If the savepoint is unknown, any
// change of the transaction may have been rolled back.
func (t *transaction) handleRollbackToSavepoint(b *source.Batch, savepoint string) (stale []string) {
	last, known := t.savepoints[savepoint]
	if known {
		truncateBatch(b, max(0, last-t.returnedChangeCount))
		maps.DeleteFunc(t.savepoints, func(_ string, at int) bool { return at > last })
	} else {
		t.trackUncommittedRows(b)
	}

	return t.takeRolledBackTables(last)
}

// takeRolledBackTables returns and forgets the tables whose changes were published and then rolled
// back. The rollback undid the changes after lastKeptChange. Later rollbacks need not consider the
// same changes again, because a backfill republishes the whole table.
func (t *transaction) takeRolledBackTables(lastKeptChange int) (tables []string) {
	for table, newest := range t.lastPublishedChange {
		if newest > lastKeptChange {
			tables = append(tables, table)
			delete(t.lastPublishedChange, table)
		}
	}

	return tables
}
