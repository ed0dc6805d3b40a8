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

// guess notes that rows were decoded with what the catalog says of their table, because the log does not describe it. The
// catalog may be newer than the rows: then they got wrong ids or values. The log shows that only later, where the table was
// altered.
type guess struct {
	known end // where the log ended after the catalog was asked; what comes later had no effect on the answer
	// substitute means that the ids are from a unique index, since the table has no primary key.
	substitute bool
}

// guessed is called by tables when the catalog has described a table.
func (j *journal) guessed(table string, substitute bool, known end) {
	j.guesses[table] = guess{known: known, substitute: substitute}
}

// isBefore reports whether an end of the same log comes after the event that is read now.
func (j *journal) isBefore(e *end) bool {
	if e.at.kind == kindMariaDB {
		return !j.at.reached(e.at)
	}
	_, number, err := splitFile(j.file)
	_, last, lastErr := splitFile(e.file)
	return err != nil || lastErr != nil || number < last || number == last && j.offset < e.offset
}

// reviewGuesses is called for each statement that may have changed the columns of a table. It records a gap if rows
// were decoded with the result of this statement, although they were written before.
func (j *journal) reviewGuesses(ctx context.Context, s ddl.Statement) {
	tables := []string{j.fold(s.Redefined)}
	if table := j.fold(s.Reindexed); j.guesses[table].substitute {
		tables = append(tables, table)
	}
	if s.Verb == ddl.Rename { // a copy may have taken the table's name
		tables = append(tables, j.folded(s.Tables)...)
	}
	for _, table := range tables {
		j.reviewGuess(ctx, table)
	}
}

// reviewGuess records a gap if rows of a table were decoded with what the catalog said of it after the event that is read now. That has changed
// the columns.
func (j *journal) reviewGuess(ctx context.Context, table string) {
	g, ok := j.guesses[table]
	delete(j.guesses, table)
	if ok && j.isBefore(&g.known) {
		j.coverage.note(ctx, j.at, causeMisread, table)
	}
}

// lookUp asks the catalog for a description that the log lacks. The catalog describes the present, the log is of the
// past: differences that can be seen are errors, here and in rows.NewLayout. The register learns of the others when the log
// shows them.
func (t *tables) lookUp(ctx context.Context, m *replication.TableMapEvent, schema, table string) (*rows.TableInfo, error) {
	info, known, err := t.catalog.describeAsOf(ctx, schema, table)
	if err != nil {
		return nil, err
	}
	if info == nil || len(info.Columns) != int(m.ColumnCount) {
		has := "the table no longer exists"
		if info != nil {
			has = fmt.Sprintf("the table has %d columns now", len(info.Columns))
		}
		return nil, undescribedFault(source.FullName(schema, table), fmt.Sprintf("the rows in the binlog have %d columns, but %s",
			m.ColumnCount, has))
	}
	if known != nil {
		t.register.guessed(source.FullName(schema, table), info.Substitute, *known)
	}
	return info, nil
}

// clarify asks the catalog for details that even a complete description in the log lacks. A table that is gone has
// none: rows.NewLayout returns an error if one was needed.
func (t *tables) clarify(ctx context.Context, info *rows.TableInfo, schema, table string) error {
	now, err := t.catalog.describe(ctx, schema, table)
	if err == nil && now != nil {
		info.Clarify(now)
	}
	return err
}

// undescribedFault returns the fault for rows whose columns are known neither from the log nor from the catalog.
func undescribedFault(table, why string) error {
	return &misfit{err: &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("the binlog does not fully describe the columns of %s, "+
			"and the current table definition cannot be used instead: %s", table, why),
		Risk: "the changes of " + table + " that were written before the table was altered",
		Fix: fixSetting("binlog_row_metadata = 'FULL'") + ". This setting prevents the problem from recurring. " +
			"The table's rows are resent automatically, unless backfills are disabled",
	}}
}

// misread makes a definition pass over its rows, since they do not fit what the catalog says of their table: that was
// altered since they were written.
func (t *tables) misread(d *definition, why error) {
	name := d.table.Name
	delete(t.published, name)
	*d = definition{name: name, unfit: undescribedFault(name, why.Error())}
}
