package mysql

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/gtid"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/events"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// journal turns the events of the log into the changes of batches. It knows which events make a transaction, where that
// ends, and which rows are wanted. It waits for nothing but the catalog and the register of tables.
type journal struct {
	folds    bool // the server keeps names of tables in lower case
	selector source.Selector
	tables   *tables
	coverage *coverage
	log      *slog.Logger

	at          place  // the end of the last complete transaction
	moved       bool   // at has changed since the last take
	advanced    bool   // the current event has moved the position
	ended       end    // where the last complete transaction ends in the log
	file        string // the log file that is being read; "" if that is not known
	offset      uint64 // in file, as far as is known
	wrapped     bool   // the file has passed 4 GiB: events from here on have no offset
	tx          transaction
	prepared    prepared                   // XA transactions that are prepared and not ended
	payload     *events.Payload            // the compressed transaction that is being read; nil: none
	returned    int                        // changes in earlier batches; the number of a change counts on from there
	skip        int                        // rows of the current event that the previous batch has already
	domains     []uint32                   // of a MariaDB, as the beginning of the file lists them
	deleted     []gtid.MariaID             // the last transactions of the domains that the server has deleted
	guesses     map[string]guess           // by table
	sideEffects map[uncapturedTable]string // why a change of a table may change others, "" if it does not
}

// errFull means that the batch is full in the middle of a rows event.
var errFull = errors.New("the batch is full")

// read takes one event. If it returns errFull, the same event must be given again with the next batch.
func (j *journal) read(ctx context.Context, b *source.Batch, e *events.Event) error {
	if err := j.event(ctx, b, e); err != nil {
		return err
	}
	if j.follow(e); j.advanced {
		j.advanced, j.ended.file, j.ended.offset = false, j.file, j.offset
	}
	return nil
}

func (j *journal) event(ctx context.Context, b *source.Batch, e *events.Event) error {
	switch kind := e.Header.EventType; kind {
	case replication.TABLE_MAP_EVENT:
		return j.inTransaction(e, func() error { return j.tables.describe(ctx, e) })
	case replication.WRITE_ROWS_EVENTv1, replication.UPDATE_ROWS_EVENTv1, replication.DELETE_ROWS_EVENTv1,
		replication.WRITE_ROWS_EVENTv2, replication.UPDATE_ROWS_EVENTv2, replication.DELETE_ROWS_EVENTv2,
		replication.MARIADB_WRITE_ROWS_COMPRESSED_EVENT_V1, replication.MARIADB_UPDATE_ROWS_COMPRESSED_EVENT_V1,
		replication.MARIADB_DELETE_ROWS_COMPRESSED_EVENT_V1, replication.PARTIAL_UPDATE_ROWS_EVENT:
		return j.inTransaction(e, func() error { return j.rows(ctx, b, e) })
	case replication.GTID_EVENT, replication.ANONYMOUS_GTID_EVENT, replication.GTID_TAGGED_LOG_EVENT:
		return j.beginMySQL(e)
	case replication.MARIADB_GTID_EVENT:
		return j.beginMariaDB(e)
	case replication.QUERY_EVENT, replication.MARIADB_QUERY_COMPRESSED_EVENT:
		return j.query(ctx, b, e)
	case replication.EXECUTE_LOAD_QUERY_EVENT:
		return j.loadData(ctx, b, e)
	case replication.XID_EVENT:
		return j.endTransaction(e)
	case replication.XA_PREPARE_LOG_EVENT:
		return j.prepare(ctx, b, e)
	case replication.TRANSACTION_PAYLOAD_EVENT:
		return j.compressed(ctx, b, e)
	case replication.FORMAT_DESCRIPTION_EVENT:
		// A server that crashes within a transaction leaves it without an end in the log. It was never committed.
		j.abandon(ctx, b)
		j.leaveFile()
		return j.tables.begin(e.Raw)
	case replication.ROTATE_EVENT:
		return j.rotate(e)
	case replication.PREVIOUS_GTIDS_EVENT:
		j.enterFile(e)
		return nil
	case replication.MARIADB_GTID_LIST_EVENT:
		return j.listDomains(e)
	case replication.INCIDENT_EVENT:
		return j.incident(ctx, e)
	default:
		return j.other(ctx, e)
	}
}

