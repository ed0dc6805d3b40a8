package mysql

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// catalogGuess records that rows were decoded with the table definition from the catalog, because
// the binlog lacks column metadata. The catalog has only the current definition. If the table was
// altered after the rows were written, they may have been published with wrong keys or values. The
// decoder learns that only later, when it reads the ALTER TABLE in the binlog.
type catalogGuess struct {
	// asOf is the end of the binlog just after the catalog was queried. An ALTER TABLE beyond this
	// position cannot have affected the definition that was read.
	asOf binlog.TransactionEnd
	// keyIsUniqueIndex is true if the table has no primary key, so that a unique index identifies
	// its rows.
	keyIsUniqueIndex bool
}

// recordCatalogDefinition records that a table's rows are decoded with a definition from the
// catalog. checkForMisdecodedRows later detects whether that definition was newer than the rows.
func (h *statementHandler) recordCatalogDefinition(table string, keyIsUniqueIndex bool, binlogEnd binlog.TransactionEnd) {
	h.guesses[table] = catalogGuess{asOf: binlogEnd, keyIsUniqueIndex: keyIsUniqueIndex}
}

// checkForMisdecodedRows is called for each statement that may have changed a table's columns. If
// the stream lags, the catalog may have shown the result of this statement while the stream was
// still decoding older rows. Those rows were then decoded with the wrong definition, so the table
// is marked for a backfill.
func (h *statementHandler) checkForMisdecodedRows(ctx context.Context, s ddl.Statement) {
	var tables []string
	if s.Change != nil {
		table := h.normalizeName(s.Change.Table)
		if s.Change.ChangesLayout() || h.guesses[table].keyIsUniqueIndex {
			tables = append(tables, table)
		}
	}
	if s.Verb == ddl.Rename { // a copy may have replaced the table
		tables = append(tables, h.normalizeNames(s.Tables)...)
	}

	for _, table := range tables {
		h.requestBackfillIfMisdecoded(ctx, table)
	}
}

// requestBackfillIfMisdecoded is called when the current event changes a table's columns. If the
// table's definition was read from the catalog after the server had logged this event, the
// definition was too new for the rows before the event. The table is then marked for a backfill.
func (h *statementHandler) requestBackfillIfMisdecoded(ctx context.Context, table string) {
	g, ok := h.guesses[table]
	delete(h.guesses, table)
	if ok && h.cursor.isCurrentEventBefore(&g.asOf) {
		h.coverage.QueueGap(ctx, capture.CauseMisread, table)
	}
}

func (h *statementHandler) storedDefinition(table string) *rows.TableInfo {
	return h.definitions.Describe(table)
}

// buildDefinitionWithoutNames builds the definition of a table whose columns the binlog does not
// name. The catalog may be newer than the rows, and the stored definition misses DDL that was not
// logged. So the stored one counts if the catalog does not fit the rows, and the catalog's is
// certain if both agree. Otherwise it is a guess: see checkForMisdecodedRows.
func (t *tableCache) buildDefinitionWithoutNames(ctx context.Context, m *replication.TableMapEvent, table string) (*tableDefinition, error) {
	current, asOf, err := t.catalog.DescribeWithBinlogEnd(ctx, table)
	if err != nil {
		return nil, err
	}
	d, err := t.guessLayout(ctx, m, current, table)

	stored := t.observer.storedDefinition(table)
	if stored != nil && errors.As(err, new(*capture.UnpublishableError)) {
		if older, storedErr := t.guessLayout(ctx, m, stored, table); storedErr == nil {
			return older, nil
		}
	}

	if err == nil && d.table != nil && asOf != nil && !t.decodeAlike(current, stored, d.table) {
		t.observer.recordCatalogDefinition(table, current.Substitute, *asOf)
	}
	return d, err
}

// guessLayout builds a definition from columns that may not be those of the rows. A different
// number of columns is an error here, and a different type is an error in rows.NewLayout. Other
// differences, such as two swapped columns of one type, go unnoticed.
func (t *tableCache) guessLayout(ctx context.Context, m *replication.TableMapEvent, info *rows.TableInfo, table string) (*tableDefinition, error) {
	if info == nil || len(info.Columns) != int(m.ColumnCount) {
		has := "the table no longer exists"
		if info != nil {
			has = fmt.Sprintf("the table has %d columns now", len(info.Columns))
		}
		return nil, unknownColumnsFault(table, fmt.Sprintf("the rows in the binlog have %d columns, but %s",
			m.ColumnCount, has))
	}

	d, err := t.buildLayout(ctx, m, info, table, false)
	if err == nil && d.table != nil {
		d.table.Lossy = info.ColumnsWithLossyLabels()
	}
	return d, err
}

// decodeAlike reports whether two descriptions of a table give the same messages. The columns that
// only stores read do not count, because DDL that changes those starts a pass.
func (t *tableCache) decodeAlike(current, stored *rows.TableInfo, table *source.Table) bool {
	if stored == nil || len(stored.Columns) != len(current.Columns) {
		return false
	}

	then := stored.Definition()
	needed := table.Columns[:len(table.Columns)-table.Optional]
	neededThen, err := t.selector.WantedColumns(table.Name, then.Columns, then.PrimaryKey)
	hasSameKey := slices.Equal(t.selector.Key(table.Name, then.PrimaryKey), t.selector.Key(table.Name, table.PrimaryKey))
	if err != nil || !hasSameKey || !slices.Equal(needed, neededThen) {
		return false
	}

	for i, column := range current.Columns {
		if slices.Contains(needed, column.Name) && !reflect.DeepEqual(column, stored.Columns[i]) {
			return false
		}
	}
	return true
}

// completeFromCatalog adds the column details that the binlog lacks even with full row metadata. It
// reads them from the catalog. If the table was dropped, it adds nothing, and rows.NewLayout later
// fails if decoding needs a missing detail.
func (t *tableCache) completeFromCatalog(ctx context.Context, info *rows.TableInfo, table string) error {
	now, err := t.catalog.Describe(ctx, table)
	if err == nil && now != nil {
		info.CompleteFromCatalog(now)
	}
	return err
}

// unknownColumnsFault returns the fault for rows whose columns neither the binlog nor the catalog
// describes.
func unknownColumnsFault(table, why string) error {
	return &capture.UnpublishableError{Err: server.StopFault(
		fmt.Sprintf("the binlog does not fully describe the columns of %s, "+
			"and the current table definition cannot be used instead: %s", table, why),
		"the changes of "+table+" that were written before the table was altered",
		server.AdviceToSetVariable("binlog_row_metadata = 'FULL'")+". This setting prevents the problem from recurring. "+
			"The table's rows are resent automatically, unless backfills are disabled",
	)}
}

// markDefinitionStale marks a cached table definition as unusable, so that the decoder skips
// the rows that refer to it. It is called when rows do not fit the definition from the catalog,
// because the table was altered after they were written.
func (t *tableCache) markDefinitionStale(d *tableDefinition, why error) {
	name := d.table.Name
	delete(t.published, name)
	*d = tableDefinition{loggedName: name, name: name, skipErr: unknownColumnsFault(name, why.Error())}
}
