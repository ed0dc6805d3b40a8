package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/events"
	"github.com/kafkasync/kafkasync/source/mysql/history"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
	"github.com/kafkasync/kafkasync/source/mysql/server"
	"github.com/kafkasync/kafkasync/source/mysql/shadow"
)

// decoder converts binlog events to batches of changes. It blocks only to query the server's
// catalog, and to store the list of captured tables in Raft.
type decoder struct {
	cursor     *cursor
	tx         *transaction // the cursor's
	prepared   *preparedXA  // the cursor's
	tables     *tableCache
	statements *statementHandler
	coverage   *capture.Tracker
	captured   *capture.State
	cascades   *cascades

	payload            *events.Payload // the current compressed transaction, or nil
	rowsAlreadyBatched int             // rows of the current event that earlier batches already contain
}

// newDecoder returns a decoder for the binlog of a server, from the cursor's position on.
func newDecoder(from server.Info, cur *cursor, client *catalog.Client, captured *capture.State, coverage *capture.Tracker, definitions *history.Tables) *decoder {
	statements := &statementHandler{
		lowerCaseNames: from.LowerCaseNames,
		selector:       captured.Selector,
		captured:       captured,
		cursor:         cur,
		tx:             &cur.tx,
		catalog:        client,
		coverage:       coverage,
		history:        definitions,
		log:            cur.log,
		sideEffects:    map[uncapturedTable]catalog.SideEffects{},
	}
	statements.copies = shadow.NewWatcher(statements.normalizeName)
	tables := newTableCache(definitions, client, coverage)
	statements.tables = tables

	coverage.CheckPublishable = tables.checkPublishable
	coverage.ReadPosition = cur.ReadPosition

	return &decoder{
		cursor:     cur,
		tx:         &cur.tx,
		prepared:   &cur.prepared,
		tables:     tables,
		statements: statements,
		coverage:   coverage,
		captured:   captured,
	}
}

// errBatchFull means that the batch is full in the middle of a rows event.
var errBatchFull = errors.New("the batch is full")

// processEvent processes one event. If it returns errBatchFull, the caller must pass the same event
// again with the next batch.
func (dec *decoder) processEvent(ctx context.Context, b *source.Batch, e *events.Event) error {
	if err := dec.dispatchEvent(ctx, b, e); err != nil {
		return err
	}

	dec.cursor.pass(e)
	return nil
}

func (dec *decoder) dispatchEvent(ctx context.Context, b *source.Batch, e *events.Event) error {
	switch kind := e.Header.EventType; kind {
	case replication.TABLE_MAP_EVENT:
		return dec.processOrBufferEvent(e, func() error { return dec.handleTableMap(ctx, e) })
	case replication.WRITE_ROWS_EVENTv1, replication.UPDATE_ROWS_EVENTv1, replication.DELETE_ROWS_EVENTv1,
		replication.WRITE_ROWS_EVENTv2, replication.UPDATE_ROWS_EVENTv2, replication.DELETE_ROWS_EVENTv2,
		replication.MARIADB_WRITE_ROWS_COMPRESSED_EVENT_V1, replication.MARIADB_UPDATE_ROWS_COMPRESSED_EVENT_V1,
		replication.MARIADB_DELETE_ROWS_COMPRESSED_EVENT_V1, replication.PARTIAL_UPDATE_ROWS_EVENT:
		return dec.processOrBufferEvent(e, func() error { return dec.handleRowsEvent(ctx, b, e) })

	case replication.GTID_EVENT, replication.ANONYMOUS_GTID_EVENT, replication.GTID_TAGGED_LOG_EVENT:
		return dec.cursor.beginMySQLTransaction(e)
	case replication.MARIADB_GTID_EVENT:
		return dec.cursor.beginMariaDBTransaction(e)

	case replication.QUERY_EVENT, replication.MARIADB_QUERY_COMPRESSED_EVENT:
		return dec.handleQueryEvent(ctx, b, e)
	case replication.EXECUTE_LOAD_QUERY_EVENT:
		return dec.handleLoadData(ctx, b, e)

	case replication.XID_EVENT:
		return dec.handleCommit(ctx, b, e)
	case replication.XA_PREPARE_LOG_EVENT:
		return dec.handleXAPrepare(ctx, b, e)
	case replication.TRANSACTION_PAYLOAD_EVENT:
		return dec.readCompressedTransaction(ctx, b, e)

	case replication.FORMAT_DESCRIPTION_EVENT:
		// A crash can leave an unterminated transaction in the binlog. It was never committed.
		dec.discardOpenTransaction(ctx, b)
		dec.cursor.advanceToNextFile()
		return dec.tables.setFormatDescriptionEvent(e.Raw)
	case replication.ROTATE_EVENT:
		return dec.cursor.handleRotate(e)
	case replication.PREVIOUS_GTIDS_EVENT:
		dec.cursor.advancePastFileHeader(e)
		return nil
	case replication.MARIADB_GTID_LIST_EVENT:
		return dec.cursor.handleGTIDList(e)
	case replication.INCIDENT_EVENT:
		return dec.handleIncident(ctx, e)

	default:
		return dec.handleOtherEvent(ctx, e)
	}
}