// other passes over events without changes. An event of a kind that it does not know may hold rows, of the tables that the log has described
// before it for the same statement.
func (j *journal) other(ctx context.Context, e *events.Event) error {
	switch kind := e.Header.EventType; kind {
	case replication.STOP_EVENT, replication.HEARTBEAT_EVENT, replication.HEARTBEAT_LOG_EVENT_V2,
		replication.IGNORABLE_EVENT, replication.ROWS_QUERY_EVENT, replication.TRANSACTION_CONTEXT_EVENT, replication.VIEW_CHANGE_EVENT,
		replication.INTVAR_EVENT, replication.RAND_EVENT, replication.USER_VAR_EVENT, // parameters of a statement, whose text is in an event of its own
		replication.BEGIN_LOAD_QUERY_EVENT, replication.APPEND_BLOCK_EVENT, replication.DELETE_FILE_EVENT, // the file of a LOAD DATA
		replication.MARIADB_ANNOTATE_ROWS_EVENT, replication.MARIADB_BINLOG_CHECKPOINT_EVENT, replication.MARIADB_START_ENCRYPTION_EVENT:
		return nil
	default:
		if e.Header.Flags&replication.LOG_EVENT_IGNORABLE_F != 0 {
			return nil // the server has marked the event as safe to ignore
		}
		tables, known := j.tables.described()
		if !known {
			tables = j.coverage.all()
		}
		return j.coverage.skip(ctx, j.at, &kafkasync.Fault{
			Class: kafkasync.Stop, What: fmt.Sprintf("the binlog contains an event of kind %d (%s), "+
				"which this version of kafkasync does not support", kind, kind),
			Risk: "any row changes in the unsupported event", Fix: "install a newer version of kafkasync; or run " + fixAnew,
		}, tables...)
	}
}

// incident reads the event with which a server reports that changes are missing in its log. It may be all that a transaction has.
func (j *journal) incident(ctx context.Context, e *events.Event) error {
	err := j.coverage.skip(ctx, j.at, &kafkasync.Fault{
		Class: kafkasync.Stop, What: "the server has recorded in its binlog that changes are missing (an incident event)",
		Risk: "changes that the server could not log", Fix: fixAnew,
	}, j.coverage.all()...)
	if err != nil || !j.tx.open || j.tx.untilCommit {
		return err
	}
	return j.endTransaction(e)
}

// follow updates the offset in the file. From 11.4 on, MariaDB gives the offset of only some events; the sizes of the
// others are added up.
func (j *journal) follow(e *events.Event) {
	switch {
	case e.Header.EventType == replication.ROTATE_EVENT || e.Artificial() && e.Header.EventType != replication.HEARTBEAT_EVENT:
	case e.Header.LogPos == 0 && e.Header.EventType == replication.FORMAT_DESCRIPTION_EVENT: // sent again before a place in the file, which it begins
		j.offset = max(j.offset, firstOffset+uint64(e.Header.EventSize))
	case e.Header.LogPos == 0:
		if !j.inPayload(e) {
			j.offset += uint64(e.Header.EventSize)
		}
	case uint64(e.Header.LogPos)+1<<31 < j.offset:
		j.wrapped = true // LogPos has 32 bits
	default:
		j.offset = max(j.offset, uint64(e.Header.LogPos))
	}
}

// inPayload reports whether an event is part of a compressed transaction, and so has no offset of its own.
func (j *journal) inPayload(e *events.Event) bool { return j.tx.payload && e.Header.LogPos == 0 }

