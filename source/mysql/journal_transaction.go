package mysql

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/internal/gtid"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/events"
)

// transaction is the one that is being read: the events from the one with its id to the one that ends it.
type transaction struct {
	open        bool
	untilCommit bool // it lasts until a commit; else it ends with its first query
	id          gtid.ID
	maria       gtid.MariaID
	committed   time.Time
	payload     bool   // its events came compressed
	xid         string // of an XA transaction that is only prepared here
	onePhase    string // of an XA transaction that is committed where it is prepared
	file        string // file and offset are its place if it has no id
	offset      uint64
	place       string         // the result of name, once that was called
	handedOut   map[string]int // tables of which earlier batches hold changes, with the number of the last one
	savepoints  map[string]int // the number of the last change before each
}

// name returns the transaction's place, as the header "pos" shows it.
func (t *transaction) name() string {
	if t.place != "" {
		return t.place
	}
	switch {
	case t.id.Number != 0:
		t.place = t.id.String()
	case t.maria != gtid.MariaID{}:
		t.place = t.maria.String()
	default:
		t.place = t.file + ":" + strconv.FormatUint(t.offset, 10)
	}
	return t.place
}

// beginMySQL reads the event before every transaction of a MySQL.
func (j *journal) beginMySQL(e *events.Event) error {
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
	if err := j.requireEnd(); err != nil {
		return err
	}
	j.tx = transaction{open: true, committed: seconds(e), file: j.file, offset: uint64(e.Header.LogPos)}
	if g.TransactionLength > uint64(e.Header.EventSize) {
		j.tx.offset += g.TransactionLength - uint64(e.Header.EventSize) // where the transaction ends: a replica that has it is there
	}
	if g.ImmediateCommitTimestamp != 0 {
		j.tx.committed = time.UnixMicro(int64(g.ImmediateCommitTimestamp)).UTC()
	}
	if e.Header.EventType == replication.ANONYMOUS_GTID_EVENT {
		if j.at.kind == kindMySQL {
			fault, _ := logFault("anonymous transaction")
			return fault
		}
		return nil
	}
	if len(g.SID) != len(gtid.UUID{}) || g.GNO < 1 {
		return errors.New("decoding the binlog: a transaction's GTID is damaged")
	}
	j.tx.id = gtid.ID{Source: gtid.UUID(g.SID), Tag: g.Tag.String(), Number: g.GNO}
	return nil
}

// The flags of a MariaDB's transaction.
const (
	mariaStandalone  = 1
	mariaGroupCommit = 2
	mariaPreparedXA  = 64
	mariaCompletedXA = 128
)

// beginMariaDB reads the event before every transaction of a MariaDB. Standalone ones are one query, the
// others last until a commit.
func (j *journal) beginMariaDB(e *events.Event) error {
	var g replication.MariadbGTIDEvent
	if err := e.Decode(&g); err != nil {
		return err
	}
	if err := j.requireEnd(); err != nil {
		return err
	}
	id := gtid.MariaID{Domain: g.GTID.DomainID, Server: e.Header.ServerID, Sequence: g.GTID.SequenceNumber}
	j.tx = transaction{open: true, untilCommit: g.Flags&mariaStandalone == 0, maria: id, committed: seconds(e)}
	if g.Flags&mariaPreparedXA != 0 {
		var err error
		if j.tx.xid, err = mariaXID(e.Body(), g.Flags); err != nil {
			return err
		}
		return j.prepared.begin(j.tx.xid)
	}
	return nil
}

// mariaXID reads the id of an XA transaction after the other fields, and returns it as statements write it.
func mariaXID(body []byte, flags byte) (string, error) {
	at := 13 // number, domain, flags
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
	return fmt.Sprintf("X'%s',X'%s',%d", strings.ToUpper(hex.EncodeToString(data[:global])),
		strings.ToUpper(hex.EncodeToString(data[global:global+branch])), format), nil
}

// compressed reads a whole compressed transaction. If it returns errFull, the next call goes on with the event that did
// not fit.
func (j *journal) compressed(ctx context.Context, b *source.Batch, e *events.Event) error {
	if !j.tx.open {
		return fmt.Errorf("decoding the binlog: found %s outside of a transaction", e.Header.EventType)
	}
	if j.payload == nil {
		var err error
		if j.payload, err = events.OpenPayload(e); err != nil {
			return err
		}
		j.tx.payload = true
		j.follow(e) // the events inside end where e does
	}
	for {
		inner, err := j.payload.Peek()
		if err != nil {
			return err
		}
		if inner == nil {
			j.freePayload()
			if j.tx.open {
				return errors.New("decoding the binlog: a compressed transaction has no commit event")
			}
			return nil
		}
		if err := j.event(ctx, b, inner); err != nil {
			return err
		}
		j.payload.Done()
	}
}

// freePayload frees the compressed transaction that is being read, if there is one.
func (j *journal) freePayload() {
	if j.payload == nil {
		return
	}
	j.payload.Close()
	j.payload = nil
}

// abandon drops a transaction that has no end in the log.
func (j *journal) abandon(ctx context.Context, b *source.Batch) {
	if j.tx.xid != "" {
		j.prepared.drop(j.tx.xid)
	}
	j.rolledBack(ctx, b)
	j.tx = transaction{}
	j.tables.statementEnds()
}

// requireEnd fails if a transaction begins before the one before it has ended: the rest of that may be missing in the
// log.
func (j *journal) requireEnd() error {
	if j.tx.open {
		return fmt.Errorf("decoding the binlog: a new transaction begins before transaction %s has ended", j.tx.name())
	}
	return nil
}