// handleOtherEvent ignores the known event types that carry no changes. An event of unknown type
// may contain rows of the tables that the current statement changes. SkipUnreadableEvent then
// either records these changes as missed or stops the pipeline.
func (dec *decoder) handleOtherEvent(ctx context.Context, e *events.Event) error {
	switch kind := e.Header.EventType; kind {
	case replication.STOP_EVENT, replication.HEARTBEAT_EVENT, replication.HEARTBEAT_LOG_EVENT_V2,
		replication.IGNORABLE_EVENT, replication.ROWS_QUERY_EVENT, replication.TRANSACTION_CONTEXT_EVENT, replication.VIEW_CHANGE_EVENT,
		// Parameters of a statement, whose text is in a separate event.
		replication.INTVAR_EVENT, replication.RAND_EVENT, replication.USER_VAR_EVENT,
		// The contents of the file that a LOAD DATA reads.
		replication.BEGIN_LOAD_QUERY_EVENT, replication.APPEND_BLOCK_EVENT, replication.DELETE_FILE_EVENT,
		replication.MARIADB_ANNOTATE_ROWS_EVENT, replication.MARIADB_BINLOG_CHECKPOINT_EVENT, replication.MARIADB_START_ENCRYPTION_EVENT:
		return nil

	default:
		if e.Header.Flags&replication.LOG_EVENT_IGNORABLE_F != 0 {
			return nil // the server has marked the event as safe to ignore
		}

		dec.cascades.observeUnreadChanges(ctx)

		tables, known := dec.tables.tablesOfCurrentStatement()
		if !known {
			tables = dec.coverage.CapturedTables()
		}
		return dec.coverage.SkipUnreadableEvent(ctx, server.StopFault(
			fmt.Sprintf("the binlog contains an event of kind %d (%s), "+
				"which this version of kafkasync does not support", kind, kind),
			"any row changes in the unsupported event",
			"install a newer version of kafkasync; or run "+step.Command(server.FixNewSlot),
		), tables...)
	}
}

// handleIncident handles the event by which a server reports that its binlog lacks changes. It may
// be the only event of its transaction.
func (dec *decoder) handleIncident(ctx context.Context, e *events.Event) error {
	dec.cascades.observeUnreadChanges(ctx)

	err := dec.coverage.SkipUnreadableEvent(ctx, server.StopFault(
		"the server has recorded in its binlog that changes are missing (an incident event)",
		"changes that the server could not log",
		step.Command(server.FixNewSlot),
	).WithKind(faultkind.NeedsRecovery), dec.coverage.CapturedTables()...)

	if err != nil || !dec.tx.open || dec.tx.untilCommit {
		return err
	}
	return dec.endTransaction(e)
}

// processOrBufferEvent handles an event that is valid only inside a transaction. In an ordinary
// transaction, it calls the given function. In an XA transaction, it buffers the event until the
// commit.
func (dec *decoder) processOrBufferEvent(e *events.Event, do func() error) error {
	if !dec.tx.open {
		return fmt.Errorf("decoding the binlog: found %s outside of a transaction", e.Header.EventType)
	}

	switch {
	case dec.tx.xid != "":
		return dec.bufferXAEventIfTableIsCaptured(e)
	case dec.cursor.isRepeat():
		return nil
	}

	return do()
}

func (dec *decoder) handleTableMap(ctx context.Context, e *events.Event) error {
	if err := dec.tables.handleTableMap(ctx, e); err != nil {
		return err
	}
	return dec.cascades.observeTableMap(e)
}

// handleRowsEvent adds the rows of an event to the batch, continuing where the previous batch
// ended.
func (dec *decoder) handleRowsEvent(ctx context.Context, b *source.Batch, e *events.Event) error {
	body := e.Body()
	const fixed = 8 // table id and flags
	if len(body) < fixed {
		return errors.New("decoding the binlog: a rows event is truncated")
	}
	id := parseTableID(body)
	ends := body[6]&byte(replication.RowsEventStmtEndFlag) != 0

	const dummyTableID = 0xffffff // dummy table id: only the flag matters
	if id != dummyTableID {
		d, err := dec.tables.definitionByTableID(id)
		if err != nil {
			return err
		}

		dec.statements.copies.ObserveRows(d.loggedName, insertsRows(e), dec.tables.isInCurrentStatement)
		if d.table != nil {
			err = dec.addRows(ctx, b, e, d)
		} else if d.skipErr != nil && !dec.captured.IsSkipped(d.name) {
			// These rows were written under a table definition that cannot be published, for
			// example one without a key. Stop publishing the table, even though its current
			// definition in the catalog can be published.
			err = dec.coverage.StopPublishingTable(ctx, d.name, d.skipErr)
		}
		if err != nil {
			return err
		}
	}

	if ends {
		dec.tables.clearTableIDs()
	}

	dec.cascades.observeRows(ctx, e, ends)
	return nil
}