func (j *journal) rotate(e *events.Event) error {
	var r replication.RotateEvent
	if err := e.Decode(&r); err != nil {
		return err
	}
	j.file, j.offset, j.wrapped = string(r.NextLogName), r.Position, false
	if inEngine(j.file) {
		j.file = "" // the sizes of the events do not add up to an offset there
	}
	j.leaveFile()
	return nil
}

// leaveFile moves a position of a file to the beginning of the next one, also if nothing is written there yet: the server may purge
// the former.
func (j *journal) leaveFile() {
	if j.at.kind == kindFile && j.at.file.file != j.file && !j.tx.open && j.prepared.empty() {
		j.at.file.file, j.at.file.at, j.moved = j.file, firstOffset, true
	}
}

// enterFile moves a position at the beginning of a file behind the events with which each file of a MySQL begins. The server says that
// its log ends there while nothing else is written.
func (j *journal) enterFile(e *events.Event) {
	if j.at.kind == kindFile && j.at.file.file == j.file && j.at.file.at == firstOffset && !j.tx.open && j.prepared.empty() && e.Header.LogPos > firstOffset {
		j.at.file.at, j.moved = e.Header.LogPos, true
	}
}

// listDomains reads the GTIDs with which each file of a MariaDB begins. A domain that the file before had, and this one lacks, was deleted. All
// of it was read, so it leaves the position: else the server would seem to have lost transactions at the next start.
func (j *journal) listDomains(e *events.Event) error {
	if e.Artificial() { // it says how far the server has skipped
		return nil
	}
	var list replication.MariadbGTIDListEvent
	if err := e.Decode(&list); err != nil {
		return err
	}
	before := j.domains
	j.domains = nil
	for _, id := range list.GTIDs {
		j.domains = append(j.domains, id.DomainID)
	}
	for _, domain := range before {
		if id, ok := j.at.maria.Newest(domain); ok && !slices.Contains(j.domains, domain) && !slices.Contains(j.deleted, id) {
			j.deleted, j.moved, j.advanced = append(j.deleted, id), true, true
		}
	}
	return nil
}

// inTransaction runs do for an event that may only occur within a transaction. An event of an XA transaction is kept
// until that is committed instead.
func (j *journal) inTransaction(e *events.Event, do func() error) error {
	if !j.tx.open {
		return fmt.Errorf("decoding the binlog: found %s outside of a transaction", e.Header.EventType)
	}
	if j.tx.xid != "" {
		return j.keep(e)
	}
	return do()
}

// rows reads the rows of an event into the batch, from where the batch before was full.
func (j *journal) rows(ctx context.Context, b *source.Batch, e *events.Event) error {
	body := e.Body()
	const fixed = 8 // the number of the table, and flags
	if len(body) < fixed {
		return errors.New("decoding the binlog: a rows event is truncated")
	}
	number := tableNumber(body)
	ends := body[6]&byte(replication.RowsEventStmtEndFlag) != 0
	const nothing = 0xffffff // a number that stands for no table: only the flag counts
	if number != nothing {
		d, err := j.tables.byNumber(number)
		if err != nil {
			return err
		}
		if d.table != nil {
			err = j.add(ctx, b, e, d)
		} else if d.unfit != nil && !j.coverage.omitted.has(d.name) { // the table can be published by now, but these rows are older
			err = j.omit(ctx, d.name, d.unfit)
		}
		if err != nil {
			return err
		}
	}
	if ends {
		j.tables.statementEnds()
	}
	return nil
}

