package mysql

import (
	"context"
	"fmt"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// catalogGuess records that rows were decoded with the catalog's table definition, because the
// binlog lacks column metadata. If that definition is newer than the rows, they got wrong ids or
// values. This shows only later, when the stream reaches the ALTER TABLE.
type catalogGuess struct {
	asOf endPosition // end of the binlog after the catalog query; later events did not affect it
	// substitute means that the ids come from a unique index, because the table has no primary key.
	substitute bool
}

// onCatalogDefinition implements tableObserver.
func (dec *decoder) onCatalogDefinition(table string, substitute bool, asOf endPosition) {
	dec.guesses[table] = catalogGuess{asOf: asOf, substitute: substitute}
}

// isCurrentEventBefore reports whether the current event precedes e in the same binlog.
func (dec *decoder) isCurrentEventBefore(e *endPosition) bool {
	if e.at.kind == kindMariaDB {
		return !dec.at.hasReached(e.at)
	}
	_, number, err := splitBinlogName(dec.file)
	_, last, lastErr := splitBinlogName(e.file)
	return err != nil || lastErr != nil || number < last || number == last && dec.offset < e.offset
}

// checkForMisdecodedRows is called for each statement that may have changed a table's columns. It
// records a gap (which triggers a backfill) if earlier rows were decoded with the definition that
// this statement produced.
func (dec *decoder) checkForMisdecodedRows(ctx context.Context, s ddl.Statement) {
	tables := []string{dec.lowercaseIfServerDoes(s.Redefined)}
	if table := dec.lowercaseIfServerDoes(s.Reindexed); dec.guesses[table].substitute {
		tables = append(tables, table)
	}
	if s.Verb == ddl.Rename { // a copy may have replaced the table
		tables = append(tables, dec.lowercaseAllIfServerDoes(s.Tables)...)
	}
	for _, table := range tables {
		dec.recordGapIfMisdecoded(ctx, table)
	}
}

// recordGapIfMisdecoded records a gap (which triggers a backfill) if a table's rows were decoded
// with a definition that was read from the catalog after the current event, which changed the
// columns.
func (dec *decoder) recordGapIfMisdecoded(ctx context.Context, table string) {
	g, ok := dec.guesses[table]
	delete(dec.guesses, table)
	if ok && dec.isCurrentEventBefore(&g.asOf) {
		dec.coverage.queueGap(ctx, dec.at, causeMisread, table)
	}
}

// describeFromCatalog reads a table definition that the binlog lacks. The catalog describes the
// present and the binlog the past. Detectable mismatches are errors, here and in rows.NewLayout.
// checkForMisdecodedRows finds the others when the stream reaches the DDL.
func (t *tableCache) describeFromCatalog(ctx context.Context, m *replication.TableMapEvent, schema, table string) (*rows.TableInfo, error) {
	info, asOf, err := t.catalog.describeAsOf(ctx, schema, table)
	if err != nil {
		return nil, err
	}
	if info == nil || len(info.Columns) != int(m.ColumnCount) {
		has := "the table no longer exists"
		if info != nil {
			has = fmt.Sprintf("the table has %d columns now", len(info.Columns))
		}
		return nil, unknownColumnsFault(source.FullName(schema, table), fmt.Sprintf("the rows in the binlog have %d columns, but %s",
			m.ColumnCount, has))
	}
	if asOf != nil {
		t.observer.onCatalogDefinition(source.FullName(schema, table), info.Substitute, *asOf)
	}
	return info, nil
}

// completeFromCatalog reads from the catalog the details that even full binlog metadata lacks. A
// dropped table has none, and rows.NewLayout returns an error if one was needed.
func (t *tableCache) completeFromCatalog(ctx context.Context, info *rows.TableInfo, schema, table string) error {
	now, err := t.catalog.describe(ctx, schema, table)
	if err == nil && now != nil {
		info.CompleteFromCatalog(now)
	}
	return err
}

// unknownColumnsFault returns the fault for rows whose columns neither the binlog nor the catalog
// describes.
func unknownColumnsFault(table, why string) error {
	return &unpublishableError{err: &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("the binlog does not fully describe the columns of %s, "+
			"and the current table definition cannot be used instead: %s", table, why),
		Risk: "the changes of " + table + " that were written before the table was altered",
		Fix: setVariableAdvice("binlog_row_metadata = 'FULL'") + ". This setting prevents the problem from recurring. " +
			"The table's rows are resent automatically, unless backfills are disabled",
	}}
}

// skipRowsOfStaleDefinition makes a definition skip its rows. They do not match the catalog,
// because the table was altered after they were written.
func (t *tableCache) skipRowsOfStaleDefinition(d *tableDefinition, why error) {
	name := d.table.Name
	delete(t.published, name)
	*d = tableDefinition{name: name, omitErr: unknownColumnsFault(name, why.Error())}
}