// insertsRows reports whether a rows event inserts its rows, rather than updating or deleting them.
func insertsRows(e *events.Event) bool {
	kind := e.Header.EventType
	return kind == replication.WRITE_ROWS_EVENTv1 || kind == replication.WRITE_ROWS_EVENTv2 || kind == replication.MARIADB_WRITE_ROWS_COMPRESSED_EVENT_V1
}

// addRows decodes the rows of an event and adds them to the batch. If a row cannot be read, that
// row and the rest of the event are skipped.
//
// Columns that are not from the table map may be wrong. If the rows do not fit them, the table is
// skipped until it has a new definition.
func (dec *decoder) addRows(ctx context.Context, b *source.Batch, e *events.Event, d *tableDefinition) error {
	seen := 0
	var callbackErr error // set by the callback, so not a decoding error

	err := d.layout.DecodeRows(e.Header.EventType, e.Body(), func(old, row []source.Value) error {
		seen++
		if seen <= dec.rowsAlreadyBatched {
			return nil
		}
		if b.IsFull() {
			callbackErr = errBatchFull
			return callbackErr
		}

		dec.rowsAlreadyBatched = seen
		callbackErr = dec.addChange(b, d, old, row)
		return callbackErr
	})

	switch {
	case err == nil:
		dec.rowsAlreadyBatched = 0

	case errors.Is(err, rows.ErrPartial):
		err = new(kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  "a row of " + d.table.Name + " cannot be read",
			Err:   err,
			Risk:  "the change to this row",
		}).WithFix(step.Prose(server.AdviceToSetVariable("binlog_row_value_options = ''")+". To get past the changes that are already in the binlog, "+
			"temporarily remove the column from payload: in the table's rule, or run ") + step.Command(server.FixNewSlot))

	case !d.description.Logged && (callbackErr == nil || errors.Is(err, errNullInPrimaryKey)):
		dec.rowsAlreadyBatched = 0
		dec.tables.markDefinitionStale(d, err)
		return dec.coverage.StopPublishingTable(ctx, d.name, d.skipErr)
	}

	if kafkasync.ClassOf(err) == kafkasync.Stop {
		if err = dec.coverage.SkipUnreadableEvent(ctx, err, d.name); err == nil {
			dec.rowsAlreadyBatched = 0
		}
	}

	return err
}

// errNullInPrimaryKey shows that a row is older than the key that the catalog has.
var errNullInPrimaryKey = errors.New("a row has NULL in a column that is part of the primary key now")

// addChange copies a row into the batch. The after image of an update may contain only the changed
// columns; the others are taken from the before image.
func (dec *decoder) addChange(b *source.Batch, d *tableDefinition, old, row []source.Value) error {
	c := source.Change{
		Table:     d.table,
		Op:        kafkasync.Updated,
		Committed: dec.tx.committed,
		Place:     dec.tx.positionText(),
		Concealed: d.layout.DecodedValuesHideChange(),
		History:   d.layout.IsHistoryRow(row == nil),
	}
	switch {
	case old == nil:
		c.Op = kafkasync.Created
	case row == nil:
		c.Op = kafkasync.Deleted
	}

	c.Old = b.CopyRow(old)
	c.New = b.CopyRow(row)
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

		isNull := c.Old != nil && c.Old[at].Kind == source.Null || c.New != nil && c.New[at].Kind == source.Null
		if isNull && !d.description.Logged && slices.Contains(d.table.PrimaryKey, d.table.Columns[at]) {
			return errNullInPrimaryKey
		}
	}

	b.Changes = append(b.Changes, c)
	return nil
}

// missingKeyFault returns the fault for a row image that lacks a column of the message key.
func missingKeyFault(table, column string) *kafkasync.Fault {
	return server.StopFault(
		fmt.Sprintf("the binlog does not contain column %q of a row of %s, but the message key needs that column",
			column, table),
		"the change to this row",
		step.Prose(server.AdviceToSetVariable("binlog_row_image = 'FULL'")+". To get past the changes that are already in the binlog, "+
			"temporarily remove the column from key: and payload: in the table's rule, or run ")+step.Command(server.FixNewSlot),
	)
}
