package mysql

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/gtid"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/events"
)

// maxPrepared limits the memory for XA transactions that are prepared, in bytes of the log.
const maxPrepared = 16 << 20

// prepared holds the XA transactions that are prepared, and may still be committed or rolled back. The log has their
// rows where they were prepared, which may be long before; they are published where the transaction is committed.
type prepared struct {
	of     map[string]*branch
	bytes  int
	since  time.Time // when the first of them was read
	warned bool
}

type branch struct {
	ids        []gtid.ID
	events     []events.Event
	uncaptured map[uint64]bool // the numbers of tables that no rule captures
	tables     map[string]bool // those that a rule captures
	tooLarge   error           // the Fault in place of events, which would take too much memory; nil: they are here
	since      time.Time       // when it was read
	warned     bool
}

func (p *prepared) empty() bool { return len(p.of) == 0 }

func (p *prepared) begin(xid string) error {
	if p.of == nil {
		p.of = map[string]*branch{}
	}
	if _, twice := p.of[xid]; twice {
		return fmt.Errorf("decoding the binlog: the XA transaction %s begins again while it is still prepared", xid)
	}
	if p.empty() {
		p.since, p.warned = time.Now(), false
	}
	p.of[xid] = &branch{uncaptured: map[uint64]bool{}, tables: map[string]bool{}, since: time.Now()}
	return nil
}

// keep keeps the description of a table, or rows, until the XA transaction ends that is being read. It passes over tables
// that no rule captures, so that they take no memory.
func (j *journal) keep(e *events.Event) error {
	body := e.Body()
	const fixed = 8 // the number of the table, and flags
	if len(body) < fixed {
		return fmt.Errorf("decoding the binlog: %s is truncated", e.Header.EventType)
	}
	branch, number := j.prepared.of[j.tx.xid], tableNumber(body)
	if e.Header.EventType == replication.TABLE_MAP_EVENT {
		schema, table, err := tableName(body)
		if err != nil {
			return err
		}
		delete(branch.uncaptured, number)
		if name := source.FullName(schema, table); j.selector.Captures(name) {
			branch.tables[name] = true
		} else {
			branch.uncaptured[number] = true
		}
	}
	if branch.uncaptured[number] {
		return nil
	}
	return j.keepEvent(e)
}

// keepEvent keeps an event of the XA transaction that is being read. If the prepared ones take too much memory, this one is given up: once it is
// committed, its tables get a gap.
func (j *journal) keepEvent(e *events.Event) error {
	branch := j.prepared.of[j.tx.xid]
	if branch.tooLarge == nil {
		branch.tooLarge = j.prepared.keep(j.tx.xid, e)
	}
	if !j.coverage.skips {
		return branch.tooLarge
	}
	if branch.tooLarge != nil {
		j.prepared.free(branch)
	}
	return nil
}

// keep keeps an event until the transaction ends.
func (p *prepared) keep(xid string, e *events.Event) error {
	if p.bytes+len(e.Raw) > maxPrepared {
		return &kafkasync.Fault{
			Class: kafkasync.Stop, What: fmt.Sprintf("the prepared XA transactions hold more than %d MiB", maxPrepared>>20),
			Risk: "the changes of these transactions, which kafkasync must hold in memory until they commit",
			Fix:  "commit or roll back the prepared transactions (XA RECOVER lists them), and use smaller XA transactions; then run " + fixAnew,
		}
	}
	p.bytes += len(e.Raw)
	b := p.of[xid]
	b.events = append(b.events, events.Event{Header: e.Header, Raw: slices.Clone(e.Raw)})
	return nil
}

func (p *prepared) drop(xid string) {
	if b, ok := p.of[xid]; ok {
		p.free(b)
		delete(p.of, xid)
	}
}

func (p *prepared) free(b *branch) {
	for i := range b.events {
		p.bytes -= len(b.events[i].Raw)
	}
	b.events = nil
}

// longPrepared is how long an XA transaction is prepared before that is logged.
const longPrepared = time.Minute

// warnHeld logs, once, that the position has been waiting for a prepared XA transaction for a minute. After a restart,
// everything since then would be read again.
func (j *journal) warnHeld(ctx context.Context) {
	if !j.held() || j.prepared.warned || time.Since(j.prepared.since) < longPrepared {
		return
	}
	j.prepared.warned = true
	j.log.WarnContext(ctx, "the checkpoint does not advance past a prepared XA transaction until the transaction is committed or rolled back",
		"xids", strings.Join(slices.Sorted(maps.Keys(j.prepared.of)), " "))
}

// warnForgotten logs each XA transaction of a MySQL, once, that has been prepared for a minute: its application may have died.
// The position moves on without it. But a restart reads it again, for which the server must still have its log.
func (j *journal) warnForgotten(ctx context.Context) {
	if j.at.kind != kindMySQL {
		return
	}
	var xids []string
	for xid, b := range j.prepared.of {
		if !b.warned && time.Since(b.since) >= longPrepared {
			b.warned, xids = true, append(xids, xid)
		}
	}
	if len(xids) > 0 {
		slices.Sort(xids)
		j.log.WarnContext(ctx, "an XA transaction is still prepared. End it with XA COMMIT or XA ROLLBACK: "+
			"if the server purges the binlog file that contains the transaction, the pipeline cannot resume after a restart",
			"xids", strings.Join(xids, " "))
	}
}