// endTransaction moves the position to the end of the transaction.
func (j *journal) endTransaction(e *events.Event) error {
	if !j.tx.open {
		return fmt.Errorf("decoding the binlog: found %s outside of a transaction", e.Header.EventType)
	}
	return j.advance(e)
}

// advance moves the position to the end of e, which ends a transaction or, on MariaDB, the first phase of an XA transaction.
func (j *journal) advance(e *events.Event) error {
	switch j.at.kind {
	case kindMySQL:
		if j.tx.id.Number == 0 {
			return errors.New("decoding the binlog: a transaction has no GTID")
		}
		j.at.set.Add(j.tx.id)
	case kindMariaDB:
		if j.tx.maria == (gtid.MariaID{}) {
			return errors.New("decoding the binlog: a transaction has no GTID")
		}
		j.at.maria.Add(j.tx.maria)
	case kindFile:
		j.follow(e)
		if j.wrapped || j.offset > 1<<32-1 { // there is no position until the next file
			j.tx = transaction{}
			j.tables.statementEnds()
			return nil
		}
		j.at.file.file, j.at.file.at = j.file, uint32(j.offset)
	}
	j.tx = transaction{}
	j.tables.statementEnds()
	j.moved, j.advanced = true, true
	return nil
}

// The servers leave changes that were rolled back out of their log, except where they cannot: MariaDB logs a whole
// transaction with a ROLLBACK at its end if it has created or dropped a temporary table. Both servers log a part of one with a
// ROLLBACK TO if the transaction has done that, or has changed a table without transactions, such as one of MyISAM.

// handsOut is called for a batch that is returned.
func (j *journal) handsOut(b *source.Batch) {
	j.noteTables(b)
	j.returned += len(b.Changes)
}

// noteTables notes the tables of a transaction that has not ended and whose rows are in a batch: they are published before it is
// known whether they were rolled back.
func (j *journal) noteTables(b *source.Batch) {
	var last *source.Table
	for i := len(b.Changes) - 1; i >= 0 && j.tx.made(&b.Changes[i]); i-- {
		if table := b.Changes[i].Table; table != last {
			if last = table; j.tx.handedOut == nil {
				j.tx.handedOut = map[string]int{}
			}
			j.tx.handedOut[table.Name] = max(j.tx.handedOut[table.Name], j.returned+i+1)
		}
	}
}

// made reports whether a change is of this transaction.
func (t *transaction) made(c *source.Change) bool { return t.open && c.Place == t.name() }

// rolledBack is called where the log says that the whole transaction was rolled back. Its changes are taken out of the
// batch. Where some were published, a backfill puts their tables right.
func (j *journal) rolledBack(ctx context.Context, b *source.Batch) {
	n := len(b.Changes)
	for n > 0 && j.tx.made(&b.Changes[n-1]) {
		n--
	}
	cut(b, n)
	j.noteRollback(ctx, 0)
}

// cut takes all changes but the first n out of a batch.
func cut(b *source.Batch, n int) {
	clear(b.Changes[n:])
	b.Changes = b.Changes[:n]
}

// setSavepoint notes where a savepoint is set. It replaces an older one of the same name.
func (j *journal) setSavepoint(b *source.Batch, name string) {
	// To the server, a name with an accent equals the one without it, so such a savepoint may have replaced any other.
	beyondASCII := strings.ContainsFunc(name, func(r rune) bool { return r >= utf8.RuneSelf })
	if beyondASCII || len(j.tx.savepoints) >= maxKnown {
		clear(j.tx.savepoints)
	}
	if name == "" || beyondASCII {
		return
	}
	if j.tx.savepoints == nil {
		j.tx.savepoints = map[string]int{}
	}
	j.tx.savepoints[name] = j.returned + len(b.Changes)
}

// rolledBackTo is called where the log says that the changes since a savepoint were rolled back. If it is not known where that was
// set, any change of the transaction may be one of them.
func (j *journal) rolledBackTo(ctx context.Context, b *source.Batch, savepoint string) {
	last, known := j.tx.savepoints[savepoint]
	if known {
		cut(b, max(0, last-j.returned))
		maps.DeleteFunc(j.tx.savepoints, func(_ string, at int) bool { return at > last })
	} else {
		j.noteTables(b)
	}
	j.noteRollback(ctx, last)
}

// noteRollback notes a gap of each table of which a change was published that came after the last valid one. It puts all earlier
// changes of the table right, too.
func (j *journal) noteRollback(ctx context.Context, last int) {
	for table, newest := range j.tx.handedOut {
		if newest > last {
			j.coverage.note(ctx, j.at, causeRollback, table)
			delete(j.tx.handedOut, table)
		}
	}
}

// maxPause is how long a read may take that waits for the rest of a transaction. A server sends a transaction only once all of it
// is logged, so the rest comes at once.
const maxPause = 100 * time.Millisecond

// restComes waits for the next event of a MariaDB's transaction, and reports whether there is one. If the transaction ends
// with a rollback, all of its rows are still in the batch then, unless they are too many. began is when the read began.
func (s *stream) restComes(ctx context.Context, began time.Time) bool {
	if !s.journal.tx.open || !s.source.mariaDB() {
		return false
	}
	timer := time.NewTimer(time.Until(began.Add(maxPause)))
	defer timer.Stop()
	select {
	case <-s.dump.queue.Filled:
		return true
	case <-timer.C:
	case <-ctx.Done():
	}
	return false
}
