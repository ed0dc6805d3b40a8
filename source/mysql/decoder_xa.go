package mysql

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/events"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// maxPreparedXABytes limits the memory for prepared XA transactions, in bytes of binlog events.
const maxPreparedXABytes = 16 << 20

// preparedXA buffers the XA transactions that await commit or rollback. The binlog has their rows
// at XA PREPARE, but the rows are published at XA COMMIT, which may be much later.
type preparedXA struct {
	byXID map[string]*xaBranch
	bytes int
	begun uint64 // how many transactions have begun
}

type xaBranch struct {
	number     uint64           // its place among those that have begun
	start      *binlog.Position // see binlog.Position.Reread
	ids        []gtid.ID
	events     []events.Event
	uncaptured map[uint64]bool // ids of the tables that no rule captures
	tables     map[string]bool // the captured tables
	tooLarge   error           // non-nil if the events exceed maxPreparedXABytes
	since      time.Time       // when the transaction was read from the binlog
	warned     bool
}

func (p *preparedXA) empty() bool { return len(p.byXID) == 0 }

// beginXA starts to buffer the open transaction.
func (cur *cursor) beginXA(xid string) error {
	p := &cur.prepared
	if p.byXID == nil {
		p.byXID = map[string]*xaBranch{}
	}
	if _, twice := p.byXID[xid]; twice {
		return fmt.Errorf("decoding the binlog: the XA transaction %s begins again while it is still prepared", xid)
	}

	p.begun++
	branch := &xaBranch{number: p.begun, uncaptured: map[uint64]bool{}, tables: map[string]bool{}, since: time.Now()}
	if cur.at.Kind != binlog.KindMySQL {
		branch.start = new(cur.dumpPosition())
	}

	p.byXID[xid] = branch
	return nil
}

// bufferXAEventIfTableIsCaptured holds a table map or rows event until the current XA transaction
// ends. It skips uncaptured tables to save memory.
func (dec *decoder) bufferXAEventIfTableIsCaptured(e *events.Event) error {
	body := e.Body()
	const fixed = 8 // table id and flags
	if len(body) < fixed {
		return fmt.Errorf("decoding the binlog: %s is truncated", e.Header.EventType)
	}

	branch := dec.prepared.byXID[dec.tx.xid]
	id := parseTableID(body)
	if e.Header.EventType == replication.TABLE_MAP_EVENT {
		name, err := parseTableName(body)
		if err != nil {
			return err
		}

		delete(branch.uncaptured, id)
		if dec.captured.Selector.Captures(name) {
			branch.tables[name] = true
		} else if !dec.cascades.watches(name) {
			branch.uncaptured[id] = true
		}
	}

	if branch.uncaptured[id] {
		return nil
	}
	return dec.bufferXAEvent(e)
}

// bufferXAEvent buffers an event of the current XA transaction. If all buffered transactions
// together exceed maxPreparedXABytes, the current transaction's events are discarded. Its changes
// are then recorded as missed when it commits.
func (dec *decoder) bufferXAEvent(e *events.Event) error {
	branch := dec.prepared.byXID[dec.tx.xid]
	if branch.tooLarge == nil {
		branch.tooLarge = dec.prepared.buffer(dec.tx.xid, e)
	}

	if !dec.captured.SkipUnreadable {
		return branch.tooLarge
	}
	if branch.tooLarge != nil {
		dec.prepared.freeBufferedEvents(branch)
	}
	return nil
}

// buffer copies an event into the transaction's buffer, or fails if that would exceed
// maxPreparedXABytes.
func (p *preparedXA) buffer(xid string, e *events.Event) error {
	if p.bytes+len(e.Raw) > maxPreparedXABytes {
		return server.StopFault(
			fmt.Sprintf("the prepared XA transactions hold more than %d MiB", maxPreparedXABytes>>20),
			"the changes of these transactions, which kafkasync must hold in memory until they commit",
			"commit or roll back the prepared transactions (XA RECOVER lists them), and use smaller XA transactions; then run "+step.Command(server.FixNewSlot),
		)
	}

	p.bytes += len(e.Raw)
	b := p.byXID[xid]
	b.events = append(b.events, events.Event{Header: e.Header, Raw: slices.Clone(e.Raw)})
	return nil
}

func (p *preparedXA) drop(xid string) {
	if b, ok := p.byXID[xid]; ok {
		p.freeBufferedEvents(b)
		delete(p.byXID, xid)
	}
}

func (p *preparedXA) freeBufferedEvents(b *xaBranch) {
	for i := range b.events {
		p.bytes -= len(b.events[i].Raw)
	}
	b.events = nil
}

// preparedXAWarnAfter is how long an XA transaction may stay prepared before a warning is logged.
const preparedXAWarnAfter = time.Minute