// add decodes the rows of an event. If they do not fit a definition that is from the catalog, the table is left out until
// the log shows another one. From a row on that cannot be read, the event is skipped.
func (j *journal) add(ctx context.Context, b *source.Batch, e *events.Event, d *definition) error {
	seen := 0
	var refused error // by the function below: the row could be decoded
	err := d.layout.Rows(e.Header.EventType, e.Body(), func(old, row []source.Value) error {
		if seen++; seen <= j.skip {
			return nil
		}
		if len(b.Changes) >= source.MaxBatchChanges || b.Size() >= source.MaxBatchBytes {
			refused = errFull
			return refused
		}
		j.skip = seen
		refused = j.change(b, d, old, row)
		return refused
	})
	switch {
	case err == nil:
		j.skip = 0
	case errors.Is(err, rows.ErrPartial):
		err = &kafkasync.Fault{
			Class: kafkasync.Stop, What: "a row of " + d.table.Name + " cannot be read", Err: err, Risk: "the change to this row",
			Fix: fixSetting("binlog_row_value_options = ''") + ". To get past the changes that are already in the binlog, " +
				"temporarily remove the column from payload: in the table's rule, or run " + fixAnew,
		}
	case refused == nil && d.fromCatalog:
		j.skip = 0
		j.tables.misread(d, err)
		return j.omit(ctx, d.name, d.unfit)
	}
	if kafkasync.ClassOf(err) == kafkasync.Stop {
		if err = j.coverage.skip(ctx, j.at, err, d.name); err == nil {
			j.skip = 0
		}
	}
	return err
}

// change copies a row into the batch. The log may hold only the columns that an update changed; the others are taken
// from the old row.
func (j *journal) change(b *source.Batch, d *definition, old, row []source.Value) error {
	c := source.Change{Table: d.table, Op: kafkasync.Updated, Committed: j.tx.committed, Place: j.tx.name(), Concealed: d.layout.Concealed()}
	switch {
	case old == nil:
		c.Op = kafkasync.Created
	case row == nil:
		c.Op = kafkasync.Deleted
	}
	c.Old, c.New = copyRow(b, old), copyRow(b, row)
	if c.Op == kafkasync.Updated {
		for i := range c.New {
			if c.New[i].Kind == source.Absent {
				c.New[i] = c.Old[i]
			}
		}
	}
	for _, at := range d.key {
		if c.Old != nil && c.Old[at].Kind == source.Absent || c.New != nil && c.New[at].Kind == source.Absent {
			return missingKeyFault(d.table.Name, d.table.Columns[at])
		}
	}
	b.Changes = append(b.Changes, c)
	return nil
}

// missingKeyFault returns the fault for a row of which the log lacks a column of the message's key.
func missingKeyFault(table, column string) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("the binlog does not contain column %q of a row of %s, but the message key needs that column",
			column, table),
		Risk: "the change to this row",
		Fix: fixSetting("binlog_row_image = 'FULL'") + ". To get past the changes that are already in the binlog, " +
			"temporarily remove the column from key: and payload: in the table's rule, or run " + fixAnew,
	}
}

// copyRow copies a row into the memory of the batch; nil stays nil.
func copyRow(b *source.Batch, row []source.Value) []source.Value {
	if row == nil {
		return nil
	}
	copied := b.Row(len(row))
	for i := range row {
		copied[i].Kind = row[i].Kind
		if len(row[i].Bytes) > 0 {
			copied[i].Bytes = b.Copy(row[i].Bytes)
		}
	}
	return copied
}

// take returns the end of the last complete transaction, if it is a new one and its position can be given.
func (j *journal) take() (end, bool) {
	if !j.moved || j.held() {
		return end{}, false
	}
	j.moved, j.ended.at = false, j.at
	if len(j.deleted) > 0 { // j.at keeps them, since it is compared with ends of the log from before
		j.ended.at.maria = j.at.maria.Except(j.deleted)
	}
	return j.ended, true
}

// held reports whether prepared XA transactions keep the position back. A set of GTIDs can leave out a transaction that
// is prepared and not ended, so that it is read again; the other kinds of position cannot.
func (j *journal) held() bool { return j.at.kind != kindMySQL && !j.prepared.empty() }

// seconds is the time of an event.
func seconds(e *events.Event) time.Time { return time.Unix(int64(e.Header.Timestamp), 0).UTC() }