// xa reads a statement of XA, which begins or ends a transaction.
func (j *journal) xa(ctx context.Context, b *source.Batch, e *events.Event, sql string) error {
	words, onePhase := strings.CutSuffix(strings.ToUpper(strings.TrimSpace(sql)), " ONE PHASE")
	words = strings.Join(strings.Fields(words), " ")
	verb, xid, _ := strings.Cut(strings.TrimPrefix(words, "XA "), " ")
	xid = strings.ReplaceAll(xid, " ", "")
	switch verb {
	case "START", "BEGIN":
		j.tx.untilCommit = true
		if j.tx.xid == xid { // MariaDB has named it in the event before
			return nil
		}
		j.tx.xid = xid
		return j.prepared.begin(xid)
	case "END":
		return nil
	case "COMMIT":
		if onePhase {
			return j.endTransaction(e)
		}
		return j.finish(ctx, b, e, xid, true)
	case "ROLLBACK":
		return j.finish(ctx, b, e, xid, false)
	}
	return fmt.Errorf("decoding the binlog: unknown XA statement: %s", words)
}

// prepare reads the event after the rows of an XA transaction. The event may also commit it, in one phase.
func (j *journal) prepare(ctx context.Context, b *source.Batch, e *events.Event) error {
	if j.tx.onePhase != "" { // the last batch was full
		return j.publish(ctx, b, e, j.tx.onePhase)
	}
	xid := j.tx.xid
	if xid == "" || len(e.Body()) == 0 {
		return fmt.Errorf("decoding the binlog: found %s outside of an XA transaction", e.Header.EventType)
	}
	if e.Body()[0] != 0 { // in one phase
		j.tx.xid, j.tx.onePhase = "", xid
		return j.publish(ctx, b, e, xid)
	}
	if j.at.kind == kindMySQL {
		// It stays out of the position until it ends, so that reading begins with it again.
		j.prepared.of[xid].ids = []gtid.ID{j.tx.id}
		j.tx = transaction{}
		return nil
	}
	j.tx.xid = "" // its events stay in j.prepared
	return j.advance(e)
}

// finish commits or rolls back a transaction that was prepared.
func (j *journal) finish(ctx context.Context, b *source.Batch, e *events.Event, xid string, commits bool) error {
	branch, known := j.prepared.of[xid]
	if !known {
		if commits {
			j.coverage.note(ctx, j.at, causeBranch+": "+xid, j.coverage.all()...)
		}
		return j.endTransaction(e)
	}
	ids := branch.ids
	if commits {
		if err := j.replay(ctx, b, branch); err != nil {
			return err
		}
	}
	j.prepared.drop(xid)
	for _, id := range ids {
		j.at.set.Add(id)
	}
	return j.endTransaction(e)
}

// readTo returns the end of all that was read. The position of a MySQL leaves out the transactions that are prepared, which
// the server counts among those that it has executed.
func (j *journal) readTo() place {
	to := j.at
	if to.kind != kindMySQL || j.prepared.empty() {
		return to
	}
	to.set = to.set.Clone()
	for _, b := range j.prepared.of {
		for _, id := range b.ids {
			to.set.Add(id)
		}
	}
	return to
}

// passOver adds transactions to the position that no log holds. Those that are prepared stay out of it. It reports whether there were any.
func (j *journal) passOver(gone gtid.Set) bool {
	if j.at.kind != kindMySQL {
		return false
	}
	news := gone.Minus(j.readTo().set)
	if news.Empty() {
		return false
	}
	j.at.set, j.moved = j.at.set.Union(news), true
	j.ended.file, j.ended.offset = j.file, j.offset
	return true
}

// publish is finish for a transaction that is committed where it was prepared.
func (j *journal) publish(ctx context.Context, b *source.Batch, e *events.Event, xid string) error {
	if err := j.replay(ctx, b, j.prepared.of[xid]); err != nil {
		return err
	}
	j.prepared.drop(xid)
	return j.endTransaction(e)
}

// replay reads the kept events of a transaction as part of the one that commits it. If it returns errFull, the next
// call goes on with the event that did not fit.
func (j *journal) replay(ctx context.Context, b *source.Batch, branch *branch) error {
	if branch.tooLarge != nil {
		return j.coverage.skip(ctx, j.at, branch.tooLarge, slices.Sorted(maps.Keys(branch.tables))...)
	}
	for len(branch.events) > 0 {
		e := &branch.events[0]
		if err := j.event(ctx, b, e); err != nil {
			return err
		}
		j.prepared.bytes -= len(e.Raw)
		branch.events = branch.events[1:]
	}
	return nil
}