// warnIfXAStaysPrepared warns once about each XA transaction that has stayed prepared for
// preparedXAWarnAfter, because its application may have died. The checkpoint still advances, but a
// restart rereads the transaction, so the server must keep its binlog file.
func (cur *cursor) warnIfXAStaysPrepared(ctx context.Context) {
	var xids []string
	for xid, b := range cur.prepared.byXID {
		if !b.warned && time.Since(b.since) >= preparedXAWarnAfter {
			b.warned = true
			xids = append(xids, xid)
		}
	}

	if len(xids) > 0 {
		slices.Sort(xids)
		cur.log.WarnContext(ctx, "an XA transaction is still prepared. End it with XA COMMIT or XA ROLLBACK: "+
			"a restart reads the binlog again from that transaction on, and resends the tables if the server has purged it",
			"xids", strings.Join(xids, " "))
	}
}

func (dec *decoder) handleXAStatement(ctx context.Context, b *source.Batch, e *events.Event, sql string) error {
	words, onePhase := strings.CutSuffix(strings.ToUpper(strings.TrimSpace(sql)), " ONE PHASE")
	words = strings.Join(strings.Fields(words), " ")
	verb, xid, _ := strings.Cut(strings.TrimPrefix(words, "XA "), " ")
	xid = strings.ReplaceAll(xid, " ", "")

	switch verb {
	case "START", "BEGIN":
		dec.tx.untilCommit = true
		if dec.tx.xid == xid { // MariaDB's GTID event has already named the XID
			return nil
		}
		dec.tx.xid = xid
		return dec.cursor.beginXA(xid)

	case "END":
		return nil

	case "COMMIT":
		if onePhase {
			return dec.handleCommit(ctx, b, e)
		}
		return dec.finishPreparedXA(ctx, b, e, xid, true)

	case "ROLLBACK":
		return dec.finishPreparedXA(ctx, b, e, xid, false)
	}

	return fmt.Errorf("decoding the binlog: unknown XA statement: %s", words)
}

// handleXAPrepare handles the XA_PREPARE event that follows the rows of an XA transaction. The
// server logs the same event type for XA COMMIT ... ONE PHASE.
func (dec *decoder) handleXAPrepare(ctx context.Context, b *source.Batch, e *events.Event) error {
	xid := cmp.Or(dec.tx.xid, dec.tx.onePhase)
	if xid == "" || len(e.Body()) == 0 {
		return fmt.Errorf("decoding the binlog: found %s outside of an XA transaction", e.Header.EventType)
	}

	if e.Body()[0] != 0 { // one-phase commit
		return dec.handleCommit(ctx, b, e)
	}

	if dec.cursor.at.Kind == binlog.KindMySQL {
		// Add the GTID to the position only at XA COMMIT or XA ROLLBACK, so that a restart rereads
		// the prepared transaction.
		dec.prepared.byXID[xid].ids = []gtid.ID{dec.tx.id}
		*dec.tx = transaction{}
		return nil
	}

	dec.tx.xid = "" // its events stay in dec.prepared
	return dec.endTransaction(e)
}

// handleCommit handles any event that commits the open transaction. That can be an ordinary commit
// even after XA START: MySQL 9.7.4 forgets the XID if a cascade deadlocks, and then commits each
// statement of the session that way.
func (dec *decoder) handleCommit(ctx context.Context, b *source.Batch, e *events.Event) error {
	// onePhase is already set if the previous batch was full.
	dec.tx.onePhase = cmp.Or(dec.tx.xid, dec.tx.onePhase)
	if dec.tx.onePhase == "" {
		return dec.endTransaction(e)
	}

	dec.tx.xid = "" // or the replay would buffer the events again
	return dec.finishPreparedXA(ctx, b, e, dec.tx.onePhase, true)
}

// finishPreparedXA commits or rolls back an XA transaction whose events are buffered.
func (dec *decoder) finishPreparedXA(ctx context.Context, b *source.Batch, e *events.Event, xid string, commits bool) error {
	commits = commits && !dec.cursor.isRepeat() // or else an earlier stream has published the rows

	branch, known := dec.prepared.byXID[xid]
	if !known {
		if commits {
			dec.cascades.observeUnreadChanges(ctx)
			dec.coverage.QueueGap(ctx, capture.CauseMissedXA+": "+xid, dec.coverage.CapturedTables()...)
		}
		return dec.endTransaction(e)
	}

	ids := branch.ids
	if commits {
		if err := dec.replayXAEvents(ctx, b, branch); err != nil {
			return err
		}
	}

	dec.prepared.drop(xid)
	for _, id := range ids {
		dec.cursor.at.Set.Add(id)
	}

	return dec.endTransaction(e)
}

// replayXAEvents processes the buffered events as part of the committing transaction. If it returns
// errBatchFull, the next call continues with the event that did not fit.
func (dec *decoder) replayXAEvents(ctx context.Context, b *source.Batch, branch *xaBranch) error {
	if branch.tooLarge != nil {
		dec.cascades.observeUnreadChanges(ctx)
		return dec.coverage.SkipUnreadableEvent(ctx, branch.tooLarge, slices.Sorted(maps.Keys(branch.tables))...)
	}

	for len(branch.events) > 0 {
		e := &branch.events[0]
		if err := dec.dispatchEvent(ctx, b, e); err != nil {
			return err
		}

		dec.prepared.bytes -= len(e.Raw)
		branch.events = branch.events[1:]
	}

	return nil
}
